package cmd_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// skippingTests has skipped subtests whose results are printed after the output of other subtests.
const skippingTests = `package p

import "testing"

func TestShort(t *testing.T) {
	t.Run("slow", func(t *testing.T) { t.Skip("-short: slow") })
	t.Run("fast", func(t *testing.T) { t.Log("done") })
}

func TestMissing(t *testing.T) {
	t.Run("tool", func(t *testing.T) { t.Skip("needs a tool") })
	t.Run("slow", func(t *testing.T) { t.Skip("-short: slow") })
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

// report runs scripts/gotest as CI does, in a module that has one package of the sources.
func report(t *testing.T, args string, sources ...string) (string, error) {
	script, err := filepath.Abs("../scripts/gotest")
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	files := map[string]string{"go.mod": "module p\n\ngo 1.26\n"}
	for i, source := range sources {
		files[fmt.Sprintf("p%d_test.go", i)] = source
	}

	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	cmd := exec.CommandContext(t.Context(), script, strings.Fields(args)...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "CI=true", "GOTEST_LOG=")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestOnlySkipsWithoutShortFailCI(t *testing.T) {
	if out, err := report(t, "-run TestShort", skippingTests); err != nil ||
		!strings.HasSuffix(out, "2 passed, 0 failed, 0 skipped\n") {
		t.Errorf("a test that -short leaves out: %v\n%s", err, out)
	}

	out, err := report(t, "-run TestMissing", skippingTests)
	if err == nil || !strings.Contains(out, "TestMissing/tool: needs a tool") || !strings.HasSuffix(out, " 1 skipped\n") {
		t.Errorf("a test that lacks a tool: %v\n%s", err, out)
	}
}

func TestReportExplainsPackageThatFailsWithoutFailedTest(t *testing.T) {
	if out, err := report(t, "", exitingTests); err == nil || !strings.Contains(out, "cannot clean up") {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestOnlyTestsOfTheTagRun(t *testing.T) {
	out, err := report(t, "-only lab -p 1 ./...", skippingTests, labTests)
	if err != nil || !strings.Contains(out, "TestGuest") || !strings.HasSuffix(out, "\n1 passed, 0 failed, 0 skipped\n") {
		t.Errorf("%v\n%s", err, out)
	}

	if out, err := report(t, "-only lba ./...", skippingTests, labTests); err == nil ||
		!strings.Contains(out, "no test in ./... has the build tag lba") {
		t.Errorf("a tag without tests: %v\n%s", err, out)
	}
}

func TestReportListsTwentySlowestTests(t *testing.T) {
	source := "package p\nimport \"testing\"\nfunc TestPrints(*testing.T) {\n"
	for i := range 25 {
		source += fmt.Sprintf("println(`--- PASS: Test%[1]d (%[1]d.00s)`)\n", i*7%25)
	}

	out, err := report(t, "",
		source+"println(`--- PASS: TestParent (0.00s)\n    --- PASS: TestParent/parallel (100.00s)`)}")
	_, list, _ := strings.Cut(out, "== slowest tests\n")
	want := "  100.0 s  p TestParent\n"
	for i := 24; i > 5; i-- {
		want += fmt.Sprintf("%5[1]d.0 s  p Test%[1]d\n", i)
	}

	if err != nil || !strings.HasPrefix(list, want+"\n") {
		t.Errorf("%v\n%s", err, out)
	}
}
