package auth

import "slices"

// The groups that every organization, environment and host has (contract section 3.1).
const (
	GroupAdmin      = "admin"
	GroupUsers      = "users"
	GroupAuditors   = "auditors"
	GroupReadonly   = "readonly"
	GroupNoAccess   = "no access"
	GroupArchitects = "architects" // not in the contract
)

// Role is a caller's role at an object. A greater role may do everything that a lesser one may.
type Role int

// The roles. A visitor sees only the name of an object, since it has a role at something
// inside it.
const (
	NoRole Role = iota
	Visitor
	Reader
	Architect
	Auditor
	User
	Admin
)

// Action is a kind of operation on an object.
type Action int

// The actions, each with the lowest role that may do it.
const (
	SeeName    Action = iota // see that it exists, and its name: Visitor
	Read                     // Reader
	Design                   // change applications, distributions and platforms: Architect
	Operate                  // change environments, hosts and settings, run live actions: Auditor
	ReadSecret               // see values of secret settings: User
	Manage                   // groups, API keys, enrollment, the organization itself: Admin
)

// May reports whether the role allows the action.
func (r Role) May(a Action) bool {
	switch a {
	case SeeName:
		return r >= Visitor
	case Read:
		return r >= Reader
	case Design:
		return r >= Architect
	case Operate:
		return r >= Auditor
	case ReadSecret:
		return r >= User
	case Manage:
		return r >= Admin
	}

	return false
}

// GroupRole returns the role that a caller has through its groups at one level: the highest role among them, or NoRole
// if one of them is "no access". decided is false if none of the groups is known, in which case the enclosing level
// applies.
func GroupRole(groups []string) (role Role, decided bool) {
	if slices.Contains(groups, GroupNoAccess) {
		return NoRole, true
	}

	for _, g := range groups {
		r := NoRole
		switch g {
		case GroupAdmin:
			r = Admin
		case GroupUsers:
			r = User
		case GroupAuditors:
			r = Auditor
		case GroupArchitects:
			r = Architect
		case GroupReadonly:
			r = Reader
		}

		if r > role {
			role = r
			decided = true
		}
	}

	return role, decided
}

// Resolve returns the role at the innermost level, given the caller's groups from the organization inwards. The
// innermost level with groups of the caller decides. An administrator of the organization has that role everywhere, so
// that nobody can lock administrators out.
func Resolve(levels ...[]string) Role {
	role := NoRole
	for i, groups := range levels {
		r, decided := GroupRole(groups)
		if decided {
			role = r
		}

		if i == 0 && role == Admin {
			return Admin
		}
	}

	return role
}
