//go:build lab

package services_test

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/resourcetest"
	"github.com/muster-hq/muster/agent/resource/services"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/lab/guest"
)

// beforeStart makes a start wait while /run/hold exists, and fail while /run/broken exists.
const beforeStart = `
start_pre() {
	while [ -e /run/hold ]; do touch /run/held; sleep 0.05; done
	[ ! -e /run/broken ] || { echo bad configuration >&2; exit 1; }
}
`

const lsbScript = `#!/bin/sh
# chkconfig: 2345 50 50
# description: sleeps
### BEGIN INIT INFO
# Provides: NAME
# Required-Start:
# Required-Stop:
# Default-Start: 2 3 4 5
# Default-Stop: 0 1 6
### END INIT INFO
PIDFILE=/var/run/NAME-daemon.pid` + beforeStart + `case $1 in
start) start_pre; start-stop-daemon -S -b -m -p $PIDFILE -x /usr/bin/NAMEd -- 1000 ;;
stop) start-stop-daemon -K -o -R 30 --remove-pidfile -p $PIDFILE ;;
restart) $0 stop; sleep 0.02; $0 start ;;
status) start-stop-daemon -T -p $PIDFILE ;;
*) echo "Usage: $0 start|stop|restart"; exit 1 ;;
esac
`

const openRCScript = "#!/sbin/openrc-run\ncommand=/usr/bin/NAMEd\ncommand_args=1000" + beforeStart

const (
	wantOn  = `{"running":true,"enabled":true}`
	wantOff = `{"running":false,"enabled":false}`
)

func TestOpenRC(t *testing.T) {
	if !guest.Inside() {
		t.Parallel()
		guest.Boot(t, guest.Options{Init: guest.OpenRC}).RunInside(t)
		return
	}

	c := detected(t, "openrc", "/run/openrc/softlevel")
	native := newService(t, c, "native", openRCScript+"command_background=yes\npidfile=/run/$(echo computed).pid\n")
	t.Run("suite", native.suite)
	t.Run("native", native.behavior)
	t.Run("System V script", newService(t, c, "lsb", lsbScript).behavior)
	t.Run("own start function", func(t *testing.T) {
		s := newService(t, c, "own",
			"#!/sbin/openrc-run\nstart() { start-stop-daemon -S -b -m -p /run/worker.pid -x /usr/bin/NAMEd -- 1000; }\n")
		s.apply(t, wantOn)
		s.killed(t)
	})

	t.Run("supervised", func(t *testing.T) {
		s := newService(t, c, "watched", openRCScript+"supervisor=supervise-daemon\nrespawn_delay=600\n")
		s.apply(t, wantOn)
		shell(t, "kill -9 "+s.pid(t))
		poll.Until(t, "a transitional state", func() bool { return s.check(t).Settle > 0 })
		s.apply(t, wantOn)
		s.pid(t)
	})
}

// TestSystemV uses the chkconfig in MUSTER_TEST_CHKCONFIG instead of update-rc.d, if that is set. Debian has no package
// of it.
func TestSystemV(t *testing.T) {
	if !guest.Inside() {
		t.Parallel()
		g := guest.Boot(t, guest.Options{Init: guest.SysV})
		if program := os.Getenv("MUSTER_TEST_CHKCONFIG"); program != "" {
			g.Put(t, program, "/usr/sbin/chkconfig", 0o755)
			g.MustRun(t, "sh", "-ec", "rm /usr/sbin/update-rc.d; cd /etc; mkdir rc.d; mv init.d rc?.d rc.d; ln -s rc.d/* .")
		}

		g.RunInside(t)
		return
	}

	c := detected(t, "sysv", "process 1 is init")
	s := newService(t, c, "lsb", lsbScript)
	t.Run("suite", s.suite)
	t.Run("with status", s.behavior)
	t.Run("without status", newService(t, c, "old", strings.Replace(lsbScript, "status)", "other)", 1)).behavior)
	t.Run("exit code of status means nothing", func(t *testing.T) {
		for name, edit := range map[string]*strings.Replacer{
			"silent": strings.NewReplacer("status)", "other)", "*)", "help)"),
			"terse":  strings.NewReplacer("status)", "other)", "Usage: ", ""),
			"wordy":  strings.NewReplacer("-T -p $PIDFILE", "-T -p $PIDFILE || echo NAME is not running"),
		} {
			careless := newService(t, c, name, edit.Replace(lsbScript))
			careless.apply(t, wantOn)
			careless.pid(t)
			careless.apply(t, wantOff)
		}
	})

	t.Run("killed status is an error", func(t *testing.T) {
		newService(t, c, "dying", "#!/bin/sh\nkill -9 $$\n").fails(t, wantOff, "status 137")
	})
	t.Run("missing", func(t *testing.T) {
		missing := service{c, "missing"}
		missing.apply(t, wantOff)
		missing.fails(t, wantOn, "install the package")
	})

	t.Run("no tool", func(t *testing.T) {
		shell(t, "rm -f /usr/sbin/update-rc.d /usr/sbin/chkconfig")
		detected(t, "", "neither update-rc.d nor chkconfig")
		s.fails(t, wantOn, "process 1 is init")
	})
}

func detected(t *testing.T, name, reason string) *services.Type {
	t.Helper()
	m, err := sys.New(sys.Options{})
	if err != nil {
		t.Fatal(err)
	}

	c := services.New(m, services.Options{})
	if p := c.Provider(t.Context()); p.Name != name || !strings.Contains(p.Reason, reason) {
		t.Fatalf("Provider = %+v, want %q because of %q", p, name, reason)
	}

	return c
}

func shell(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.Command("sh", "-c", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}

	return strings.TrimSpace(string(out))
}

// service is an init script in a guest.
type service struct {
	c    *services.Type
	name string
}

func newService(t *testing.T, c *services.Type, name, script string) service {
	t.Helper()
	if err := os.WriteFile("/etc/init.d/"+name, []byte(strings.ReplaceAll(script, "NAME", name)), 0o755); err != nil {
		t.Fatal(err)
	}

	shell(t, "cp /bin/sleep /usr/bin/"+name+"d")
	return service{c, name}
}

// pid waits until exactly one daemon runs.
func (s service) pid(t *testing.T) (pid string) {
	t.Helper()
	poll.Until(t, "one daemon", func() bool {
		pid = shell(t, "pidof "+s.name+"d || :")
		return len(strings.Fields(pid)) == 1
	})

	return pid
}

func (s service) apply(t *testing.T, want string) {
	t.Helper()
	if _, err := s.c.Apply(t.Context(), s.name, json.RawMessage(want)); err != nil {
		t.Fatal(err)
	}
}

func (s service) fails(t *testing.T, want, text string) {
	t.Helper()
	if _, err := s.c.Apply(t.Context(), s.name, json.RawMessage(want)); err == nil ||
		!strings.Contains(err.Error(), text) {
		t.Errorf("Apply(%s) = %v, want an error with %q", want, err, text)
	}
}

func (s service) check(t *testing.T) resource.Diff {
	t.Helper()
	d, err := s.c.Check(t.Context(), s.name+".service", json.RawMessage(wantOn))
	if err != nil {
		t.Fatal(err)
	}

	return d
}

func (s service) act(t *testing.T, verb string) {
	t.Helper()
	if _, err := s.c.Act(t.Context(), s.name, resource.Action{Verb: verb}); err != nil {
		t.Fatal(err)
	}
}

func (s service) suite(t *testing.T) {
	resourcetest.Run(t, s.c, resourcetest.Case{
		ID:     s.name,
		Exists: true,
		Want:   wantOn,
		Other:  wantOff,
		Slow:   true,
		BadIDs: map[string]string{
			"..":           "name of a service",
			"../../bin/sh": "name of a service",
			"--help":       "name of a service",
		},
		Snapshot: func(t *testing.T) string {
			return shell(t, "ls /etc/rc?.d/ /etc/runlevels/*; /etc/init.d/"+s.name+" status >/dev/null 2>&1; echo $?")
		},
	})
}

func (s service) behavior(t *testing.T) {
	s.apply(t, wantOn)
	t.Run("restart and reload", s.restarts)
	t.Run("killed daemon", s.killed)
	t.Run("slow restart", s.slowRestart)
	s.apply(t, wantOff)
	s.act(t, services.TryRestart)
	if d := s.check(t); len(d.Expected) != 2 {
		t.Errorf("Check after try-restart of a stopped service = %+v", d)
	}

	shell(t, "touch /run/broken")
	s.fails(t, wantOn, "bad configuration")
	shell(t, "rm /run/broken")
}

func (s service) restarts(t *testing.T) {
	for _, verb := range []string{services.Restart, services.TryReload} { // the scripts cannot reload
		before := s.pid(t)
		started := time.Now().UnixNano()
		if done, _ := s.c.Done(t.Context(), s.name, resource.Action{Verb: verb}, started); done {
			t.Errorf("Done before %s", verb)
		}

		s.act(t, verb)
		if done, err := s.c.Done(t.Context(), s.name, resource.Action{Verb: verb}, started); !done || s.pid(t) == before {
			t.Errorf("Done after %s = %v, %v, or the daemon is the same", verb, done, err)
		}
	}
}

func (s service) killed(t *testing.T) {
	pid := s.pid(t)
	var wg sync.WaitGroup
	defer wg.Wait()

	ctx, stop := context.WithCancel(t.Context())
	defer stop()

	var seen atomic.Bool
	wg.Go(func() { _ = s.c.Watch(ctx, []string{s.name}, func(string) { seen.Store(true) }) })
	poll.Until(t, "a pidfd of the daemon", func() bool {
		return shell(t, `grep -lsx "Pid:.`+pid+`" /proc/$PPID/fdinfo/* || :`) != ""
	})
	shell(t, "kill -9 "+pid)
	poll.Until(t, "an event", seen.Load)
	poll.Until(t, "drift", func() bool {
		d := s.check(t)
		return d.Observed["running"] == false && d.Settle == 0
	})

	s.apply(t, wantOn)
	s.pid(t)
}

func (s service) slowRestart(t *testing.T) {
	shell(t, "rm -f /run/held; touch /run/hold")
	restart := exec.Command("/etc/init.d/"+s.name, "restart")
	if err := restart.Start(); err != nil {
		t.Fatal(err)
	}

	poll.Until(t, "the start", func() bool { return os.Remove("/run/held") == nil })
	if d := s.check(t); d.Empty() || d.Settle == 0 {
		t.Errorf("Check during a restart = %+v, want a transitional state", d)
	}

	shell(t, "rm /run/hold")
	if err := restart.Wait(); err != nil {
		t.Error(err)
	}

	s.pid(t)
}
