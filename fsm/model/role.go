package model

import (
	"slices"
	"strings"
)

// Limits of a role.
const (
	maxRoleSelector     = 4096 // bytes
	maxRoleApplications = 64
)

// Role assigns applications and settings to all hosts that match a selector.
type Role struct {
	UUID         string   `json:"uuid,omitempty"`
	Version      int      `json:"version,omitempty"`
	Name         string   `json:"name"`
	Description  string   `json:"description"`
	Organization string   `json:"organization"`
	Selector     string   `json:"q"`            // the selector
	Applications []string `json:"applications"` // applications to install on matching hosts, in this order
	// After names the roles that come first. Within an environment, their hosts receive a change before this role's hosts
	// do.
	After []string `json:"after,omitempty"`
	// Priority decides between roles that set the same key for a host. The higher number takes precedence, and the
	// default is 0.
	Priority int `json:"priority,omitempty"`
	// Settings are the settings for matching hosts. They override the environment's settings, and host groups override
	// them.
	Settings []Setting `json:"settings" createonly:"muster setting"`
	SiteMark
}

// Validate returns an Invalid error for a bad name or list of applications, and for a query that is empty or too
// long. It does not parse the query.
func (s *Role) Validate() error {
	if err := CheckName("role", s.Name); err != nil {
		return err
	}

	if strings.TrimSpace(s.Selector) == "" || len(s.Selector) > maxRoleSelector {
		return InvalidAt("q", "q: specify a selector of at most %d bytes, like label.tier:web env:prod, or * for all hosts",
			maxRoleSelector)
	}

	if len(s.Applications) > maxRoleApplications {
		return InvalidAt("applications", "applications: specify at most %d", maxRoleApplications)
	}

	for i, name := range s.Applications {
		if slices.Contains(s.Applications[:i], name) {
			return InvalidAt(ItemPath("applications", i), "applications: %.80q is given twice: keep one", name)
		}
	}

	for i, name := range s.After {
		if err := CheckName("role", name); err != nil {
			return InvalidAt(ItemPath("after", i), "after: %v", err)
		}

		if slices.Contains(s.After[:i], name) {
			return InvalidAt(ItemPath("after", i), "after: %q is listed twice: keep one", name)
		}
	}

	return nil
}

// RoleRow is the row of a role.
type RoleRow struct {
	Object
	Description string   `json:"description,omitempty"`
	Selector    string   `json:"q"`
	AppIDs      []string `json:"applications,omitempty"`
	After       []string `json:"after,omitempty"` // names of roles
	Priority    int      `json:"priority,omitempty"`
	Assigned    bool     `json:"assigned,omitempty"` // it gives applications or settings, so its hosts are stored
	Anchors     Anchors  `json:"anchors,omitempty"`
}

// Table names the table of roles.
func (*RoleRow) Table() string { return string(LevelRole) }

// Ranges extends Object.Ranges with AssignedRolesOf and OrderedRolesOf, if they apply.
func (r *RoleRow) Ranges() []string {
	ranges := r.Object.Ranges()
	if r.Assigned {
		ranges = append(ranges, AssignedRolesOf(r.OrgID))
	}

	if len(r.After) > 0 {
		ranges = append(ranges, OrderedRolesOf(r.OrgID))
	}

	return ranges
}

// AssignedRolesOf returns the range of the roles of an organization that give applications or settings.
func AssignedRolesOf(orgID string) string { return "assigned/" + orgID }

// MembershipRow has the assigned roles of a host. A host without any has no row.
type MembershipRow struct {
	OrgID  string   `json:"orgId"`
	HostID string   `json:"hostId"`
	Roles  []string `json:"roles,omitempty"` // ids, sorted
	// Kept lists the roles in Roles that the host keeps although it no longer matches them, because no user caused the
	// mismatch.
	Kept    []string `json:"kept,omitempty"`
	AppIDs  []string `json:"appIds,omitempty"`  // the applications that Roles give, in the order of installation
	Problem string   `json:"problem,omitempty"` // why the host lacks a role that it matches, or the reverse
	// LacksAgent is true if the problem is that a role has applications, and the host has no agent.
	LacksAgent bool `json:"lacksAgent,omitempty"`
}

// Table names the table of memberships.
func (*MembershipRow) Table() string { return "membership" }

// Key returns the host's id.
func (m *MembershipRow) Key() string { return m.HostID }

// Ranges returns the members of each role, and the memberships with a problem.
func (m *MembershipRow) Ranges() (all []string) {
	for _, id := range m.Roles {
		all = append(all, MembersOf(id))
	}

	if m.Problem != "" {
		all = append(all, MembershipProblemsOf(m.OrgID))
	}

	return all
}

// Parent returns the host.
func (m *MembershipRow) Parent() (table, key string) { return string(LevelHost), m.HostID }

// MembersOf returns the range of the memberships that have a role.
func MembersOf(roleID string) string { return "role/" + roleID }

// MembershipProblemsOf returns the range of the memberships of an organization that have a problem.
func MembershipProblemsOf(orgID string) string { return "problem/" + orgID }

func roleType() Type {
	return Type{
		Name:      "role",
		Title:     "role",
		Owner:     "organization",
		Path:      "roles",
		Route:     "roles",
		Param:     "role",
		NameField: "name",
		New:       func() any { return &Role{} },
		Settings:  true,
	}
}
