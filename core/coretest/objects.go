package coretest

import (
	"strings"
	"testing/fstest"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/state"
)

// WritesNothing checks that fn writes nothing.
func (w *World) WritesNothing(what string, fn func()) {
	w.T.Helper()
	before := w.DB.Local().Index()
	fn()
	if after := w.DB.Local().Index(); after != before {
		w.T.Errorf("%s was written", what)
	}
}

// PlainSetting returns a setting whose value is the JSON document v.
func PlainSetting(key, v string) model.Setting { return model.Setting{Key: key, Value: Value(v)} }

// All allows everything.
func All(model.Owner) (lookup.Show, bool) { return lookup.Show{}, true }

// FullApp is an application with resources of most kinds, and handlers.
const FullApp = `{"name":"full","groups":[{"name":"g","gid":7}],
"users":[{"name":"u","uid":-1,"loginGroup":"g","home":"/home/u","createHome":true,"password":"$6$x$y"}],
"packages":[{"name":"p"}],"directories":[{"name":"d","path":"/d","mode":"755"}],
"files":[{"name":"a","path":"/a","owner":"root","mode":"644"},{"name":"b","path":"/b"},{"name":"run","path":"/run.sh"}],
"services":[{"name":"on","enabled":true},{"name":"off","enabled":false}],
"handlers":[
{"on":["_install"],"do":[{"action":"update","resource":"file://a"},{"action":"execute","resource":"file://run"}]},
{"on":["_uninstall"],"do":[{"action":"execute","resource":"file://run"}]},
{"name":"first","on":["x","y"],"do":[{"action":"update","resource":"file://a"},
 {"action":"restart","resource":"service://on"}]},
{"on":["x"],"do":[{"action":"update","resource":"file://b"},{"action":"restart","resource":"service://on"},
 {"action":"reload","resource":"service://off"}]}]}`

// HandlersOf returns an application with three files, two services and the given handlers.
func HandlersOf(handlers string) string {
	return `{"name":"app","files":[{"name":"a","path":"/a"},{"name":"b","path":"/b"},{"name":"run","path":"/run"}],
"services":[{"name":"s","enabled":true},{"name":"t","enabled":true}],"handlers":[` + handlers + `]}`
}

// CloudPlatform is a platform with settings, parameters, files, and fields that the server ignores.
const CloudPlatform = `{"uuid":"theirs","version":9,"organization":"theirs","name":"cloud","custom":{"a":1},
 "driver":{"className":"x.y.EuroDriver","name":"n"},
 "settings":[{"key":"zone","value":"p-zone"},{"key":"only","value":"p-only"}],
 "parameters":[{"name":"Zone","key":"zone","value":"default"},{"name":"Size","key":"size","value":"small"},
  {"name":"Pass","key":"apiPass","schema":{"type":"string","secret":true}}],
 "files":[{"name":"boot.ipxe","delimiter":{"start":"##","end":"##"}},{"name":"plain"}]}`

// OSDistribution is a distribution with a setting, a parameter and a file.
const OSDistribution = `{"name":"os","url":"http://x","locked":true,"canPull":true,
 "settings":[{"key":"mirror","value":"m"}],
 "parameters":[{"name":"Kickstart","key":"kickstartName","value":"ks"}],"files":[{"name":"ks"}]}`

// PlatformAndDistribution creates a platform from the fixture CloudPlatform and a distribution from the fixture
// OSDistribution in the test's organization, and returns their IDs. It fails the test if either cannot be created.
func (w *World) PlatformAndDistribution() (platID, distID string) {
	w.T.Helper()
	w.Do(func(tx *state.Tx) error {
		p, err := model.Decode[model.Platform]([]byte(CloudPlatform))
		if err != nil {
			return err
		}

		d, err := model.Decode[model.Distribution]([]byte(OSDistribution))
		if err != nil {
			return err
		}

		pr, err := orchestrate.CreatePlatform(tx, w.Org, p)
		if err != nil {
			return err
		}

		dr, err := orchestrate.CreateDistribution(tx, w.Org, d, "")
		if err != nil {
			return err
		}

		platID = pr.ID
		distID = dr.ID
		return nil
	})

	return platID, distID
}

// WebApp is an application with a file, a service, a secret parameter, and a handler on the key port.
const WebApp = `{"name":"web","files":[{"name":"conf","path":"/etc/conf"}],"services":[{"name":"httpd","enabled":true}],
"parameters":[{"name":"Port","key":"port","value":80},{"name":"Pass","key":"pass","schema":{"secret":true}}],
"handlers":[{"name":"conf changed","on":["port"],"do":[{"action":"update","resource":"file://conf"},
 {"action":"restart","resource":"service://httpd"}]}]}`

// OtherOrganization creates an organization with the same names as the world's, and returns its id.
func (w *World) OtherOrganization() string {
	w.T.Helper()
	var id string
	w.Do(func(tx *state.Tx) error {
		o, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "Other"}, "", true)
		id = o.ID
		return err
	})

	return id
}

// PutTree returns the upload of the tree t, from pairs of path and content. Scripts are executable.
func (w *World) PutTree(appID string, pairs ...string) func(tx *state.Tx) error {
	w.T.Helper()
	files := fstest.MapFS{}
	for i := 0; i < len(pairs); i += 2 {
		files[pairs[i]] = &fstest.MapFile{Data: []byte(pairs[i+1]), Mode: 0o644}
		if strings.HasPrefix(pairs[i+1], "#!") {
			files[pairs[i]].Mode = 0o755
		}
	}

	tree, err := filetree.Read(files, ".")
	if err != nil {
		w.T.Fatal(err)
	}

	return func(tx *state.Tx) error {
		if err := orchestrate.PutTree(tx, w.Org, appID, "t", tree); err != nil {
			return err
		}

		return orchestrate.CheckQuota(tx)
	}
}

// HostDoc returns the document of a host.
func (w *World) HostDoc(id string) model.Host {
	w.T.Helper()
	return document.Host(w.DB.Local(), w.HostRow(id), lookup.Show{})
}

// HostRow returns the current row of a host.
func (w *World) HostRow(id string) *model.HostRow {
	w.T.Helper()
	h, err := lookup.ByID[model.HostRow](w.DB.Local(), w.Org, id)
	w.Must(err)
	return h
}

// Environment creates an environment and returns its id.
func (w *World) Environment(name string) (id string) {
	w.T.Helper()
	w.Do(func(tx *state.Tx) error {
		e, err := orchestrate.CreateEnvironment(tx, w.Org, model.Environment{Name: name})
		if err == nil {
			id = e.ID
		}

		return err
	})

	return id
}

// Install returns the write that installs an application on a host.
func (w *World) Install(hostID, app string) Write {
	return func(tx *state.Tx) error {
		return Err(orchestrate.InstallApplication(tx, w.Org, hostID, model.ApplicationContext{Application: app}))
	}
}

// UpdateHost returns the write that changes the fields of a host that the JSON document patch has.
func (w *World) UpdateHost(hostID, patch string) Write {
	return func(tx *state.Tx) error { return Err(orchestrate.UpdateHost(tx, w.Org, hostID, []byte(patch))) }
}

// PutSetting returns the write that creates or replaces a setting and runs its handlers. The value is JSON.
func (w *World) PutSetting(o model.Owner, key, value string) Write {
	return func(tx *state.Tx) error {
		return orchestrate.BulkSettings(tx, o, []model.Setting{PlainSetting(key, value)},
			true, delivery.Trigger{Handlers: true})
	}
}

// Suspend returns the write that suspends an organization.
func Suspend(orgID string) Write {
	return func(tx *state.Tx) error {
		o, _ := state.Get[model.OrganizationRow](tx, orgID)
		return Err(orchestrate.Suspend(tx, o, "unpaid"))
	}
}

// Resume returns the write that ends the suspension of an organization.
func Resume(orgID string) Write {
	return func(tx *state.Tx) error {
		o, _ := state.Get[model.OrganizationRow](tx, orgID)
		return orchestrate.Resume(tx, o)
	}
}
