package model

import "time"

// StepResult is how a step of the work on a machine ended.
type StepResult string

// The results of a step.
const (
	StepRunning  StepResult = "running"
	StepDone     StepResult = "done"
	StepFailed   StepResult = "failed"
	StepCanceled StepResult = "canceled"
	StepNote     StepResult = "note" // an event without duration
	StepWarning  StepResult = "warning"
)

// MachineEntry is a step or an event in the timeline of a host's machines. Not in the contract.
type MachineEntry struct {
	Number    int        `json:"number"`     // counts the entries of the host
	MachineID string     `json:"instance"`   // id of the machine
	Step      string     `json:"step"`       // name of the step or event
	Start     time.Time  `json:"start"`      // when it began
	Millis    int64      `json:"durationMs"` // 0 while it runs
	Attempt   int        `json:"attempt"`    // number of the attempt at the step
	Result    StepResult `json:"result"`
	Text      string     `json:"text,omitempty"` // details for people
	Actor     string     `json:"actor,omitempty"`
}

// StageRemoved is the step of the note that ends a destruction which nobody has called off. It is the only proof of
// success, because a machine and its work also disappear when someone forgets them.
const StageRemoved = "removed"

// RemovalOf returns the text of the StageRemoved note for the machine with an ID, and whether entries have that note.
func RemovalOf(entries []MachineEntry, machineID string) (text string, ok bool) {
	for _, entry := range entries {
		if entry.MachineID == machineID && entry.Step == StageRemoved && entry.Result == StepNote {
			return entry.Text, true
		}
	}

	return "", false
}

// MachineTimeline is the row with the latest entries of a host's machines. It outlives the host.
type MachineTimeline struct {
	HostID  string         `json:"hostId"`
	OrgID   string         `json:"orgId"`
	EnvID   string         `json:"envId"`
	Entries []MachineEntry `json:"entries"`
	Ended   time.Time      `json:"ended,omitzero"` // when the host lost its machine
}

// Table names the table of timelines.
func (*MachineTimeline) Table() string { return "machinetimeline" }

// Key returns the host's id.
func (t *MachineTimeline) Key() string { return t.HostID }

// Ranges returns the timelines of the organization and, without a machine, the ended ones.
func (t *MachineTimeline) Ranges() []string {
	if t.Ended.IsZero() {
		return []string{ObjectsOf(t.OrgID)}
	}

	return []string{ObjectsOf(t.OrgID), EndedTimelines}
}

// Parent returns the organization.
func (t *MachineTimeline) Parent() (table, key string) { return "organization", t.OrgID }

// EndedTimelines is the range of the timelines of hosts without a machine.
const EndedTimelines = "ended"
