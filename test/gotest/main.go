// Command gotest runs go test and prints a short report. The Makefile calls it through scripts/gotest.
//
// Usage:
//
//	gotest ARGUMENT...               run go test with the arguments
//	gotest -quick                    run the tests of make test
//	gotest -only TAG ARGUMENT...     run only the tests in files with the build tag; packages must start with ./
//	gotest -part [NAME...]           run the named parts, or all parts of make test-full
//	gotest -parts                    list the parts of make test-full
//
// A part is a named group of tests together with the programs that they need. parts.go defines the parts, which must be
// run from the root of the repository.
//
// The report has a line for each package as it finishes, the output of failed tests, the slowest tests, and the skipped
// tests with their reasons. With CI=true, a skipped test fails the run unless the reason starts with "opt-in: " or
// "-short: ", because any other skip means that the machine lacks something. GOTEST_LOG names a file to which the
// complete output is appended.
package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// defaultLong is how long each randomized test runs in make test-full, unless MUSTER_LONG is set.
const defaultLong = "1m"

func main() {
	if err := run(os.Args[1:], os.Stdout); err != nil {
		// The report has explained failed tests, and its totals must remain the last line.
		if !errors.Is(err, errTestsFailed) {
			fmt.Fprintln(os.Stderr, "gotest:", err)
		}

		os.Exit(1)
	}
}

// run executes a command line and writes the report to out. It returns errTestsFailed if the report shows a failure.
func run(args []string, out io.Writer) error {
	mode := ""
	if len(args) > 0 {
		mode = args[0]
	}

	if mode == "-parts" {
		listParts(out)
		return nil
	}

	r := newReport(out)
	if path := os.Getenv("GOTEST_LOG"); path != "" {
		log, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
		if err != nil {
			return err
		}
		defer log.Close()

		r.log = log
	}

	var err error
	switch mode {
	case "-quick":
		err = runQuick(r)
	case "-part":
		err = runParts(r, args[1:])
	case "-only":
		err = runTagged(r, args[1:])
	default:
		err = goTest(r, invocation{args: args})
	}

	if err != nil {
		return err
	}

	return r.summarize(os.Getenv("CI") == "true")
}

func listParts(out io.Writer) {
	for _, p := range parts() {
		if !p.inCI {
			fmt.Fprintf(out, "%-13s %s\n", p.name, p.summary)
		}
	}
}

// runQuick runs the tests without a build tag, except for the slow ones.
func runQuick(r *report) error {
	tests, err := findTests(".")
	if err != nil {
		return err
	}

	quick, slow, err := splitUntagged(tests)
	if err != nil {
		return err
	}

	packages := packagesOf(quick)
	r.packages = len(packages)
	fmt.Fprintf(r.out, "Testing %d packages, the largest first. This takes several minutes on two cores.\n",
		len(packages))

	skip := "-skip=" + patternOf(inPackages(slow, packages))
	args := slices.Concat(tagFlags(""), []string{"-timeout=25m", skip}, packages)
	if err := goTest(r, invocation{env: []string{rareCollections}, args: args}); err != nil {
		return err
	}

	fmt.Fprintf(r.out, "Skipped %d slow tests, which make test-slow runs.\n", len(slow))
	return nil
}

// runTagged runs the tests that have a build tag. args are the tag, followed by flags and packages for go test.
func runTagged(r *report, args []string) error {
	if len(args) == 0 {
		return errors.New("-only needs a build tag")
	}

	tag := args[0]
	var flags, packages []string
	for _, arg := range args[1:] {
		if strings.HasPrefix(arg, "./") {
			packages = append(packages, arg)
		} else {
			flags = append(flags, arg)
		}
	}

	tests, err := findTests(".")
	if err != nil {
		return err
	}

	tests = slices.DeleteFunc(tests, func(t test) bool {
		return t.tag != tag || !slices.ContainsFunc(packages, t.isIn)
	})
	if len(tests) == 0 {
		return fmt.Errorf("no test in %s has the build tag %s", strings.Join(packages, " "), tag)
	}

	return goTest(r, invocations(tests, flags)...)
}

// runParts runs the named parts, or all parts of make test-full if there are no names.
func runParts(r *report, names []string) error {
	chosen, err := chooseParts(names)
	if err != nil {
		return err
	}

	tests, err := findTests(".")
	if err != nil {
		return err
	}

	assigned, err := assign(parts(), tests)
	if err != nil {
		return err
	}

	// Install first, so that nobody is asked for confirmation an hour into the run.
	for _, p := range chosen {
		if err := p.install(r.out); err != nil {
			return err
		}
	}

	for _, p := range chosen {
		fmt.Fprintf(r.out, "== part %s: %s\n", p.name, p.summary)
		start := time.Now()
		if err := goTest(r, p.invocations(assigned[p.name])...); err != nil {
			return err
		}

		fmt.Fprintf(r.out, "== part %s took %s\n", p.name, time.Since(start).Round(time.Second))
	}

	if chosen[0].inCI {
		fmt.Fprintln(r.out, "This was the selection for CI. make test-full runs the rest, and make test-parts lists it.")
	}

	return nil
}

func chooseParts(names []string) ([]part, error) {
	all := parts()
	if len(names) == 0 {
		return slices.DeleteFunc(all, func(p part) bool { return p.inCI }), nil
	}

	var chosen []part
	for _, name := range names {
		i := slices.IndexFunc(all, func(p part) bool { return p.name == name })
		if i < 0 {
			return nil, fmt.Errorf("part %s not found: make test-parts lists the parts", name)
		}

		chosen = append(chosen, all[i])
	}

	return chosen, nil
}

// invocation is one run of go test.
type invocation struct {
	dir   string   // the module's directory, or empty for the working directory
	env   []string // additional environment variables
	args  []string
	tests []test // the tests that must report a result
}

// goTest runs the invocations one after the other and adds their results to the report. Failed tests are not an error.
func goTest(r *report, runs ...invocation) error {
	for _, inv := range runs {
		// make check runs vet. Without symbols and debug information, the test binaries link faster.
		args := append([]string{"test", "-json", "-count=1", "-vet=off", "-ldflags=-s -w"}, inv.args...)
		cmd := exec.Command("go", args...)
		cmd.Dir = inv.dir
		cmd.Env = append(cmd.Environ(), inv.env...)

		events, err := cmd.StdoutPipe()
		if err != nil {
			return err
		}

		cmd.Stderr = cmd.Stdout
		if err := cmd.Start(); err != nil {
			return err
		}

		r.read(events)
		if err := cmd.Wait(); err != nil {
			r.failed = true
			continue
		}

		r.requireResults(inv.tests)
	}

	return nil
}
