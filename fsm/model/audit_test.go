package model

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestLongTitleDoesNotShortenAnAuditMessage(t *testing.T) {
	command := strings.Repeat("c", 5000)
	got, err := DecodeAudit(AuditRecord{Message: command, Verb: "started", Title: command}.Encode(8 << 10))
	if err != nil || got.Message != command || got.Verb != "" {
		t.Errorf("got a message of %d bytes, the verb %q and the error %v", len(got.Message), got.Verb, err)
	}
}

func TestAuditRecordLeavesOutWhatDoesNotFit(t *testing.T) {
	long := json.RawMessage(`"` + strings.Repeat("x", 400) + `"`)
	rec := AuditRecord{Actor: "ann", Message: strings.Repeat("m", 5000)}
	for range 10 {
		c := AuditChange{Kind: "setting"}
		for range 10 {
			c.Fields = append(c.Fields, AuditField{Field: "value", Before: long, After: long})
		}

		rec.Changes = append(rec.Changes, c)
	}

	for _, most := range []int{1 << 20, 80_000, 20_000, 8 << 10, 2 << 10} {
		b := rec.Encode(most)
		got, err := DecodeAudit(b)
		if err != nil || len(b) > most {
			t.Fatalf("%d bytes where %d are the most: %v", len(b), most, err)
		}

		cut := got.More > 0 || len(got.Message) < len(rec.Message)
		for _, c := range got.Changes {
			cut = cut || c.Cut
		}

		if cut != (most < 90_000) || len(got.Changes)+got.More != 10 {
			t.Errorf("of %d bytes: %d changes, %d more, cut: %v", most, len(got.Changes), got.More, cut)
		}
	}
}
