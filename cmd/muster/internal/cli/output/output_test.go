package output

import (
	"bytes"
	"encoding/json"
	"fmt"
	"testing"

	"github.com/muster-hq/muster/fsm/model/yamldoc"
)

// TestListPrinter checks that ListPrinter prints the same as PrintDocument, each item at once.
func TestListPrinter(t *testing.T) {
	for _, output := range []string{"json", "yaml"} {
		for n := range 3 {
			t.Run(fmt.Sprint(output, n), func(t *testing.T) {
				var items []json.RawMessage
				var whole, each bytes.Buffer
				p := ListPrinter{W: &each, IsYAML: output == "yaml"}
				for i := range n {
					doc := json.RawMessage(fmt.Sprintf(`{"index":%d,"at":"10:00","list":[{"a":"b"},2],"none":{}}`, i))
					items = append(items, doc)
					before := each.Len()
					if err := p.Add(doc); err != nil || each.Len() == before {
						t.Fatalf("item %d: %v, %d bytes", i, err, each.Len()-before)
					}
				}

				if err := p.End(); err != nil {
					t.Fatal(err)
				}

				if err := (Printer{W: &whole, Format: output}).PrintList(items, nil); err != nil {
					t.Fatal(err)
				}

				if whole.String() != each.String() {
					t.Errorf("as a whole:\n%s\none by one:\n%s", &whole, &each)
				}
			})
		}
	}
}

// Any text is printed as YAML that gives the same text back, here and in programs that read YAML 1.1.
func TestYAMLOfAnyTextIsReadBack(t *testing.T) {
	texts := []string{
		"", " ", "a\n", "\na", " a\n  b\n", "a\r\nb", "a \nb", "\t\n", "3.10", "0644", "1e3", "true", "null",
		"~", "2026-01-01", "- a", "a: b", "#x", "'", `"`, "\ufeff", "\ufeffa\nb", "é\u0301",
	}

	for r := range rune(0x3000) {
		texts = append(texts, string(r), "a"+string(r)+"\nb")
	}

	texts = append(texts, "\ufffd", "\ufffe", "\uffff", "😀", "\U0010ffff")
	doc, err := json.Marshal(texts)
	if err != nil {
		t.Fatal(err)
	}

	var out bytes.Buffer
	if err := (Printer{W: &out, Format: "yaml"}).PrintDocument(doc); err != nil {
		t.Fatal(err)
	}

	v, err := yamldoc.Decode(out.Bytes())
	if err != nil {
		t.Fatal(err)
	}

	for i, got := range v.([]any) {
		if got != texts[i] {
			t.Errorf("%q is read back as %#v", texts[i], got)
		}
	}

	out.Reset()
	if err := (Printer{W: &out, Format: "yaml"}).PrintDocument([]byte(`["yes","no","on","12:30:00","y"]`)); err != nil ||
		out.String() != "- \"yes\"\n- \"no\"\n- \"on\"\n- \"12:30:00\"\n- \"y\"\n" {
		t.Errorf("strings that are another type in YAML 1.1:\n%s%v", &out, err)
	}
}
