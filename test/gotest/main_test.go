package main

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// skippingTests has skipped subtests whose results are printed after the output of other subtests.
const skippingTests = `package p

import "testing"

func TestIntended(t *testing.T) {
	t.Run("slow", func(t *testing.T) { t.Skip("-short: slow") })
	t.Run("optional", func(t *testing.T) { t.Skip("opt-in: set X") })
	t.Run("fast", func(t *testing.T) { t.Log("done") })
}

func TestMissing(t *testing.T) {
	t.Run("tool", func(t *testing.T) { t.Skip("needs a tool") })
	t.Run("slow", func(t *testing.T) { t.Skip("-short: slow") })
}

func TestInGuest(t *testing.T) {
	t.Log("inside the guest:\n=== RUN   TestInGuest\n=== RUN   TestInGuest/acl\n    p_test.go:1: needs ACLs\n" +
		"--- PASS: TestInGuest (0.00s)\n    --- SKIP: TestInGuest/acl (0.00s)\nPASS")
}
`

// failingTests has a test that fails before a long log, and a test that crashes the binary.
const failingTests = `package p

import "testing"

func TestFails(t *testing.T) {
	t.Error("wrong result")
	for range 100 {
		println("noise")
	}
}

func TestCrashes(t *testing.T) {
	go panic("broken invariant")
	select {}
}
`

// exitingTests fails as a package, although its test passes.
const exitingTests = `package p

import "os"
import "testing"

func TestMain(m *testing.M) { m.Run(); println("cannot clean up"); os.Exit(1) }

func TestPasses(t *testing.T) {}
`

// labTests has the tag lab.
const labTests = `//go:build lab

package p

import "testing"

func TestGuest(t *testing.T) {}
`

// runInModule runs a command line as CI does, in a module that has one package with the sources.
func runInModule(t *testing.T, args string, sources ...string) (string, error) {
	t.Chdir(t.TempDir())
	t.Setenv("CI", "true")
	t.Setenv("GOTEST_LOG", "")

	files := map[string]string{"go.mod": "module p\n\ngo 1.26\n"}
	for i, source := range sources {
		files[fmt.Sprintf("p%d_test.go", i)] = source
	}

	for name, text := range files {
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	var out strings.Builder
	err := run(strings.Fields(args), &out)
	return out.String(), err
}

func requireOutput(t *testing.T, out string, want ...string) {
	t.Helper()
	for _, text := range want {
		if !strings.Contains(out, text) {
			t.Errorf("the report lacks %q:\n%s", text, out)
		}
	}
}

func TestOnlyUnintendedSkipsFailCI(t *testing.T) {
	out, err := runInModule(t, "-run TestIntended", skippingTests)
	if err != nil {
		t.Errorf("intended skips: %v", err)
	}

	requireOutput(t, out, "TestIntended/slow: -short: slow", "TestIntended/optional: opt-in: set X",
		"\n2 passed, 0 failed, 2 skipped\n")

	out, err = runInModule(t, "-run TestMissing", skippingTests)
	if err == nil {
		t.Error("a test that lacks a tool did not fail the run")
	}

	requireOutput(t, out, "TestMissing/tool: needs a tool", " 2 skipped\n")
}

func TestSkipInChildProcessIsReported(t *testing.T) {
	out, err := runInModule(t, "-run TestInGuest", skippingTests)
	if err == nil {
		t.Error("the skip did not fail the run")
	}

	requireOutput(t, out, "TestInGuest/acl: needs ACLs", "\n1 passed, 0 failed, 1 skipped\n")
}

func TestReportExplainsFailuresAndCrashes(t *testing.T) {
	out, err := runInModule(t, "", failingTests)
	if err == nil {
		t.Error("the run did not fail")
	}

	requireOutput(t, out, "wrong result", "panic: broken invariant",
		"TestCrashes did not finish", "\n0 passed, 2 failed, 0 skipped\n")
}

func TestReportShowsCompilerErrors(t *testing.T) {
	out, err := runInModule(t, "", "package p\n\nvar _ = missing\n")
	if err == nil {
		t.Error("the run did not fail")
	}

	requireOutput(t, out, "undefined: missing")
}

func TestReportExplainsPackageThatFailsWithoutFailedTest(t *testing.T) {
	if out, err := runInModule(t, "", exitingTests); err == nil || !strings.Contains(out, "cannot clean up") {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestOnlyTestsOfTheTagRun(t *testing.T) {
	out, err := runInModule(t, "-only lab -p 1 ./...", skippingTests, labTests)
	if err != nil {
		t.Error(err)
	}

	requireOutput(t, out, "TestGuest", "\n1 passed, 0 failed, 0 skipped\n")

	_, err = runInModule(t, "-only lba ./...", skippingTests, labTests)
	if err == nil || err.Error() != "no test in ./... has the build tag lba" {
		t.Errorf("a tag without tests: %v", err)
	}
}

func TestSelectedTestThatDoesNotRunFails(t *testing.T) {
	excluded := strings.NewReplacer("lab", "lab && plan9", "TestGuest", "TestExcluded").Replace(labTests)
	out, err := runInModule(t, "-only lab ./...", labTests, excluded)
	if err == nil {
		t.Error("the run did not fail")
	}

	requireOutput(t, out, "TestExcluded was selected but did not run")
}

func TestReportListsTwentySlowestTests(t *testing.T) {
	var out strings.Builder
	r := newReport(&out)
	for i := range 25 {
		seconds := i * 7 % 25
		r.handle(event{Action: actionPass, Package: "p", Test: fmt.Sprint("Test", seconds), Elapsed: float64(seconds)})
	}

	r.handle(event{Action: actionPass, Package: "p", Test: "TestParent/parallel", Elapsed: 100})
	r.handle(event{Action: actionPass, Package: "p", Test: "TestParent"})
	r.handle(event{Action: actionPass, Package: "p"})
	if err := r.summarize(true); err != nil {
		t.Error(err)
	}

	want := "== slowest tests\n  100.0 s  p TestParent\n"
	for i := 24; i > 5; i-- {
		want += fmt.Sprintf("%5[1]d.0 s  p Test%[1]d\n", i)
	}

	requireOutput(t, out.String(), want+"\n")
}
