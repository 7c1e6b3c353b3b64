package journal

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"hash/crc32"

	"github.com/muster-hq/muster/dispatch/wire"
)

// formatVersion is the version of the file format.
const formatVersion = 1

// The kinds of records.
const (
	kindBegin    = "begin"    // the file's first line
	kindAccepted = "accepted" // an order was accepted
	kindBegun    = "begun"    // a step is about to run
	kindBatch    = "batch"    // a step is about to do the work of several
	kindStep     = "step"     // the outcome of a step that began
	kindResult   = "result"   // the outcome of an order, outstanding until its receipt
	kindAlert    = "alert"    // an alert, outstanding until its receipt
	kindForget   = "forget"   // a resource is no longer watched
	kindDropped  = "dropped"  // a restart or notification is no longer due
	kindReceipt  = "receipt"  // messages were confirmed
	kindLogin    = "login"    // the login counter
	kindCancel   = "cancel"   // an order was canceled
	kindState    = "state"    // everything but orders and messages; written by compaction
)

// record is one line of the file.
type record struct {
	Kind        string           `json:"k"`
	Version     int              `json:"version,omitempty"`
	ID          string           `json:"id,omitempty"` // of the journal, in its first line
	Order       string           `json:"order,omitempty"`
	Accepted    *wire.Order      `json:"accepted,omitempty"`
	Seen        *Seen            `json:"seen,omitempty"`
	Begun       *Begun           `json:"begun,omitempty"`
	Batch       []int            `json:"batch,omitempty"`
	Step        *wire.StepResult `json:"step,omitempty"`
	RestartDebt *RestartDebt     `json:"restartDebt,omitempty"`
	Notified    []string         `json:"notified,omitempty"` // by the step
	Result      *wire.Result     `json:"result,omitempty"`
	Confirmed   bool             `json:"confirmed,omitempty"` // a result that was confirmed before compaction
	Alert       *wire.Alert      `json:"alert,omitempty"`
	Digest      string           `json:"digest,omitempty"`
	Key         string           `json:"key,omitempty"`
	Sequences   []uint64         `json:"sequences,omitempty"`
	Logins      uint64           `json:"logins,omitempty"`
	State       *state           `json:"state,omitempty"`
}

// state is the part of the contents that is kept forever.
type state struct {
	Fence         Fence             `json:"fence"`
	Position      wire.Position     `json:"position,omitzero"`
	Sequence      uint64            `json:"sequence,omitempty"`
	Logins        uint64            `json:"logins,omitempty"`
	Seen          Seen              `json:"seen"`
	Alerts        map[string]string `json:"alerts,omitempty"`
	RestartsDue   map[string]bool   `json:"restartsDue,omitempty"`
	AlertsResetAt uint64            `json:"alertsResetAt,omitempty"` // alerts up to this sequence are ignored by LastAlert

	ID      string           `json:"id,omitempty"`
	Floor   uint64           `json:"floor,omitempty"`
	Highest uint64           `json:"highest,omitempty"`
	Before  string           `json:"before,omitempty"`
	Done    []wire.HeldOrder `json:"done,omitempty"`
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// encode returns the line of a record: eight hexadecimal digits of its CRC-32C, a space, JSON, a newline.
func encode(r record) ([]byte, error) {
	body, err := json.Marshal(r)
	if err != nil {
		return nil, fmt.Errorf("write a journal record as JSON: %w", err)
	}

	return encodeLine(body), nil
}

// encodeLine returns the line for a record's JSON.
func encodeLine(body []byte) []byte {
	line := make([]byte, 0, len(body)+10)
	line = fmt.Appendf(line, "%08x ", crc32.Checksum(body, castagnoli))
	line = append(line, body...)
	return append(line, '\n')
}

// decode parses a line without its newline.
func decode(line []byte) (record, error) {
	var r record
	if len(line) < 10 || line[8] != ' ' {
		return r, fmt.Errorf("not a record")
	}

	var sum [4]byte
	if _, err := hex.Decode(sum[:], line[:8]); err != nil {
		return r, fmt.Errorf("its checksum is not hexadecimal: %w", err)
	}

	want := uint32(sum[0])<<24 | uint32(sum[1])<<16 | uint32(sum[2])<<8 | uint32(sum[3])
	if crc32.Checksum(line[9:], castagnoli) != want {
		return r, fmt.Errorf("its checksum is wrong")
	}

	if err := json.Unmarshal(line[9:], &r); err != nil {
		return r, fmt.Errorf("its JSON is wrong: %w", err)
	}

	return r, nil
}

// replay applies the records in data to st, and returns the number of valid bytes.
//
// An interrupted append is not an error, because the agent never acted on it. It leaves a last line without a newline
// or, after a power failure, one that contains NUL bytes. Any other bad record is an error that wraps ErrCorrupt,
// because the agent may have acted on it.
func replay(data []byte, st *contents) (int, error) {
	good := 0
	line := 0
	for good < len(data) {
		line++
		end := bytes.IndexByte(data[good:], '\n')
		if end < 0 {
			return good, nil
		}

		r, err := decode(data[good : good+end])
		if err == nil {
			if line == 1 && r.Kind != kindBegin {
				err = fmt.Errorf("it is not the first line of a journal")
			} else {
				err = st.apply(r)
			}
		}

		if err != nil {
			// A last line with NUL bytes is an append that a power failure interrupted.
			if bytes.IndexByte(data[good:good+end], 0) >= 0 && bytes.IndexByte(data[good+end+1:], '\n') < 0 {
				return good, nil
			}

			return good, fmt.Errorf("%w: line %d: %w. The agent's later actions are unknown: keep a copy of the file "+
				"for examination, remove the state directory, and enroll this machine again; "+
				"the orchestrator then ends the changes that were running", ErrCorrupt, line, err)
		}

		good += end + 1
	}

	return good, nil
}
