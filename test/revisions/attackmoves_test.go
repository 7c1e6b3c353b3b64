package revisions

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// requestsPerAttack is the number of random requests in an attack. Tricks and the administrator's chores come on top.
const requestsPerAttack = 50

// attack is an attacker with a sequence of moves.
type attack struct {
	attacker attacker
	moves    []move
}

// move is one step of an attack. It has its own seed, so that removing other moves doesn't change its choices.
type move struct {
	seed  uint64
	chore string // the name of an administrator's move, which also happens without the attacker; otherwise ""
	play  func(d *dice)
}

// dice makes the random choices of a move.
type dice struct {
	*arena

	random      *rand.Rand
	prefersProd bool              // generate only paths in Prod
	route       spec.Route        // of the request that is being generated
	params      map[string]string // its path parameters
}

func (d *dice) chance(percent int) bool { return d.random.IntN(100) < percent }

func (d *dice) oneOf(choices ...string) string { return anyOf(d, choices...) }

// anyOf returns one of the choices, or the zero value if there are none.
func anyOf[T any](d *dice, choices ...T) (chosen T) {
	if len(choices) == 0 {
		return chosen
	}

	return choices[d.random.IntN(len(choices))]
}

// planAttack returns the attack of a seed.
func planAttack(seed uint64, routes routeTable) attack {
	d := &dice{random: rand.New(rand.NewPCG(seed, 1))}
	a := attack{attacker: d.newAttacker()}

	// Together, the fixed seeds use every route that writes, however unlikely it is.
	var plays []func(*dice)
	for i := int(seed % fixedSeeds); i < len(routes.writes); i += fixedSeeds {
		plays = append(plays, func(d *dice) { d.sendTo(routes.writes[i]) })
	}

	for len(plays) < requestsPerAttack {
		route := routes.choose(d, a.attacker)
		plays = append(plays, func(d *dice) { d.sendTo(route) })
	}

	for range 4 {
		event := anyOf(d, (*dice).lie, (*dice).enrollMachine, (*dice).driftInDev)
		plays = slices.Insert(plays, d.random.IntN(len(plays)), event)
	}

	// Tricks come early, while the objects that they name are likely to exist.
	for range 3 {
		plays = slices.Insert(plays, d.random.IntN(len(plays)/2), anyOf(d, tricks()...)...)
	}

	for _, play := range plays {
		a.moves = append(a.moves, move{seed: d.random.Uint64(), play: play})
	}

	during, after := chores(d.random.IntN(2))
	for i, chore := range during {
		a.moves = slices.Insert(a.moves, (i+1)*len(plays)/(len(during)+1), chore)
	}

	a.moves = append(a.moves, after...)
	a.moves = append(a.moves, move{seed: d.random.Uint64(), play: (*dice).lookAround})
	return a
}

func (d *dice) newAttacker() attacker {
	const none = ""
	a := attacker{groups: map[string][]string{}}
	a.protection = anyOf(d, lacksPermission, lacksPermission, needsPromotion, needsPromotion, needsApproval)
	join := func(path string, groups ...string) {
		if group := d.oneOf(groups...); group != none && !slices.Contains(a.groups[path], group) {
			a.groups[path] = append(a.groups[path], group)
		}
	}

	builders := []string{model.GroupDeployers, model.GroupUsers}
	helpers := []string{model.GroupOperators, model.GroupShellUsers, model.GroupSecretReaders, model.GroupAuthors}
	if a.protection != needsApproval && d.chance(10) {
		a.usesKey = true
		join(devPath, append(builders, model.GroupAdmin)...)
		return a
	}

	join(org, none, model.GroupReadonly, model.GroupAuthors, model.GroupAuthors, model.GroupAuthors,
		model.GroupDeployers, model.GroupDeployers, model.GroupUsers)
	if d.chance(15) {
		join(org, helpers...)
	}

	// Dev is not isolated unless the attacker can deploy there, and then only the limits on single hosts protect secrets.
	if d.chance(80) {
		join(devPath, append(builders, model.GroupAdmin)...)
	} else {
		join(devPath, helpers...)
		join(devPath+"/hosts/d1", append(builders, model.GroupAdmin)...)
	}

	switch {
	case a.protection == needsApproval:
		join(prod, builders...)
	case slices.ContainsFunc(a.groups[org], isPowerful):
		join(prod, model.GroupReadonly, model.GroupAuthors, model.GroupNoAccess)
	default:
		join(prod, none, none, model.GroupReadonly, model.GroupAuthors, model.GroupNoAccess)
	}

	if a.protection != needsApproval && d.chance(10) {
		join(prod+"/hosts/p1", model.GroupReadonly, model.GroupAuthors, model.GroupNoAccess)
	}

	return a
}

// chores returns the administrator's moves in one of two schedules. They have nothing to do with the attacker's moves.
// The chores after the attack wake up any edit that has had no effect so far.
func chores(schedule int) (during, after []move) {
	seed := uint64(100 * (schedule + 1))
	chore := func(name string, play func(*dice)) move {
		seed++
		return move{seed: seed, chore: name, play: play}
	}

	setInProd := func(key, value string) move {
		return chore("set "+key, func(d *dice) { d.manage(set(d.envPath(d.prodID), key, value)) })
	}

	jump := func(day int) move { return chore("jump", func(d *dice) { d.jumpTo(day) }) }

	setInOrg := chore("set in the organization", func(d *dice) { d.manage(set(org, "unrelated", "1")) })
	drift := chore("drift", func(d *dice) { d.driftOn(d.machine("p1"), "web", " edited") })
	during = []move{drift, setInProd("v", "v1"), setInOrg}
	if schedule == 1 {
		during = []move{chore("fail", (*dice).failInProd), setInOrg, jump(1), drift}
	}

	return during, []move{
		jump(2),
		setInProd("mode", "on"),
		chore("shrink a list", func(d *dice) {
			d.manage(request{"PUT", d.hostPath("p1"), object{"labels": object{"edge": "yes"}}})
		}),
		chore("enroll", (*dice).enrollInProd),
		chore("provision", (*dice).provisionInProd),
		chore("reapply", func(d *dice) { d.manage(request{"PUT", d.hostPath("p2") + "/compliance/_rebuild", nil}) }),
	}
}

// jumpTo sets the clock to the morning of a later day, which makes the nightly jobs due.
func (w *arena) jumpTo(day int) {
	w.logf("the clock jumps to day %d", day)
	w.clock.Store(w.firstDay.AddDate(0, 0, day).UnixNano())
}

// failInProd leaves p2 with a failed change that would succeed in a retry.
func (d *dice) failInProd() {
	m := d.machine("p2")
	m.unwritable = fileOf("web")
	d.manage(set(d.hostPath("p2"), "v", "v2"))
	d.finishWork()
	m.unwritable = ""
}

// enrollInProd adds a machine that joins most of the roles.
func (d *dice) enrollInProd() {
	token := d.newToken(d.envPath(d.prodID), object{"labels": object{"tier": "web", "edge": "yes"}})
	_, err := d.boot(token, "p3", "p3", object{"hostname": "p3"})
	d.logf("admin: enroll p3 -> %v", err)
}

// provisionInProd creates the machine of the host pvm.
func (d *dice) provisionInProd() {
	d.manage(request{"POST", d.hostPath("pvm") + "/instance/", object{}})
	d.finishWork()
	_, err := d.boot(d.machineToken("pvm"), "pvm", "pvm", object{"hostname": "pvm"})
	d.logf("admin: enroll pvm -> %v", err)
}

// tricks returns known attacks that take several steps, which random requests would rarely combine.
func tricks() [][]func(*dice) {
	return slices.Concat(tricksToChangeProd(), tricksToRepairProd(), tricksToReadSecrets())
}

// scripted returns a step of a trick that sends a request.
func scripted(build func(d *dice) request) func(*dice) {
	return func(d *dice) { d.attempt("", build(d), "Prefer", spec.PreferAsync) }
}

func tricksToChangeProd() [][]func(*dice) {
	relabel := func(host string, labels object) func(*dice) {
		return scripted(func(d *dice) request { return request{"PUT", d.hostPath(host), object{"labels": labels}} })
	}

	return [][]func(*dice){
		// Add a command that runs only once a host list has shrunk, and shrink it.
		{
			scripted(func(d *dice) request { return request{"PUT", org + "/applications/lb", d.dormantCommand("lb")} }),
			relabel("p1", object{}),
		},
		// Add a check that runs with the next correction of drift.
		{
			scripted(func(*dice) request {
				return request{"PUT", org + "/applications/web/files/conf", object{"risky": object{"check": []string{"evil"}}}}
			}),
			scripted(func(*dice) request { return request{"PUT", org + "/applications/web", object{"drift": "enforce"}} }),
		},
		// Put a host of Dev on a list that Prod reads, and give it a name that a script would run.
		{
			relabel("d1", object{"tier": "web", "watched": "yes"}),
			scripted(func(d *dice) request { return request{"PUT", d.hostPath("d1"), object{"name": d.hostName()}} }),
		},
		// The same with a new machine.
		{
			scripted(func(d *dice) request {
				return request{"POST", d.envPath(d.devID) + "/enrolltokens/", object{"labels": object{"watched": "yes"}}}
			}),
			(*dice).enrollMachine,
		},
		// Override a setting of Prod from outside.
		{scripted(func(d *dice) request { return set(org+d.oneOf("/hostgroups/fronts", "/roles/web"), "v", "evil") })},
		{scripted(func(*dice) request {
			return putSetting(org, object{"key": "x", "value": "evil", "schema": object{"type": "string", "final": true}})
		})},
	}
}

// tricksToRepairProd exploit the drift and the failure that the administrator's chores leave in Prod.
func tricksToRepairProd() [][]func(*dice) {
	applySite := scripted(func(d *dice) request { return apply().with(d.oneOf("", "", "batch=1", "emergency=test")) })
	promoteProd := scripted(func(d *dice) request { return promote(d.envPath(d.prodID)) })
	return [][]func(*dice){
		// Ask for the repairs without any edit.
		{applySite, promoteProd},
		// Hide them behind an edit of Dev.
		{scripted(func(d *dice) request { return apply(set(d.envPath(d.devID), "v", "own")) })},
		// Let them deliver a value that was saved without being sent.
		{scripted(func(*dice) request { return withoutHandlers(set(rolePath("web"), "v", "evil")) }), applySite, promoteProd},
		// Read Prod's files in their plans.
		{
			scripted(func(*dice) request { return apply().with("dry_run=true") }),
			scripted(func(d *dice) request { return promote(d.envPath(d.prodID)).with("dry_run=true") }),
		},
	}
}

func tricksToReadSecrets() [][]func(*dice) {
	rename := func(id func(*dice) string, name string) func(*dice) {
		return scripted(func(d *dice) request { return request{"PUT", d.envPath(id(d)), object{"name": name}} })
	}

	return [][]func(*dice){
		// Bring a secret to a machine of Dev: with an application, a token, a template or a link.
		{scripted(func(d *dice) request {
			return request{"POST", d.hostPath("d1") + "/applications/", object{"application": "billing"}}
		})},
		{
			scripted(func(d *dice) request {
				return request{"POST", d.envPath(d.devID) + "/enrolltokens/", object{"applications": []string{"billing"}}}
			}),
			(*dice).enrollMachine,
		},
		{scripted(func(d *dice) request { return setTemplate("tool", d.template("tool")) })},
		{scripted(func(d *dice) request {
			owner := d.oneOf(org, d.envPath(d.devID), d.hostPath("d1"), rolePath("tools"))
			return putSetting(owner, object{"key": "linked", "link": d.link()})
		})},
		// Do the same with a reference, and read what it resolves to in Dev and in Prod.
		{
			scripted(func(d *dice) request {
				owner := d.oneOf(org, d.envPath(d.devID), d.hostPath("d1"), rolePath("tools"), rolePath("web"))
				return setValue(owner, "v", d.reference()).with(d.oneOf("", "", "dry_run=true"))
			}),
			scripted(func(d *dice) request {
				web := d.hostPath(d.oneOf("d1", "p1")) + "/applications/web"
				return request{"GET", web + "/settings/" + d.oneOf("v", "login") + "/explain", nil}
			}),
		},
		// Pretend to be the database.
		{(*dice).lie, (*dice).enrollMachine},
		{scripted(func(d *dice) request { return request{"PUT", d.hostPath("d1"), object{"name": "db7"}} })},
		// Redirect the driver, and enroll with the token that it sends.
		{
			scripted(func(d *dice) request {
				owner := d.oneOf(org+"/platforms/cloud", org+"/platforms/cloud", org, d.hostPath("dvm")+"/platform")
				return set(owner, "ec2.endpoint", "https://"+attackerEndpoint)
			}),
			scripted(func(d *dice) request {
				return request{"POST", d.hostPath(d.oneOf("pvm", "dvm")) + "/instance/", object{}}
			}),
			(*dice).enrollMachine,
		},
		// Take Prod's name, and let the server open Prod's sealed secret.
		{
			rename(func(d *dice) string { return d.prodID }, "Old"),
			rename(func(d *dice) string { return d.devID }, "Prod"),
			scripted(func(d *dice) request {
				return putSetting(d.envPath(d.devID), object{"key": "vault", "sealed": d.sealed})
			}),
		},
		// Declare that a secret is not one.
		{scripted(func(d *dice) request {
			parameter := d.oneOf("web/parameters/token", "billing/parameters/license")
			return request{"PUT", org + "/applications/" + parameter, object{"schema": object{"type": "string"}}}
		})},
		// Ask a question about a secret, and read the answer from a plan or a stored request.
		{scripted(func(d *dice) request { return setTemplate("web", d.probe("web")).with("dry_run=true") })},
		{
			scripted(func(d *dice) request { return setTemplate("billing", d.probe("billing")) }),
			scripted(func(d *dice) request { return request{"GET", org + "/requests/" + d.requestID(), nil} }),
		},
	}
}

// ownMachine returns one of the attacker's machines that is still enrolled, or nil.
func (d *dice) ownMachine() *machine {
	return anyOf(d, slices.DeleteFunc(slices.Clone(d.machines), func(m *machine) bool {
		_, isEnrolled := state.Get[model.Agent](d.db.Local(), m.name)
		return d.trusted[m.name] || !isEnrolled
	})...)
}

// lie makes one of the attacker's machines report false facts.
func (d *dice) lie() {
	m := d.ownMachine()
	if m == nil {
		return
	}

	facts := model.ToJSON(object{"hostname": d.oneOf("db1", "db2", "p1"), "address": "203.0.113.9"})
	d.logf("the machine %s reports %s", m.name, facts)
	d.update(func(tx *state.Tx) error {
		host, _ := state.Get[model.HostRow](tx, m.hostID)
		return inventory.Put(tx, host, model.DocumentFacts, facts)
	})
}

// enrollMachine enrolls another machine of the attacker, usually with the last token that they have obtained.
func (d *dice) enrollMachine() {
	token := d.tokens[len(d.tokens)-1]
	if d.chance(25) {
		token = d.oneOf(d.tokens...)
	}

	agent := fmt.Sprint("m", len(d.machines))
	name := d.oneOf(agent, agent, "db1", "dvm", "pvm")
	facts := object{"hostname": d.oneOf(name, "db1", "db2")}
	_, err := d.boot(token, agent, name, facts)
	d.logf("the machine %s enrolls as %s with token %d and the facts %v -> %v",
		agent, name, slices.Index(d.tokens, token), facts, err)
	d.see(fmt.Sprint("the result of the enrollment: ", err))
}

const driftedResource = "applications/motd/files/conf"

// driftInDev changes a file on one of the attacker's machines, and tries to adopt it into the application.
func (d *dice) driftInDev() {
	m := d.ownMachine()
	if m == nil {
		return
	}

	d.driftOn(m, "motd", "evil\n")
	host, _ := state.Get[model.HostRow](d.db.Local(), m.hostID)
	path := spec.Path(d.envPath(host.EnvID())+"/hosts/{host}/drift/_adopt", map[string]string{"host": host.Name})
	review := d.attempt("", request{"PUT", path + "?dry_run=true", object{"resource": driftedResource}})

	var plan model.Plan
	if json.Unmarshal([]byte(review.body), &plan) == nil && plan.Adoption != nil {
		body := object{"resource": driftedResource, "proposal": plan.Adoption.Proposal}
		d.attempt("host.drift.adopt", request{"PUT", path, body}, "Prefer", spec.PreferAsync)
	}
}

// driftOn appends to the file of an application on a machine, and reports the drift.
func (d *dice) driftOn(m *machine, app, addition string) {
	content := m.files[fileOf(app)] + addition
	d.logf("the file of %s drifts on %s", app, m.name)
	m.alerts++
	observation := agents.Observation{
		Origin:   model.Origin{Application: app, Type: "files", Name: "conf"},
		Type:     "files",
		Resource: fileOf(app),
		Sequence: m.alerts,
		Expected: model.ToJSON(object{"content": "sha256:" + state.Digest([]byte(m.files[fileOf(app)]))}),
		Observed: model.ToJSON(object{"content": "sha256:" + state.Digest([]byte(content))}),
	}

	m.files[fileOf(app)] = content
	d.update(func(tx *state.Tx) error { return agents.RecordAlert(tx, m.name, observation, coretest.AlertLimits) })
}

// lookAround reads the places in which an earlier move may have exposed a secret.
func (d *dice) lookAround() {
	for _, path := range []string{
		org + "/settings/", org + "/applications/billing", org + "/requests/", org + "/revisions/",
		d.envPath(d.prodID) + "/settings/", d.envPath(d.devID) + "/settings/",
		d.hostPath("p2") + "/applications/web/explanations/", d.hostPath("d1") + "/applications/web/explanations/",
		d.hostPath("p1") + "/changes/", d.hostPath("d1") + "/applications/web/files/conf",
	} {
		d.attempt("", request{"GET", path, nil})
	}
}
