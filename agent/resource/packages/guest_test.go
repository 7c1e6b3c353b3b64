//go:build lab

package packages_test

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/packages"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/test/lab/guest"
)

const absent = `{"ensure":"absent"}`

// machine is the collection inside a guest.
type machine struct {
	*testing.T
	c   *packages.Type
	ctx context.Context
}

// onGuest runs test inside a guest whose only source has the packages.
func onGuest(t *testing.T, debs []guest.Deb, test func(m machine)) {
	if !guest.Inside() {
		t.Parallel()
		r := guest.NewRepo(t)
		r.Add(t, debs...)
		g := guest.Boot(t, guest.Options{})
		r.Use(t, g)
		g.RunInside(t)
		return
	}

	s, err := sys.New(sys.Options{})
	if err != nil {
		t.Fatal(err)
	}

	m := machine{t, packages.New(s, packages.Options{}), t.Context()}
	m.sh("echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/fast")
	test(m)
}

func deb(name string, control ...string) guest.Deb {
	return guest.Deb{Name: name, Version: "1", Control: control}
}

func (m machine) run(name string, test func(m machine)) {
	m.Run(name, func(t *testing.T) { test(machine{t, m.c, m.ctx}) })
}

func (m machine) withPeers(removed, declared string) machine {
	m.ctx = resource.WithPeers(m.ctx, func() resource.Peers {
		return resource.Peers{Removed: strings.Fields(removed), Declared: strings.Fields(declared)}
	})
	return m
}

func (m machine) sh(script string) string {
	m.Helper()
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		m.Fatalf("%s: %v\n%s", script, err, out)
	}

	return string(out)
}

func (m machine) apply(id, want string) {
	m.Helper()
	if _, err := m.c.Apply(m.ctx, id, json.RawMessage(want)); err != nil {
		m.Fatalf("Apply(%s, %s): %v", id, want, err)
	}
}

func (m machine) check(id string) resource.Diff {
	m.Helper()
	d, err := m.c.Check(m.ctx, id, nil)
	if err != nil {
		m.Fatal(err)
	}

	return d
}

// fails expects an error from Apply, and no change.
func (m machine) fails(id, want, text string) {
	m.Helper()
	before := m.sh("dpkg -l")
	if _, err := m.c.Apply(m.ctx, id, json.RawMessage(want)); err == nil || !strings.Contains(err.Error(), text) {
		m.Errorf("Apply(%s, %s) = %v, want %q", id, want, err, text)
	}

	if m.sh("dpkg -l") != before {
		m.Errorf("Apply(%s, %s) changed packages", id, want)
	}
}

// refuses expects the same error from Preview and Apply.
func (m machine) refuses(id, want, text string) {
	m.Helper()
	if err := m.c.Preview(m.ctx, id, json.RawMessage(want)); err == nil || !strings.Contains(err.Error(), text) {
		m.Errorf("Preview(%s, %s) = %v, want %q", id, want, err, text)
	}

	m.fails(id, want, text)
}

func (m machine) hasState(state string, names ...string) {
	m.Helper()
	for _, name := range names {
		if got := m.sh(
			`dpkg-query -W -f='${db:Status-Status}' ` + name + ` 2>/dev/null || printf not-installed`); got != state {
			m.Errorf("%s is %s, want %s", name, got, state)
		}
	}
}

func TestOnlyPackagesThatWereAskedForAreRemoved(t *testing.T) {
	onGuest(t, []guest.Deb{
		deb("lib"), deb("middle", "Depends: lib"), deb("app", "Depends: middle"), deb("rival", "Conflicts: app"),
		deb("web", "Depends: web-common"), deb("web-common", "Depends: web"),
		deb("vital", "Essential: yes"),
	}, func(m machine) {
		m.apply("app", "")
		m.run("dependent packages are named", func(m machine) {
			m.refuses("lib", absent, "removing it would also remove app, middle;")
		})
		m.run("conflicting package is named", func(m machine) {
			m.refuses("rival", "", "installing it would also remove app;")
		})
		m.run("packages of one change go in any order", func(m machine) {
			for _, order := range []string{"lib app", "app lib"} {
				m.apply("app", "")
				change := m.withPeers(order, order)
				for id := range strings.FieldsSeq(order) {
					if err := m.c.Preview(change.ctx, id, json.RawMessage(absent)); err != nil {
						m.Error(err)
					}
				}

				m.hasState("installed", "lib", "app")
				for id := range strings.FieldsSeq(order) {
					change.apply(id, absent)
				}

				m.hasState("not-installed", "lib", "app")
			}
		})

		m.run("conflicting package that the change removes is replaced", func(m machine) {
			m.apply("app", "")
			m.withPeers("app", "app").apply("rival", "")
		})

		m.run("circular dependency goes unless it is declared", func(m machine) {
			m.sh(`echo 'APT::Get::AutomaticRemove "true";' >/etc/apt/apt.conf.d/autoremove`)
			m.apply("web", "")
			m.withPeers("web", "web web-common").refuses("web", absent, "would also remove web-common;")
			m.apply("web", absent)
			m.hasState("installed", "middle")
		})

		m.run("held and essential packages stay", func(m machine) {
			m.sh("apt-mark hold middle; dpkg -i /srv/repo/vital*")
			m.refuses("middle", absent, "apt-mark unhold middle")
			m.refuses("lib", absent, "middle")
			m.refuses("vital", absent, "would remove vital")
		})
	})
}

func TestPackagesAreFoundByExactNameInAnySource(t *testing.T) {
	onGuest(t, []guest.Deb{
		deb("plain"), deb("only", "Provides: single, real"), deb("real"),
		deb("one", "Provides: many"), deb("two", "Provides: many (= 2)"),
		{Name: "foreign", Version: "1", Architecture: "i386"}, deb("left"), deb("next"),
	}, func(m machine) {
		m.sh("dpkg --add-architecture i386")
		m.run("unreachable source does not prevent the first installation", func(m machine) {
			m.sh(`printf 'deb [trusted=yes] %s ./\n' file:/srv/none http://127.0.0.1:1/ >/etc/apt/sources.list
				echo 'Acquire::Retries "0";' >/etc/apt/apt.conf.d/retries`)
			defer m.sh("rm /etc/apt/sources.list")
			m.apply("plain", "")
			m.fails("unknown", "", "127.0.0.1:1")
		})

		m.run("names are not patterns", func(m machine) {
			for _, id := range []string{"rea.", "real+", "singl."} {
				m.fails(id, "", "does not exist")
			}

			m.fails("rea.", `{"version":"1"}`, "does not exist")
			m.apply("plai.", absent)
			m.hasState("installed", "plain")
		})

		m.run("outdated cache of apt hides no removal", func(m machine) {
			m.apply("left", "")

			// apt trusts its cache while the database keeps its size and the second of its last change.
			m.sh(`apt-cache gencaches; touch -r /var/lib/dpkg/status /tmp/before
				dpkg -P left; dpkg -i /srv/repo/next_*.deb; touch -r /tmp/before /var/lib/dpkg/status`)
			m.apply("left", "")
		})

		m.run("foreign architecture is another package", func(m machine) {
			m.fails("foreign", "", "does not exist")
			m.apply("foreign:i386", `{"version":"1"}`)
			if m.check("foreign").Empty() || !m.check("dpkg:"+strings.TrimSpace(m.sh("dpkg --print-architecture"))).Empty() {
				m.Error("the architectures are confused")
			}

			m.apply("foreign", absent)
			m.hasState("installed", "foreign:i386")
			m.apply("foreign:i386", absent)
		})

		m.run("only provider is installed and removed", func(m machine) {
			m.apply("single", "")
			if m.check("real").Empty() {
				m.Error("a provider counts as a real package")
			}

			m.withPeers("single", "single only").apply("single", absent)
			m.withPeers("only", "single only").apply("only", absent)
			m.hasState("installed", "only")
			m.apply("single", absent)
			m.hasState("not-installed", "only")
		})

		m.run("several providers are listed and an installed one is accepted", func(m machine) {
			m.refuses("many", "", "providers instead: one, two")
			m.sh("dpkg -i /srv/repo/two*")
			m.apply("many", "")
			m.apply("many", absent)
			m.hasState("installed", "two")
			m.hasState("not-installed", "one")
		})

		m.run("outdated index is updated", func(m machine) {
			m.sh("cd /srv/repo; mv real_1_all.deb moved.deb; sed -i s/real_1_all/moved/ Packages")
			m.apply("real", `{"version":"1"}`)
		})
	})
}

func TestIncompletePackagesGetTimeToSettleAndAreRepaired(t *testing.T) {
	crash := "#!/bin/sh\nif rm /run/crash-${0##*[./]} 2>/dev/null; then kill -9 $PPID; fi\n"
	onGuest(t, []guest.Deb{{
		Name:    "demo",
		Version: "1",
		Files:   map[string]string{"/etc/demo.conf": "shipped\n"},
		Scripts: map[string]string{"preinst": crash, "postinst": crash, "triggers": "interest demo-trigger\n"},
	}}, func(m machine) {
		m.run("existing configuration file causes no prompt", func(m machine) {
			m.sh("echo mine >/etc/demo.conf")
			m.apply("demo", "")
			m.sh("grep mine /etc/demo.conf")
		})

		for state, script := range map[string]string{
			"unpacked":         "dpkg --unpack /srv/repo/demo*",
			"half-installed":   "touch /run/crash-preinst; ! dpkg -i /srv/repo/demo*",
			"half-configured":  "touch /run/crash-postinst; ! dpkg -i /srv/repo/demo*",
			"triggers-pending": "dpkg-trigger --no-await demo-trigger",
		} {
			m.run(state, func(m machine) {
				m.sh(script)
				m.hasState(state, "demo")
				if d := m.check("demo"); d.Empty() || d.Settle == 0 {
					m.Errorf("Check = %+v", d)
				}

				m.apply("demo", "")
				m.hasState("installed", "demo")
			})
		}

		m.sh("dpkg -r demo; rm /etc/demo.conf")
		m.run("missing package is drift once the lock is free", missingUnderLock)
		m.run("removed package gets its deleted configuration file back", func(m machine) {
			m.apply("demo", "")
			m.sh("grep shipped /etc/demo.conf")
		})
	})
}

func missingUnderLock(m machine) {
	lock, err := os.OpenFile("/var/lib/dpkg/lock-frontend", os.O_RDWR, 0)
	if err == nil {
		err = unix.FcntlFlock(lock.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
	}

	if err != nil {
		m.Fatal(err)
	}

	if d := m.check("demo"); d.Settle == 0 {
		m.Errorf("Check with the lock = %+v", d)
	}

	s, err := sys.New(sys.Options{})
	if err != nil {
		m.Fatal(err)
	}

	m.c = packages.New(s, packages.Options{LockWait: time.Millisecond})
	m.fails("demo", "", "another package manager holds the lock")
	lock.Close()
	if d := m.check("demo"); d.Empty() || d.Settle != 0 {
		m.Errorf("Check without the lock = %+v", d)
	}
}
