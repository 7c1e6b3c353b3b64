package guides

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/panics"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
)

// updateRetryLimit is how long an update repeats a command before it accepts a new output.
const updateRetryLimit = 8 * time.Second

// machine is where the shell of a page runs.
type machine struct {
	address string // for the server's API, as HOST:PORT
	command func(argv ...string) *exec.Cmd
	timeout time.Duration // of each command
}

// runner runs one page.
type runner struct {
	t       testing.TB
	name    string // of the page, for messages
	dir     string // for everything that the page's reader would not see
	shell   *shell
	timeout time.Duration
	update  bool // collect corrections instead of failing on a different output

	ids         map[string]string // the real ID for each ID on the page
	printed     strings.Builder   // by all commands so far
	corrections []correction
}

// correction is the real output of a command that the page shows with another output.
type correction struct {
	command command
	output  []string
}

// newRunner starts a shell with the functions of testdata/shell.sh in an empty home directory below dir.
func newRunner(t *testing.T, repository, dir string, m machine) *runner {
	t.Helper()
	home := filepath.Join(dir, "home")
	if err := os.Mkdir(home, 0o700); err != nil {
		t.Fatal(err)
	}

	cmd := m.command("bash", "-c", shellLoop)
	cmd.Dir = home
	cmd.Env = []string{
		"HOME=" + home, "LC_ALL=C.UTF-8", "TERM=dumb", "TZ=UTC", "PAGER=cat",
		"PATH=" + testenv.Programs(t) + ":" + os.Getenv("PATH"),
		"REPOSITORY=" + repository, "TEST_DIR=" + dir, "TEST_ADDRESS=" + m.address,
	}

	r := &runner{t: t, name: t.Name(), dir: dir, shell: startShell(t, cmd), timeout: m.timeout}
	r.ids = map[string]string{}
	r.runScript(0, `. "$REPOSITORY/test/guides/testdata/shell.sh"`, nil)
	return r
}

// run runs the steps of a page, and checks that they have printed its error messages, and that no node has
// recovered from a panic.
func (r *runner) run(p page) {
	for _, name := range p.conda {
		r.runScript(0, "PATH='"+testenv.Conda(r.t, name)+"':$PATH", nil)
	}

	for _, s := range p.steps {
		switch {
		case s.skipReason != "":
			r.t.Logf("%s:%d: NOT RUN because %s", r.name, s.line, s.skipReason)
		case s.kind == hiddenScript:
			r.runScript(s.line, s.text, nil)
		case len(s.hosts) == 0:
			r.runStep(s, "")
		default:
			for _, host := range s.hosts {
				r.runStep(s, host)
			}
		}
	}

	r.runScript(0, "fails grep '"+panics.LogMessage+"' <(server_logs)", nil)
	for _, m := range p.messages {
		if m.skipReason != "" {
			r.t.Logf("%s:%d: NOT CHECKED because %s", r.name, m.line, m.skipReason)
		} else if !containsMessage(r.printed.String(), m.text) {
			r.t.Errorf("%s:%d: no command printed this message; provoke it in a hidden script: %s", r.name, m.line, m.text)
		}
	}
}

// runStep runs a code block on a host, or in the page's own shell if host is empty.
func (r *runner) runStep(s step, host string) {
	switch s.kind {
	case transcript:
		for i, c := range s.commands {
			o := s.options
			if i < len(s.commands)-1 {
				o.exitStatus = 0
			}

			r.check(c, o, host)
		}
	case shownScript:
		script := r.toReal(s.text)
		if host != "" {
			script = onHost(host, "set -e\n"+script)
		}

		r.runScript(s.line, withPipe(script, s.pipe), s.answers)
	default:
		r.writeFile(s, host)
	}
}

// runScript runs a script that must succeed, and returns its output.
func (r *runner) runScript(line int, script string, answers []answer) string {
	output, _ := r.execute(line, script, "set -e\n"+script+"\nset +e", answers)
	return strings.Join(output, "\n")
}

// execute runs a script, and returns its output as the page would show it. title names the script in the log.
func (r *runner) execute(line int, title, script string, answers []answer) (output []string, status int) {
	raw, status, err := r.shell.run(script, answers, r.timeout)
	text := strings.Join(screenLines(raw), "\n")
	if err != nil {
		r.t.Fatalf("%s:%d: %v:\n%s\nIt printed:\n%s", r.name, line, err, strings.TrimSpace(title), text)
	}

	text = r.toShown(text)
	r.printed.WriteString(text + "\n")
	if testing.Verbose() && text != "" {
		r.t.Logf("line %d: %s\n%s", line, strings.TrimSpace(title), text)
	}

	return screenLines(text), status
}

// check runs a command of a transcript, and compares its exit status and output.
func (r *runner) check(c command, o options, host string) {
	script := withPipe(onHost(host, r.toReal(c.text)), o.pipe)
	line := c.outputLine - 1
	var output []string
	var status int
	var matches bool
	attempt := func(context.Context) (bool, error) {
		var ids map[string]string
		output, status = r.execute(line, c.text, script, o.answers)
		ids, matches = match(c.output, output, o.unordered)
		r.learnIDs(ids)
		return !o.retry || (matches && status == o.exitStatus), nil
	}

	limit := r.timeout
	if r.update {
		limit = updateRetryLimit
	}

	_ = poll.Wait(r.t.Context(), "the output", limit, attempt) // the last attempt is judged below
	switch {
	case status != o.exitStatus:
		r.t.Fatalf("%s:%d: %s\nexits with status %d instead of %d, and prints:\n%s", r.name, line, c.text, status,
			o.exitStatus, strings.Join(output, "\n"))
	case matches:
	case r.update:
		r.correct(c, output)
	default:
		r.t.Errorf("%s:%d: %s\nprints:\n%s\n\nbut the page shows:\n%s\n\nIf the new output is right, rerun with -update.",
			r.name, line, c.text, strings.Join(output, "\n"), strings.Join(c.output, "\n"))
	}
}

// correct records a new output. It keeps the IDs of the old output if it can, because later commands may use them.
func (r *runner) correct(c command, output []string) {
	output = shortenLike(c.output, output)
	shown := findIDs(c.output)
	if printed := findIDs(output); len(printed) == len(shown) {
		for i, id := range shown {
			r.learnIDs(map[string]string{id: printed[i]})
		}

		output = screenLines(r.toShown(strings.Join(output, "\n")))
	}

	// A block that runs on several hosts keeps the output of the first.
	if !slices.ContainsFunc(r.corrections, func(old correction) bool { return old.command.outputLine == c.outputLine }) {
		r.corrections = append(r.corrections, correction{command: c, output: output})
	}
}

// corrected returns the text of the page with the real output of its commands.
func (r *runner) corrected(text string) string {
	lines := strings.Split(text, "\n")
	slices.SortFunc(r.corrections, func(a, b correction) int { return b.command.outputLine - a.command.outputLine })
	for _, c := range r.corrections {
		start := c.command.outputLine - 1
		lines = slices.Replace(lines, start, start+len(c.command.output), c.output...)
	}

	return strings.Join(lines, "\n")
}

func (r *runner) learnIDs(ids map[string]string) {
	for shown, printed := range ids {
		// They are equal if toShown has already replaced the ID.
		if shown != printed {
			r.ids[shown] = printed
		}
	}
}

// writeFile writes a code block to its file, or merges it into the file.
func (r *runner) writeFile(s step, host string) {
	_, content, _ := strings.Cut(r.toReal(s.text), "\n")
	if s.kind == partOfFile {
		merged, err := mergeYAML(r.toReal(r.runScript(s.line, onHost(host, "cat "+s.path), nil)), content)
		if err != nil {
			r.t.Fatalf("%s:%d: %v", r.name, s.line, err)
		}

		content = merged
	}

	// The content goes through standard input, so that on_host leaves the paths in it alone.
	write := fmt.Sprintf("mkdir -p %s && cat > %s", filepath.Dir(s.path), s.path)
	r.runScript(s.line, fmt.Sprintf("printf %%s %s | { %s; }", quote(content), onHost(host, write)), nil)
}

// replacements returns the real text for each text that the page shows in its place.
func (r *runner) replacements() map[string]string {
	all := maps.Clone(r.ids)
	declared, err := os.ReadFile(filepath.Join(r.dir, "shown-as"))
	if err != nil && !os.IsNotExist(err) {
		r.t.Fatal(err)
	}

	for line := range strings.Lines(string(declared)) {
		actual, shown, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		all[shown] = actual
	}

	return all
}

func (r *runner) toReal(text string) string { return replaceAll(text, r.replacements()) }

func (r *runner) toShown(text string) string {
	reversed := map[string]string{}
	for shown, actual := range r.replacements() {
		reversed[actual] = shown
	}

	return replaceAll(text, reversed)
}

// replaceAll replaces each key with its value, and prefers longer keys.
func replaceAll(text string, replacements map[string]string) string {
	var pairs []string
	longestFirst := func(a, b string) int { return cmp.Compare(len(b), len(a)) }
	for _, old := range slices.SortedFunc(maps.Keys(replacements), longestFirst) {
		pairs = append(pairs, old, replacements[old])
	}

	return strings.NewReplacer(pairs...).Replace(text)
}

func onHost(host, script string) string {
	if host == "" {
		return script
	}

	return "on_host " + host + " " + quote(script)
}

func withPipe(script string, pipe bool) string {
	if !pipe {
		return script
	}

	return "{ " + script + "\n} </dev/null 2>&1 | cat"
}
