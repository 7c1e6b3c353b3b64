package main

import (
	"cmp"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
)

// benchModule is the directory of the only module with tests besides the main module.
const benchModule = "test/bench"

// rareCollections makes the compiler and the tests use more memory and less time.
const rareCollections = "GOGC=300"

var (
	testName = regexp.MustCompile(`^(Test|Fuzz)($|[^a-z])`)
	testTag  = regexp.MustCompile(`(?m)^//go:build (?:.* )?(lab|load|torture)\b`)
)

// test is a test function or fuzz target.
type test struct {
	file string // relative to the repository, with slashes
	name string
	tag  string // lab, load or torture, or empty if plain go test runs it
}

func (t test) dir() string { return path.Dir(t.file) }

// isIn reports whether the test's package matches a pattern such as ./agent or ./agent/....
func (t test) isIn(pattern string) bool {
	dir, recursive := strings.CutSuffix(pattern, "/...")
	dir = path.Clean(dir)
	if recursive && (dir == "." || strings.HasPrefix(t.dir(), dir+"/")) {
		return true
	}

	return t.dir() == dir
}

// module returns the directory of the test's module.
func (t test) module() string {
	if t.isIn(benchModule + "/...") {
		return benchModule
	}

	return "."
}

// findTests returns all tests below root. It reads the source, because go test -list would link every test binary.
func findTests(root string) ([]test, error) {
	files := os.DirFS(root)
	var tests []test
	err := fs.WalkDir(files, ".", func(file string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		if entry.IsDir() && isIgnoredDir(entry.Name()) {
			return fs.SkipDir
		}

		if !strings.HasSuffix(file, "_test.go") {
			return nil
		}

		source, err := fs.ReadFile(files, file)
		if err != nil {
			return err
		}

		found, err := parseTests(file, source)
		tests = append(tests, found...)
		return err
	})

	return tests, err
}

func isIgnoredDir(name string) bool {
	isHidden := name != "." && strings.HasPrefix(name, ".")
	return isHidden || name == "testdata" || name == "node_modules"
}

// parseTests returns the tests in the source of a file.
func parseTests(file string, source []byte) ([]test, error) {
	parsed, err := parser.ParseFile(token.NewFileSet(), file, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}

	tag := ""
	if match := testTag.FindSubmatch(source[:parsed.Package-1]); match != nil {
		tag = string(match[1])
	}

	var tests []test
	for _, decl := range parsed.Decls {
		fn, ok := decl.(*ast.FuncDecl)
		if !ok || fn.Recv != nil || fn.Name.Name == "TestMain" {
			continue
		}

		if testName.MatchString(fn.Name.Name) {
			tests = append(tests, test{file: file, name: fn.Name.Name, tag: tag})
		}
	}

	return tests, nil
}

// selector matches tests by build tag, package and name.
type selector struct {
	tag      string
	packages string   // a pattern such as ./agent or ./agent/...
	names    []string // patterns for path.Match; without any, all names match
}

// part is a named group of tests that can run on its own.
type part struct {
	name    string
	summary string

	// inCI marks a part of .ci/run. All others belong to make test-full, and run with MUSTER_LONG set.
	inCI bool

	// setup lists the arguments of each call of scripts/setup-lab that the tests need.
	setup []string

	tests []selector

	// race runs the tests with -short under the race detector, in addition to their ordinary run.
	race bool

	// emulates marks a part whose tests each keep a processor busy with an emulated machine. Only one test for each
	// processor runs at a time, because more would not finish sooner, and their machines would boot too slowly.
	emulates bool
}

// assign returns the tests of each part, by the part's name. A test belongs to the first part that selects it. A
// selector or name that is left without a test is an error, so that a renamed test cannot silently drop out of CI.
func assign(parts []part, tests []test) (map[string][]test, error) {
	assigned := map[string][]test{}
	remaining := slices.Clone(tests)
	var errs []error

	for _, p := range parts {
		for _, s := range p.tests {
			for _, name := range s.patterns() {
				var selected []test
				selected, remaining = s.split(name, remaining)
				if len(selected) == 0 {
					errs = append(errs, fmt.Errorf("part %s: no test with the tag %q matches %s %s; update test/gotest/parts.go",
						p.name, s.tag, s.packages, name))
				}

				assigned[p.name] = append(assigned[p.name], selected...)
			}
		}

		// Like the tests of make test, these may run again in a later part.
		if p.race || p.name == slowPart().name {
			remaining = append(remaining, assigned[p.name]...)
		}
	}

	return assigned, errors.Join(errs...)
}

func (s selector) patterns() []string {
	if len(s.names) == 0 {
		return []string{"*"}
	}

	return s.names
}

// split separates the tests that match the selector's tag and packages and the name pattern from all others.
func (s selector) split(name string, tests []test) (selected, others []test) {
	for _, t := range tests {
		nameMatches, _ := path.Match(name, t.name) // a malformed pattern matches nothing, which assign reports
		if nameMatches && t.tag == s.tag && t.isIn(s.packages) {
			selected = append(selected, t)
		} else {
			others = append(others, t)
		}
	}

	return selected, others
}

// install installs the programs that the part needs. scripts/setup-lab asks first, unless CI=true.
func (p part) install(out io.Writer) error {
	for _, args := range p.setup {
		cmd := exec.Command("scripts/setup-lab", strings.Fields(args)...)
		cmd.Stdin = os.Stdin
		cmd.Stdout = out
		cmd.Stderr = os.Stderr
		if err := cmd.Run(); err != nil {
			return fmt.Errorf("install the programs for part %s: %w", p.name, err)
		}
	}

	return nil
}

// invocations returns the runs of go test for the part, which has been assigned the tests.
func (p part) invocations(tests []test) []invocation {
	if p.race {
		return []invocation{raceInvocation(tests)}
	}

	if p.inCI {
		runs := invocations(tests, []string{"-timeout=20m"})
		if p.name == slowPart().name {
			runs[0].env = []string{rareCollections}
		}

		return runs
	}

	runs := invocations(tests, []string{"-timeout=60m"})
	for i := range runs {
		runs[i].env = []string{"MUSTER_LONG=" + cmp.Or(os.Getenv("MUSTER_LONG"), defaultLong)}

		// If a flag is repeated, the last one takes precedence.
		if p.emulates {
			runs[i].args = append(runs[i].args, "-p=1", fmt.Sprint("-parallel=", runtime.GOMAXPROCS(0)))
		}

		if os.Getenv("MUSTER_LONG") != "" {
			// Whoever chooses the duration may want it to exceed the limit.
			runs[i].args = append(runs[i].args, "-timeout=0")
		}
	}

	return runs
}

func raceInvocation(tests []test) invocation {
	args := []string{"-race", "-short", "-timeout=30m", "-run=" + patternOf(tests)}

	// Password hashes share no memory between callers, and take ten times as long when they are instrumented.
	for _, hash := range []string{"argon2", "blake2b", "scrypt"} {
		args = append(args, "-gcflags=golang.org/x/crypto/"+hash+"=-race=false")
	}

	return invocation{env: []string{"CGO_ENABLED=1", rareCollections}, args: append(args, packagesOf(tests)...)}
}

// invocations returns a run of go test for each combination of module and build tag among the tests.
func invocations(tests []test, flags []string) []invocation {
	groups := map[string][]test{}
	for _, t := range tests {
		key := t.module() + " " + t.tag
		groups[key] = append(groups[key], t)
	}

	var runs []invocation
	for _, key := range slices.Sorted(maps.Keys(groups)) {
		group := groups[key]
		filter := "-run=" + patternOf(group)
		args := slices.Concat(tagFlags(group[0].tag), flags, []string{filter}, packagesOf(group))
		runs = append(runs, invocation{dir: group[0].module(), args: args, tests: group})
	}

	return runs
}

// patternOf returns the regular expression with which go test matches the names of the tests.
func patternOf(tests []test) string {
	var names []string
	for _, t := range tests {
		names = append(names, t.name)
	}

	return "^(" + strings.Join(names, "|") + ")$"
}

// splitUntagged separates the tests of make test from the tests of slowPart.
func splitUntagged(tests []test) (quick, slow []test, err error) {
	assigned, err := assign([]part{slowPart()}, tests)
	if err != nil {
		return nil, nil, err
	}

	slow = assigned[slowPart().name]
	for _, t := range tests {
		if t.tag == "" && t.module() == "." && !slices.Contains(slow, t) {
			quick = append(quick, t)
		}
	}

	return quick, slow, nil
}

// inPackages returns the tests that are in one of the packages.
func inPackages(tests []test, packages []string) []test {
	return slices.DeleteFunc(slices.Clone(tests), func(t test) bool { return !slices.ContainsFunc(packages, t.isIn) })
}

// tagFlags returns the flags that compile the tests with a build tag, and limit how many of them run concurrently.
func tagFlags(tag string) []string {
	switch tag {
	case "lab": // these tests mostly wait, so more of them can run than there are processors
		return []string{"-tags=lab,nomsgpack", "-p=2", "-parallel=3"}
	case "load": // a package needs the machine to itself
		return []string{"-tags=load,nomsgpack", "-p=1"}
	case "torture": // a test needs the machine to itself
		return []string{"-tags=torture,nomsgpack", "-p=1", "-parallel=1"}
	default: // many packages wait for timers or disks
		return []string{"-tags=nomsgpack", fmt.Sprint("-p=", runtime.GOMAXPROCS(0)+1)}
	}
}

// packagesOf returns the packages of the tests, relative to their module. Packages with many tests come first, so that
// a long one does not run alone at the end.
func packagesOf(tests []test) []string {
	counts := map[string]int{}
	for _, t := range tests {
		dir, _ := filepath.Rel(t.module(), t.dir()) // both are relative, so this cannot fail
		counts["./"+dir]++
	}

	packages := slices.Sorted(maps.Keys(counts))
	slices.SortStableFunc(packages, func(a, b string) int { return counts[b] - counts[a] })
	return packages
}
