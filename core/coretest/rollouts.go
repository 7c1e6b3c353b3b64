package coretest

import (
	"strconv"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Write is a function that performs one request in a transaction. Helpers return a Write so that tests can run, refuse
// or dry-run it.
type Write = func(tx *state.Tx) error

// InWaves returns a write that also begins a rollout for its changes, as the API does. It stores the id of the rollout
// in id, unless that is nil. The canary is the name of a host.
func (s *Site) InWaves(waves model.Waves, write Write, id *string) Write {
	waves.Canary = s.IDs[waves.Canary]
	return func(tx *state.Tx) error {
		if err := write(tx); err != nil {
			return err
		}

		ro := delivery.NewRollout(tx, s.Org)
		if id != nil {
			*id = ro.ID
		}

		_, err := delivery.BeginRollout(tx, ro, waves)
		return err
	}
}

// Begin commits a write with its rollout, and returns the id of the rollout.
func (s *Site) Begin(waves model.Waves, write Write) (id string) {
	s.T.Helper()
	s.Do(s.InWaves(waves, write, &id))
	return id
}

// SetPort returns a Write that sets the environment's setting "port".
func (s *Site) SetPort(port string) Write {
	return s.PutSetting(s.Owner(model.LevelEnvironment, s.Env), "port", strconv.Quote(port))
}

// SetTemplate returns a Write that replaces the template of site.conf.
func (s *Site) SetTemplate(template string) Write {
	return func(tx *state.Tx) error {
		return orchestrate.PutFileContent(tx, s.Org, s.AppID, "site.conf", []byte(template))
	}
}

// Act begins an action, given by the fields of its JSON document, on all hosts of the site, and returns the id of the
// rollout.
func (s *Site) Act(waves model.Waves, fields string) (id string) {
	s.T.Helper()
	s.Do(func(tx *state.Tx) error {
		ro, _, err := s.Start(tx, waves, fields)
		if err == nil {
			id = ro.ID
		}

		return err
	})

	return id
}

// Start is like Act, but runs in the given transaction and returns the results of rollout.World.Start.
func (s *Site) Start(tx *state.Tx, waves model.Waves, fields string) (*model.RolloutRow, model.Plan, error) {
	tx.SetActor(Actor)
	req, err := model.Decode[model.ActionRequest]([]byte("{" + fields + "}"))
	if err != nil {
		return nil, model.Plan{}, err
	}

	var hosts []*model.HostRow
	for _, name := range s.Names {
		hosts = append(hosts, s.HostRow(s.IDs[name]))
	}

	waves.Canary = s.IDs[waves.Canary]
	return s.Runner().World.Start(tx, s.Org, req, hosts, waves)
}

// Viewer shows the current rollouts to a caller with all permissions.
func (s *Site) Viewer() rollout.Viewer {
	grants := access.Uniform(model.AllPermissions)
	return rollout.Viewer{State: s.DB.Local(), OrgID: s.Org, Grants: grants, See: resolve.SeeAll}
}

// Rollout returns the current row of a rollout.
func (s *Site) Rollout(id string) *model.RolloutRow {
	s.T.Helper()
	ro, err := s.Viewer().Get(id)
	s.Must(err)
	return ro
}

// Control returns the write that pauses, resumes, cancels or retries a rollout.
func (s *Site) Control(id, verb string) Write {
	return func(tx *state.Tx) error {
		_, err := rollout.Control(tx, s.Rollout(id), verb, "")
		return err
	}
}

// TryRevert reverts a rollout, and returns the id of the revert.
func (s *Site) TryRevert(id string, waves model.Waves) (revert string, err error) {
	err = s.Try(func(tx *state.Tx) error {
		ro, _, err := s.Runner().World.Revert(tx, s.Rollout(id), waves,
			func(*model.HostRow, *model.HostAction) error { return nil })
		if err == nil {
			revert = ro.ID
		}

		return err
	})

	return revert, err
}

// Revert is TryRevert with the default waves. It must succeed.
func (s *Site) Revert(id string) string {
	s.T.Helper()
	revert, err := s.TryRevert(id, model.Waves{})
	s.Must(err)
	return revert
}

// Expect settles the site, and stops the test unless a rollout has the given state and counts.
func (s *Site) Expect(id string, want model.RolloutState, counts model.RolloutCounts) {
	s.T.Helper()
	s.Settle()
	if got := s.Viewer().Progress(s.Rollout(id)); got.State != want || got.Counts != counts {
		s.T.Fatalf("want %s with %+v, got %s", want, counts, model.ToJSON(got))
	}
}
