package agents

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/redact"
)

// A change is one row, so the change and everything that agents report of it must fit one commit
// (state.MaxCommit, 256 KiB). Limits in bytes of JSON.
const (
	maxTexts     = 64 << 10 // all outputs and errors of a change
	maxOutput    = 16 << 10 // output of one task
	MaxError     = 4 << 10  // error of one task
	minError     = 60       // an error that exceeds maxTexts keeps this much
	maxAlertName = 4096     // a path or name in an alert
	maxObserved  = 8 << 10  // the expected or the observed state in a drift record
	maxAttribute = 1 << 10  // one attribute of such a state
)

// jsonLen returns the length of a string as JSON, without quotes.
func jsonLen(s string) int {
	if s == "" {
		return 0
	}

	return len(model.ToJSON(s)) - 2
}

// Truncate keeps the head and tail of a string so that it takes at most limit bytes of JSON, and says how much it
// omits.
func Truncate(s string, limit int) string {
	if len(s) <= limit && jsonLen(s) <= limit {
		return strings.ToValidUTF8(s, "\uFFFD")
	}

	for keep := min(len(s), limit); keep > 1; keep = keep * 3 / 4 {
		head := s[:keep/2]
		tail := s[len(s)-keep/2:]
		gap := redact.GapLine(len(s) - len(head) - len(tail))
		out := strings.ToValidUTF8(head, "") + "\n" + gap + strings.ToValidUTF8(tail, "")
		if jsonLen(out) <= limit {
			return out
		}
	}

	if limit >= len(leftOut) {
		return leftOut
	}

	return ""
}

const leftOut = "... left out ..."

// shortenState limits the size of a JSON object with a resource's attributes, from an agent's report of drift. It
// truncates each attribute to maxAttribute bytes, and drops the remaining attributes, in the order of their names, once
// the total exceeds maxObserved. It returns nil for a long value that is not an object.
func shortenState(raw json.RawMessage) json.RawMessage {
	if len(raw) <= maxAttribute {
		return raw
	}

	var attrs map[string]json.RawMessage
	if err := json.Unmarshal(raw, &attrs); err != nil {
		return nil
	}

	out := map[string]json.RawMessage{}
	size := 0
	for _, key := range slices.Sorted(maps.Keys(attrs)) {
		value := attrs[key]
		if len(value) > maxAttribute {
			// Truncate a string's content, and any other value as its JSON text. Either way the result is a string.
			value = model.ToJSON(Truncate(plan.TextOf(value), maxAttribute))
		}

		// The 4 bytes are two quotes, a colon and a comma.
		size += jsonLen(key) + len(value) + 4
		if size > maxObserved {
			break
		}

		out[key] = value
	}

	return model.ToJSON(out)
}
