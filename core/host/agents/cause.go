package agents

import (
	"bytes"
	"strings"
	"unicode"

	"github.com/muster-hq/muster/fsm/model"
)

// MaxCause is the maximum length, in bytes, of an agent's guess at what caused drift.
const MaxCause = 400

// CleanCause returns an agent's text as one short line without control characters, since it appears in logs, mails and
// terminals.
func CleanCause(text string) string {
	words := strings.FieldsFunc(model.CutText(text, MaxCause), func(r rune) bool { return !unicode.IsPrint(r) })
	return strings.Join(words, " ")
}

// keepCause keeps the likely cause when the same drift is reported again without one.
func keepCause(row, old *model.DriftRow) {
	if row.Cause == "" && bytes.Equal(old.Observed, row.Observed) {
		row.Cause = old.Cause
	}
}
