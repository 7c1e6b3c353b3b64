package spec

import "github.com/muster-hq/muster/fsm/model"

// MaxCodes is how many machines one request accepts or rejects.
const MaxCodes = 200

// Discovery says whether machines without a token may ask to join an environment, and how they do it.
type Discovery struct {
	Environment string   `json:"environment"`
	Enabled     bool     `json:"enabled"`            // machines may ask
	AutoAccept  []string `json:"autoAccept"`         // networks whose machines are accepted without a person
	Observe     bool     `json:"observe,omitempty"`  // all accepted machines become observed hosts
	Rejected    []string `json:"rejected"`           // codes of the machines that are kept out of the waiting list
	Discover    string   `json:"discover,omitempty"` // the agent's setting discover; it stays the same after a rename
	// Trust is the value for the agent's trust setting: the fingerprint of the CA and the organization.
	Trust    string   `json:"trust,omitempty"`
	Line     string   `json:"line,omitempty"`     // shell command that installs the agent; it has no secret
	Warnings []string `json:"warnings,omitempty"` // why the line may not work
	model.OwnerMark
}

// DiscoveryRequest changes a Discovery. Omitted fields stay unchanged.
type DiscoveryRequest struct {
	Enabled    *bool     `json:"enabled,omitempty"`    // false also deletes autoAccept
	AutoAccept *[]string `json:"autoAccept,omitempty"` // networks like 10.1.0.0/16; an empty list is none
	Observe    *bool     `json:"observe,omitempty"`    // all accepted machines become observed hosts
}

// PendingMachine is a machine that waits to be accepted. Its name and facts are what it claims.
type PendingMachine struct {
	Code        string            `json:"code"` // derived from its key; the agent logs it
	Name        string            `json:"name"`
	Environment string            `json:"environment"`
	Address     string            `json:"address,omitempty"`   // from which it connects; unknown with RabbitMQ
	OS          string            `json:"os,omitempty"`        // operating system and its version
	Since       string            `json:"since"`               // its first request to the current leader
	Seen        string            `json:"seen"`                // its last request
	Duplicate   string            `json:"duplicate,omitempty"` // who else has its name; it can then only be accepted alone
	Facts       map[string]string `json:"facts,omitempty"`     // such as its kernel and the addresses of its interfaces
}

func (m PendingMachine) sortKey() string { return m.Environment + "\x00" + m.Name + "\x00" + m.Code }

// AcceptRequest accepts pending machines as hosts. Either all of them are accepted, or none.
type AcceptRequest struct {
	Codes []string `json:"codes"` // at most 200
	// Host is the host that a single machine becomes, regardless of the machine's name. An existing host is taken over.
	Host string `json:"host,omitempty"`
	// Observe is true if the hosts are observed, so that Muster changes nothing on them.
	Observe bool `json:"observe,omitempty"`
}

// RejectRequest rejects pending machines. Either all of them are rejected, or none.
type RejectRequest struct {
	Codes []string `json:"codes"`          // at most 200
	Undo  bool     `json:"undo,omitempty"` // let these rejected machines ask again
}

// Decisions are the machines that a request has accepted or rejected.
type Decisions struct {
	Machines []Decision `json:"machines"` // in the order of the request
}

// Decision is a machine that was accepted or rejected.
type Decision struct {
	Code string `json:"code"`           // of the machine
	Host string `json:"host,omitempty"` // the host that it became
}

// discoverySection returns the routes for machines without a token.
func discoverySection() Section {
	return Section{Own, "Discovery of hosts", []Row{
		{
			Name:     "discovery.show",
			Method:   GET,
			Path:     "{E}/discovery",
			Status:   200,
			Response: jsonOf[Discovery](),
			Func:     "GetDiscovery",
			Doc:      "returns whether machines may ask to join an environment without a token, and the install command.",
		},
		{
			Name:     "discovery.update",
			Method:   PUT,
			Path:     "{E}/discovery",
			Status:   200,
			Body:     jsonOf[DiscoveryRequest](),
			Response: jsonOf[Discovery](),
			Func:     "UpdateDiscovery",
			Doc:      "turns discovery on or off, and sets the networks whose machines are accepted automatically.",
		},
		{
			Name:     "discovery.machines.list",
			Method:   GET,
			Path:     "{O}/discovered/",
			Status:   200,
			Response: listOf[PendingMachine](),
			Query:    []Param{param[string]("q", "Selector with the keys name, code, env, address and os.")},
			Func:     "ListPendingMachines",
			Doc:      "returns the machines that wait to be accepted, in the environments in which the caller may accept them.",
		},
		{
			Name:     "discovery.accept",
			Method:   POST,
			Path:     "{E}/discovery/_accept",
			Status:   200,
			Body:     jsonOf[AcceptRequest](),
			Response: jsonOf[Decisions](),
			Func:     "AcceptMachines",
			Doc:      "accepts pending machines as hosts. Their agents connect on their next attempt.",
		},
		{
			Name:     "discovery.reject",
			Method:   POST,
			Path:     "{E}/discovery/_reject",
			Status:   200,
			Body:     jsonOf[RejectRequest](),
			Response: jsonOf[Decisions](),
			Func:     "RejectMachines",
			Doc:      "rejects pending machines, or undoes a rejection.",
		},
	}}
}
