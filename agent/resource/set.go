package resource

import "strings"

// Family is a collection that stands for other collections, such as plugins, which are not known in advance. They are
// named FAMILY.MEMBER.
type Family interface {
	// Member returns the collection with a name, or nil if the name is invalid. It does not look at the machine, because
	// the member may be installed later.
	Member(name string) Type
}

// Set holds collections by name.
type Set map[string]Type

// Get returns a collection or a member of a Family, or nil.
func (s Set) Get(name string) Type {
	prefix, member, _ := strings.Cut(name, ".")
	if family, ok := s[prefix].(Family); ok && member != "" {
		return family.Member(member)
	}

	return s[name]
}
