package model

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/resourcetype/version"
	"github.com/muster-hq/muster/internal/systems"
)

// AcceptedSystemsKey is the setting that lists systems, such as "debian 14" or "fedora", on which applications may run
// although their compatibility list omits them.
const AcceptedSystemsKey = "accepted_systems"

// Compatibility describes operating systems that an application is made for. A system must match all fields that are
// set.
type Compatibility struct {
	// Type is the value of the fact `os`, such as debian. The type rhel includes Rocky, Alma, CentOS and Oracle Linux.
	Type string `json:"type"`
	// Family is the value of the fact `osFamily`, such as redhat. Either type or family is required.
	Family string `json:"family,omitempty"`
	// Version is the value of the fact `osVersion`, or its first numbers. By default, any version is accepted.
	Version string `json:"version"`
	// MinVersion is the lowest accepted value of the fact `osVersion`.
	MinVersion string `json:"minVersion,omitempty"`

	preserved
}

// Matches reports whether the entry includes a system. The version 9 includes 9.4.
func (c Compatibility) Matches(s systems.System) bool {
	isClone := strings.EqualFold(c.Type, "rhel") && systems.IsRHEL(s.ID)
	switch {
	case c.Type == "" && c.Family == "":
		return false
	case c.Type != "" && !strings.EqualFold(c.Type, s.ID) && !isClone:
		return false
	case c.Family != "" && systems.Family(strings.ToLower(c.Family)) != s.Family:
		return false
	case c.Version != "" && !strings.HasPrefix(s.Version+".", c.Version+"."):
		return false
	}

	return c.MinVersion == "" || version.Debian(s.Version, c.MinVersion) >= 0
}

// String describes the entry in words, such as "debian 12 or later".
func (c Compatibility) String() string {
	name := cmp.Or(c.Type, "the family "+c.Family)

	if c.Version == "" && c.MinVersion != "" {
		return name + " " + c.MinVersion + " or later"
	}

	return strings.TrimSpace(name + " " + c.Version)
}

// Supports reports whether the application's compatibility list is empty or includes a system.
func (a *Application) Supports(s systems.System) bool {
	return len(a.Compatibility) == 0 ||
		slices.ContainsFunc(a.Compatibility, func(c Compatibility) bool { return c.Matches(s) })
}

// Containers returns the application's containers, except for those that it declares absent.
func (a *Application) Containers() (all []*Entry) {
	for i := range a.Entries {
		if e := &a.Entries[i]; e.Type == resourcetype.Containers && e.attributes()["ensure"] != Absent {
			all = append(all, e)
		}
	}

	return all
}
