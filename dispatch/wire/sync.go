package wire

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"time"
)

// SyncRequest asks an agent for its SyncState at the beginning of an epoch: after a restore, the cluster may
// lack orders that the agent has received. An agent that has answered refuses orders of earlier epochs.
type SyncRequest struct {
	Agent  string    `json:"agent"`
	Epoch  uint64    `json:"epoch"`
	Issued time.Time `json:"issued"`          // by the leader's clock
	Above  uint64    `json:"above"`           // the cluster knows all orders up to this sequence
	Proof  string    `json:"proof,omitempty"` // see Position
}

// SyncState answers a SyncRequest: it lists the orders that the agent has accepted above a sequence. The
// agent sends it once for each request; the orchestrator repeats the request.
type SyncState struct {
	Agent   string `json:"agent"`
	Epoch   uint64 `json:"epoch"`   // of the request
	Above   uint64 `json:"above"`   // of the request
	Journal string `json:"journal"` // id of the agent's journal; it changes if the journal is lost
	Floor   uint64 `json:"floor"`   // finished orders up to this sequence may be missing
	Highest uint64 `json:"highest"` // sequence of the highest accepted order
	// Before is the digest of the orders that finished before the first one in Orders.
	Before string      `json:"before"`
	Digest string      `json:"digest"` // digest of all finished orders
	Orders []HeldOrder `json:"orders"` // finished ones first
	// AlertsReset is the sequence of the last alert whose drift the agent is going to report again. It is 0 if the agent
	// cannot do that.
	AlertsReset uint64 `json:"alertsReset,omitempty"`
	// Resources has what the agent manages, up to MaxResourceBytes. It is empty if the cluster knows all orders.
	Resources []ManagedResource `json:"resources,omitempty"`
}

// MaxResourceBytes limits the total Size of the resources in a SyncState.
const MaxResourceBytes = 2 << 20

// ManagedResource names a resource that the agent has applied and not released.
type ManagedResource struct {
	Type     string `json:"collection"`
	Resource string `json:"resource"`
	Origin   Origin `json:"origin"`
}

// Size returns roughly how many bytes the resource takes in a message.
func (r ManagedResource) Size() int {
	const syntax = 80
	return syntax + len(r.Type) + len(r.Resource) + len(r.Origin.Application) + len(r.Origin.Type) + len(r.Origin.Name)
}

// HeldOrder is an order that the agent has accepted.
type HeldOrder struct {
	ID        string    `json:"id"`
	ChangeID  string    `json:"changeId,omitempty"` // "" if the order had none
	ChangeNum int       `json:"changeNum"`          // Change.orderNum
	Epoch     uint64    `json:"epoch"`
	Term      uint64    `json:"term"`
	Sequence  uint64    `json:"sequence"`
	Issued    time.Time `json:"issued"`
	Expires   time.Time `json:"expires,omitzero"` // only if not done
	Done      bool      `json:"done,omitempty"`
	Steps     string    `json:"steps"`           // one Outcome for each step
	Error     string    `json:"error,omitempty"` // of the first step that failed, truncated

	ChangeDigest string `json:"changeDigest,omitempty"` // see Order
}

// Outcome is the outcome of a step as one letter, as in HeldOrder.Steps.
type Outcome byte

// The outcomes of a step.
const (
	OutcomeOK          Outcome = 'o'
	OutcomeChanged     Outcome = 'c' // ok, and the step changed something
	OutcomeError       Outcome = 'e'
	OutcomeInterrupted Outcome = 'i'
	OutcomeSkipped     Outcome = 's'
	OutcomeUndone      Outcome = 'u'
	OutcomePending     Outcome = '.'
)

// OutcomeOf returns the outcome of a step's result.
func OutcomeOf(r StepResult) Outcome {
	switch {
	case r.Status == StatusOK && r.Changed:
		return OutcomeChanged
	case r.Status == StatusOK:
		return OutcomeOK
	case r.Status == StatusInterrupted:
		return OutcomeInterrupted
	case r.Status == StatusUndone:
		return OutcomeUndone
	case r.Status == StatusSkipped:
		return OutcomeSkipped
	}

	return OutcomeError
}

// Result returns a step's result with this outcome, without messages. It is false for OutcomePending and unknown
// letters.
func (o Outcome) Result(step int) (r StepResult, ok bool) {
	r = StepResult{Step: step}
	switch o {
	case OutcomeOK, OutcomeChanged:
		r.Status = StatusOK
		r.Changed = o == OutcomeChanged
	case OutcomeError:
		r.Status = StatusError
	case OutcomeInterrupted:
		r.Status = StatusInterrupted
	case OutcomeUndone:
		r.Status = StatusUndone
	case OutcomeSkipped:
		r.Status = StatusSkipped
	default:
		return r, false
	}

	return r, true
}

// StepResults returns the results of the steps that have ended, in order.
func (r *Result) StepResults() []StepResult {
	details := map[int]StepResult{}
	for _, d := range r.Details {
		details[d.Step] = d
	}

	var out []StepResult
	for i, letter := range []byte(r.Outcomes) {
		s, ok := Outcome(letter).Result(i)
		if !ok {
			continue
		}

		if d, has := details[i]; has {
			s.Error = d.Error
			s.Output = d.Output
			s.DownloadFailed = d.DownloadFailed
			s.Remarks = d.Remarks
		}

		out = append(out, s)
	}

	return out
}

// ChainDigest returns the digest of the finished orders including h. before is the digest without h.
func ChainDigest(before string, h HeldOrder) string {
	sum := sha256.New()
	for _, s := range []string{before, h.ID, h.ChangeID, h.Steps} {
		var n [8]byte
		binary.BigEndian.PutUint64(n[:], uint64(len(s)))
		sum.Write(n[:])
		sum.Write([]byte(s))
	}

	for _, v := range []uint64{h.Epoch, h.Term, h.Sequence} {
		var n [8]byte
		binary.BigEndian.PutUint64(n[:], v)
		sum.Write(n[:])
	}

	return hex.EncodeToString(sum.Sum(nil)[:16])
}

// Complete reports whether Orders contains every order that finished since Before, which the digests prove.
func (s *SyncState) Complete() bool {
	at := s.Before
	for _, h := range s.Orders {
		if h.Done {
			at = ChainDigest(at, h)
		}
	}

	return at == s.Digest
}

const (
	maxHeldOrders = 4096    // in a SyncState
	maxHeldSteps  = 1 << 16 // in a HeldOrder
)

// Validate returns an error that wraps ErrMalformed if an agent cannot have this state.
func (s *SyncState) Validate() error {
	if s.Journal == "" || s.Epoch == 0 || len(s.Orders) > maxHeldOrders {
		return fmt.Errorf("sync state: %w: journal %q, epoch %d, %d orders", ErrMalformed, s.Journal, s.Epoch, len(s.Orders))
	}

	size := 0
	for _, r := range s.Resources {
		size += r.Size()
	}

	if size > MaxResourceBytes {
		return fmt.Errorf("sync state: %w: its resources take %d bytes", ErrMalformed, size)
	}

	for _, h := range s.Orders {
		if err := h.validate(s.Highest); err != nil {
			return err
		}
	}

	return nil
}

// validate checks one order of a SyncState whose highest sequence is highest.
func (h HeldOrder) validate(highest uint64) error {
	hasValidLength := len(h.Steps) > 0 && len(h.Steps) <= maxHeldSteps
	if h.ID == "" || h.ChangeNum < 0 || !hasValidLength || h.Sequence > highest {
		return fmt.Errorf("sync state: %w: order %.40q has %d steps and sequence %d",
			ErrMalformed, h.ID, len(h.Steps), h.Sequence)
	}

	for i, letter := range []byte(h.Steps) {
		_, hasEnded := Outcome(letter).Result(i)
		switch {
		case hasEnded:
		case Outcome(letter) != OutcomePending:
			return fmt.Errorf("sync state: %w: unknown outcome %q", ErrMalformed, letter)
		case h.Done:
			return fmt.Errorf("sync state: %w: order %.40q is done but has a pending step", ErrMalformed, h.ID)
		}
	}

	return nil
}
