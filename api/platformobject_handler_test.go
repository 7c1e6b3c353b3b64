package api_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const orphanID = "0123456789ABCDEF0123456789ABCDEF"

func TestAdoptedMachineIsOperatedAndNotAdoptedTwice(t *testing.T) {
	t.Parallel()
	s := newSite(t, withMachines).seed().seedMachines()
	at := inAcme + "/environments/Dev/hosts/"
	s.play([]exchange{
		{"PUT", at + "new/machine/_adopt", "", 400, "specify the id"},
		{"PUT", at + "new/machine/_adopt?machine=x", "", 409, "not an orphan"},
		{"PUT", at + "idle/machine/_adopt?machine=" + orphanID, "", 409, "has an instance already"},
		{"PUT", at + "new/machine/_adopt?machine=" + orphanID, "", 200, "muster agent reenroll"},
		{"PUT", at + "old/machine/_adopt?machine=" + orphanID, "", 409, "not an orphan"},
		{"PUT", at + "new/machine/_reboot", "", 202, ""},
		{"PUT", at + "new/machine/_reboot", "", 409, "at step reboot"},
		{"PUT", at + "stopped/machine/_reboot", "", 409, "must be RUNNING"},
		{"GET", inAcme + "/platforms/vms/dhcp", "", 200, "dhcp-boot"},
		{"DELETE", inAcme + "/platforms/vms/machines/lost", "", 204, ""},
		{"DELETE", inAcme + "/platforms/vms", "", 409, ""},
	})
}

func TestTimelineAndPlatformObjectsFollowTheRights(t *testing.T) {
	t.Parallel()
	s := newSite(t, withMachines).seed().seedMachines()
	at := inAcme + "/environments/Dev/hosts/"
	reader := s.user("reader", model.GroupReadonly, "acme")
	neighbor := s.user("neighbor", model.GroupUsers, "acme/Dev/idle")
	s.join("reader", model.GroupNoAccess, "acme/Dev/gold")
	var machine model.Machine
	params := map[string]string{"org": "acme", "env": "Dev", "host": "new", "plat": "vms"}
	s.call(s.admin, client.Op{Name: "host.instance.set", Params: params, Body: struct{}{}}, &machine)
	s.update(func(tx *state.Tx) error {
		return machines.RecordInstallerReport(tx, machine.UUID, "failed", "no disk")
	})
	for name, c := range map[string]struct{ shown, hidden string }{
		"host.machine.timeline.show": {"the installer has failed", "no disk"},
		"platforms.machines.list":    {"idle", "gold"},
	} {
		var all, some []byte
		s.call(s.admin, client.Op{Name: name, Params: params}, &all)
		s.call(reader, client.Op{Name: name, Params: params}, &some)
		if !strings.Contains(string(all), c.hidden) || !strings.Contains(string(some), c.shown) ||
			strings.Contains(string(some), c.hidden) {
			t.Errorf("%s: the administrator gets %s, the reader %s", name, all, some)
		}
	}

	s.raw("DELETE", at+"new/instance/", "", "Prefer", spec.PreferAsync)
	s.answerDriver(machines.DriverResult{})
	s.play([]exchange{
		{"DELETE", at + "new", "", 204, ""},
		{"GET", at + "new/machine/timeline", "", 200, `"step":"destroy"`},
		{"GET", at + "never/machine/timeline", "", 404, "no host"},
	})

	if err := neighbor.Call(t.Context(), client.Op{Name: "host.machine.timeline.show", Params: params},
		nil); model.CodeOf(err) != model.NotFound {
		t.Errorf("the user of another host reads the timeline of a deleted one: %v", err)
	}
}
