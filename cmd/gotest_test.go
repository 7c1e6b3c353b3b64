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

func TestOnlySkipsWithoutShortFailCI(t *testing.T) {
	script, err := filepath.Abs("../scripts/gotest")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "p_test.go"), []byte(skippingTests), 0o644); err != nil {
		t.Fatal(err)
	}
	run := func(test string) (string, error) {
		cmd := exec.CommandContext(t.Context(), script, "-run", test, "p_test.go")
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "CI=true", "GOTEST_LOG=")
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	if out, err := run("TestShort"); err != nil {
		t.Errorf("a test that -short leaves out: %v\n%s", err, out)
	}
	if out, err := run("TestMissing"); err == nil || !strings.Contains(out, "TestMissing/tool: needs a tool") {
		t.Errorf("a test that lacks a tool: %v\n%s", err, out)
	}
}
