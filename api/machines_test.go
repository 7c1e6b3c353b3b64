package api_test

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// fakeMachines has a driver for the class "sim" that supports everything, and one for FreeDriver that supports nothing.
type fakeMachines struct{}

func (fakeMachines) Driver(class string) (machines.DriverInfo, bool) {
	switch class {
	case "sim":
		return machines.DriverInfo{Name: "Sim", Text: "for tests", Power: true, Images: true}, true
	case "metal":
		return machines.DriverInfo{Name: "Metal", Power: true, Physical: true}, true
	case model.FreeDriver:
		return machines.DriverInfo{Name: "FreeDriver", Text: "by hand"}, true
	}

	return machines.DriverInfo{}, false
}

func (fakeMachines) Token(_ state.Reader, i *model.MachineRow) (string, error) {
	return "muster-enroll-1.of-" + i.ID, nil
}

func (f fakeMachines) Boot(r state.Reader, _, hostID string) (boot plan.Boot, err error) {
	boot = plan.Boot{Node: "http://node", Bus: []string{"amqps://node:5671"}}
	if i, ok := state.Get[model.MachineRow](r, hostID); ok && i.Provisioning {
		boot.Token, _ = f.Token(r, i)
		boot.Link, err = machines.BootLink(r, i)
	}

	return boot, err
}

func (fakeMachines) Console(_ context.Context, _ state.Reader, i *model.MachineRow) (host, port string, err error) {
	if i.PlatformID == "" {
		return "", "", errors.New("no console")
	}

	return "192.0.2.7", "5901", nil
}

func (fakeMachines) Images(_ context.Context, _ state.Reader, p *model.PlatformRow) ([]model.Image, error) {
	if p.Document.Driver.ClassName != "sim" {
		return nil, nil
	}

	return []model.Image{{ID: "1", Name: "gold", Settings: []model.Setting{}}}, nil
}

func (fakeMachines) ImageParameters(class string) []model.Parameter {
	if class != "sim" {
		return nil
	}

	return []model.Parameter{{Name: "Size", Key: "size", Value: json.RawMessage(`"big"`)}}
}

func (fakeMachines) Defaults(string) ([]model.Setting, []model.Parameter, map[string][]byte) {
	return []model.Setting{{Key: "zone", Value: json.RawMessage(`"a"`)}}, []model.Parameter{{Name: "Size", Key: "size"}},
		map[string][]byte{"machine.fmt": []byte("${_host.name} in ${zone}")}
}

func (fakeMachines) Test(
	_ context.Context, _ state.Reader, _ string, doc model.Platform, _ bool, _ machines.Manages,
) error {
	for _, s := range doc.Settings {
		if s.Key == "bad" {
			return model.Errorf(model.Invalid, "the driver tried the settings: bad")
		}
	}

	return nil
}

func (fakeMachines) CheckWrite(*state.Tx, bool) ([]string, error) { return nil, nil }

func (fakeMachines) Check(context.Context, *state.Tx, string, func()) error { return nil }

func (fakeMachines) UsesStoredSettings(*state.Tx, string, string) bool { return true }

func (fakeMachines) IsOn(context.Context, state.Reader, string, string) (bool, error) {
	return true, nil
}

func (fakeMachines) Objects(_ context.Context, r state.Reader, p *model.PlatformRow) ([]model.PlatformObject, error) {
	all := []model.PlatformObject{{ID: "lost", Kind: "machine", Name: "lost", Status: model.OwnedOrphan}}
	for _, i := range state.List[model.MachineRow](r, model.MachinesOf(p.OrgID)) {
		h, _ := state.Get[model.HostRow](r, i.HostID)
		all = append(all, model.PlatformObject{
			ID:        i.ID,
			Kind:      "machine",
			Name:      h.Name,
			Status:    model.OwnedInUse,
			MachineID: i.ID,
		})
	}

	return all, nil
}

func (fakeMachines) DHCP(context.Context, state.Reader, *model.PlatformRow) (model.DHCPConfig, error) {
	return model.DHCPConfig{
		Nodes:   []string{"10.0.0.5:8069"},
		Servers: []model.DHCPLines{{Name: "dnsmasq", Place: "in dnsmasq.conf", Lines: "dhcp-boot=ipxe"}},
	}, nil
}

func (fakeMachines) DeleteOrphan(context.Context, state.Reader, *model.PlatformRow, string, bool) error {
	return nil
}

func (fakeMachines) Orphan(
	_ context.Context, _ state.Reader, p *model.PlatformRow, _, id string,
) (model.MachineRow, error) {
	return model.MachineRow{ID: id, PlatformID: p.ID, Handle: id, State: model.MachineRunning}, nil
}

func withMachines(c *api.Config) {
	c.Machines = fakeMachines{}
	c.Platforms = fakeMachines{}
}

// machine creates a host on platform "vms" of class "sim", whose machine is in a state.
func (s *site) machine(name string, st model.MachineState) {
	s.t.Helper()
	if s.raw("GET", inAcme+"/platforms/vms", "").status == 404 {
		s.play([]exchange{{
			"POST", inAcme + "/platforms/", `{"name": "vms", "driver": {"className": "sim"}}`, 201, `"name":"Sim"`,
		}})
	}

	at := inAcme + "/environments/Dev/hosts/"
	s.play([]exchange{{"POST", at, `{"name": "` + name + `", "platform": "vms"}`, 201, ""}})
	if st == "" {
		return
	}

	s.play([]exchange{{"POST", at + name + "/instance/", "{}", 201, `"STARTING"`}})
	s.update(func(tx *state.Tx) error {
		o, err := lookup.OrganizationByName(tx, "acme")
		if err != nil {
			return err
		}

		e, err := lookup.ByName[model.EnvironmentRow](tx, o.ID, "Dev")
		if err != nil {
			return err
		}

		h, err := lookup.HostByName(tx, o.ID, e.ID, name)
		if err != nil {
			return err
		}

		i, _ := state.Edit[model.MachineRow](tx, h.ID)
		i.Provisioning = false
		i.State = st
		state.Delete[model.MachineWork](tx, i.ID)
		return state.Put(tx, i)
	})
}

// seedMachines creates a host for each operation on a machine.
func (s *site) seedMachines() *site {
	s.t.Helper()
	for name, st := range map[string]model.MachineState{
		"new":     "",
		"old":     "",
		"off":     model.MachineRunning,
		"stopped": model.MachineStopped,
		"busy":    model.MachineRunning,
		"paused":  model.MachinePaused,
		"idle":    model.MachineRunning,
		"gold":    model.MachineRunning,
	} {
		s.machine(name, st)
	}

	return s
}

func coreMachineCases() []exchange {
	at := inAcme + "/environments/Dev/hosts/"
	return []exchange{
		{"POST", at + "new/instance/", "{}", 201, `"state":"STARTING","synapseState":"Down"`},
		{"GET", at + "new" + clientFlags, "", 200, `"state":"PROVISIONING"`},
		{"POST", at + "new/instance/", "{}", 409, "has an instance already"},
		{"GET", at + "new/instance/vnc", "", 200, `{"hostname":"192.0.2.7","port":"5901"}`},
		{"POST", at + "old/instance/properties", `[{"key": "ip.eth0", "value": "192.0.2.1"}]`, 201,
			`"properties":[{"key":"ip.eth0","value":"192.0.2.1"}]`},
		{"PUT", at + "stopped/instance/_start", "", 202, ""},
		{"PUT", at + "busy/instance/_pause", "", 202, ""},
		{"PUT", at + "paused/instance/_resume", "", 202, ""},
		{"PUT", at + "idle/instance/_stop", "", 202, ""},
		{"PUT", at + "off/instance/_off", "", 202, ""},
		{"PUT", at + "gold/instance/_create_image",
			`{"name": null, "createDistribution": false, "settings": [{"key": "size", "value": "big"}]}`, 202, ""},
		{"DELETE", at + "gold/instance/", "", 204, ""},
		{"GET", at + "gold/instance/" + clientFlags, "", 404, `{"error":["`},
		{"GET", at + "gold" + clientFlags, "", 200, `"state":"DEFINED"`},
		{"GET", inAcme + "/platforms/vms/images", "", 200, `"name":"gold"`},
		{"GET", inAcme + "/platforms/vms/driver/image_parameters", "", 200, `"key":"size"`},
	}
}

func TestInstancesRefuse(t *testing.T) {
	t.Parallel()
	s := newSite(t, withMachines).seed().seedMachines()
	at := inAcme + "/environments/Dev/hosts/"
	s.play([]exchange{
		{"POST", inAcme + "/platforms/", `{"name": "hv", "driver": {"className": "com.example.NoRole"}}`,
			201, "no driver of that class"},
		{"POST", inAcme + "/platforms/",
			`{"name": "rack", "driver": {"className": "` + model.FreeDriver + `"}}`, 201, "by hand"},
		{"POST", at, `{"name": "bare"}`, 201, ""},
		{"POST", at + "bare/instance/", "{}", 409, "has no platform"},
		{"POST", at + "bare/platform/", `{"platform": "hv"}`, 201, ""},
		{"POST", at + "bare/instance/", "{}", 409, "driver com.example.NoRole, which this server does not have"},
		{"POST", at + "bare/instance/properties", "[]", 409, "com.example.NoRole"},
		{"GET", at + "bare", "", 200, `"state":"DEFINED"`},
		{"POST", at + "bare/platform/", `{"platform": "rack"}`, 201, ""},
		{"POST", at + "bare/instance/", "{}", 201, `"waiting":"create: the driver is asked"`},
		{"PUT", at + "bare/instance/_start", "", 409, "is being provisioned"},
		{"PUT", at + "bare/instance/_create_image", "{}", 409, "is being provisioned"},
		{"POST", at + "bare/applications/", `{"application": "web"}`, 201, ""},
		{"PUT", at + "bare/applications/web/services/nginx/_restart", "", 409, "has no agent yet"},
		{"GET", at + "bare/changes/?show_processed=True", "", 200, `{"count":0,"items":[]}`},

		{"PUT", at + "busy/instance/_start", "", 409, "it must be STOPPED or ERROR"},
		{"PUT", at + "busy/instance/_resume", "", 409, "it must be PAUSED"},
		{"PUT", at + "stopped/instance/_stop", "", 409, "it must be RUNNING"},
		{"POST", at + "busy/instance/lock", "", 200, ""},
		{"PUT", at + "busy/instance/_stop", "", 409, "locked"},
		{"PUT", at + "busy/instance/_off", "", 409, "locked"},
		{"DELETE", at + "busy/instance/", "", 409, "locked"},
		{"PUT", at + "busy/instance/_create_image", "{}", 409, "locked"},
		{"PUT", at + "busy/instance/_pause", "", 202, ""},
		{"PUT", at + "busy/instance/_create_image", "{}", 409, "pause of the machine of host"},
		{"PUT", web1 + "/instance/_start", "", 409, "not made by a platform"},
		{"GET", web1 + "/instance/vnc", "", 200, `{"hostname":"","port":""}`},

		{"POST", at + "new/instance/properties", `{"key": "a"}`, 400, "a JSON list was expected"},
		{"POST", at + "new/instance/properties", `[{"key": "a b", "value": ""}]`, 400, "is invalid"},
		{"POST", at + "new/instance/properties",
			`[{"key": "a", "value": "1"}, {"key": "a", "value": "2"}]`, 400, "is given twice"},
		{"POST", at + "new/instance/properties",
			`[{"key": "a", "value": "` + strings.Repeat("x", 1025) + `"}]`, 400, "the maximum is 1024"},
		{"PUT", at + "idle/instance/_create_image", `{"createDistribution": "perhaps"}`, 400, "specify true or false"},
		{"PUT", at + "idle/instance/_create_image", `{"name": "a/b"}`, 400, "image"},
		{"GET", at + "new/instance/vnc", "", 404, "has no instance"},
		{"PUT", at + "new/instance/_off", "", 404, "has no instance"},
		{"POST", at + "new/machine/token", "", 404, "has no instance"},
		{"POST", at + "idle/machine/token", "", 409, "used up"},

		{"POST", inAcme + "/platforms/?test=true",
			`{"name": "t", "driver": {"className": "sim"}, "settings": [{"key": "bad", "value": 1}]}`,
			400, "tried the settings"},
		{"GET", inAcme + "/platforms/t", "", 404, ""},
		{"POST", inAcme + "/platforms/?default=true",
			`{"name": "t", "driver": {"className": "sim"}, "settings": [{"key": "zone", "value": "mine"}]}`,
			201, `"key":"zone","value":"mine"`},
		{"GET", inAcme + "/platforms/t/parameters/Size", "", 200, `"key":"size"`},
		{"PUT", inAcme + "/machines/nope/_retry", "", 404, "no work on a machine"},
	})
}

// Requesting a machine's token twice returns the same token while it is valid.
func TestMachineToken(t *testing.T) {
	t.Parallel()
	s := newSite(t, withMachines).seed().seedMachines()
	at := inAcme + "/environments/Dev/hosts/new/instance/"
	machine := inAcme + "/environments/Dev/hosts/new/machine/"
	s.play([]exchange{{"POST", at, "{}", 201, ""}})
	first := s.raw("POST", machine+"token", "")
	second := s.raw("POST", machine+"token", "")
	if first.status != 200 || !strings.Contains(first.body, `"token":"muster-enroll-1.of-`) || first.body != second.body {
		t.Errorf("the token: %d %s, then %s", first.status, first.body, second.body)
	}

	s.user("reader", "readonly", "acme")
	if a := s.raw("POST", machine+"token", "", "Authorization", basicAuth("reader", "reader-password")); a.status != 403 {
		t.Errorf("who only reads gets it: %d %s", a.status, a.body)
	}

	if strings.Contains(s.log.String(), "muster-enroll-1") {
		t.Error("the token is in the log")
	}
}

// A machine that cannot be destroyed prevents deleting its platform and organization, until it is abandoned.
func TestMachinesToBeDestroyed(t *testing.T) {
	t.Parallel()
	s := newSite(t, withMachines).seed()
	s.machine("vm", model.MachineRunning)
	s.play([]exchange{
		{"DELETE", inAcme + "/environments/Dev/hosts/vm/instance/", "", 204, ""},
		{"DELETE", inAcme + "/environments/Dev/hosts/vm", "", 204, ""},
		{"DELETE", web1 + "/instance/", "", 204, ""},
		{"DELETE", inAcme + "/platforms/vms", "", 409, "to destroy: see"},
		{"DELETE", inAcme, "", 409, "to destroy: see"},
	})

	var list struct{ Items []model.MachineOperation }
	if err := json.Unmarshal([]byte(s.raw("GET", inAcme+"/machines/", "").body), &list); err != nil ||
		len(list.Items) != 1 {
		t.Fatalf("the machines: %v %v", list, err)
	}

	m := list.Items[0]
	if m.Do != model.ActionDestroy || m.Host != "Dev/vm" || m.Platform != "vms" || m.Failed {
		t.Errorf("the machine is %+v", m)
	}

	s.play([]exchange{
		{"PUT", inAcme + "/machines/" + m.ID + "/_retry", "", 200, `"do":"destroy"`},
		{"DELETE", inAcme + "/machines/" + m.ID, "", 204, ""},
		{"DELETE", inAcme + "/platforms/vms", "", 204, ""},
		{"DELETE", inAcme, "", 204, ""},
	})

	if left := s.rowsLeft(); len(left) > 0 {
		t.Errorf("rows are left: %v", left)
	}
}

// Pending work on a machine is hidden from users who may not see the host, also after the host was deleted. Readers
// cannot change it.
func TestHiddenMachines(t *testing.T) {
	t.Parallel()
	s := newSite(t, withMachines).seed()
	s.machine("vm", model.MachineRunning)
	s.user("hana", "users", "acme")
	s.join("hana", "no access", "acme/Dev/vm")
	s.user("rita", "users", "acme")
	s.join("rita", "readonly", "acme/Dev/vm")
	s.user("nora", "users", "acme")
	s.join("nora", "no access", "acme/Dev")
	s.play([]exchange{{"DELETE", inAcme + "/environments/Dev/hosts/vm/instance/", "", 204, ""}})
	var list struct{ Items []model.MachineOperation }
	if err := json.Unmarshal([]byte(s.raw("GET", inAcme+"/machines/", "").body), &list); err != nil ||
		len(list.Items) != 1 {
		t.Fatalf("the machines: %v %v", list, err)
	}

	machine := inAcme + "/machines/" + list.Items[0].ID
	expect := func(who string, shown bool, status int) {
		t.Helper()
		if a := s.act(who, "GET", inAcme+"/machines/", ""); strings.Contains(a.body, "Dev/vm") != shown {
			t.Errorf("%s is shown %s", who, a.body)
		}

		for _, try := range [][2]string{{"PUT", machine + "/_retry"}, {"DELETE", machine}} {
			if a := s.act(who, try[0], try[1], ""); a.status != status || strings.Contains(a.body, "Dev/vm") {
				t.Errorf("%s: %s %s: %d %s, expected %d", who, try[0], try[1], a.status, a.body, status)
			}
		}
	}

	expect("hana", false, 404)
	expect("nora", false, 404)
	expect("rita", true, 403)
	s.play([]exchange{{"DELETE", inAcme + "/environments/Dev/hosts/vm", "", 204, ""}})
	expect("nora", false, 404)
}
