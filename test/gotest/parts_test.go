package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

const repository = "../.."

var repositoryTests = sync.OnceValues(func() ([]test, error) { return findTests(repository) })

// assignRepository returns all tests of the repository, and the part of each test that has one.
func assignRepository(t *testing.T) ([]test, map[test]part) {
	t.Helper()
	tests, err := repositoryTests()
	if err != nil {
		t.Fatal(err)
	}

	assigned, err := assign(parts(), tests)
	if err != nil {
		t.Fatal(err)
	}

	partOf := map[test]part{}
	for _, p := range parts() {
		for _, test := range assigned[p.name] {
			partOf[test] = p
		}
	}

	return tests, partOf
}

func TestEveryTestRunsInMakeTestOrInAPart(t *testing.T) {
	tests, partOf := assignRepository(t)
	for _, test := range tests {
		_, hasPart := partOf[test]
		inMakeTest := test.tag == "" && test.module() == "."
		if !hasPart && !inMakeTest {
			t.Errorf("nothing runs %s in %s: add it to a part in parts.go", test.name, test.file)
		}
	}
}

// go test skips by name in all packages, so a namesake of a slow test might run nowhere.
func TestSlowTestsHaveNoNamesakes(t *testing.T) {
	tests, _ := assignRepository(t)
	quick, slow, err := splitUntagged(tests)
	if err != nil {
		t.Fatal(err)
	}

	slow = inPackages(slow, packagesOf(quick))
	for _, q := range quick {
		if i := slices.IndexFunc(slow, func(s test) bool { return s.name == q.name }); i >= 0 {
			t.Errorf("%s is in both %s and %s: rename one of them", q.name, q.file, slow[i].file)
		}
	}
}

// CI enables neither long tests nor the published client. A test that asks for one of them would never run completely
// unless make test-full selects it.
func TestOptInTestsBelongToTestFull(t *testing.T) {
	optIn := regexp.MustCompile(`testenv\.(IsLong|Long|Seeds|RequireLong|PublishedClient)\(`)
	tests, partOf := assignRepository(t)
	for _, test := range tests {
		if p, hasPart := partOf[test]; hasPart && !p.inCI {
			continue
		}

		source, err := os.ReadFile(filepath.Join(repository, test.file))
		if err != nil {
			t.Fatal(err)
		}

		_, body, _ := strings.Cut(string(source), "\nfunc "+test.name+"(")
		body, _, _ = strings.Cut(body, "\nfunc ")
		if call := optIn.FindString(body); call != "" {
			t.Errorf("%s in %s calls %s): add it to a part of make test-full in parts.go", test.name, test.file, call)
		}
	}
}

func TestSelectorWithoutTestIsAnError(t *testing.T) {
	tests := []test{{file: "a/a_test.go", name: "TestA", tag: "lab"}}
	for name, selectors := range map[string][]selector{
		"wrong name":    {lab("./a", "TestA", "TestRenamed")},
		"wrong package": {lab("./b/...")},
		"wrong tag":     {load("./a")},
		"already taken": {lab("./..."), lab("./a", "TestA")},
	} {
		if _, err := assign([]part{{name: "p", tests: selectors}}, tests); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

func TestEveryPartIsDocumented(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(repository, "docs/develop/testing.md"))
	if err != nil {
		t.Fatal(err)
	}

	for _, p := range fullParts() {
		if !strings.Contains(string(page), "\n| `"+p.name+"` |") {
			t.Errorf("docs/develop/testing.md does not list the part %s", p.name)
		}
	}
}
