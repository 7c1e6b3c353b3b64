package cmd_test

import (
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

// report runs one test of a source text with scripts/gotest, as CI does.
func report(t *testing.T, source, test string) (string, error) {
	script, err := filepath.Abs("../scripts/gotest")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "p_test.go"), []byte(source), 0o644); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), script, "-run", test, "p_test.go")
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "CI=true", "GOTEST_LOG=")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestOnlySkipsWithoutShortFailCI(t *testing.T) {
	if out, err := report(t, skippingTests, "TestShort"); err != nil {
		t.Errorf("a test that -short leaves out: %v\n%s", err, out)
	}
	if out, err := report(t, skippingTests, "TestMissing"); err == nil || !strings.Contains(out, "TestMissing/tool: needs a tool") {
		t.Errorf("a test that lacks a tool: %v\n%s", err, out)
	}
}

func TestReportExplainsPackageThatFailsWithoutFailedTest(t *testing.T) {
	if out, err := report(t, exitingTests, "TestPasses"); err == nil || !strings.Contains(out, "cannot clean up") {
		t.Errorf("%v\n%s", err, out)
	}
}
