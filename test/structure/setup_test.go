package structure

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// setUp runs scripts/setup-lab as if by root on Debian. apt is the script of its apt-get. It returns the output and the
// calls of apt-get.
func setUp(t *testing.T, apt, reply string) (out, calls string, err error) {
	t.Helper()
	dir := t.TempDir()
	for name, script := range map[string]string{
		"id":         "echo 0",
		"grep":       "true",
		"dpkg-query": "false",
		"apt-get":    `echo "$*" >>"$0.calls"; ` + apt,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}

	cmd := exec.CommandContext(t.Context(), "../../scripts/setup-lab", "tool")
	cmd.Stdin = strings.NewReader(reply)
	cmd.Env = append(os.Environ(), "CI=", "PATH="+dir+":"+os.Getenv("PATH"))
	printed, err := cmd.CombinedOutput()
	called, _ := os.ReadFile(filepath.Join(dir, "apt-get.calls"))
	return string(printed), string(called), err
}

func TestSetupInstallsNothingWithoutConsentOrIfAptWouldRemove(t *testing.T) {
	const lists = `printf 'Inst tool (1)\nInst libtool (1)\nConf tool (1)\n'`
	for name, c := range map[string]struct{ apt, reply, want string }{
		"declined":    {lists, "n\n", "\nlibtool tool\n"},
		"no terminal": {lists, "", "nothing was installed"},
		"conflict":    {`case $* in *--no-remove*) exit 100; esac`, "y\n", "keep all that is installed"},
	} {
		out, calls, err := setUp(t, c.apt, c.reply)
		if err == nil || !strings.Contains(out, c.want) || strings.Count(calls, " install ") != 1 ||
			!strings.HasSuffix(calls, " --simulate\n") {
			t.Errorf("%s: %v\n%s\napt-get was called with:\n%s", name, err, out, calls)
		}
	}
}
