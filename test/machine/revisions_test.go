//go:build lab

package machine

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/test/lab/guest"
)

// weekWeb writes its two settings to a file. Its handler logs each run, and fails if v is bad.
const weekWeb = `format: 2
name: web
parameters: [{key: v, value: v0}, {key: w, value: w0}, {key: token, value: none}]
files:
  - {name: conf, path: /etc/web.conf, content: "T1 ${v} ${w}"}
  - {name: token, path: /etc/web.token, content: "${token}"}
  - {name: check, path: /usr/local/bin/web-check, mode: "755",
     content: "#!/bin/sh\necho run >>/var/log/web\n! grep -q bad /etc/web.conf\n"}
handlers:
  - {"on": [v, _install, _uninstall], do: [{action: execute, resource: "file://check"}]}
`

const weekMotd = `format: 2
name: motd
parameters: [{key: text, value: hello}]
files: [{name: motd, path: /etc/motd, content: "${text}"}]
`

// weekSite has placeholders for the settings, and for the role that assigns web.
const weekSite = `site: week
organization: acme
settings: {%s}
environments:
  Prod: {}
roles:
  all: {hosts: "*", applications: [motd]}
  %s
`

// week is a site in a directory, with guests as its hosts.
type week struct {
	*rig
	hosts map[string]*rig
}

func startWeek(t *testing.T) *week {
	w := &week{rig: startNode(t), hosts: map[string]*rig{}}
	w.site.Org = "acme"
	w.site.Env = "Prod"
	w.muster("org", "create", "acme")
	w.muster("env", "create", "Prod")
	w.must(os.MkdirAll(filepath.Join(w.dir, "week/applications"), 0o755))
	w.local("week/applications/web.yaml", weekWeb)
	w.local("week/applications/motd.yaml", weekMotd)
	return w
}

func (w *week) enroll(name string) {
	on := *w.rig
	on.guest = guest.Boot(w.t, guest.Options{Network: w.net, Hostname: name})
	token, err := w.asAdministrator("muster", "token", "create", "--token-only", "--label", "tier=web").Output()
	w.must(err)
	on.startAgent(w.local("token", string(token)))

	// A host that enrolls during a stopped rollout is not in sync afterward.
	w.wait("the first changes of "+name, func() error {
		out, err := w.tryMuster("host", "show", name)
		if err == nil && !regexp.MustCompile(`STATUS +(in-sync|not-applied)`).MatchString(out) {
			return errors.New(out)
		}

		return err
	})

	w.hosts[name] = &on
}

// apply writes muster.yaml and applies the site.
func (w *week) apply(settings, role string, flags ...string) (string, error) {
	w.local("week/muster.yaml", fmt.Sprintf(weekSite, settings, role))
	return w.tryMuster(append([]string{"apply", "week", "--yes"}, flags...)...)
}

func (w *week) mustApply(settings, role string, flags ...string) {
	w.t.Helper()
	if out, err := w.apply(settings, role, flags...); err != nil {
		w.t.Fatalf("apply: %v\n%s", err, out)
	}
}

// expectHost checks a host's configuration, its message of the day, and how often its handler has run.
func (w *week) expectHost(name, conf, motd string, handlerRuns int) {
	w.t.Helper()
	w.hosts[name].expect(`echo "$(cat /etc/web.conf); $(cat /etc/motd); $(wc -l </var/log/web)"`,
		fmt.Sprintf("%s; %s; %d", conf, motd, handlerRuns))
}

func TestHeldAndCanceledValuesNeverReachOtherMachines(t *testing.T) {
	const web = `web: {hosts: "label.tier:web", applications: [web]}`
	w := startWeek(t)
	w.enroll("p1")
	w.enroll("p2")
	w.mustApply("v: v1", web)

	// A value fails on the canary. An edit of another application passes it, and a new host gets the released value.
	out, err := w.apply("v: bad", web, "--canary", "p1")
	if err == nil || !strings.Contains(out, "the canary failed") {
		t.Fatalf("the bad value did not stop at the canary: %v\n%s", err, out)
	}

	revision := regexp.MustCompile(`Revision (\d+)`).FindStringSubmatch(out)[1]
	rollout := regexp.MustCompile(`Rollout (\w+) to`).FindStringSubmatch(out)[1]
	w.muster("setting", "set", "text", "news", "--env", "Prod")
	w.enroll("p3")
	w.expectHost("p1", "T1 bad w0", "news", 2)
	w.expectHost("p2", "T1 v1 w0", "news", 1)
	w.expectHost("p3", "T1 v1 w0", "news", 1)

	// After the cancel, another setting is delivered alone, and the site cannot bring the value back by accident.
	w.muster("rollout", "cancel", rollout, "--detach")
	w.muster("setting", "set", "w", "w1", "--host", "p2")
	w.expectHost("p2", "T1 v1 w1", "news", 1)
	if out, err = w.apply("v: bad", web); err == nil || !strings.Contains(out, "--override "+revision) {
		t.Fatalf("the canceled value was not refused: %v\n%s", err, out)
	}

	if out, err = w.apply("v: bad", web, "--override", revision); err == nil {
		t.Fatalf("the canceled value did not fail again:\n%s", out)
	}

	w.expectHost("p1", "T1 bad w0", "news", 3)
	w.expectHost("p2", "T1 v1 w1", "news", 1)

	// The correction is released without a host that is offline, which then catches up in one step.
	w.hosts["p3"].sh("systemctl stop muster-agent")
	w.waitMuster([]string{"host", "show", "p3", "-o", "wide"}, "offline")
	if out, err = w.apply("v: v2", web); err == nil || !strings.Contains(out, "p3") {
		t.Fatalf("the wait did not report the offline host: %v\n%s", err, out)
	}

	w.expectHost("p1", "T1 v2 w0", "news", 4)
	w.mustApply("v: v3", web, "--detach")
	w.hosts["p3"].sh("systemctl start muster-agent")
	w.hosts["p3"].waitSh("grep -q v3 /etc/web.conf")
	w.mustApply("v: v3", web)
	w.expectHost("p3", "T1 v3 w0", "news", 2)
}

func TestTidyingASiteRunsNothingOnItsMachines(t *testing.T) {
	w := startWeek(t)
	w.enroll("p1")
	w.mustApply("v: v1", `web: {hosts: "label.tier:web", applications: [web]}`)
	w.muster("setting", "set", "token", "s3cret", "--host", "p1", "--app", "web")
	expectUntouched := func() {
		t.Helper()
		w.expectHost("p1", "T1 v1 w0", "hello", 1)
		w.hosts["p1"].expect("cat /etc/web.token", "s3cret")
		w.waitMuster([]string{"host", "show", "p1", "-o", "wide"}, "READY", "IN_SYNC")
	}

	// The application moves to another role, which is then renamed.
	w.mustApply("v: v1", `zall: {hosts: "label.tier:web", applications: [web]}`)
	expectUntouched()
	w.mustApply("v: v1", `front: {renamedFrom: zall, hosts: "label.tier:web", applications: [web]}`)
	expectUntouched()

	// A typo in the selector is corrected before the window opens.
	closed := strings.ToLower(time.Now().UTC().AddDate(0, 0, 3).Format("Mon")) + " 02:00-03:00 UTC"
	w.muster("env", "gates", "Prod", "--window", closed)
	w.muster("role", "edit", "front", "-l", "label.tier:wbe", "--detach", "--yes")
	w.muster("role", "edit", "front", "-l", "label.tier:web", "--detach")
	w.muster("env", "gates", "Prod", "--window", "00:00-24:00", "--emergency", "open the window")
	w.wait("the rollouts to end", func() error {
		if open := w.muster("rollout", "list", "--state", "open", "-o", "name"); strings.TrimSpace(open) != "" {
			return fmt.Errorf("open rollouts: %s", open)
		}

		return nil
	})

	expectUntouched()
}
