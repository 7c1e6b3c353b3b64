//go:build lab

package system

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/entries"
	"github.com/muster-hq/muster/agent/resource/resourcetest"
	"github.com/muster-hq/muster/agent/resource/services"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/lab/guest"
)

type host = resourcetest.Host

// TestInGuest also tests the collections of package entries, which saves a guest.
func TestInGuest(t *testing.T) {
	if !guest.Inside() {
		g := guest.Boot(t, guest.Options{})
		repo := guest.NewRepo(t)
		repo.Fetch(t, "cron", "busybox-static", "p11-kit", "openssh-server")
		repo.Copy(t, g, "/debs")
		g.RunInside(t)
		return
	}

	sh(t, `useradd -m -p '*' app; useradd sshd; mkdir -m 777 /out; mkdir -p /etc/cron.d /var/spool/cron/crontabs /run/sshd
		for deb in $(find /debs -name '*.deb'); do dpkg-deb -x $deb /opt; done`)
	h := newHost(t, sys.Options{})
	for _, c := range []struct {
		name string
		test func(*testing.T, host)
	}{
		{"cron", testCron}, {"busybox", testBusyboxCron},
		{"lines", testLines}, {"ini", testINI}, {"hosts", testHosts}, {"sshkeys", testSSHKeys}, {"sudoers", testSudoers},
		{"timers", testTimers}, {"sysctl", testSysctl}, {"mounts", testMounts}, {"binds", testBindMounts},
		{"disks", testRenumberedDisks}, {"automount", testAutomount},
		{"hostname", testHostname}, {"timezone", testTimezone},
		{"certificates", testCertificates}, {"layouts", testTrustLayouts},
	} {
		t.Run(c.name, func(t *testing.T) { c.test(t, h) })
	}
}

func newHost(t *testing.T, o sys.Options) host {
	m, err := sys.New(o)
	if err != nil {
		t.Fatal(err)
	}

	e, err := textfile.NewEditor(m, "/run")
	if err != nil {
		t.Fatal(err)
	}

	return append(entries.New(e), New(e, services.New(m, services.Options{}))...)
}

func sh(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}

	return strings.TrimSpace(string(out))
}

func expect(t *testing.T, script, want string) {
	t.Helper()
	if got := sh(t, script); got != want {
		t.Errorf("%s printed %q, want %q", script, got, want)
	}
}

func expectProvider(t *testing.T, c resource.Type, name string) {
	t.Helper()
	if p := c.(resource.Detector).Provider(t.Context()); p.Name != name || p.Reason == "" {
		t.Errorf("Provider = %v, want %q with a reason", p, name)
	}
}

func running(script string) func(*testing.T) { return func(t *testing.T) { sh(t, script) } }

// contents returns a snapshot of files.
func contents(names ...string) func(*testing.T) string {
	return func(t *testing.T) (all string) {
		for _, name := range names {
			data, err := os.ReadFile(name)
			if sys.UnlessMissing(err) != nil {
				t.Fatal(err)
			}

			all += string(data)
		}

		return all
	}
}

func waitForContent(t *testing.T, name, want string) {
	t.Helper()
	err := poll.Wait(t.Context(), fmt.Sprintf("%q in %s", want, name),
		150*time.Second, func(context.Context) (bool, error) {
			if got := contents(name)(t); got != want {
				return false, fmt.Errorf("it has %q", got)
			}

			return true, nil
		})
	if err != nil {
		t.Fatal(err)
	}
}
