package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

// rowSize is the size of a row's value in bytes.
const rowSize = 1024

// benchRow is the row that is committed. It is stored like a setting, in three ranges. Its version counts the
// client's commits.
type benchRow struct{ model.SettingRow }

func newRow(client int, value string) *benchRow {
	host := fmt.Sprintf("client-%05d", client)
	return &benchRow{model.SettingRow{
		ID:    host,
		Owner: model.Owner{Level: model.LevelHost, OrgID: fmt.Sprintf("organization-%02d", client%17), ID: host},
		Name:  "value",
		Value: json.RawMessage(`"` + value + `"`),
	}}
}

// Table implements state.Row.
func (*benchRow) Table() string { return "bench" }

// Key implements state.Row.
func (r *benchRow) Key() string { return r.ID }

// Ranges implements state.Row.
func (r *benchRow) Ranges() []string {
	return []string{"owner/" + r.Owner.ID, "organization/" + r.Owner.OrgID, "name/" + r.Name}
}

// Parent implements state.Row.
func (*benchRow) Parent() (string, string) { return "", "" }

// text returns rowSize bytes of random words, which compress about as well as real text.
func text() string {
	r := rand.New(rand.NewPCG(1, 1))
	var b strings.Builder
	for b.Len() < rowSize {
		for range 3 + r.IntN(7) {
			b.WriteByte(byte('a' + r.IntN(26)))
		}

		b.WriteByte(' ')
	}

	return b.String()[:rowSize]
}
