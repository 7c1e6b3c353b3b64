package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/drivers/libvirt"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/pages"
)

// step is a block of commands in the tutorial, with lines that they must print.
type step struct{ commands, want string }

// steps returns the commands of a page, each with the following block of output.
func steps(t *testing.T, page string) (out []step) {
	t.Helper()
	for _, b := range pages.Written(t, repository) {
		switch {
		case b.Page != page, b.Kind == "yaml":
		case b.Kind == "sh":
			out = append(out, step{commands: b.Text})
		case len(out) == 0 || out[len(out)-1].want != "":
			t.Fatalf("%s: output without commands:\n%s", b, b.Text)
		default:
			out[len(out)-1].want = b.Text
		}
	}

	return out
}

// The README's example is its only block with output, and follows the agent's line that muster dev prints. Its last
// command is repeated until the drift is reported.
func TestReadmeExamplePrintsWhatIsShown(t *testing.T) {
	t.Parallel()
	if words := len(strings.Fields(mustRead(t, filepath.Join(repository, "README.md")))); words > 500 {
		t.Errorf("README.md has %d words, which is more than 500", words)
	}

	all := slices.DeleteFunc(steps(t, "README.md"), func(s step) bool { return s.want == "" })
	if len(all) != 1 {
		t.Fatalf("README.md has %d examples with output", len(all))
	}

	commands := strings.Split(strings.TrimSpace(all[0].commands), "\n")
	shell, instructions := devShellWith(t)
	startPrintedAgent(t, shell, instructions)
	printed := shell(all[0].commands)
	poll.Until(t, "the drift", func() bool {
		printed = shell(commands[len(commands)-1])
		return strings.Contains(printed, "differs")
	})

	for line := range strings.Lines(all[0].want) {
		if !strings.Contains(printed, line) {
			t.Errorf("the example prints\n%s\nand not %q", printed, line)
		}
	}
}

// startPrintedAgent runs the agent's line of muster dev until the test ends, and waits for its host.
func startPrintedAgent(t *testing.T, shell func(string) string, instructions string) {
	line := regexp.MustCompile(`(?m)^(.* run --bus .*)&$`).FindStringSubmatch(instructions)
	if line == nil {
		t.Fatalf("the agent's line is missing in\n%s", instructions)
	}

	agent := exec.CommandContext(t.Context(), "sh", "-c", "exec "+line[1])
	agent.Dir = strings.TrimSpace(shell("pwd"))
	agent.Env = []string{"PATH=" + testenv.Programs(t)}
	if err := agent.Start(); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = agent.Wait() })
	poll.Until(t, "the host", func() bool { return strings.Contains(shell("muster host list"), "web1") })
}

// The lab tests create machines from the driver's templates, so they cover the example only while it has the same.
func TestExamplePlatformHasTheTemplatesOfItsDriver(t *testing.T) {
	for name, want := range libvirt.New().Defaults().Files {
		if mustRead(t, filepath.Join(repository, "examples", "platforms", "kvm", "files", name)) != string(want) {
			t.Errorf("copy drivers/libvirt/%s to examples/platforms/kvm/files", name)
		}
	}
}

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
