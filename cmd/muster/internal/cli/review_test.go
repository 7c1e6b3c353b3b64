package cli

import (
	"io"
	"os"
	"regexp"
	"strings"
	"testing"
)

// runWithInput runs a command line without --yes, and returns its standard error and exit status.
func (sh *shell) runWithInput(in io.Reader, line string) (string, int) {
	var stderr strings.Builder
	root := RootFor(strings.Fields(line), "dev", func(k string) string { return sh.env[k] })
	root.SetIn(in)
	root.SetOut(io.Discard)
	root.SetErr(&stderr)
	status := Execute(sh.t.Context(), root, strings.Fields(line))
	return stderr.String(), status
}

// pipeWithYes returns a standard input that is not a terminal, and says yes.
func pipeWithYes(t *testing.T) *os.File {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = r.Close() })
	_, _ = w.WriteString("yes\n")
	_ = w.Close()
	return r
}

func TestRiskyCommandsNeedYesOrAPlanWithoutATerminal(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 3)
	e.ok("env create Prod")
	e.ok("role create db -l tier=db --detach")
	e.ok("host move Dev/h01 Prod --detach")
	e.edit("applications/web.yaml", "v1", "v2")
	site.Settle()

	for _, c := range [][2]string{
		{"apply " + e.folder, "+hello v2 80"},
		{"setting set greeting=hi", "This changes hosts in Dev, Prod."},
		{"host reapply -l app:web", "This changes 3 of 3 hosts, in Dev, Prod."},
		{"setting delete port --env Dev", "Update file /etc/motd (web)"},
		{"role delete db", "This will delete role db."},
		{"reboot h00", "This will reboot host h00"},
		{"reboot -l env:Dev", "This will reboot 2 of 3 hosts."},
	} {
		line := c[0] + " --detach"
		before := e.ok("revision list -o name") + e.ok("rollout list -o name")
		got, status := e.runWithInput(pipeWithYes(t), line)
		plan := regexp.MustCompile(`pass --yes, or (--plan \S+)`).FindStringSubmatch(got)
		if status != exitUsage || plan == nil || !strings.Contains(got, c[1]) {
			t.Errorf("muster %s: exit status %d, want %q in\n%s", line, status, c[1], got)
			continue
		}

		if e.ok("revision list -o name")+e.ok("rollout list -o name") != before {
			t.Errorf("muster %s has changed something without confirmation", line)
		}

		if got, status := e.runWithInput(pipeWithYes(t), line+" "+plan[1]); status != exitDone {
			t.Errorf("muster %s %s: exit status %d, %s", line, plan[1], status, got)
		}

		site.Settle()
	}

	// The role reaches only one environment.
	e.ok("role create dev -l env:Dev --detach")
	if got, status := e.runWithInput(pipeWithYes(t), "setting set greeting=dev --role dev --detach"); status != exitDone {
		t.Errorf("a change to one environment: exit status %d, %s", status, got)
	}
}

// slowUser is a terminal at which something happens before the user answers.
type slowUser struct {
	meanwhile func()
	answer    io.Reader
}

func (u *slowUser) Read(p []byte) (int, error) {
	if u.meanwhile != nil {
		u.meanwhile()
		u.meanwhile = nil
	}

	return u.answer.Read(p)
}

func TestConfirmationAppliesOnlyThePlanThatWasShown(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	e.edit("applications/web.yaml", "v1", "v2")
	for _, line := range []string{"apply " + e.folder + " --detach", "setting delete port --env Dev --detach"} {
		if got, status := e.runWithInput(strings.NewReader("no\n"), line); status != exitUsage {
			t.Errorf("muster %s after no: exit status %d, %s", line, status, got)
		}

		user := &slowUser{answer: strings.NewReader("yes\n")}
		user.meanwhile = func() { e.run("setting set greeting=" + strings.Fields(line)[0] + " --host h00 --detach") }
		if got, status := e.runWithInput(user, line); status != exitConflict {
			t.Errorf("muster %s after its plan has changed: exit status %d, %s", line, status, got)
		}

		site.Settle()
		if got, status := e.runWithInput(strings.NewReader("yes\n"), line); status != exitDone {
			t.Errorf("muster %s after yes: exit status %d, %s", line, status, got)
		}

		site.Settle()
	}
}

func TestRemovingARoleFromAHostAsksFirst(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1, "applications/nginx.yaml", nginxFile)
	e.ok("role create front -l tier=web --app nginx --detach")
	for _, line := range []string{"host label h00 tier-", "host label -l name:h00 tier=db", "role edit front -l tier=x"} {
		if got, status := e.runWithInput(pipeWithYes(t), "host label h00 tier=web --detach"); status != exitDone {
			t.Fatalf("adding a role: exit status %d, %s", status, got)
		}

		site.Settle()
		got, status := e.runWithInput(pipeWithYes(t), line+" --detach")
		hasPlan := strings.Contains(got, "Remove or restore file /etc/nginx/nginx.conf")
		if status != exitUsage || !hasPlan || !strings.Contains(got, "This uninstalls nginx from Dev/h00.") {
			t.Errorf("muster %s: exit status %d:\n%s", line, status, got)
		}

		if got, status := e.runWithInput(strings.NewReader("yes\n"), line+" --detach"); status != exitDone {
			t.Errorf("muster %s after yes: exit status %d, %s", line, status, got)
		}

		site.Settle()
	}
}

func TestPlanOfTheFirstHostsSpeaksForAll(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 101, "applications/nginx.yaml", nginxFile)
	e.ok("role create front -l name:h99 --app nginx --detach")
	e.ok("host create planned --env Dev --detach")
	site.Settle()

	// The hosts after the first 100 are h99 and planned.
	got, status := e.runWithInput(pipeWithYes(t), "host label -l * tier=db --detach")
	if status != exitUsage || !strings.Contains(got, "This may uninstall applications from hosts") {
		t.Errorf("exit status %d:\n%s", status, got)
	}

	e.expect("host reapply -l * --dry-run", exitTasksFailed, "would skip Dev/planned")
}
