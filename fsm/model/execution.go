package model

import (
	"cmp"
	"encoding/json"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
)

// HostCommand is a command or script to run on a host.
type HostCommand struct {
	Argv []string `json:"argv,omitempty"` // the program and its arguments, or the arguments of the script
	// Script is a program that begins with #!. A stored rollout has its digest instead.
	Script  string `json:"script,omitempty"`
	As      string `json:"as,omitempty"`      // the account that runs it, instead of the agent's
	Limit   string `json:"limit,omitempty"`   // how long it may run, like 30m
	Expires string `json:"expires,omitempty"` // how long offline hosts may join after the last wave, like 10m
}

// Limits of commands.
const (
	MaxScript      = 1 << 20 // bytes
	maxCommandTime = 7 * 24 * time.Hour
)

// Validate returns an Invalid error if the command cannot run on any host.
func (c *HostCommand) Validate() error {
	switch {
	case c.Script == "" && (len(c.Argv) == 0 || c.Argv[0] == ""):
		return Errorf(Invalid, "argv is missing: specify the program and its arguments, or a script")
	case len(c.Script) > MaxScript:
		return Errorf(Invalid, "the script has %d bytes: at most %d are possible", len(c.Script), MaxScript)
	case c.Script != "" && !strings.HasPrefix(c.Script, "#!"):
		return Errorf(Invalid, "the script does not name its interpreter: begin it with a line like #!/bin/sh")
	case slices.ContainsFunc(c.Argv, func(arg string) bool { return strings.Contains(arg, "\x00") }):
		return Errorf(Invalid, "argv contains a zero byte, which no program can get")
	case c.As != "" && !regexp.MustCompile(`^\w[\w.@$-]{0,63}$`).MatchString(c.As):
		return InvalidAt("as", "as is %.80q: specify the name of an account", c.As)
	}

	_, _, err := c.Times()
	return err
}

// Times parses Limit and Expires, which default to 30 and 10 minutes. It returns an Invalid error if either is
// malformed or out of range.
func (c *HostCommand) Times() (limit, expires time.Duration, err error) {
	limit, limitErr := commandTime("limit", cmp.Or(c.Limit, "30m"))
	expires, err = commandTime("expires", cmp.Or(c.Expires, "10m"))
	if limitErr != nil {
		err = limitErr
	}

	return limit, expires, err
}

func commandTime(field, text string) (time.Duration, error) {
	d := ParseDuration(text)
	if d < time.Second || d > maxCommandTime {
		return 0, InvalidAt(field, "%s is %.40q: specify a time from 1s to 7d", field, text)
	}

	return d, nil
}

// Program names the command without its arguments, which may be secret.
func (c *HostCommand) Program() string {
	if c.Script != "" || len(c.Argv) == 0 {
		return "a script"
	}

	name, _, _ := strings.Cut(c.Argv[0], " ")
	name, _, _ = strings.Cut(path.Base(name), "=")
	return strings.ToValidUTF8(name[:min(len(name), 80)], "")
}

// Line returns the command of a stored rollout as it would be typed into a shell.
func (c *HostCommand) Line() string {
	var words []string
	if c.Script != "" {
		words = append(words, "sha256:"+c.Script)
	}

	for _, arg := range c.Argv {
		words = append(words, ShellWord(arg))
	}

	return strings.Join(words, " ")
}

// ExecuteCommand is the kind of execution whose payload is a CommandPayload.
const ExecuteCommand = "command"

// ExecuteHealth is the kind of execution in which an agent runs its health checks, and reports the results as drift.
const ExecuteHealth = "health"

// CommandPayload is a command as the agent reads it.
type CommandPayload struct {
	Argv   []string `json:"argv,omitempty"`
	As     string   `json:"as,omitempty"`
	Repeat bool     `json:"repeat,omitempty"` // run it again until it succeeds
}

// ExecutionSpec describes work, such as a command, that an agent performs during a host's turn in a rollout. An
// execution is separate from the host's changes and runs at most once.
type ExecutionSpec struct {
	Name    string          `json:"name"`              // unique in the turn
	Kind    string          `json:"kind"`              // selects the agent's executor
	Payload json.RawMessage `json:"-"`                 // input for the executor
	Content string          `json:"content,omitempty"` // digest of stored content that the executor needs
	On      string          `json:"on,omitempty"`      // id of the host that runs it, if the turn is another's
	Limit   time.Duration   `json:"limit"`             // how long it may run
	Expires time.Duration   `json:"expires"`           // how long the agent has to begin it, and to report after Limit

	BeginsTurn bool `json:"beginsTurn,omitempty"` // it does not begin while its rollout is paused or canceled
	EndsTurn   bool `json:"endsTurn,omitempty"`   // its result becomes the host's result
}

// ExecutionRow is the row of an execution: work that an agent runs at most once, such as a command or a health check.
type ExecutionRow struct {
	ExecutionSpec
	ID            string    `json:"id"`      // random; a repetition has another
	Rollout       string    `json:"rollout"` // key of the rollout
	OrgID         string    `json:"orgId"`
	HostID        string    `json:"hostId"`
	AgentID       string    `json:"agentId"`
	Epoch         uint64    `json:"epoch"`
	PayloadDigest string    `json:"payload"`
	Created       time.Time `json:"created"`

	Token   string    `json:"token,omitempty"` // token of the agent's granted claim; "" before it starts
	Started time.Time `json:"started,omitzero"`

	Done       bool      `json:"done,omitempty"`
	Ended      time.Time `json:"ended,omitzero"`
	Failure    string    `json:"failure,omitempty"` // "" after a success; it contains no output
	Canceled   bool      `json:"canceled,omitempty"`
	ExitStatus *int      `json:"exitStatus,omitempty"`
	Output     string    `json:"output,omitempty"`     // digest of the masked and escaped output
	OutputSize int       `json:"outputSize,omitempty"` // in bytes; it stays when the output is deleted
	Truncated  bool      `json:"truncated,omitempty"`  // the stored output is incomplete
	Printed    int64     `json:"printed,omitempty"`    // bytes that the program has printed, if Truncated is set
}

// RunsOn returns the id of the host whose agent does the execution.
func (e *ExecutionRow) RunsOn() string { return cmp.Or(e.On, e.HostID) }

// Deadline returns when an open execution is given up.
func (e *ExecutionRow) Deadline() time.Time {
	if e.Token == "" {
		return e.Created.Add(e.Expires)
	}

	return e.Started.Add(e.Limit + e.Expires + time.Minute)
}

// Table names the table of executions.
func (*ExecutionRow) Table() string { return "execution" }

// Key returns ExecutionKey.
func (e *ExecutionRow) Key() string { return ExecutionKey(e.Rollout, e.HostID, e.Name) }

// Ranges returns the executions of the rollout, and the open ones or those with output.
func (e *ExecutionRow) Ranges() []string {
	switch {
	case !e.Done:
		return []string{ObjectsOf(e.Rollout), OpenExecutions, OpenExecution(e.AgentID, e.ID)}
	case e.Output != "":
		return []string{ObjectsOf(e.Rollout), ExecutionsWithOutput}
	}

	return []string{ObjectsOf(e.Rollout)}
}

// Parent returns the rollout.
func (e *ExecutionRow) Parent() (table, key string) { return "rollout", e.Rollout }

// ExecutionKey returns the key of an execution on a host, in the rollout with the given key.
func ExecutionKey(rollout, hostID, name string) string {
	return RolloutHostKey(rollout, hostID) + "/" + name
}

// Ranges of the executions of all organizations.
const (
	OpenExecutions       = "open"
	ExecutionsWithOutput = "output"
)

// OpenExecution returns the unique range of an open execution. It contains the agent, so that no agent can name the
// execution of another.
func OpenExecution(agentID, id string) string { return "open/" + agentID + "/" + id }

// RolloutOutput is the output of a rollout's commands, grouped by result.
type RolloutOutput struct {
	State   RolloutState  `json:"state"`
	Command string        `json:"command,omitempty"` // with its arguments
	Index   uint64        `json:"index"`             // pass this as the after parameter to continue
	Groups  []OutputGroup `json:"groups"`            // the largest first
}

// OutputGroup is a result that one or more hosts share.
type OutputGroup struct {
	ID string `json:"id"` // the same for equal results
	// Step is what ran: command or check. In a workflow, it includes the number of the operation.
	Step       string       `json:"step,omitempty"`
	State      RolloutState `json:"state"`
	ExitStatus *int         `json:"exitStatus,omitempty"` // absent unless the program has ended by itself
	Reason     string       `json:"reason,omitempty"`     // why it failed, waits or did not run
	Offline    bool         `json:"offline,omitempty"`    // the hosts have not begun, and cannot at present
	// Output is the standard output and standard error, with secrets masked and control characters escaped.
	Output string `json:"output"`
	// Truncated is set if a part of the output is missing. The parameter full retrieves up to 16 MiB from the host.
	Truncated    bool     `json:"truncated,omitempty"`
	PrintedBytes int64    `json:"printedBytes,omitempty"` // the size of all output, if it is truncated
	Hosts        []string `json:"hosts"`                  // as ENVIRONMENT/HOST
}

// LiveOutput is the recent output of commands that are still running.
type LiveOutput struct {
	Cursor string      `json:"cursor"` // pass this as the after parameter to continue
	Lines  []LiveLines `json:"lines"`  // the oldest first
}

// LiveLines are whole lines of one host.
type LiveLines struct {
	Host string `json:"host"` // as ENVIRONMENT/HOST
	Text string `json:"text"` // masked and escaped
}
