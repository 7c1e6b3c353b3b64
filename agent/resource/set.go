package resource

import "strings"

// Family is a resource type that stands for other types, such as plugins, which are not known in advance. They are
// named FAMILY.MEMBER.
type Family interface {
	// Member returns the resource type with a name, or nil if the name is invalid. It does not look at the machine,
	// because the member may be installed later.
	Member(name string) Type
}

// Set holds resource types by name.
type Set map[string]Type

// Get returns a resource type or a member of a Family, or nil.
func (s Set) Get(name string) Type {
	prefix, member, _ := strings.Cut(name, ".")
	if family, ok := s[prefix].(Family); ok && member != "" {
		return family.Member(member)
	}

	return s[name]
}
