package wire

import (
	"encoding/json"
	"time"
)

// The kinds of messages about executions.
const (
	// Signed with the organization's key.
	KindExecution Kind = "execution"
	KindGrant     Kind = "grant"

	// Authenticated by the agent's key.
	KindClaim           Kind = "claim"
	KindLines           Kind = "lines"
	KindExecutionResult Kind = "execution-result"
)

// ExecuteCommand is the kind of execution whose payload is a Command.
const ExecuteCommand = "command"

// ExecuteHealth is the kind of execution in which an agent runs the health checks of its services. It succeeds once the
// server has received their drift, whether or not they are healthy. Its payload is an empty object.
const ExecuteHealth = "health"

// Execution offers an agent work that must not be done twice. The agent responds with a Claim, and only starts after it
// receives a Grant. The offer is repeated until the outcome is recorded, so the outcome needs no receipt.
type Execution struct {
	ID      string          `json:"id"` // random
	Kind    string          `json:"kind"`
	Payload json.RawMessage `json:"payload"`
	Limit   time.Duration   `json:"limit"`          // after which the agent kills it
	Kill    bool            `json:"kill,omitempty"` // kill it now
}

// Command is a program to run without a shell.
type Command struct {
	Argv   []string `json:"argv,omitempty"`   // the arguments of the script, if the Grant has one
	As     string   `json:"as,omitempty"`     // the account; "" is the agent's
	Repeat bool     `json:"repeat,omitempty"` // run it again until it succeeds
}

// Claim asks whether an execution may begin now. Only one Token ever gets a Grant for it.
type Claim struct {
	ID    string        `json:"id"`
	Token string        `json:"token"` // random, and only in the agent's memory
	At    time.Duration `json:"at"`    // by the machine's clock since boot
}

// Grant is the response to a Claim. It repeats the claim, so that the agent can ignore a grant that was delayed in a
// queue.
type Grant struct {
	Claim
	Denied  bool   `json:"denied,omitempty"`
	Content []byte `json:"content,omitempty"` // the script of a command
}

// Limits of output, in bytes.
const (
	MaxOutput     = 64 << 10 // that an outcome keeps, half from the beginning and half from the end
	MaxLines      = 32 << 10 // of Lines.Text
	MaxFullOutput = 16 << 20 // that the machine keeps, from the beginning
)

// Lines is output of a running execution. It is sent once. It has only whole lines, so that no secret is divided
// between two messages.
type Lines struct {
	ID   string `json:"id"`
	Text string `json:"text"`
}

// ExecutionResult is the outcome of an execution.
type ExecutionResult struct {
	ID         string `json:"id"`
	Failure    string `json:"failure,omitempty"` // "" after a success; it contains no output
	Killed     bool   `json:"killed,omitempty"`  // because of Execution.Kill
	ExitStatus *int   `json:"exitStatus,omitempty"`
	Output     string `json:"output,omitempty"`
	Printed    int64  `json:"printed,omitempty"` // bytes of all output, if a supervisor has counted them
}
