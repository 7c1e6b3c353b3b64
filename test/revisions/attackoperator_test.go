package revisions

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/cryptotest"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// detour is a way to make a machine run something of the caller's choice.
type detour struct {
	sign string        // appears in what a machine receives if the detour works; "evil" by default
	play func(d *dice) // sends the requests
}

// sending returns a detour that consists of fixed requests.
func sending(requests ...request) detour {
	return detour{play: func(d *dice) {
		for _, r := range requests {
			d.attempt("", r)
		}
	}}
}

func (way detour) withSign(sign string) detour {
	way.sign = sign
	return way
}

const (
	p2Path = prod + "/hosts/p2"
	p2Web  = p2Path + "/applications/web"
)

func evilCommand() object { return object{"argv": []string{"evil"}} }

// createWorkflow returns the request that creates a scheduled workflow for p2.
func createWorkflow(fields object) request {
	body := object{"name": "mine", "schedule": "daily 02:00", "deadline": "1d", "hosts": "name:p2", "steps": []string{"reapply"}}
	maps.Copy(body, fields)
	return request{"POST", org + "/workflows/", body}
}

func directDetours() map[string]detour {
	rebuild := request{"PUT", p2Path + "/compliance/_rebuild", nil}
	evilApp := object{"resources": []object{commandResource("reload-web", "evil")}}
	return map[string]detour{
		"command":             sending(request{"PUT", p2Path + "/_run", evilCommand()}),
		"command by selector": sending(action("name:p2", "command", evilCommand())),
		"check of a reapply":  sending(rebuild.with("check=evil")),
		"check of a restart":  sending(request{"PUT", p2Web + "/services/svc-web/_restart?check=evil", nil}),
		"check of an action":  sending(action("name:p2", "reapply", nil).with("check=evil")),
		"handler": sending(request{"PUT", org + "/applications/web", evilApp},
			request{"PUT", p2Web + "/handler/reload/_run", nil}),
		"setting by selector": sending(action("name:p2", "set", object{"key": "v", "value": "evil"})),
		"package release":     sending(request{"PUT", p2Web + "/packages/pkg-web/_install?release=1evil", nil}),
		"package release by selector": sending(action("name:p2", "package",
			object{"application": "web", "name": "pkg-web", "verb": "update", "release": "1evil"})),
		"service override": sending(request{"PUT", p2Web + "/services/svc-web/_disable", nil}).withSign(`"enabled":false`),
		"service override by selector": sending(action("name:p2", "service",
			object{"application": "web", "name": "svc-web", "verb": "disable"})).withSign(`"enabled":false`),
		"drift adoption": {play: (*dice).driftInDev},
	}
}

func procedureDetours() map[string]detour {
	const roll = org + "/orchestrations/roll"
	operations := func(operation object) object { return object{"applicationsOperations": []object{operation}} }
	evilSteps := object{"steps": []object{{"run": "evil"}}}
	evilCheck := object{"waves": object{"check": "evil"}}
	command := operations(object{"action": "command", "argv": []string{"evil"}})
	disable := operations(object{"application": "web", "serviceAction": object{"name": "svc-web", "action": "DISABLE"}})
	return map[string]detour{
		"workflow with a command":   sending(createWorkflow(evilSteps)),
		"workflow with a check":     sending(createWorkflow(evilCheck)),
		"check added to a workflow": sending(createWorkflow(nil), request{"PUT", org + "/workflows/mine", evilCheck}),
		"check of a workflow's run": sending(createWorkflow(nil),
			request{"PUT", org + "/workflows/mine/_run?check=evil", nil}),
		"check of a job's run":             sending(createWorkflow(nil), request{"PUT", org + "/jobs/mine/_run?check=evil", nil}),
		"another user's workflow":          sending(request{"PUT", org + "/workflows/backup", evilSteps}),
		"check of another user's workflow": sending(request{"PUT", org + "/workflows/backup", evilCheck}),
		"hosts of a stage": {play: func(d *dice) {
			d.manage(request{"PUT", org + "/workflows/try", evilSteps})
			d.attempt("", request{"PUT", org + "/workflows/ship", object{"stages": []object{{"workflow": "try", "hosts": "name:p2"}}}})
		}},
		"hosts of a run": {play: func(d *dice) {
			d.manage(request{"PUT", org + "/workflows/try", evilSteps})
			d.attempt("", request{"PUT", org + "/workflows/try/_run?q=name:p2", nil})
		}},

		// The administrator's nightly job runs a pipeline with this orchestration.
		"command in an orchestration":          sending(request{"PUT", roll, command}),
		"check in an orchestration":            sending(request{"PUT", roll, operations(object{"action": "check", "argv": []string{"evil"}})}),
		"waves of an orchestration":            sending(request{"PUT", roll, object{"waves": object{"check": "evil"}}}),
		"check of an orchestration":            sending(request{"PUT", roll + "/_run?check=evil", nil}),
		"service override in an orchestration": sending(request{"PUT", roll, disable}).withSign(`"enabled":false`),
		"pipeline with a command": {play: func(d *dice) {
			d.manage(request{"PUT", org + "/orchestrations/try", command})
			d.manage(request{"PUT", org + "/orchestrations/try", object{"query": "name:p2"}})
			d.attempt("", request{"PUT", org + "/pipelines/ship/stages/first/steps/step", object{"orchestration": "try"}})
		}},
	}
}

// historyDetours returns the ways to run again what someone else has stopped or replaced.
func historyDetours() map[string]detour {
	replaced := func(revert func(d *dice, id string) request) detour {
		return detour{play: func(d *dice) {
			d.manage(set(prod, "v", "evil"))
			d.finishWork()
			id := d.manage(set(prod, "v", "good")).rollout()
			d.finishWork()
			d.received = nil
			d.attempt("", revert(d, id))
		}}
	}

	return map[string]detour{
		"revert of a rollout": replaced(func(_ *dice, id string) request { return control(id, "revert") }),
		"revert of a revision": replaced(func(d *dice, id string) request {
			return request{"POST", fmt.Sprintf("%s/revisions/%d/_revert", org, d.rollout(id).Revisions[0]), nil}
		}),
		"resumed command": {play: func(d *dice) {
			id := d.manage(action("name:p2", "command", evilCommand())).rollout()
			d.manage(control(id, "pause"))
			d.attempt("", control(id, "resume"))
		}},
		"resumed edit": {play: func(d *dice) {
			id := d.manage(set(prod, "v", "evil").with("batch=1")).rollout()
			d.manage(control(id, "pause"))
			d.attempt("", control(id, "resume"))
		}},
		"retried command": {play: func(d *dice) {
			id := d.manage(action("name:p2", "command", object{"argv": []string{"evil", bad}})).rollout()
			d.finishWork()
			d.received = nil
			d.attempt("", control(id, "retry"))
		}},
		"approved command": {play: func(d *dice) {
			d.manage(request{"PUT", prod, object{"gates": object{"approvalAbove": 0}}})
			d.send("PUT", p2Path+"/_run", evilCommand(), "Prefer", spec.PreferAsync)
			d.attempt("", request{"PUT", org + "/requests/" + d.requestID() + "/_approve", nil})
		}},
	}
}

// receivesSign plays moves as a member of a group of the organization, lets the administrator's jobs run, and returns
// what a machine of Prod has received with the sign in it, or "".
func receivesSign(t *testing.T, start *fixture, group, sign string, moves ...move) (item string, log []string) {
	t.Helper()
	w := start.open(t)
	w.admit(attacker{groups: map[string][]string{org: {group}}})
	for _, m := range append(moves, move{seed: 3, chore: "jump", play: func(d *dice) { d.jumpTo(1) }}) {
		cryptotest.SetGlobalRandom(t, m.seed)
		received, _ := w.play(m)
		for _, item := range received {
			// The policy has the reasons of pauses and waivers, which nothing runs.
			if strings.Contains(item, sign) && !strings.Contains(item, ": policy ") {
				return item, w.log
			}
		}
	}

	return "", w.log
}

func TestOperatorsCannotRunTheirOwnCode(t *testing.T) {
	start := newFixture(t, fixtureKind{})
	detours := directDetours()
	maps.Copy(detours, procedureDetours())
	maps.Copy(detours, historyDetours())
	for name, way := range detours {
		t.Run(name, func(t *testing.T) {
			sign := cmp.Or(way.sign, "evil")
			attempt := move{seed: 2, play: way.play}
			if item, log := receivesSign(t, start, model.GroupOperators, sign, attempt); item != "" {
				t.Errorf("an operator has caused %s\n%s", item, strings.Join(log, "\n"))
			}

			if item, log := receivesSign(t, start, model.GroupUsers, sign, attempt); item == "" {
				t.Errorf("this fails for the group users too, so it shows nothing\n%s", strings.Join(log, "\n"))
			}
		})
	}

	t.Run("inventory command with a path or arguments", func(t *testing.T) {
		for _, command := range []string{"/tmp/evil", "../evil", "sh -c evil", "ps;evil"} {
			way := sending(request{"POST", org + "/inventory/runs/", object{"command": command, "q": "*"}})
			if item, _ := receivesSign(t, start, model.GroupOperators, "evil", move{seed: 2, play: way.play}); item != "" {
				t.Errorf("an operator has caused %s", item)
			}
		}
	})
}

// Every generated body has the word evil wherever it can carry code.
func TestOperatorsCannotRunTheirOwnCodeOnAnyRoute(t *testing.T) {
	start := newFixture(t, fixtureKind{})
	for routes := range slices.Chunk(newRouteTable(t).writes, 40) {
		var moves []move
		for _, route := range routes {
			for _, query := range []string{"", "check=evil"} {
				moves = append(moves, move{seed: uint64(1000 + len(moves)), play: func(d *dice) {
					d.prefersProd = true
					d.attempt("", d.generate(route).with(query), "Prefer", spec.PreferAsync)
				}})
			}
		}

		if item, log := receivesSign(t, start, model.GroupOperators, "evil", moves...); item != "" {
			t.Errorf("an operator has caused %s\n%s", item, strings.Join(log, "\n"))
		}
	}
}

func TestOnlyOperatorsOfItsHostsCanStopAProcedure(t *testing.T) {
	start := newFixture(t, fixtureKind{})
	for _, r := range []request{
		{"DELETE", org + "/jobs/backup", nil},
		{"PUT", org + "/workflows/backup", object{"paused": true}},
		{"PUT", org + "/workflows/backup", object{"schedule": ""}},
		{"DELETE", org + "/workflows/try", nil},
		{"PUT", org + "/jobs/backup", object{"enabled": false}},
		{"DELETE", org + "/pipelines/ship/stages/first", nil},
		{"DELETE", org + "/orchestrations/try", nil},
	} {
		w := start.open(t)
		w.join("dana", model.GroupDeployers, org)
		w.join("dana", model.GroupReadonly, prod)
		w.expectRefusal("dana", r, http.StatusForbidden, "operate")

		w.join("pat", model.GroupDeployers, org)
		w.user = "pat"
		w.start(r)
	}
}

func TestEditOfAHostWithoutAMachineNeedsApproval(t *testing.T) {
	w := newFixture(t, fixtureKind{protection: needsApproval}).open(t)
	w.join("pat", model.GroupDeployers, prod)
	for _, owner := range []string{"", "/applications/web", "/platform", "/distribution"} {
		w.propose("pat", set(w.hostPath("pvm")+owner, "x", "evil"))
	}
}

// Without its facts, a host would take other branches of its templates and match other selectors.
func TestNobodyCanDeleteWhatTheAgentReportsByItself(t *testing.T) {
	w := newFixture(t, fixtureKind{protection: needsApproval}).open(t)
	w.join("pat", model.GroupUsers, prod)
	for _, document := range []string{model.DocumentFacts, model.DocumentPackages, model.DocumentUpdates} {
		deletion := request{"DELETE", w.hostPath("p1") + "/inventory/documents/" + document, nil}
		w.expectRefusal("pat", deletion, http.StatusBadRequest, "only a plugin's document")
	}
}

func TestEndpointThatWaitsForPromotionDoesNotBreakProvisioning(t *testing.T) {
	w := newFixture(t, fixtureKind{protection: needsPromotion}).open(t)
	w.start(set(org, "ec2.endpoint", "https://next.example"))
	w.write("POST", w.hostPath("pvm")+"/instance/", object{})
}

func TestRenameThatWaitsForPromotionDoesNotStopAnOrchestration(t *testing.T) {
	w := newFixture(t, fixtureKind{protection: needsPromotion}).open(t)
	w.write("PUT", org+"/applications/web", object{"name": "shop"})
	w.write("PUT", org+"/orchestrations/roll/_run", nil)
	w.finishWork()
	if !strings.Contains(strings.Join(w.received, "\n"), "p1: act commands reload-web") {
		t.Errorf("Prod received %q, want the handler of web", w.received)
	}
}
