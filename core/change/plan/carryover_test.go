package plan_test

import (
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const byRack = `{"format": 2, "name": "x", "parameters": [{"key": "rack", "value": "a1"}],
	"packages": [{"name": "row-${rack[0]}"}], "files": [{"name": "f", "path": "/f", "content": "${rack}"}]}`

func setRack(hostID, rack string) coretest.Write {
	return func(tx *state.Tx) error {
		return delivery.SetProperties(tx, hostID, []model.Property{{Key: "rack", Value: rack}})
	}
}

func (w adapting) acceptFacts(app string) {
	w.Do(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.UpdateContext(tx, w.Org, w.HostID, app,
			[]byte("{}"), delivery.Trigger{Force: true}))
	})
}

func TestChangedPropertyNeverReleases(t *testing.T) {
	t.Parallel()
	for _, linked := range []bool{false, true} {
		w := newAdapting(t, byRack)
		w.Finish(w.HostID)
		machine := w.HostID
		own := model.Setting{Key: "rack", Property: "rack"}
		if linked {
			machine = w.Enroll("a2", "h2")
			w.Set(w.Owner(model.LevelHost, machine), own)
			own = model.Setting{Key: "rack", Link: "organizations/Demo/environments/Default/hosts/h2/settings/rack"}
		}

		w.Do(setRack(machine, "a1"))
		w.Set(w.At, own)
		move := func(rack, steps string) {
			t.Helper()
			w.Do(setRack(machine, rack))
			w.aMinuteLater()
			w.sent(steps)
		}

		move("a2", "apply files /f")
		move("b1", "")
		w.hasStatus("it keeps the earlier properties (rack), since the new ones would remove package row-a")
		w.Reapply()
		w.sent("apply packages row-a, apply files /f")
		w.renders("x", "f", "a2")
		move("", "")
		w.hasStatus("since the new ones fail")
		move("a3", "apply files /f")
		w.Expect(coretest.InSync)

		move("b1", "")
		w.acceptFacts("x")
		w.sent("apply packages row-b, apply files /f, release packages row-a")
		w.Expect(coretest.InSync)

		move("c1", "")
		w.set("rack", `"b1"`)
		w.aMinuteLater()
		w.sent("")
		w.Expect(coretest.InSync)
	}
}

func TestSettingThatIsOnlySavedKeepsTheLastExpansion(t *testing.T) {
	t.Parallel()
	w := newAdapting(t, adaptingNginx)
	w.Finish(w.HostID)
	w.Save(w.At, coretest.PlainSetting("sites", "5"))
	if got := agents.Applications(w.DB.Local(), w.HostID)[0].Document; got.File("site[shop]") == nil {
		t.Errorf("the host has %s", model.ToJSON(got))
	}
}

func TestExplanationEvaluatesDefaultsWithoutSecrets(t *testing.T) {
	t.Parallel()
	w := newAdapting(t, `{"format": 2, "name": "x", "parameters": [{"key": "pw", "value": "hunter22", "schema": {"secret": true}},
		{"key": "n", "value": 1}, {"key": "workers", "value": "${_facts.cpus * n}"}, {"key": "url", "value": "db://${pw?base64}"},
		{"key": "bad", "value": "${_facts.none}"}]}`)
	w.set("n", "3")
	explain := func(key string, see resolve.See, parts ...string) {
		t.Helper()
		e, err := plan.Explain(w.DB.Local(), w.Context(w.HostID, "x"), key, see)
		w.Must(err)
		w.ExpectJSON(e, parts...)
	}

	explain("workers", resolve.SeeAll, `"key":"workers","value":6`, `"kind":"default","value":"${_facts.cpus * n}"`)
	explain("workers", func(o model.Owner, _ bool) bool { return o != w.At }, `"key":"workers","value":"********"`)
	explain("url", resolve.SeeAll, `"key":"url","value":"********"`)
	explain("bad", resolve.SeeAll, `"key":"bad","from"`, `"problem":"parameter bad: value: line 1`)
}

func TestImpactFollowsDefaultsConditionsAndLists(t *testing.T) {
	t.Parallel()
	w := newAdapting(t, `{"format": 2, "name": "x", "parameters": [{"key": "n", "value": 1}, {"key": "twice", "value": "${2 * n}"}],
		"packages": [{"name": "p", "when": "${n > 1}"}, {"name": "q"}], "services": [{"name": "s"}],
		"files": [{"name": "each", "each": "${1..twice}", "path": "/${item}", "content": ""}, {"name": "content", "path": "/c", "content": "${twice}"},
			{"name": "other", "path": "/o", "content": "${_facts.cpus}"}],
		"resources": [{"collection": "ini", "name": "id", "attributes": {"path": "/i", "key": "k${n}", "value": "v"}}],
		"handlers": [{"on": ["twice"], "do": [{"action": "reload", "resource": "service://s"}]}]}`)
	w.set("n", "2")
	const at = "\nenvironments/Default/hosts/h1/applications/x/"
	want := "x: Default/h1 reload service://s" + at + "packages/p" + at +
		"files/each" + at + "ini/id" + at + "files/content"
	if got := impact(w.World, w.At, "n", coretest.All); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestSchemaHoldsForAllButTheSecretPartsOfAValue(t *testing.T) {
	t.Parallel()
	w := newAdapting(t, `{"format": 2, "name": "x", "parameters": [{"key": "name", "value": "ann"},
		{"key": "pw", "value": "hunter22", "schema": {"secret": true, "minLength": 8, "pattern": "^[a-z0-9]*$"}},
		{"key": "users", "value": [{"name": "${name}", "pw": "${pw}"}], "schema": {"type": "array",
			"items": {"type": "object", "properties": {"name": {"pattern": "^[a-z]+$"}, "pw": {"pattern": "^[a-z0-9]+$"}}}}}],
		"files": [{"name": "f", "each": "${users}", "path": "/${item.name}", "content": "${item.pw}"}]}`)
	w.sent("apply files /ann")
	w.set("name", `"a;b"`)
	w.fails("parameter users on h1: the value does not match the schema: at /0/name")
}

func TestConditionSeesWhetherASecretIsEmpty(t *testing.T) {
	t.Parallel()
	w := newAdapting(t, `{"format": 2, "name": "x", "parameters": [{"key": "key", "value": "", "schema": {"secret": true}}],
		"files": [{"name": "f", "path": "/key", "content": "${key}", "when": "${key?has_content}"}]}`)
	w.sent("")
	w.set("key", `"hunter22"`)
	w.sent("apply files /key")
}
