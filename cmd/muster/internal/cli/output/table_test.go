package output

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/mattn/go-runewidth"
)

// TestColumnsOfWideNames checks that columns are aligned if characters have a width of zero or two.
func TestColumnsOfWideNames(t *testing.T) {
	var items []json.RawMessage
	for _, name := range []string{"web1", "漢字", "q\u0303web", ""} {
		doc, err := json.Marshal(map[string]string{"name": name, "state": "READY"})
		if err != nil {
			t.Fatal(err)
		}

		items = append(items, doc)
	}

	var b bytes.Buffer
	if err := (Printer{W: &b, Format: Table}).PrintList(items,
		Columns("NAME", "name", "STATE", "state", "WHAT", "what")); err != nil {
		t.Fatal(err)
	}

	if want := "NAME  STATE  WHAT\nweb1  READY\n漢字  READY\nq\u0303web  READY\n      READY\n"; b.String() != want {
		t.Errorf("the table:\n%s\nwant:\n%s", &b, want)
	}
}

const tableWidth = 100

func TestTablesUseTheWidthOfTheTerminalAndAreCompleteInAPipe(t *testing.T) {
	t.Parallel()
	long := strings.TrimSpace(strings.Repeat("word ", 30))
	rows := [][]string{{"A", "B"}, {long, long}}
	var pipe bytes.Buffer
	terminal := ScreenBuffer{Width: 200}
	for _, w := range []io.Writer{&pipe, &terminal} {
		if err := (Printer{W: w, Format: Table}).PrintTable(rows, maxCellLines); err != nil {
			t.Fatal(err)
		}
	}

	if !strings.HasSuffix(pipe.String(), "\n"+long+"  "+long+"\n") {
		t.Errorf("in a pipe:\n%s", &pipe)
	}

	if got := widest(terminal.String()); got > 200 || got < 190 {
		t.Errorf("on a terminal with 200 columns:\n%s", &terminal)
	}
}

// A table fits the terminal with any names, and -o wide truncates nothing.
func TestTablesFitTheTerminal(t *testing.T) {
	t.Parallel()
	for _, name := range []string{
		"a", strings.Repeat("x", 40), strings.Repeat("x", 300), strings.Repeat("long words ", 90), strings.Repeat("漢字", 90),
	} {
		for n := 1; n <= 20; n++ {
			doc := map[string]string{}
			var pairs []string
			for i := range n {
				field := fmt.Sprintf("f%d", i)
				doc[field] = name
				pairs = append(pairs, strings.ToUpper(field), field)
			}

			raw, err := json.Marshal(doc)
			if err != nil {
				t.Fatal(err)
			}

			for _, form := range []string{Table, Wide} {
				list := ScreenBuffer{Width: tableWidth}
				one := ScreenBuffer{Width: tableWidth}
				p := Printer{W: &list, Format: form}
				err := p.PrintList([]json.RawMessage{raw, raw}, Columns(pairs...))
				p.W = &one
				if err := errors.Join(err, p.PrintOne(raw, Columns(pairs...))); err != nil {
					t.Fatal(err)
				}

				if form == Wide {
					if got := strings.Count(list.String(), strings.TrimSpace(name)); got < 2*n {
						t.Errorf("-o wide has %d of %d names", got, 2*n)
					}

					continue
				}

				if got := widest(list.String() + one.String()); got > tableWidth {
					t.Errorf("%d columns of %.20q take %d characters:\n%s%s", n, name, got, &list, &one)
				}

				if got := strings.Map(letters, one.String()); strings.Count(got, strings.Map(letters, name)) < n {
					t.Errorf("one object of %d fields lacks a part of its values:\n%s", n, &one)
				}
			}
		}
	}
}

// letters removes spaces, which change when a string is wrapped.
func letters(r rune) rune {
	if r == ' ' || r == '\n' {
		return -1
	}

	return r
}

// widest returns the width of the longest line.
func widest(text string) (most int) {
	for line := range strings.Lines(text) {
		most = max(most, runewidth.StringWidth(strings.TrimSuffix(line, "\n")))
	}

	return most
}

// Times are not truncated while there are long columns.
func TestLongColumnsAreTruncatedFirst(t *testing.T) {
	t.Parallel()
	const at = "2026-12-21 23:38:03"
	b := ScreenBuffer{Width: tableWidth}
	long := strings.Repeat("word ", 12)
	if err := (Printer{W: &b, Format: Table}).PrintTable([][]string{
		{"NUMBER", "TIME", "USER", "STATE", "WHAT", "CAUSE", "WAITS"},
		{"1", at, "anna", "PENDING", long, long, long},
	}, 4); err != nil {
		t.Fatal(err)
	}

	if got := b.String(); !strings.Contains(got, at) || widest(got) > tableWidth {
		t.Errorf("the table:\n%s", got)
	}
}

func TestPathsAreWrappedAfterSlashes(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"updated environments/Prod/hosts/web1/settings: port": "updated environments/Prod/|hosts/web1/settings: port",
		"plain words of a sentence, which continues":          "plain words of a sentence,|which continues",
		"/" + strings.Repeat("x", 30):                         "/" + strings.Repeat("x", 26) + "|xxxx",
	} {
		if got := strings.Join(Wrap(text, 27, 0), "|"); got != want {
			t.Errorf("%q is wrapped as %q, want %q", text, got, want)
		}
	}
}

func TestTimesAreNotTruncatedBeforeLongColumns(t *testing.T) {
	t.Parallel()
	width := len(ReadableTime("2026-03-02T15:04:05.000+0000"))
	widths := []int{12, width, 60}
	shrink(widths, 12+width+15)
	if widths[1] != width {
		t.Errorf("the widths are %v, want %d for the time", widths, width)
	}
}
