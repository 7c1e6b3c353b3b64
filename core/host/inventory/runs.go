package inventory

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of the runs of one organization.
const (
	runExpiry     = 7 * 24 * time.Hour // how long a run waits for a host
	maxOpenRuns   = 100
	keptRuns      = 100  // ended runs that are kept
	maxRuns       = 1000 // including the runs that CleanRuns has yet to delete
	maxSuperseded = 10   // runs that one new run may end, so that it fits into a commit
	maxSelector   = 500  // characters that are kept for display
)

// Run is a run with the sorted ids of its hosts.
type Run struct {
	*model.RunRow
	hosts *[]string // the pointer keeps the shared list decoded
}

// LoadRun reads the list of a run's hosts, and returns it together with the run's row.
func LoadRun(r state.Reader, row *model.RunRow) (Run, error) {
	hosts, err := state.DecodedContent[[]string](r, row.OrgID, row.Hosts)
	if err != nil {
		return Run{}, fmt.Errorf("read the hosts of run %s: %w", row.ID, err)
	}

	return Run{row, hosts}, nil
}

// HostIDs returns the hosts of the run. Do not change the result.
func (r Run) HostIDs() []string { return *r.hosts }

// Outcome reports whether the i-th host has answered, and whether with an error.
func (r Run) Outcome(i int) (answered, failed bool) {
	bit := byte(1) << (i % 8)
	return r.Answered[i/8]&bit != 0, r.Failed[i/8]&bit != 0
}

// Waiting returns the hosts that have not answered.
func (r Run) Waiting() (hostIDs []string) {
	for i, id := range r.HostIDs() {
		if answered, _ := r.Outcome(i); !answered {
			hostIDs = append(hostIDs, id)
		}
	}

	return hostIDs
}

// Answers returns the responses in the order of their arrival, starting with the given batch.
func (r Run) Answers(from state.Reader, batch int) (all []model.HostAnswer) {
	for key := (model.RunAnswers{RunID: r.ID, Batch: batch}); key.Batch < r.Batches; key.Batch++ {
		if row, ok := state.Get[model.RunAnswers](from, key.Key()); ok {
			all = append(all, row.Answers...)
		}
	}

	return all
}

// waitsFor returns the position of a host, and whether the run would record its response.
func (r Run) waitsFor(hostID string) (int, bool) {
	i, found := slices.BinarySearch(r.HostIDs(), hostID)
	if !found || r.State != model.RunOpen {
		return 0, false
	}

	answered, _ := r.Outcome(i)
	return i, !answered
}

// Awaited reports whether a run waits for the response of a host.
func Awaited(r state.Reader, runID, hostID string) bool {
	row, ok := state.Get[model.RunRow](r, runID)
	if !ok || row.State != model.RunOpen {
		return false
	}

	run, err := LoadRun(r, row)
	if err != nil {
		return false
	}

	_, waits := run.waitsFor(hostID)
	return waits
}

// Online reports whether a host has an agent that is connected.
func Online(r state.Reader, hostID string) bool {
	p, ok := lookup.PresenceOf(r, hostID)
	return ok && p.Up
}

// CreateRun opens a run, which asks hosts of an organization to execute an inventory command and report the result.
// hostIDs must not be empty, and selector is stored only for display. It only records the run; the leader sends the
// requests. Older runs that the new one makes redundant are ended (see supersede).
//
// It returns an Invalid error for a bad command name, and a Conflict error if the organization has too many runs.
func CreateRun(tx *state.Tx, orgID, command, selector string, hostIDs []string) (Run, error) {
	if err := CheckName("command", command); err != nil {
		return Run{}, err
	}

	hosts := slices.Compact(slices.Sorted(slices.Values(hostIDs)))

	// Answered and Failed have one bit for each host, in the order of this sorted list.
	bitmapBytes := (len(hosts) + 7) / 8
	run := Run{
		hosts: &hosts,
		RunRow: &model.RunRow{
			ID:       strings.ToLower(rand.Text()[:16]),
			OrgID:    orgID,
			Command:  command,
			Selector: fmt.Sprintf("%.*s", maxSelector, selector),
			By:       tx.Actor(),
			Created:  tx.Now(),
			Expires:  tx.Now().Add(runExpiry),
			State:    model.RunOpen,
			Answered: make([]byte, bitmapBytes),
			Failed:   make([]byte, bitmapBytes),
		},
	}

	if len(state.Keys[model.RunRow](tx, model.ObjectsOf(orgID))) >= maxRuns {
		return Run{}, model.Errorf(model.Conflict, "the organization has started too many runs: try again in a minute")
	}

	open, err := supersede(tx, run)
	if err != nil {
		return Run{}, err
	}

	if open >= maxOpenRuns {
		return Run{}, model.Errorf(model.Conflict,
			"%d runs still wait for hosts: see muster inventory runs, and cancel some", open)
	}

	// The list can be long and never changes, so it is stored as content, and the row keeps only its digest.
	list, err := json.Marshal(hosts)
	if err != nil {
		return Run{}, err
	}

	if run.Hosts, err = state.PutContent(tx, orgID, list); err != nil {
		return Run{}, err
	}

	return run, state.Put(tx, run.RunRow)
}

// supersede ends up to maxSuperseded open inventory runs that the new run next makes redundant: runs of the same
// command whose remaining hosts are all offline and part of next. Otherwise, periodic runs would pile up behind one
// dead machine. It returns the number of the organization's runs that stay open.
func supersede(tx *state.Tx, next Run) (open int, err error) {
	// Read without tracking, so that responses arriving for the other runs don't make this transaction conflict.
	r := tx.Untracked()
	ended := 0
	needed := func(hostID string) bool {
		_, askedAgain := next.waitsFor(hostID)
		return !askedAgain || Online(r, hostID)
	}

	for _, row := range state.List[model.RunRow](r, model.ObjectsOf(next.OrgID)) {
		if row.State != model.RunOpen {
			continue
		}

		open++
		if row.Command != next.Command || ended == maxSuperseded {
			continue
		}

		run, err := LoadRun(r, row)
		if err != nil {
			return 0, err
		}

		if !slices.ContainsFunc(run.Waiting(), needed) {
			ended++
			if err := EndRun(tx, row.ID, model.RunSuperseded); err != nil {
				return 0, err
			}
		}
	}

	return open - ended, nil
}

// EndRun stops waiting for the hosts of a run, and gives it a final state. It does nothing unless the run is open.
func EndRun(tx *state.Tx, id, final string) error {
	row, ok := state.Edit[model.RunRow](tx, id)
	if !ok || row.State != model.RunOpen {
		return nil
	}

	row.State = final
	return state.Put(tx, row)
}

// NewestFirst orders runs by their creation.
func NewestFirst(a, b *model.RunRow) int { return b.Created.Compare(a.Created) }
