package model

import "strings"

const maxRoleSelector = 4096 // bytes

// Role is the document of a role. With labels it is a rule: the hosts that it matches have them.
type Role struct {
	UUID         string `json:"uuid,omitempty"`
	Version      int    `json:"version,omitempty"`
	Name         string `json:"name"`
	Description  string `json:"description"`
	Organization string `json:"organization"`
	Query        string `json:"q"`                // the selector
	Labels       Labels `json:"labels,omitempty"` // that matching hosts get
}

// Validate returns Invalid for a bad name or label, and for a query that is empty or too long. It does not parse the query.
func (s *Role) Validate() error {
	if err := CheckName("role", s.Name); err != nil {
		return err
	}
	if strings.TrimSpace(s.Query) == "" || len(s.Query) > maxRoleSelector {
		return Errorf(Invalid, "q: give a selector of at most %d bytes, like app:web env:prod, or * for all hosts", maxRoleSelector)
	}
	return s.Labels.Validate()
}

// RoleRow is the row of a role.
type RoleRow struct {
	Object
	Document Role `json:"document"`
}

// Table names the table of roles.
func (*RoleRow) Table() string { return "role" }

func roleType() Type {
	return Type{
		Name: "role", Title: "role", Owner: "organization", Path: "roles", Route: "roles", Param: "role", NameField: "name",
		New: func() any { return &Role{} },
		Command: Command{
			Noun: "role", Argument: "ROLE", Summary: "Roles: groups of hosts under a name, and rules that label hosts",
			Example: "  muster host role create shop -q 'app:web env:prod'\n  muster host list role:shop\n" +
				"  muster host role create debian -q fact.os:debian --label family=deb",
			Columns: []Column{{"NAME", "name"}, {"LABELS", "labels"}, {"DESCRIPTION", "description"}, {"QUERY", "q"}},
			Flags: []Flag{
				descriptionFlag(), {Name: "query", Short: "q", Field: "q", Help: "which hosts: see muster help selectors"},
				{Name: "label", Field: "labels", Help: "KEY=VALUE that the matching hosts get; may be repeated, and replaces the former labels", List: true},
			},
		},
	}
}
