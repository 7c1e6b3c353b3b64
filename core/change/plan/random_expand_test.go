package plan_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/testenv"
)

// expanding draws writes of people and reports of a machine, and plays that machine.
type expanding struct {
	adapting
	*rand.Rand
	ids      map[string]string          // of the applications, by name
	machine  map[string]bool            // the resources that it has
	declared map[string]map[string]bool // by installed application: the resources of its last expansion that succeeded
	sent     map[string]map[string]bool // declared, as of the last time that the machine carried out its changes
	seen     map[string]bool            // ids of the changes that were checked
	log      []string
}

// TestRandomMistakesAndReportsReleaseNothing runs some fixed sequences, and more until MUSTER_LONG has passed.
func TestRandomMistakesAndReportsReleaseNothing(t *testing.T) {
	t.Parallel()
	end := time.Now().Add(testenv.Long(t))
	foundFaults := []int{64, 73, 106, 159}
	for seed := 0; seed <= slices.Max(foundFaults) || time.Now().Before(end); seed++ {
		if seed >= 6 && !slices.Contains(foundFaults, seed) && !time.Now().Before(end) {
			continue
		}

		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			x := &expanding{
				adapting: newAdapting(t),
				Rand:     rand.New(rand.NewPCG(uint64(seed), 28)),
				ids:      map[string]string{},
				machine:  map[string]bool{},
				declared: map[string]map[string]bool{},
				seen:     map[string]bool{},
			}
			defer func() {
				if t.Failed() {
					t.Log("\n" + strings.Join(x.log, "\n"))
				}
			}()

			for _, name := range []string{"a", "b"} {
				x.ids[name] = x.App(x.document(name))
				x.Do(x.Install(x.HostID, name))
			}

			x.check(false)
			for range 50 {
				byMachine := x.IntN(3) == 0
				if byMachine {
					x.reportSomething()
				} else {
					x.writeSomething()
				}

				x.check(byMachine)
				if x.IntN(3) > 0 {
					x.carryOut(true)
				}
			}

			x.expectUninstalling()
		})
	}
}

func (x *expanding) pick(from ...string) string { return from[x.IntN(len(from))] }

func (x *expanding) note(format string, args ...any) {
	x.log = append(x.log, fmt.Sprintf(format, args...))
}

// document draws an application. Both applications may declare the same resources.
func (x *expanding) document(name string) string {
	when := func() string {
		return x.pick(`true`, `true`, `"${on}"`, `"${_facts.cpus > 2}"`, `"${_facts.osVersion == '12'}"`,
			`"${(rack!'') != 'b'}"`, `"${list?size > 0}"`)
	}

	each := func() string {
		return x.pick(`"${list}"`, `"${list}"`, `"${1.._facts.cpus}"`, `["${rack!'a'}"]`, `"${computed}"`)
	}
	doc := fmt.Sprintf(`{"format": 2, "name": %q, "parameters": [{"key": "on", "value": true}, {"key": "list", "value": ["a"]}, {"key": "computed", "value": %s}],
		"packages": [{"name": "p-${%s}"}, {"name": "shared", "when": %s}], "services": [{"name": "s", "enabled": true, "when": %s}],
		"files": [{"name": "f", "each": %s, "when": %s, "path": "/%s/${item}", "content": "${_facts.cpus}"}],
		"resources": [{"collection": "cron", "name": "c", "each": %s, "attributes": {"schedule": "@daily", "command": "true"}}],
		"handlers": [{"on": ["file://f", "_uninstall"], "do": [{"action": "reload", "resource": "service://s"}]}]}`,
		name, x.pick(`["${_facts.osVersion}"]`, `"${list}"`, `[]`),
		x.pick("1", "1", "1", "_facts.osVersion?switch('12', 15, '13', 17)", "_facts.vendor"),
		when(), when(), each(), when(), x.pick(name, "both"), each())
	x.note("%s", strings.Join(strings.Fields(doc), " "))
	return doc
}

// maybeDeferred runs a write, which may leave a deferred plan, and carries that out.
func (x *expanding) maybeDeferred(write coretest.Write) {
	deferred := x.IntN(4) == 0
	x.Do(func(tx *state.Tx) error {
		if deferred {
			delivery.DeferChanges(tx)
		}

		return write(tx)
	})

	for planner, more := delivery.NewPlanner(x.DB), deferred; more; {
		var err error
		_, more, err = planner.Step(x.T.Context())
		x.Must(err)
	}
}

func (x *expanding) reportSomething() {
	switch x.IntN(4) {
	case 0:
		x.note("a minute passes")
		x.aMinuteLater()
	case 1:
		rack := x.pick("a", "b", "c", "")
		x.note("property %q", rack)
		x.maybeDeferred(setRack(x.HostID, rack))
	default:
		facts := x.pick(debian12, `{}`, `{"cpus": 1}`, `{"cpus": 4}`, `{"cpus": "many"}`, `{"osVersion": "13"}`,
			`{"osVersion": "14"}`, `{"vendor": "v"}`, `{"vendor": "a b"}`)
		x.note("facts %s", facts)
		x.report(facts)
	}
}

func (x *expanding) writeSomething() {
	name := x.pick("a", "b")
	t := delivery.Trigger{Handlers: true}
	_, installed := x.declared[name]
	what := x.pick("setting", "setting", "setting", "setting", "edit", "edit",
		"rebuild", "retry", "dismiss", "accept", "install")
	x.note("%s %s", what, name)
	switch {
	case what == "setting":
		settings := []model.Setting{
			coretest.PlainSetting("list", x.pick(`[]`, `["a"]`, `["a", "b"]`, `["b", "c"]`, `["a", "a"]`, `5`)),
			coretest.PlainSetting("on", x.pick(`true`, `false`, `true`, `"yes"`)),
			coretest.PlainSetting("rack", `"b"`), {Key: "rack", Property: "rack"},
		}[x.IntN(4):][:1]

		t.Handlers = x.IntN(6) > 0
		x.note("%s %+v", model.ToJSON(settings), t)
		x.maybeDeferred(func(tx *state.Tx) error { return orchestrate.BulkSettings(tx, x.At, settings, true, t) })
	case what == "edit":
		doc := []byte(x.document(name))
		x.maybeDeferred(func(tx *state.Tx) error {
			return coretest.Err(orchestrate.WriteApplication(tx, x.Org, x.ids[name], doc, t))
		})
	case what == "rebuild":
		x.Reapply()
	case what == "retry":
		for _, c := range agents.ByNumber(state.List[model.Change](x.DB.Local(), model.FailedChangesOf(x.HostID))) {
			_ = x.Try(func(tx *state.Tx) error { // there may be nothing left to retry
				return coretest.Err(delivery.RetryChange(tx, x.Org, x.HostID, c.OrderNum, false))
			})
		}
	case what == "dismiss":
		x.DeleteChanges()
	case !installed:
		x.Do(x.Install(x.HostID, name))
	case what == "accept":
		x.acceptFacts(name)
	default:
		x.uninstall(name)
	}
}

// check looks at the new changes. Nothing is released after a report, nor what an application declared before its
// expansion failed.
func (x *expanding) check(byMachine bool) {
	x.T.Helper()
	view := revision.ViewOf(x.DB.Local(), x.HostID)
	declared := map[string]map[string]bool{}
	failed := map[string]bool{}
	for _, installation := range plan.InstallationsByPosition(view, x.HostID) {
		name := lookup.ApplicationName(view, installation.AppID)
		app, err := plan.Expansion(view, installation)
		failed[name] = err != nil
		if err != nil {
			// The failure has replaced any unsent change, so the machine never gets what only that one declared.
			declared[name] = maps.Clone(x.declared[name])
			maps.DeleteFunc(declared[name], func(resource string, _ bool) bool { return !x.sent[name][resource] })
			continue
		}

		declared[name] = map[string]bool{}
		for _, res := range app.Document.Resources() {
			declared[name][res.Ref().Type+" "+res.Ref().Key] = true
		}
	}

	for name, old := range x.declared {
		for resource := range old { // or the next edit would release it
			if byMachine && !declared[name][resource] {
				x.T.Fatalf("after a report, %s no longer declares %s", name, resource)
			}
		}
	}

	x.declared = declared
	for _, c := range slices.DeleteFunc(x.Open(x.HostID), func(c *model.Change) bool { return x.seen[c.ID] }) {
		x.seen[c.ID] = true
		x.note("  -> %s", coretest.TaskLine(x.T, c.Tasks))
		for _, t := range c.Tasks {
			resource := t.Type + " " + t.Resource
			if t.Verb == plan.VerbRelease && (byMachine || (failed[t.Origin.Application] && len(c.Retries) == 0) ||
				declared["a"][resource] || declared["b"][resource]) {
				x.T.Fatalf("%s is released", resource)
			}
		}
	}
}

// carryOut ends the open changes. With faults, some fail at a task and skip the rest.
func (x *expanding) carryOut(faults bool) {
	x.sent = x.declared
	for len(x.Open(x.HostID)) > 0 {
		if o := x.Order(x.HostID, model.NewID()); o != nil {
			c := x.Row(&model.Change{ID: o.ChangeID})
			failAt := -1
			if faults {
				failAt = x.IntN(8 * len(c.Tasks))
			}

			x.Reply("a1", o.ID, x.run(c, failAt)...)
		} else if len(x.Open(x.HostID)) > 0 {
			x.T.Fatalf("no order for %s", x.Steps(x.HostID))
		}
	}
}

func (x *expanding) run(c *model.Change, failAt int) []agents.StepOutcome {
	var outcomes []agents.StepOutcome
	for i, t := range c.Tasks {
		if t.Fail != "" || i == failAt {
			outcomes = append(outcomes, agents.StepOutcome{Step: i, Error: "failed"})
			x.note("change %d fails at %d", c.OrderNum, i)
			for i++; i < len(c.Tasks); i++ {
				outcomes = append(outcomes, agents.StepOutcome{Step: i, Skipped: true, Error: "skipped"})
			}

			break
		}

		outcomes = append(outcomes, agents.StepOutcome{Step: i, OK: true, Changed: true})
		if t.Monitor != nil && t.Action == "" {
			x.machine[t.Type+" "+t.Resource] = *t.Monitor
		}
	}

	x.note("change %d ends", c.OrderNum)
	return outcomes
}

// expectUninstalling uninstalls all applications. That must succeed, and a reapply must then leave nothing on the
// machine.
func (x *expanding) expectUninstalling() {
	x.carryOut(true)
	for _, name := range slices.Sorted(maps.Keys(x.declared)) {
		x.note("uninstall %s", name)
		x.uninstall(name)
		x.check(false)
	}

	for _, c := range x.Open(x.HostID) {
		if slices.ContainsFunc(c.Tasks, func(t model.Task) bool { return t.Fail != "" }) {
			x.T.Fatalf("uninstalling fails: %s", x.Steps(x.HostID))
		}
	}

	x.carryOut(false)
	x.Reapply()
	x.carryOut(false)
	maps.DeleteFunc(x.machine, func(_ string, has bool) bool { return !has })
	if len(x.machine) > 0 {
		x.T.Fatalf("the machine still has %v", x.machine)
	}
}
