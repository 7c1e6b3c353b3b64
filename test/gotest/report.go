package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
)

const (
	mainModule = "github.com/muster-hq/muster/"

	slowestCount  = 20  // tests in the list of the slowest
	excerptLines  = 60  // lines shown from the end of a log, or from the start of a crash
	maxLineLength = 600 // characters
)

// The actions of go test -json that end a test or a package.
const (
	actionPass = "pass"
	actionFail = "fail"
	actionSkip = "skip"
)

var errTestsFailed = errors.New("tests failed")

var (
	runLine     = regexp.MustCompile(`^\s*=== (?:RUN|CONT|NAME|PAUSE) +(\S+)`)
	resultLine  = regexp.MustCompile(`^\s*--- (PASS|SKIP|FAIL): (\S+)`)
	messageLine = regexp.MustCompile(`^\s+\w+\.go:\d+: (.*)`)
	crashLine   = regexp.MustCompile(`^(panic:|fatal error:|WARNING: DATA RACE)`)

	// Nodes that run inside a test binary log to standard error, and name their test in each line.
	nodeLogLine = regexp.MustCompile(` test=(Test\S+)`)
)

// event is a line of go test -json. See go doc test2json.
type event struct {
	Action  string
	Package string
	Test    string
	Elapsed float64 // seconds
	Output  string
}

// result is the state of a test or subtest.
type result struct {
	pkg, name string
	started   bool
	action    string // empty until the test ends
	elapsed   float64
	message   string // the last one that the test logged, which is the reason if it was skipped
	output    []string
}

// packageRun is the state of a package whose tests are running.
type packageRun struct {
	name    string
	results map[string]*result // by test name; the empty name collects output outside of tests
	current string             // the test that the last "=== RUN" line or similar named
	crash   []string           // the first lines of a panic or data race
}

// report collects the results of one or more runs of go test.
type report struct {
	out     io.Writer
	log     io.Writer // receives the complete output
	running map[string]*packageRun
	results []*result // of finished packages
	failed  bool

	packages int // how many will run, or 0 if that is unknown
	finished int
}

func newReport(out io.Writer) *report {
	return &report{out: out, log: io.Discard, running: map[string]*packageRun{}}
}

// read consumes the output of go test -json, and prints the result of each package as soon as it is known.
func (r *report) read(events io.Reader) {
	reader := bufio.NewReader(events)
	for {
		line, err := reader.ReadBytes('\n')

		var e event
		if json.Unmarshal(line, &e) != nil {
			// The go command reports its own errors as plain text.
			e = event{Output: string(line)}
		}

		r.handle(e)
		if err != nil {
			return
		}
	}
}

func (r *report) handle(e event) {
	fmt.Fprint(r.log, e.Output)
	if e.Package == "" { // from the compiler or the go command
		fmt.Fprint(r.out, e.Output)
		return
	}

	p := r.running[e.Package]
	if p == nil {
		p = &packageRun{name: strings.TrimPrefix(e.Package, mainModule), results: map[string]*result{}}
		r.running[e.Package] = p
	}

	switch e.Action {
	case "run":
		p.result(e.Test).started = true
	case "output":
		p.addOutput(e.Test, strings.TrimSuffix(e.Output, "\n"))
	case actionPass, actionFail, actionSkip:
		if e.Test == "" {
			r.finishPackage(p, e)
			delete(r.running, e.Package)
		} else {
			r.finishTest(p.result(e.Test), e)
		}
	}
}

func (p *packageRun) result(name string) *result {
	if p.results[name] == nil {
		p.results[name] = &result{pkg: p.name, name: name}
	}

	return p.results[name]
}

// addOutput records a line that go test attributes to the named test.
//
// Some tests run their own binary again, for example inside a guest, and log its output. go test sends no events for
// the subtests in that child process, so addOutput takes their results from the text. Otherwise a skip inside a guest
// would go unnoticed. Failures are not taken from the text, because the outer test decides what they mean.
func (p *packageRun) addOutput(name, line string) {
	if len(p.crash) < excerptLines && (len(p.crash) > 0 || crashLine.MatchString(line)) {
		p.crash = append(p.crash, line)
	}

	if match := runLine.FindStringSubmatch(line); match != nil {
		p.current = match[1]
		return
	}

	if match := resultLine.FindStringSubmatch(line); match != nil {
		if res := p.result(match[2]); !res.started && match[1] != "FAIL" {
			res.action = strings.ToLower(match[1])
		}

		if match[2] == name && !strings.HasPrefix(line, " ") {
			return
		}
	}

	if match := messageLine.FindStringSubmatch(line); match != nil {
		p.result(name).message = match[1]
		if inner := p.result(p.current); !inner.started {
			inner.message = match[1]
		}
	}

	if match := nodeLogLine.FindStringSubmatch(line); match != nil {
		name = match[1]
	}

	res := p.result(name)
	res.output = append(res.output, line)
}

func (r *report) finishTest(res *result, e event) {
	res.action = e.Action
	res.elapsed = e.Elapsed
	if e.Action == actionFail {
		fmt.Fprintf(r.out, "--- FAIL: %s %s (%.1f s)\n", res.pkg, res.name, res.elapsed)
		r.printExcerpt(res.output)
	}

	res.output = nil
}

// finishPackage prints the package's result and adds its tests to the totals.
func (r *report) finishPackage(p *packageRun, e event) {
	hasFailedTest := false
	for _, name := range slices.Sorted(maps.Keys(p.results)) {
		res := p.results[name]
		if res.started && res.action == "" { // the binary crashed or timed out
			res.action = actionFail
			fmt.Fprintf(r.out, "--- FAIL: %s %s did not finish\n", res.pkg, res.name)
		}

		if res.action != "" {
			r.results = append(r.results, res)
		}

		hasFailedTest = hasFailedTest || res.action == actionFail
	}

	r.finished++
	progress := ""
	if r.packages > 0 {
		progress = fmt.Sprintf("%3d/%d ", r.finished, r.packages)
	}

	switch e.Action {
	case actionPass:
		fmt.Fprintf(r.out, "%sok   %6.1f s  %s\n", progress, e.Elapsed, p.name)
	case actionFail:
		r.printLines(p.crash)
		if !hasFailedTest {
			r.printExcerpt(p.result("").output)
		}

		fmt.Fprintf(r.out, "%sFAIL %6.1f s  %s\n", progress, e.Elapsed, p.name)
	}
}

// printExcerpt prints the end of a test's output. From the part before, it prints only the messages of test files,
// which would otherwise be lost among the logs of nodes.
func (r *report) printExcerpt(output []string) {
	cut := max(0, len(output)-excerptLines)
	for _, line := range output[:cut] {
		if strings.Contains(line, "_test.go:") {
			r.printLines([]string{line})
		}
	}

	if cut > 0 {
		fmt.Fprintln(r.out, "    -- the end of the output (GOTEST_LOG=FILE saves all of it):")
	}

	r.printLines(output[cut:])
}

func (r *report) printLines(lines []string) {
	for _, line := range lines {
		fmt.Fprintf(r.out, "%.*s\n", maxLineLength, line)
	}
}

// requireResults fails the run if one of the tests has no result, as when a build constraint excludes its file.
func (r *report) requireResults(tests []test) {
	for _, t := range tests {
		if !slices.ContainsFunc(r.results, func(res *result) bool { return res.name == t.name }) {
			fmt.Fprintf(r.out, "--- FAIL: %s %s was selected but did not run\n", t.dir(), t.name)
			r.results = append(r.results, &result{pkg: t.dir(), name: t.name, action: actionFail})
		}
	}
}

// summarize prints the lists and totals that end the report. It returns errTestsFailed if anything failed. In CI, that
// includes skips that were not intended.
func (r *report) summarize(isCI bool) error {
	byAction := map[string][]*result{}
	for _, res := range r.results {
		byAction[res.action] = append(byAction[res.action], res)
	}

	r.printSlowest()

	if len(byAction[actionSkip]) > 0 {
		fmt.Fprintln(r.out, "\n== skipped")
	}

	for _, res := range byAction[actionSkip] {
		fmt.Fprintf(r.out, "  %s %s: %s\n", res.pkg, res.name, res.message)
		if isCI && !isIntendedSkip(res.message) {
			fmt.Fprintln(r.out, "    ^ with CI=true, this skip is a failure: install what the test needs (make setup)")
			r.failed = true
		}
	}

	if len(byAction[actionFail]) > 0 {
		fmt.Fprintln(r.out, "\n== failed")
		r.failed = true
	}

	for _, res := range byAction[actionFail] {
		fmt.Fprintf(r.out, "  %s %s\n", res.pkg, res.name)
	}

	fmt.Fprintf(r.out, "\n%d passed, %d failed, %d skipped\n",
		len(byAction[actionPass]), len(byAction[actionFail]), len(byAction[actionSkip]))
	if r.failed {
		return errTestsFailed
	}

	return nil
}

// isIntendedSkip reports whether the reason says that the test was not asked for, as opposed to unable to run.
func isIntendedSkip(reason string) bool {
	return strings.HasPrefix(reason, "opt-in: ") || strings.HasPrefix(reason, "-short: ")
}

// printSlowest lists the slowest top-level tests. The time that go test reports for a test excludes its parallel
// subtests, so a test counts as at least as slow as its slowest subtest.
func (r *report) printSlowest() {
	seconds := map[string]float64{}
	for _, res := range r.results {
		top, _, _ := strings.Cut(res.name, "/")
		key := res.pkg + " " + top
		seconds[key] = max(seconds[key], res.elapsed)
	}

	tests := slices.Sorted(maps.Keys(seconds))
	slices.SortStableFunc(tests, func(a, b string) int { return cmp.Compare(seconds[b], seconds[a]) })

	fmt.Fprintln(r.out, "\n== slowest tests")
	for _, key := range tests[:min(len(tests), slowestCount)] {
		fmt.Fprintf(r.out, "%7.1f s  %s\n", seconds[key], key)
	}
}
