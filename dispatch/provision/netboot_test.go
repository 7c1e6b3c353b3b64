package provision_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/dispatch/provision"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/pxe"
	"github.com/muster-hq/muster/drivers/pxe/bmc/bmctest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/library/answerfiles"
)

const rackMAC = "52:54:00:00:00:0a"

// rack is a host on a platform of the real PXE driver, in an organization of its own.
type rack struct {
	*fixture
	provision.DriverQueries
	hostOwner, platform, environment model.Owner
	name                             string // of the organization, which owns the network from which boot asks
}

func newRack(t *testing.T) *rack { return newRackBeside(newFixture(t), "first") }

func newRackBeside(other *fixture, organization string) *rack {
	r := &rack{fixture: &fixture{t: other.t, db: other.db, fake: other.fake, serves: pxe.New()}}
	r.name = organization
	r.DriverQueries = r.queries()
	r.Reach = func(org *model.OrganizationRow) drivers.Reach {
		loopback := []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
		return drivers.Reach{NetworkBoot: org.Name != "untrusted", Networks: loopback}
	}
	r.do(func(tx *state.Tx) error {
		o, err := orchestrate.CreateOrganization(tx, model.Organization{Name: organization}, "", true)
		if err != nil {
			return err
		}

		p, platformErr := orchestrate.CreatePlatform(tx, o.ID, model.Platform{
			Name:   "rack",
			Driver: model.Driver{ClassName: class},
		})

		_, distributionErr := orchestrate.CreateDistribution(tx, o.ID,
			model.Distribution{Name: "os", Files: []model.File{{Name: "preseed.cfg"}}}, "debian")
		env := lookup.All[model.EnvironmentRow](tx, o.ID)[0]
		h, err := orchestrate.CreateHost(tx, o.ID, env.ID, model.Host{
			Name:         "web1",
			Platform:     new("rack"),
			Distribution: new("os"),
			Settings:     []model.Setting{textSetting("mac_address", "52-54-00-00-00-0B, 52:54:00:00:00:0A")},
		})

		if err = errors.Join(platformErr, distributionErr, err); err == nil {
			r.org = o.ID
			r.host = h.ID
			r.hostOwner = lookup.OwnerOf(h)
			r.platform = lookup.OwnerOf(p)
			r.environment = lookup.OwnerOf(env)
		}

		return err
	})

	return r
}

// lead runs a leader until the result is called.
func (r *rack) lead() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() {
		done <- provision.New(provision.Config{
			Epoch:         1,
			Term:          1,
			Store:         r.db,
			DriverQueries: r.DriverQueries,
			Log:           slog.New(slog.DiscardHandler),
		}).Run(ctx)
	}()

	return func() {
		cancel()
		<-done
	}
}

// onRack runs a test in simulated time, with a host that waits for its machine.
func onRack(t *testing.T, test func(r *rack, id string)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRack(t)
		defer r.lead()()

		r.wantDisk("before it was provisioned")
		id := r.provision()
		pass(10 * time.Second)
		r.want(model.HostProvisioning, model.MachineStarting, "turn the machine on")
		test(r, id)
	})
}

func (r *rack) boot(req drivers.BootRequest) string {
	r.t.Helper()
	script, err := r.BootScript(r.t.Context(), r.db, r.name, req)
	if err != nil {
		r.t.Fatal(err)
	}

	return string(script)
}

func (r *rack) wantInstaller(boot string) string {
	r.t.Helper()
	script := r.boot(drivers.BootRequest{MAC: rackMAC, ID: boot, FailureURL: "http://node/failure"})
	if script == "" {
		r.t.Fatalf("the boot %q got no installer: %+v", boot, r.machine())
	}

	return script
}

func (r *rack) wantDisk(when string) {
	r.t.Helper()
	if script := r.boot(drivers.BootRequest{MAC: rackMAC, ID: when}); script != "" {
		r.t.Fatalf("%s the machine got:\n%s", when, script)
	}
}

func (r *rack) installerReports(id, status string) {
	r.do(func(tx *state.Tx) error { return machines.RecordInstallerReport(tx, id, status, "") })
}

// refusal returns what a request to provision the host gets.
func (r *rack) refusal(writes ...coretest.Write) string {
	tx := state.DryRun(r.db.Local(), "")
	for _, write := range writes {
		if err := write(tx); err != nil {
			r.t.Fatal(err)
		}
	}

	return fmt.Sprint(errors.Join(machines.Provision(tx, r.org, r.host, r.Driver),
		r.Check(r.t.Context(), tx, r.host, func() {})))
}

func TestInstalledMachineNeverGetsTheInstallerAgain(t *testing.T) {
	onRack(t, func(r *rack, id string) {
		token, _, _ := instances.MachineToken(r.db.Local(), r.org, id)
		script := r.wantInstaller("first")
		const images = "http://deb.debian.org/debian/dists/trixie/main/installer-amd64/current/images/netboot/debian-installer/amd64/"
		for _, part := range []string{
			"kernel " + images + "linux ", images + "initrd.gz", "BOOTIF=01-52-54-00-00-00-0a",
			" interface=auto ", "/files/preseed.cfg", "chain http://node/failure",
		} {
			if !strings.HasPrefix(script, "#!ipxe\n") || !strings.Contains(script, part) || strings.Contains(script, token) {
				r.t.Fatalf("want %q and no token in:\n%s", part, script)
			}
		}

		r.installerReports(id, "done")
		r.installerReports(id, "started") // it was delayed
		r.wantDisk("after the last report")
		pass(time.Minute)
		r.want(model.HostProvisioning, model.MachineStarting, "restart the machine")
		pass(2 * time.Hour)
		r.want(model.HostError, model.MachineError, "has to reach amqps://192.0.2.9:5671")
		r.provision()
		pass(time.Minute)
		r.wantDisk("after another request")
		r.fake.tokens[id] = token
		r.enroll(id)
		synctest.Wait()
		r.want(model.HostReady, model.MachineRunning, "")
		if _, busy := state.Get[model.MachineWork](r.db.Local(), id); busy {
			r.t.Error("the work continues after the enrollment")
		}

		r.View = func(context.Context) (*state.View, error) { return nil, errors.New("no leader") }
		r.wantDisk("without a leader")
		err := machines.Power(state.DryRun(r.db.Local(), ""), r.org, r.host, model.ActionOff, r.Driver)
		if model.CodeOf(err) != model.Conflict || !strings.Contains(err.Error(), "power.type") {
			r.t.Errorf("off without a BMC: %v", err)
		}
	})
}

func TestMachineWithoutAnAgentIsReadyAfterItsInstaller(t *testing.T) {
	onRack(t, func(r *rack, _ string) {
		r.do(func(tx *state.Tx) error {
			attachment, _, _ := lookup.DistributionOf(tx, r.org, r.host)
			return errors.Join(machines.Destroy(tx, r.org, r.host),
				put(lookup.OwnerOf(attachment), textSetting("provision.agent", "none"))(tx))
		})

		pass(time.Minute)
		id := r.provision()
		pass(time.Minute)
		r.wantInstaller("first")
		r.installerReports(id, "done")
		pass(time.Minute)
		r.want(model.HostReady, model.MachineRunning, "")
		r.wantDisk("after its installation")
	})
}

func TestMachineGetsTheInstallerAtMostTwicePerRequest(t *testing.T) {
	onRack(t, func(r *rack, _ string) {
		for _, boot := range []string{"first", "first", "first", "second", "second"} {
			r.wantInstaller(boot)
		}

		r.wantDisk("at the third boot")
		r.want(model.HostError, model.MachineError, "started the installer 2 times")
		r.do(put(r.hostOwner, textSetting("any", "value")))
		pass(time.Minute)
		r.wantDisk("after a setting has changed")
		r.provision()
		r.wantInstaller("after another request")
	})
}

func TestOnlyTheMachineThatGotTheInstallerReportsThatItDoesNotStart(t *testing.T) {
	onRack(t, func(r *rack, _ string) {
		r.wantInstaller("first")
		if script := r.boot(drivers.BootRequest{MAC: rackMAC, ID: "guess", Failed: true}); script != "" {
			r.t.Errorf("a report got:\n%s", script)
		}

		r.want(model.HostProvisioning, model.MachineStarting, "")
		r.boot(drivers.BootRequest{MAC: rackMAC, ID: "first", Failed: true})
		r.want(model.HostError, model.MachineError, "vmlinuzPath")
		r.wantDisk("first")
	})
}

func TestInstallerIsNotServedAfterTheTimeLimitWhichBeginsAgainWithTheBoot(t *testing.T) {
	onRack(t, func(r *rack, _ string) {
		pass(2 * time.Hour)
		r.want(model.HostError, model.MachineError, "--pxe-listen")
		r.want(model.HostError, model.MachineError, "See the server's screen")
		r.wantDisk("after the time limit")
		r.provision()
		pass(80 * time.Minute)
		r.wantInstaller("late")
		pass(80 * time.Minute)
		r.want(model.HostProvisioning, model.MachineStarting, "")
	})
}

func TestCorrectedAddressReplacesTheOneThatIsAwaited(t *testing.T) {
	onRack(t, func(r *rack, _ string) {
		r.do(put(r.hostOwner, textSetting("mac_address", "52:54:00:00:00:0c")))
		pass(time.Minute)
		r.wantDisk("with the old address")
		if r.boot(drivers.BootRequest{MAC: "52:54:00:00:00:0c", ID: "first"}) == "" {
			r.t.Error("the new address got no installer")
		}
	})
}

const addressTaken = "52:54:00:00:00:0a belongs to the machine of another host"

// enrollWithMAC enrolls a machine that reports rackMAC in its facts.
func (r *rack) enrollWithMAC() {
	r.do(func(tx *state.Tx) error {
		facts := enrollment.ReportFacts([]byte(`{"mac.eno1": "52:54:00:00:00:0A"}`))
		return coretest.Err(orchestrate.AdoptEnrollingHost(tx, r.org, r.environment.ID, "running", nil, nil, facts))
	})
}

func TestOtherOrganizationCannotInstallOrBlockAMachineOnTheNetwork(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRack(t)
		defer r.lead()()

		other := newRackBeside(r.fixture, "second")
		other.provision()
		pass(time.Minute)
		other.want(model.HostProvisioning, model.MachineStarting, "turn the machine on")
		r.wantDisk("while another organization provisions its address")

		other.enrollWithMAC()
		r.provision()
		pass(time.Minute)
		if script := r.wantInstaller("first"); !strings.Contains(script, r.host) {
			t.Errorf("the machine got:\n%s", script)
		}
	})
}

func TestAddressOfAnEnrolledHostIsRefused(t *testing.T) {
	onRack(t, func(r *rack, _ string) {
		r.enrollWithMAC()
		r.wantDisk("after it has enrolled as another host")
		r.want(model.HostError, model.MachineError, addressTaken)

		r.do(func(tx *state.Tx) error { return machines.Destroy(tx, r.org, r.host) })
		pass(time.Minute)
		if got := r.refusal(); !strings.Contains(got, addressTaken) {
			r.t.Errorf("the request got %q", got)
		}
	})
}

func TestSecondHostCannotTakeTheAddressOfAMachine(t *testing.T) {
	onRack(t, func(r *rack, _ string) {
		first := r.host
		r.do(func(tx *state.Tx) error {
			second, err := orchestrate.CreateHost(tx, r.org, r.environment.ID, model.Host{
				Name:         "web2",
				Platform:     new("rack"),
				Distribution: new("os"),
				Settings:     []model.Setting{textSetting("mac_address", rackMAC)},
			})
			if err == nil {
				r.host = second.ID
			}

			return err
		})

		if got := r.refusal(); !strings.Contains(got, addressTaken) {
			r.t.Errorf("the request got %q", got)
		}

		r.provision() // as a job does, without that check
		pass(time.Minute)
		r.want(model.HostError, model.MachineError, addressTaken)

		r.do(func(tx *state.Tx) error { return machines.Destroy(tx, r.org, first) })
		r.wantDisk("during its destruction")
		pass(time.Minute)
		timeline, _ := state.Get[model.MachineTimeline](r.db.Local(), first)
		if text := fmt.Sprint(timeline.Entries); !strings.Contains(text, "its disks were not erased") {
			r.t.Errorf("the timeline is %s", text)
		}

		r.provision()
		pass(time.Minute)
		if script := r.wantInstaller("second"); !strings.Contains(script, r.host) {
			r.t.Errorf("the free machine got:\n%s", script)
		}
	})
}

func TestOnlyOrganizationsThatTheSiteNamesInstallOverTheNetwork(t *testing.T) {
	onRack(t, func(r *rack, _ string) {
		if got := newRackBeside(r.fixture, "untrusted").refusal(); !strings.Contains(got,
			"--platform-allow ORGANIZATION=pxe") {
			r.t.Errorf("the request got %q", got)
		}

		r.Reach = nil
		request := drivers.BootRequest{MAC: rackMAC, ID: "first"}
		if script, err := r.BootScript(r.t.Context(), r.db, r.name, request); script != nil || err == nil {
			r.t.Errorf("a node that does not allow it served %q, %v", script, err)
		}
	})
}

func TestMissingAnswerFileIsNamedBeforeTheMachineIsTouched(t *testing.T) {
	t.Parallel()
	r := newRack(t)
	if got := r.refusal(put(r.hostOwner, textSetting("kickstartName", "other.cfg"))); !strings.Contains(got,
		`kickstartName: the distribution has no file "other.cfg"`) {
		t.Errorf("the request got %q", got)
	}
}

func TestSharedPasswordGoesToNoAddressThatALowerLevelNames(t *testing.T) {
	t.Parallel()
	r := newRack(t)
	const refusal = "power.password: set it where power.address is set"
	password := textSetting("power.password", "secret")
	address := textSetting("power.address", "bmc.example.org")
	link := model.Setting{
		Key:  password.Key,
		Link: lookup.OwnerPath(r.db.Local(), r.platform) + "/settings/" + password.Key,
	}

	for name, c := range map[string]struct {
		write   coretest.Write
		refused bool
	}{
		"host":             {put(r.hostOwner, address), true},
		"environment":      {put(r.environment, address), true},
		"platform":         {put(r.platform, address), false},
		"host with a link": {put(r.hostOwner, address, link), false},
	} {
		if got := r.refusal(put(r.platform, password), c.write); strings.Contains(got, refusal) != c.refused {
			t.Errorf("the address is on the %s: %s", name, got)
		}
	}
}

func TestCloneCannotControlTheFakeBMCOfItsOriginal(t *testing.T) {
	t.Parallel()
	r := newRack(t)
	fake := bmctest.NewFakeRedfish(t)
	useBMC := func(owner model.Owner, address string) {
		for key, value := range fake.Settings() {
			r.do(put(owner, textSetting(key, strings.Replace(value, "127.0.0.1", address, 1))))
		}
	}

	useBMC(r.hostOwner, "127.0.0.1")
	defer r.lead()()
	original := r.host
	r.provision()
	poll.Until(t, "the start", func() bool { return fake.Machine().On })

	var clone model.Owner
	r.do(func(tx *state.Tx) error {
		host, err := orchestrate.CloneHost(tx, r.org, original)
		clone = lookup.OwnerOf(host)
		return err
	})
	r.host = clone.ID
	if copied := lookup.OwnSettings(r.db.Local(), clone); len(copied) > 0 {
		t.Errorf("the clone has the settings %v", copied)
	}

	const taken = "this BMC belongs to the machine of another host"
	hasFailed := func() bool { return strings.Contains(r.machine().Error, taken) }
	destroy := func(hostID string) {
		r.do(func(tx *state.Tx) error { return machines.Destroy(tx, r.org, hostID) })
	}

	// Another spelling of the address makes no difference, neither to a request nor to a job.
	r.do(put(clone, textSetting("mac_address", "52:54:00:00:00:0c")))
	useBMC(clone, "https://localhost")
	if got := r.refusal(); !strings.Contains(got, taken) {
		t.Errorf("the request got %q", got)
	}

	r.provision()
	poll.Until(t, "the refusal", hasFailed)
	destroy(clone.ID)

	// Neither does setting the address after the machine's check.
	r.do(put(clone, textSetting("power.type", "none"), textSetting("power.address", "")))
	r.provision()
	poll.Until(t, "the check", func() bool { return strings.Contains(r.machine().Waiting, "turn the machine on") })
	useBMC(clone, "https://localhost")
	destroy(clone.ID)
	poll.Until(t, "the refusal", hasFailed)
	if resets := fake.Machine().Resets; len(resets) != 1 {
		t.Errorf("the original's BMC has received %v", resets)
	}

	destroy(original)
	poll.Until(t, "the original's destruction", func() bool { return !fake.Machine().On })
}

func TestInstallerThatNeverAsksForItsAnswersIsNamed(t *testing.T) {
	onRack(t, func(r *rack, id string) {
		r.wantInstaller("first")
		pass(4 * time.Minute)
		r.want(model.HostProvisioning, model.MachineStarting, "the installer is running")
		pass(2 * time.Minute)
		r.want(model.HostProvisioning, model.MachineStarting, "has not downloaded its answer file after 5 minutes")
		r.do(func(tx *state.Tx) error { return machines.RecordInstallerDownload(tx, id) })
		pass(time.Minute)
		r.want(model.HostProvisioning, model.MachineStarting, "the installer is running")
	})
}

func TestServerNeedsAnExplicitDisk(t *testing.T) {
	t.Parallel()
	r := newRack(t)
	_, parameters := answerfiles.ForFlavor("debian")
	r.do(func(tx *state.Tx) error {
		doc := model.Distribution{Name: "new", Files: []model.File{{Name: "preseed.cfg"}}, Parameters: parameters}
		_, err := orchestrate.CreateDistribution(tx, r.org, doc, "debian")
		return errors.Join(err,
			coretest.Err(orchestrate.SetDistribution(tx, r.org, r.host, model.DistributionContext{Distribution: "new"})))
	})

	if got := r.refusal(); !strings.Contains(got, "install_disk: set it") {
		t.Errorf("without a disk, the request got %q", got)
	}

	if got := r.refusal(put(r.hostOwner, textSetting("install_disk", "/dev/sda"))); got != "<nil>" {
		t.Errorf("with a disk, the request got %q", got)
	}
}

func TestUnsupportedFirmwareIsNamedOnceInTheTimeline(t *testing.T) {
	onRack(t, func(r *rack, _ string) {
		for _, firmware := range []string{"ARM", "RISC-V"} {
			if err := provision.RecordUnsupportedFirmware(r.t.Context(), r.db, r.name, rackMAC, firmware); err != nil {
				r.t.Fatal(err)
			}
		}

		timeline, _ := state.Get[model.MachineTimeline](r.db.Local(), r.host)
		if text := fmt.Sprint(timeline.Entries); !strings.Contains(text, "firmware, ARM") || strings.Contains(text, "RISC-V") {
			r.t.Errorf("the timeline is %s", text)
		}
	})
}

func TestIdleMachineWithWrongCredentialsIsAskedOnlyOncePerList(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.serves = &fakeCloud{fakeDriver: w.fake}
		_, stop := w.lead(&leader{})
		defer stop()

		w.ready()
		w.fake.set(func() { w.fake.err = drivers.Invalid("password", "it is wrong") })
		before := w.fake.count("status")
		pass(time.Hour)
		if w.fake.count("status")-before > 13 {
			t.Errorf("the status was asked for %d times in an hour", w.fake.count("status")-before)
		}

		w.want(model.HostReady, model.MachineRunning, "")
	})
}
