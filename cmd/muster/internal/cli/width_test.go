package cli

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
	if err := (printer{&b, formTable}).printList(items,
		columns("NAME", "name", "STATE", "state", "WHAT", "what")); err != nil {
		t.Fatal(err)
	}

	if want := "NAME  STATE  WHAT\nweb1  READY\n漢字  READY\nq\u0303web  READY\n      READY\n"; b.String() != want {
		t.Errorf("the table:\n%s\nwant:\n%s", &b, want)
	}
}

// TestProgressIsOneLine checks that progress is cut to the width of the terminal, since only one line can be
// overwritten.
func TestProgressIsOneLine(t *testing.T) {
	for text, want := range map[string]string{
		"12 of 40: host Dev/web1":     "12 of 40: ",
		"漢字漢字漢字":                      "漢字漢字漢",
		"1 of 2: x":                   "1 of 2: x",
		strings.Repeat("q\u0303", 20): strings.Repeat("q\u0303", 10),
	} {
		var b bytes.Buffer
		line := statusLine{w: &b, width: func() int { return 11 }}
		line.set(text)
		if got := strings.TrimPrefix(b.String(), "\r\x1b[K"); got != want {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}

	var b bytes.Buffer
	line := newStatusLine(&b)
	line.set("x")
	line.clear()
	if b.Len() > 0 {
		t.Errorf("without a terminal: %q", &b)
	}
}

const tableWidth = 100

func TestTablesUseTheWidthOfTheTerminalAndAreCompleteInAPipe(t *testing.T) {
	t.Parallel()
	long := strings.TrimSpace(strings.Repeat("word ", 30))
	rows := [][]string{{"A", "B"}, {long, long}}
	var pipe bytes.Buffer
	terminal := screenBuffer{width: 200}
	for _, w := range []io.Writer{&pipe, &terminal} {
		if err := (printer{w, formTable}).printTable(rows, maxCellLines); err != nil {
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

			for _, form := range []string{formTable, formWide} {
				list := screenBuffer{width: tableWidth}
				one := screenBuffer{width: tableWidth}
				p := printer{&list, form}
				err := p.printList([]json.RawMessage{raw, raw}, columns(pairs...))
				p.w = &one
				if err := errors.Join(err, p.printOne(raw, columns(pairs...))); err != nil {
					t.Fatal(err)
				}

				if form == formWide {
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
	b := screenBuffer{width: tableWidth}
	long := strings.Repeat("word ", 12)
	if err := (printer{&b, formTable}).printTable([][]string{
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
		if got := strings.Join(wrap(text, 27, 0), "|"); got != want {
			t.Errorf("%q is wrapped as %q, want %q", text, got, want)
		}
	}
}

func TestHelpTopicsShowTheirExamples(t *testing.T) {
	t.Parallel()
	for _, topic := range helpTopics() {
		var b bytes.Buffer
		root := Root("dev", func(string) string { return "" })
		root.SetOut(&b)
		root.SetArgs([]string{"help", topic.Name()})
		if err := root.ExecuteContext(t.Context()); err != nil || !strings.Contains(b.String(), topic.Long) ||
			!strings.Contains(b.String(), topic.Example) {
			t.Errorf("muster help %s: %v\n%s", topic.Name(), err, &b)
		}
	}
}

func TestHelpOfUnknownTopicFails(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args []string
		code int
	}{
		{[]string{"help", "outputs"}, exitUsage},
		{[]string{"help", "host", "nothing"}, exitUsage},
		{[]string{"help", "host", "list"}, exitDone},
		{[]string{"help"}, exitDone},
	} {
		root := Root("dev", func(string) string { return "" })
		root.SetOut(io.Discard)
		root.SetArgs(c.args)
		if err := root.ExecuteContext(t.Context()); exitStatus(err) != c.code {
			t.Errorf("muster %s: %v, want exit %d", strings.Join(c.args, " "), err, c.code)
		}
	}
}

func TestTimesAreNotTruncatedBeforeLongColumns(t *testing.T) {
	t.Parallel()
	width := len(readableTime("2026-03-02T15:04:05.000+0000"))
	widths := []int{12, width, 60}
	shrink(widths, 12+width+15)
	if widths[1] != width {
		t.Errorf("the widths are %v, want %d for the time", widths, width)
	}
}
