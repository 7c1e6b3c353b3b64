package pxe

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/drivertest"
	"github.com/muster-hq/muster/drivers/pxe/bmc/bmctest"
	"github.com/muster-hq/muster/fsm/model"
)

func settingsOf(texts map[string]string) map[string]json.RawMessage {
	all := map[string]json.RawMessage{}
	for key, text := range texts {
		all[key] = model.ToJSON(text)
	}

	return all
}

func testSpec(string) drivers.Spec {
	return drivers.Spec{
		Distribution: &drivers.Distribution{Settings: settingsOf(map[string]string{
			"mirror":      "http://mirror/",
			"vmlinuzPath": "/linux",
		})},
		Render: func(context.Context, drivers.FileOf, string, map[string]any) ([]byte, error) {
			return []byte("#!ipxe\n"), nil
		},
	}
}

// withBMC completes the call for a machine with a BMC.
func withBMC(c drivers.Call, fake *bmctest.FakeRedfish, mac string) drivers.Call {
	c.Reach = drivers.Reach{NetworkBoot: true, Networks: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}}
	c.Settings = settingsOf(fake.Settings())
	c.Settings[keyMAC] = model.ToJSON(mac)
	return c
}

func TestDriverWithFakeRedfish(t *testing.T) {
	t.Parallel()
	fakes := map[string]*bmctest.FakeRedfish{}
	cutAfter := 0
	var newest *bmctest.FakeRedfish
	drivertest.Run(t, drivertest.Subject{
		Driver: New(),
		Spec:   testSpec,
		Keeps:  true,
		Call: func(c drivers.Call) drivers.Call {
			if fakes[c.Key] == nil {
				newest = bmctest.NewFakeRedfish(t)
				newest.Update(func(m *bmctest.Machine) { m.CutAfter = cutAfter })
				fakes[c.Key] = newest
			}

			return withBMC(c, fakes[c.Key], fmt.Sprintf("5200.%.4s.%.4s", c.Key, c.Key[min(4, len(c.Key)):]))
		},
		Cut: func(n int) func() bool {
			cutAfter = n
			return func() bool {
				if m := newest.Machine(); len(m.Boots) == 0 || slices.ContainsFunc(m.Boots, func(target string) bool {
					return target != "Pxe"
				}) {
					t.Errorf("a cut after message %d gave the boots %v", n, m.Boots)
				}

				return newest.Machine().CutAfter == 0
			}
		},
	})

	for key, fake := range fakes {
		if fake.Machine().On {
			t.Errorf("the destroyed machine %s is on", key)
		}
	}
}

// job repeats Create as provisioning does.
type job struct {
	t *testing.T
	*Driver
	fake  *bmctest.FakeRedfish
	call  drivers.Call
	spec  drivers.Spec
	clock time.Time
}

func newJob(t *testing.T) *job {
	j := &job{t: t, fake: bmctest.NewFakeRedfish(t), spec: testSpec(""), clock: time.Now()}
	j.Driver = &Driver{now: func() time.Time { return j.clock }}
	j.call = withBMC(drivers.Call{Key: "key"}, j.fake, "52:54:00:00:00:01")
	return j
}

// want calls Create three times, and checks its last text and the targets of all boots.
func (j *job) want(text string, boots ...string) {
	j.t.Helper()
	got := ""
	for range 3 {
		m, err := j.Create(j.t.Context(), j.call, j.spec)
		got = fmt.Sprint(m.State, " ", m.Progress)
		if err != nil {
			got = fmt.Sprint("final: ", drivers.IsFinal(err), ", ", err)
		} else {
			j.call.Handle = m.Handle
		}
	}

	if m := j.fake.Machine(); !strings.Contains(got, text) || !slices.Equal(m.Boots, boots) {
		j.t.Fatalf("got %q and the boots %v, want %q and %v", got, m.Boots, text, boots)
	}
}

func TestFakeMachineThatHangsAfterItsInstallerIsRestartedOnceFromItsDisk(t *testing.T) {
	t.Parallel()
	j := newJob(t)
	j.want("boots from the network", "Pxe")
	j.spec.Installations = 1
	j.spec.Installer = drivers.InstallerDone
	j.want("restarts from its disk", "Pxe")
	if m := j.fake.Machine(); m.Target != "Hdd" || m.Override != "Continuous" {
		t.Errorf("after the installation the machine is %+v", m)
	}

	j.clock = j.clock.Add(restartAfter)
	j.want("has restarted", "Pxe", "Hdd")
	j.clock = j.clock.Add(restartAfter)
	j.want("has restarted", "Pxe", "Hdd")
	j.spec.Enrolled = true
	j.want("running", "Pxe", "Hdd")
}

func TestRunningInstallerIsNotDisturbedByAFakeBMC(t *testing.T) {
	t.Parallel()
	j := newJob(t)
	j.spec.Installations = 1 // the handle of the first call was lost
	j.fake.Update(func(m *bmctest.Machine) { m.Status = http.StatusInternalServerError })
	j.want("the installer is running")
	if j.fake.Machine().Requests != 0 {
		t.Errorf("the BMC was asked: %+v", j.fake.Machine())
	}
}

func TestFakeBMCStartsOneInstallationPerRequestOnceItsPasswordIsRight(t *testing.T) {
	t.Parallel()
	j := newJob(t)
	j.fake.Update(func(m *bmctest.Machine) { m.Password = "other" })
	j.want("final: true, power.password")
	j.call.Settings["power.password"] = model.ToJSON("other")
	j.want("boots from the network", "Pxe")
	j.spec.Retries++
	j.want("boots from the network", "Pxe", "Pxe")
}

func TestCheckNamesEachWrongSettingAndLeavesTheFakeBMCAlone(t *testing.T) {
	t.Parallel()
	for key, values := range map[string][]string{
		keyMAC: {
			"", "52:54:00:00:00", "ff:ff:ff:ff:ff:ff", "00:00:00:00:00:00", "52:54:00:00:00:01,",
			strings.Repeat("52:54:00:00:00:01,", 16) + "52:54:00:00:00:01",
		},
		keyFirmware:      {"efi"},
		"power.password": {"wrong"},
		"power.type":     {"none", "ilo"},
		"image":          {"debian.img"},
		"vmlinuzPath":    {"", "file:///boot/vmlinuz", "/a b", "http://a/\nshell"},
		"initrdPath":     {"ftp://mirror/initrd"},
		"kernelParams":   {"quiet\nshell"},
	} {
		for _, value := range values {
			j := newJob(t)
			j.call.Settings[key] = model.ToJSON(value)
			j.spec.Distribution.Settings[key] = model.ToJSON(value)
			_, findings := j.Check(t.Context(), j.call, j.spec)
			if m := j.fake.Machine(); len(findings) != 1 || findings[0].Setting != key ||
				findings[0].Temporary || m.On || m.Target != "None" {
				t.Errorf("%s = %q: %v; the machine is %+v", key, value, findings, m)
			}
		}
	}
}

func TestWrongAddressIsQuoted(t *testing.T) {
	t.Parallel()
	if _, err := parseAddresses("52:54:00:12:34:56,52:54:00:12:34"); err == nil ||
		!strings.Contains(err.Error(), `"52:54:00:12:34" is not`) {
		t.Error(err)
	}
}

func FuzzAddresses(f *testing.F) {
	f.Add("52-54-00-AB-CD-EF, 52:54:00:ab:cd:ef,5254.0000.0001")
	f.Fuzz(func(t *testing.T, text string) {
		all, err := parseAddresses(text)
		if err != nil {
			return
		}

		again, err := parseAddresses(strings.Join(all, ","))
		if err != nil || !slices.Equal(all, again) || !slices.Equal(all, New().Addresses(handle{Addresses: all}.String())) {
			t.Errorf("%q gave %v, then %v, %v", text, all, again, err)
		}
	})
}

func TestFakeBMCWithIndirectResourcesBootsFromTheNetwork(t *testing.T) {
	t.Parallel()
	j := newJob(t)
	j.fake.Update(func(m *bmctest.Machine) {
		m.Indirect = true
		m.On = true
	})
	j.want("boots from the network", "Pxe")
}

func TestFakeBMCWithoutAForcedRestartTurnsTheServerOffAndOn(t *testing.T) {
	t.Parallel()
	j := newJob(t)
	j.fake.Update(func(m *bmctest.Machine) {
		m.LacksRestart = true
		m.On = true
	})
	j.want("boots from the network", "Pxe")
	if resets := j.fake.Machine().Resets; !slices.Equal(resets, []string{"ForceOff", "On"}) {
		t.Errorf("the BMC has received %v", resets)
	}
}

func TestFakeBMCIsClaimedByItsAddressAndUUID(t *testing.T) {
	t.Parallel()
	const uuid = "4c4c4544-0042-3510-8054-b4c04f4b4e32"
	for reported, want := range map[string][]string{uuid: {uuid}, "03000200-0400-0500-0006-000700080009": nil} {
		j := newJob(t)
		j.fake.Update(func(m *bmctest.Machine) { m.UUID = reported })
		want = append([]string{j.fake.Listener.Addr().String()}, want...)
		j.call.ClaimController = func(_ context.Context, ids []string) error { return fmt.Errorf("%v is taken", ids) }
		j.want(fmt.Sprint(want, " is taken"))
	}
}
