package fleet_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/test/fleetseed"
)

// seededFleet is a world with the hosts of fleetseed. Tests name the hosts by their numbers.
type seededFleet struct {
	*coretest.World
	index fleet.Index
}

func newSeededFleet(t *testing.T, hosts int) *seededFleet {
	f := &seededFleet{World: coretest.New(t)}
	f.Must(fleetseed.Seed(t.Context(), f.DB, "Demo", hosts))
	return f
}

func (f *seededFleet) current() *fleet.Fleet { return f.index.Get(f.DB.Local(), f.Org) }

func (f *seededFleet) selection(selector string) *fleet.Selection {
	f.T.Helper()
	s, err := f.current().Select(selector, fleet.FullAccess())
	f.Must(err)
	return s
}

func (f *seededFleet) host(i int) *model.HostRow { return f.selection(fleetseed.Name(i)).Hosts[0].Row }

func (f *seededFleet) environment(name string) model.Owner {
	f.T.Helper()
	e, err := lookup.ByName[model.EnvironmentRow](f.DB.Local(), f.Org, name)
	f.Must(err)
	return lookup.OwnerOf(e)
}

func (f *seededFleet) renameEnvironment(from, to string) coretest.Write {
	id := f.environment(from).ID
	return func(tx *state.Tx) error {
		return coretest.Err(orchestrate.UpdateEnvironment(tx, f.Org, id, model.ToJSON(map[string]string{"name": to})))
	}
}

func (f *seededFleet) putDocument(i int, command, value string) {
	f.T.Helper()
	h := f.host(i)
	f.Do(func(tx *state.Tx) error { return inventory.Put(tx, h, command, []byte(value)) })
}

// lastDigits returns the last digit of the number of each host.
func lastDigits(hosts []*fleet.Host) (digits []byte) {
	for _, h := range hosts {
		digits = append(digits, h.Row.Name[strings.IndexByte(h.Row.Name, '.')-1])
	}

	return digits
}

// expect checks selectors against the numbers of their hosts, or after a "!" against a part of their error.
func (f *seededFleet) expect(cases map[string]string) {
	f.T.Helper()
	for selector, want := range cases {
		s, err := f.current().Select(selector, fleet.FullAccess())
		if part, fails := strings.CutPrefix(want, "!"); fails {
			f.ExpectError(err, model.Invalid, part)
		} else if err != nil {
			f.T.Errorf("%s: %v", selector, err)
		} else if got := string(slices.Sorted(slices.Values(lastDigits(s.Hosts)))); got != want {
			f.T.Errorf("%s selects %q, want %q", selector, got, want)
		}
	}
}

func TestFleetSelectorsMatchHosts(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 10)
	f.putDocument(5, "facter", `{"os": {"family": "Debian"}, "disks": [{"size": 20}, {"size": 100}]}`)
	f.putDocument(6, "packages", `{"openssl": "1:3.0.10-1", "libc-bin": "2.a"}`)
	f.putDocument(7, "packages", `{"libc-bin": "2.a"}`)
	f.putDocument(7, "facts", `{"os": "rocky", "osFamily": "redhat", "osVersion": "9.10", "ip6.eth0": "fd00::7"}`)
	id := f.host(8).ID
	f.expect(map[string]string{
		"": "0123456789", "*": "0123456789", "web*": "014589", "eb*": "", "WEB fra": "09",
		"-web": "2367", "10.0.0.3": "2", "fd00::7": "7",
		strings.ToLower(id[4:20]): "8", "id:" + id: "8", "name:db-00002.lon,db-00006.fra": "26",
		`name:"db*"`: "", "address:10.0.0.0/30": "012",
		"app:web env:prod -state:ready": "1", "state:failed,drifted": "12", "state:ERROR": "12",
		"state:offline": "3", "state:IN_SYNC app:db": "6",
		"environment:Staging": "49", "env:!=prod": "49", "app:db or app:web env:staging": "2469",
		"-(app:web or app:db)": "37",
		"agent:offline":        "3", "agent.version>1.9 app:db": "26", "os:rocky": "7",
		`os:"debian 13"`: "1359", "drift:site.conf": "1", "drift>0": "1",
		"tier=db": "26", "tier=db,hold!=yes": "26", "tier=db,nothing": "26", "tier=db,tier=web": "", "env=prod": "",
		"label.tier:db": "26", "label:tier=db": "26", "-label.hold:yes app:db": "26", "-label:tier": "",
		"fact.operatingsystem:rocky": "7", "fact.cpus>=8": "258", "fact.osVersion>9.9 os:rocky": "7",
		"-package:openssl": "7", "package:libc-*": "67", "package:openssl<3.0.2": "01",
		"package.openssl>3.0.9": "6", "package.openssl:3.0.4": "4",
		"package.openssl>0:4": "6", "package.libc-bin<2.1": "7", // letters are older than digits only for rpm
		"document:facter": "5", "document.facter.os.family:debian": "5", "document.facter.disks.size>99": "5",
		"-app:web,db": "37", "fact.osVersion:9.10": "7", "fact.cpus>1 fact.cpus<3": "0369", "*.lon": "258",
	})

	f.expect(map[string]string{"-label:teir": "!did you mean"})
	for selector, asks := range map[string]bool{
		"app:web -fra":           true,
		"-label.tier:bd":         true,
		"-bd*":                   true,
		"-env:prd*":              true,
		"-(app:db or os:debain)": true,
		"-label.hold:yes":        true,
		"web*":                   false,
		"-label.tier:db":         false,
		"-db*":                   false,
		"-state:updating":        false,
		"os:debain":              false,
	} {
		if f.selection(selector).NeedsConfirmation != asks {
			t.Errorf("%s needs confirmation: want %v", selector, asks)
		}
	}
}

func TestFleetSelectorErrorsProposeACorrection(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 2)
	f.expect(map[string]string{
		"stat:ready": `!mean "state"`, "evn:prod": `!mean "env"`,
		"port:80": `!mean "setting.port"`, "tier:web": `!mean "label.tier"`,
		"lable.tier:web": `!mean "label.tier"`, "color:red": "!use one of",
		"state:drift": `!mean "drifted"`, "-env:production": `!mean "prod"`,
		"app:wbe": `!mean "web"`, "label.teir:web": `!mean "tier"`,
		"setting.prot:80": `!mean "port"`, "fact.kernal:6": `!mean "kernel"`,
		"agent:ofline": `!mean "offline"`, "role:none": "!no role", "fact.cpus>many": "!is a number",
		"package.openssl<new": "!not a version",
		"env>a":               "!no order", "address:10/99": "!not a network",
		"app:": "!value is missing", "fact.cpus > 2": "!without spaces",
		"{fact.cpus > 2}": "!cannot start with {", "name:" + strings.Repeat("a*,", 300) + "b": "!more than 200",
	})

	f.putDocument(0, "large", `"`+strings.Repeat("b", 3<<20)+`"`)
	f.expect(map[string]string{"document.large:*" + strings.Repeat("b", 1000) + "c": "!too much work"})
}

func TestFleetSelectsByEffectiveSettings(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 10)
	f.Do(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.CreateHostgroup(tx, f.Org, model.Hostgroup{
			Name:     "g",
			Hosts:    []model.GroupedHost{{Environment: "prod", Host: "db-00002.lon"}},
			Settings: []model.Setting{coretest.PlainSetting("port", "2")},
		}, nil))
	})

	org := lookup.OwnerOfOrganizationID(f.Org)
	host := func(i int) model.Owner { return lookup.OwnerOf(f.host(i)) }
	f.Set(org, coretest.PlainSetting("db", `{"port": 5432}`))
	f.Set(org, coretest.PlainSetting("other", "3"))
	for _, i := range []int{0, 1, 4} {
		f.Set(host(i), coretest.PlainSetting("port", "8443"))
	}

	f.Set(f.Context(host(1).ID, "web"), coretest.PlainSetting("port", "1"))
	f.Set(host(3), model.Setting{Key: "port", Link: "organizations/Demo/settings/other", Value: coretest.Value("7")})
	f.Set(f.environment("staging"), model.Setting{
		Key:    "port",
		Value:  coretest.Value("4"),
		Schema: coretest.Value(`{"type": "integer", "final": true}`),
	})

	f.expect(map[string]string{
		"setting.port:8443":           "0",
		"setting.port:1":              "1",
		"setting.port:2":              "2",
		"setting.port:3":              "3",
		"setting.port:4":              "49",
		"setting.port:80":             "5678",
		"setting.port>900":            "0",
		"setting.db.port:5432 app:db": "26",
		"hostgroup:g":                 "2",
	})

	f.Set(org, model.Setting{Key: "zone", Property: "zone"})
	f.Do(func(tx *state.Tx) error {
		machine, _ := state.Edit[model.MachineRow](tx, f.host(8).ID)
		machine.Properties = []model.Property{{Key: "zone", Value: "b"}}
		return state.Put(tx, machine)
	})

	f.expect(map[string]string{"setting.zone:b": "8"}) // other hosts inherit the same setting
	f.App(`{"format": 2, "name": "computed", "parameters": [{"key": "workers", "value": "${_facts.cpus}"}]}`)
	f.Do(f.Install(host(0).ID, "computed"))
	if s := f.selection("setting.workers:*cpus*"); len(s.Hosts) > 0 || len(s.Warnings) != 1 {
		t.Errorf("a template selects %d hosts, with the warnings %q", len(s.Hosts), s.Warnings)
	}
}

// checked returns a write of roles, followed by their checks.
func (f *seededFleet) checked(write coretest.Write) coretest.Write {
	return func(tx *state.Tx) error {
		if err := write(tx); err != nil {
			return err
		}

		return f.index.Get(tx, f.Org).CheckRoles(tx, fleet.FullAccess())
	}
}

func TestFleetSelectsByRoles(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 10)
	id := func(name string) string {
		row, err := lookup.ByName[model.RoleRow](f.DB.Local(), f.Org, name)
		f.Must(err)
		return row.ID
	}

	create := func(name, selector string) coretest.Write {
		return f.checked(func(tx *state.Tx) error {
			return coretest.Err(orchestrate.CreateRole(tx, f.Org, model.Role{Name: name, Selector: selector}))
		})
	}

	remove := func(name string) coretest.Write {
		return f.checked(func(tx *state.Tx) error { return orchestrate.DeleteRole(tx, f.Org, id(name)) })
	}
	f.Do(create("shop", "app:web env:prod"))
	f.Do(create("north", "role:shop lon"))
	f.Do(create("a", "fact.cpus>4 or setting.port:1"))
	f.Do(create("b", "env:prod"))
	f.Refused(model.Invalid, "did you mean", create("x", "ap:web"))
	f.Refused(model.Invalid, "specify a selector", create("x", ""))
	f.Refused(model.Invalid, "uses itself", f.checked(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.UpdateRole(tx, f.Org, id("shop"), []byte(`{"q": "role:north"}`)))
	}))
	f.Refused(model.Conflict, "north", remove("shop"))

	f.expect(map[string]string{
		"role:shop":      "0158",
		"role:north":     "58",
		"role:a":         "258",
		"role:b -role:a": "01367",
	})

	f.putDocument(2, "facts", `{"cpus": 1}`)
	f.expect(map[string]string{"role:a": "58"})
	staging := f.environment("staging")
	f.Do(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.CreateSetting(tx, staging,
			coretest.PlainSetting("port", "1"), delivery.Trigger{}))
	})

	f.expect(map[string]string{"role:a": "4589"})
	f.Do(remove("a"))
	f.Do(f.renameEnvironment("prod", "live"))
	f.expect(map[string]string{"role:shop": "0158", "role:b": "01235678"})

	spare := f.Environment("spare")
	f.Do(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.UpdateRole(tx, f.Org, id("shop"), []byte(`{"q": "env:spare"}`)))
	})

	f.Do(func(tx *state.Tx) error { return orchestrate.DeleteEnvironment(tx, f.Org, spare) })
	f.expect(map[string]string{"-role:shop": `!role "shop": there is no environment`})
}
