package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/pages"
	"github.com/muster-hq/muster/test/site"
)

// The test runs the commands that the help prints, in their order, against muster dev and two agents.
func TestGettingStartedTourWorksAsPrinted(t *testing.T) {
	t.Parallel()
	shell, _ := devShellWith(t)
	var roots []string
	expectOnHosts := func(want string) {
		t.Helper()
		for _, root := range roots {
			if text := mustRead(t, filepath.Join(root, "etc/nginx/nginx.conf")); !strings.Contains(text, want) {
				t.Fatalf("nginx.conf below %s lacks %q:\n%s", root, want, text)
			}
		}
	}

	var steps []string
	var printed string
	for _, line := range pages.CommandLines(shell("muster help getting-started")) {
		step := strings.Fields(line)[1]
		steps = append(steps, step)
		switch step {
		case "login": // the environment of the shell has the credentials
			continue
		case "revert": // the previous command has listed the revisions, newest first
			newest := regexp.MustCompile(`(?m)^\d+`).FindString(printed)
			line = strings.Replace(line, "41", newest, 1) + " --yes"
		}

		printed = shell(line)
		t.Logf("$ %s\n%s", line, printed)
		switch step {
		case "token":
			roots = []string{enrollAs(t, "web1", printed), enrollAs(t, "web2", printed)}
			poll.Until(t, "both hosts", func() bool {
				return strings.Count(shell("muster host list -o name agent:online"), "web") == 2
			})
		case "role", "revert":
			expectOnHosts("worker_connections 1024")
		case "setting":
			expectOnHosts("worker_connections 2048")
		}
	}

	if got := strings.Join(steps, " "); got != "login token host role library setting revision revert workflow" {
		t.Errorf("the steps of the tour are: %s", got)
	}

	if got := shell("muster workflow show monthly-patch"); !strings.Contains(got, "second tue 22:00") {
		t.Errorf("the patch run is not scheduled:\n%s", got)
	}
}

// enrollAs runs the install command in the output of muster token create until the test ends. It returns the directory
// that holds the files of the new host.
func enrollAs(t *testing.T, name, printed string) string {
	t.Helper()
	line := regexp.MustCompile(`(?m)^\((d=.*) --root .* --name .*\)$`).FindStringSubmatch(printed)
	if line == nil {
		t.Fatalf("the install command is missing in\n%s", printed)
	}

	root := t.TempDir()
	agent := exec.CommandContext(t.Context(), "sh", "-c", line[1]+` --root "$0" --simulate --name "$1"`, root, name)
	agent.Env = []string{"PATH=" + testenv.Programs(t) + ":" + os.Getenv("PATH")}
	if err := site.StartChild(agent); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = agent.Wait() })
	return root
}
