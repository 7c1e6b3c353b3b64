package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// devShell starts muster dev --simulate. It returns a function that runs commands beside it and a copy of examples, and
// returns their output.
func devShell(t *testing.T) func(commands string) string {
	shell, _ := devShellWith(t, "--simulate")
	return shell
}

// devShellWith is devShell with other flags. It also returns what muster dev has printed.
func devShellWith(t *testing.T, flags ...string) (run func(commands string) string, instructions string) {
	bin := musterProgram(t)
	dir := t.TempDir()
	if err := os.CopyFS(filepath.Join(dir, "examples"), os.DirFS(filepath.Join(repository, "examples"))); err != nil {
		t.Fatal(err)
	}

	dev, info := startDev(t, filepath.Join(dir, "muster-dev"), append(flags, "--http", testPorts(t, 1)[0])...)
	env := append(os.Environ(), "PATH="+filepath.Dir(bin)+":"+os.Getenv("PATH"), "HOME="+dir,
		"MUSTER_SERVER="+strings.TrimSuffix(info.API, "/api"), "MUSTER_USER="+info.Admin.Username,
		"MUSTER_PASSWORD_FILE="+info.Admin.PasswordFile, "MUSTER_ORG="+info.Organization)
	return func(commands string) string {
		t.Helper()
		shell := exec.CommandContext(t.Context(), "bash", "-e", "-o", "pipefail", "-c", commands)
		shell.Dir = dir
		shell.Env = env
		printed, err := shell.CombinedOutput()
		if err != nil {
			t.Fatalf("%v\n%s\nprints\n%s", err, commands, printed)
		}

		return string(printed)
	}, dev.stdout.String()
}
