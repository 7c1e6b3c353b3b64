package guides

import (
	"fmt"
	"strings"
	"testing"
)

// recorder collects the failures that don't end a test.
type recorder struct {
	testing.TB
	failures []string
}

func (r *recorder) Errorf(format string, args ...any) {
	r.failures = append(r.failures, fmt.Sprintf(format, args...))
}

// runText runs a page in which ~~~ stands for a fence. It returns the failures and the corrected page.
func runText(t *testing.T, text string, update bool) (failures, corrected string) {
	t.Helper()
	text = strings.ReplaceAll(text, "~~~", "```")
	p, err := parsePage(text)
	if err != nil {
		t.Fatal(err)
	}

	record := &recorder{TB: t}
	r := newRunner(t, repository(t), t.TempDir(), localMachine(t, p, ""))
	r.t = record
	r.update = update
	r.run(p)
	return strings.Join(record.failures, "\n"), strings.ReplaceAll(r.corrected(text), "```", "~~~")
}

func TestWrongOutputAndUnknownMessageFailThePage(t *testing.T) {
	failures, _ := runText(t, "~~~console\n$ echo 2 changed\n1 changed\n~~~\n"+
		"## Troubleshooting\n### `2 changed`\n### `no such message`\n", false)
	if !strings.Contains(failures, ":2: echo 2 changed") || !strings.Contains(failures, ":7: no command printed") {
		t.Errorf("failures:\n%s", failures)
	}

	if strings.Contains(failures, ":6:") {
		t.Errorf("a message that was printed is reported:\n%s", failures)
	}
}

func TestPageUsesFilesAnswersAndEarlierIDs(t *testing.T) {
	failures, _ := runText(t, `~~~yaml
# site/a.yaml
a: {b: 1, c: [1]}
~~~
~~~yaml
# in site/a.yaml
a: {c: [2]}
~~~
~~~console
$ cd site
$ cat a.yaml
a: {b: 1, c: [2]}
$ read -p 'Type yes to continue: ' word; echo "got $word"
Type yes to continue: yes
got yes
$ echo aaaaaaaaaaaa1111 | tee id
bbbbbbbbbbbb2222
$ grep -c bbbbbbbbbbbb2222 id
1
~~~
<!-- test: skip because it would fail -->
~~~sh
false
~~~
`, false)
	if failures != "" {
		t.Error(failures)
	}
}

func TestUpdateReplacesOnlyOutputThatDiffers(t *testing.T) {
	const kept = "$ echo Done in 5s\nDone in 1s\n"
	_, corrected := runText(t, "~~~console\n$ seq 2\n"+kept+"$ true\nold\n~~~\n", true)
	if want := "~~~console\n$ seq 2\n1\n2\n" + kept + "$ true\n~~~\n"; corrected != want {
		t.Errorf("the page is\n%s\nwant\n%s", corrected, want)
	}
}

func TestUpdateKeepsWildcardsWhoseNeighborsRemain(t *testing.T) {
	for _, c := range []struct{ old, printed, want string }{
		{"a ... d old", "a b c d new", "a ... d new"},
		{"... c old", "a b c new", "... c new"},
		{"old b ...", "new b c d", "new b ..."},
		{"a... old", "abc new", "a... new"},
		{"old ... d", "new b c d", "new b c d"},
		{"a ... old", "a b c new", "a b c new"},
	} {
		if got := strings.Join(shortenLike(strings.Fields(c.old), strings.Fields(c.printed)), " "); got != c.want {
			t.Errorf("%q with the new output %q becomes %q, want %q", c.old, c.printed, got, c.want)
		}
	}
}

func TestOutputMayDifferOnlyInWhatVaries(t *testing.T) {
	for _, c := range []struct {
		shown, printed string
		want           bool
	}{
		{"Done in 4s", "Done in 1m2.5s", true},
		{"1  2026-01-02 03:04:05 UTC  10.0.0.1", "1 2027-11-12 13:14:15 UTC 192.0.2.2", true},
		{"a\n...\nd", "a\nb\nc\nd", true},
		{"token ... ends", "token x.y-z ends", true},
		{"  web1  ok\n  web2  ok\nDone", "  web2  ok\n  web1  ok\nDone", true},
		{"Rollout 4", "Rollout 5", false},
		{"Done in 4s", "Done in time", false},
		{"a", "a\nwarning", false},
		{"", "warning", false},
		{"a\nb", "b\na", false},
		{"a\n...\nd", "a\nb", false},
	} {
		if _, got := match(screenLines(c.shown), screenLines(c.printed), false); got != c.want {
			t.Errorf("the page shows %q and the command prints %q: match is %v", c.shown, c.printed, got)
		}
	}
}

func TestMistakenOptionIsAnError(t *testing.T) {
	for _, text := range []string{
		"<!-- test: skip -->\n```sh\nls\n```\n",
		"<!-- test: repeat -->\n```sh\nls\n```\n",
		"<!-- test: retry -->\n```text\nls\n```\n",
		"<!-- test: retry -->\n",
		"```console\nls\n```\n",
	} {
		if _, err := parsePage(text); err == nil {
			t.Errorf("no error for\n%s", text)
		}
	}
}
