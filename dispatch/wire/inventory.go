package wire

import (
	"encoding/json"
	"time"
)

// The kinds of messages about the inventory.
const (
	KindCollect  Kind = "collect"  // to an agent
	KindDocument Kind = "document" // from an agent
)

// The inventory commands that every agent has without plugins.
const (
	CommandFacts    = "facts"
	CommandPackages = "packages"
	CommandCommands = "commands"
	CommandUpdates  = "updates"
	CommandSources  = "sources"
)

// MaxDocument is the maximum size of Document.Value in bytes.
const MaxDocument = 4 << 20

// Collect asks an agent to execute an inventory command. It carries only the command's name: the machine decides what
// that means. The orchestrator repeats it until the Document is recorded.
type Collect struct {
	Run     string    `json:"run,omitempty"` // "": the orchestrator lacks a native document that the agent announced
	Command string    `json:"command"`
	Known   string    `json:"known,omitempty"` // digest of the value that the orchestrator has
	Epoch   uint64    `json:"epoch"`           // of Issued
	Issued  time.Time `json:"issued"`          // by the leader's clock
	Expires time.Time `json:"expires"`
}

// Document answers a Collect. Without Run and Value it announces that a native document has changed.
type Document struct {
	Run        string          `json:"run,omitempty"`
	Command    string          `json:"command"` // its name, also if the request used an alias
	Format     string          `json:"format,omitempty"`
	Digest     string          `json:"digest,omitempty"` // SHA-256 of the value; "": there is none
	Value      json.RawMessage `json:"value,omitempty"`  // omitted if Digest is Collect.Known
	Duration   time.Duration   `json:"duration,omitempty"`
	ExitStatus int             `json:"exitStatus,omitempty"`
	Error      string          `json:"error,omitempty"`
	Refused    bool            `json:"refused,omitempty"` // the machine does not have or allow the command
}

// NativeDigests holds abbreviated digests of an agent's built-in inventory documents. A digest is empty until the agent
// knows it.
type NativeDigests struct {
	Facts    string `json:"facts,omitempty"`
	Packages string `json:"packages,omitempty"`
	Commands string `json:"commands,omitempty"`
	Updates  string `json:"updates,omitempty"`
	Sources  string `json:"sources,omitempty"`
}
