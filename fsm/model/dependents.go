package model

import "time"

// Dependents is the progress of the health checks of the roles that come after the roles which a rollout changes. The
// checks run in rounds, because an offline host may receive the change long after the others.
type Dependents struct {
	Roles []DependentRole `json:"roles"`
	// Covered is how many of the rollout's hosts had succeeded when the last round started.
	Covered int `json:"covered,omitempty"`
	// Since is when the first change started that the current round is for. It is zero between two rounds.
	Since  time.Time       `json:"since,omitzero"`
	Broken []BrokenService `json:"broken,omitempty"`
}

// DependentRole is a role with health checks, in an environment where it comes after a changed role.
type DependentRole struct {
	EnvID  string   `json:"envId"`
	RoleID string   `json:"roleId"`
	Name   string   `json:"name"`
	AppIDs []string `json:"appIds"` // of its applications that have checks

	Asked     []string `json:"asked,omitempty"`     // IDs of the hosts that run the checks in the current round
	Unchecked bool     `json:"unchecked,omitempty"` // no host has answered in the role's last round
}

// BrokenService is a service or container of a DependentRole that has stopped working during a rollout.
type BrokenService struct {
	HostID string    `json:"hostId"`
	Title  string    `json:"title"` // such as "service shop"
	Drift  string    `json:"drift"` // key of the DriftRow
	Since  time.Time `json:"since"` // of that row, which tells this outage from a later one
}

// BrokenDependents returns the services of other roles that the rollout has broken.
func (r *RolloutRow) BrokenDependents() []BrokenService {
	if r.Dependents == nil {
		return nil
	}

	return r.Dependents.Broken
}
