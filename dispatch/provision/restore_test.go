package provision_test

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/drivers/pxe/bmc/bmctest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

func TestRestoredWorkLeavesARunningServerAlone(t *testing.T) {
	t.Parallel()
	r := newRack(t)
	fake := bmctest.NewFakeRedfish(t)
	for key, value := range fake.Settings() {
		r.do(put(r.hostOwner, textSetting(key, value)))
	}

	id := r.provision()
	backups := map[string][]byte{"request": r.db.Save(t)}
	stop := r.lead()
	poll.Until(t, "the start", func() bool { return strings.Contains(r.machine().Waiting, "boots from the network") })
	backups["boot offer"] = r.db.Save(t)
	r.wantInstaller("first")
	backups["installation"] = r.db.Save(t)
	r.installerReports(id, "done")
	backups["last report"] = r.db.Save(t)
	r.fake.tokens[id], _, _ = instances.MachineToken(r.db.Local(), r.org, id)
	r.enroll(id)
	poll.Until(t, "the end of the work", func() bool { return r.machine().Step == "" })
	stop()

	r.do(func(tx *state.Tx) error { return machines.Power(tx, r.org, r.host, model.ActionOff, r.Driver) })
	backups["power action"] = r.db.Save(t)
	r.do(func(tx *state.Tx) error { return machines.Destroy(tx, r.org, r.host) })
	backups["destruction"] = r.db.Save(t)

	restore := func(name string) {
		r.db.Restore(t, backups[name])
		r.wantDisk("after restoring its " + name)
		defer r.lead()()
		poll.Until(t, "the end of the "+name, func() bool {
			if resets := fake.Machine().Resets; len(resets) != 1 {
				t.Fatalf("after restoring its %s, the BMC has received %v", name, resets)
			}

			return strings.Contains(r.machine().Error, "the cluster was restored")
		})
	}

	for name := range backups {
		restore(name)
	}

	// Both ways out that the error names must work.
	restore("boot offer")
	r.provision()
	r.wantInstaller("after another request")
	restore("boot offer")
	r.enroll(id)
	r.want(model.HostReady, model.MachineRunning, "")
}

func TestFailedInstallationDoesNotResumeWhenASettingChanges(t *testing.T) {
	onRack(t, func(r *rack, _ string) {
		r.do(put(r.hostOwner, textSetting("power.type", "unknown")))
		pass(time.Minute)
		r.want(model.HostError, model.MachineError, "power.type")

		r.do(put(r.hostOwner, textSetting("power.type", "none")))
		pass(time.Minute)
		r.wantDisk("after the correction")
		r.provision()
		r.wantInstaller("after another request")
	})
}
