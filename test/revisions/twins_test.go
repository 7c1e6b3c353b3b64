package revisions

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/fsm/model"
)

// appVersion is one version of an application in a random history.
type appVersion struct {
	token    string
	packages []string
	reads    []string // the keys in its file
	handles  []string // the keys that have a handler of their own
}

// snapshot is what a machine should have at one time.
type snapshot struct {
	apps   map[string]appVersion
	values map[string]string
}

func (s snapshot) file(app string) string {
	words := []string{s.apps[app].token}
	for _, key := range s.apps[app].reads {
		words = append(words, s.values[key])
	}

	return strings.Join(words, " ")
}

// twins is a cluster with two equal hosts. One is always online, and the other misses most of a random history.
type twins struct {
	*cluster
	*generator
	steady, absent *machine

	apps     map[string]appVersion
	assigned []string             // the applications of the role
	tier     string               // the role selects the tier a
	settings map[[2]string]string // by the owner's path and the key

	unsent map[string]bool       // keys that were ever saved without handlers
	synced map[*machine]snapshot // what each machine should have had when it was last checked
	log    []string
}

func twinKeys() []string { return []string{"v", "w", "x"} }

// TestRandomHistoriesLeaveTwinsAlike checks that a host ends up the same whichever edits it has missed.
func TestRandomHistoriesLeaveTwinsAlike(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	forEachSeed(t, func(t *testing.T, seed uint64) {
		w := newTwins(s.newCluster(t), seed)
		w.fatalf = func(format string, args ...any) {
			t.Fatalf("%s\n%s", fmt.Sprintf(format, args...), strings.Join(w.log, "\n"))
		}

		edits := []func(){w.editApp, w.editApp, w.deleteApp, w.assign, w.toggleTier, w.move, w.setKey, w.setKey, w.setKey}
		if seed%3 == 0 {
			edits = append(edits, w.saveKey, w.saveKey)
		}

		for range 3 {
			w.missEdits(edits)
		}
	})
}

func newTwins(c *cluster, seed uint64) *twins {
	w := &twins{
		cluster:   c,
		generator: &generator{Rand: rand.New(rand.NewPCG(seed, 1)), defersAll: seed%2 == 1},
		apps:      map[string]appVersion{},
		assigned:  appNames(),
		tier:      "a",
		settings:  map[[2]string]string{},
		unsent:    map[string]bool{},
		synced:    map[*machine]snapshot{},
	}

	for _, name := range appNames() {
		w.putApp(name)
	}

	for _, env := range []string{prod, staging} { // an emergency needs a gate to pass
		w.start(request{"PUT", env, object{"gates": object{"approvalAbove": 100}}})
	}

	w.start(createRole("web", "label.tier:a", w.assigned...))
	w.steady = c.enroll("Prod", "p1", model.Labels{"tier": "a"})
	w.absent = c.enroll("Prod", "p2", model.Labels{"tier": "a"})
	w.check(w.machines...)
	return w
}

// missEdits makes some edits while one twin is offline, and checks both when it has returned.
func (w *twins) missEdits(edits []func()) {
	w.setOffline(w.absent, true)
	for range 1 + w.IntN(7) {
		pick(w.generator, edits...)()
		if w.IntN(2) == 0 {
			w.check(w.steady)
		}
	}

	if w.IntN(3) == 0 {
		w.check(w.steady)
		w.log = append(w.log, "  90 days pass")
		w.advance(90 * 24 * time.Hour)
		_, err := delivery.NewChangeCleaner(w.db, delivery.ChangeRetention{Expiry: time.Hour}, nil).Expire(w.t.Context())
		w.must(err)
		w.collectGarbage()
	}

	w.log = append(w.log, "  p2 returns")
	w.setOffline(w.absent, false)
	w.check(w.machines...)
}

func (w *twins) submit(text string, r request) {
	w.log = append(w.log, "  "+text)
	w.deferPlans = w.defersAll && w.IntN(4) > 0
	w.start(r.with(pick(w.generator, "", "", "", "emergency=outage")))
	w.deferPlans = false
}

func (w *twins) subset(all ...string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(string) bool { return w.IntN(3) == 0 })
}

func (w *twins) editApp() { w.putApp(pick(w.generator, appNames()...)) }

// putApp creates or replaces an application, with random packages, keys and handlers.
func (w *twins) putApp(name string) {
	version, exists := w.apps[name]
	put := replaceApplication
	if !exists {
		put = createApplication
		version.token = w.token("T")
	}

	version.packages = w.subset(name+"1", name+"2", "shared")
	version.reads = w.subset(twinKeys()...)
	version.handles = w.subset(twinKeys()...)
	w.apps[name] = version

	doc := application(name)
	packages := []object{}
	for _, pkg := range version.packages {
		packages = append(packages, object{"name": pkg})
	}

	doc["packages"] = packages
	for _, key := range version.handles {
		doc = withKeyHandler(doc, key)
	}

	text := version.token
	for _, key := range version.reads {
		text += " ${" + key + "}"
	}

	w.submit(fmt.Sprintf("%s becomes %+v", name, version), site(put(doc), setTemplate(name, text)))
}

func (w *twins) deleteApp() {
	name := pick(w.generator, appNames()...)
	if _, exists := w.apps[name]; !exists {
		return
	}

	w.setAssigned(slices.DeleteFunc(w.assigned, func(other string) bool { return other == name }))
	w.lead() // an application cannot be deleted while hosts still have the role that assigned it
	delete(w.apps, name)
	w.submit("delete "+name, deleteApplication(name))
}

func (w *twins) assign() { w.setAssigned(w.subset(slices.Sorted(maps.Keys(w.apps))...)) }

func (w *twins) setAssigned(apps []string) {
	w.assigned = apps
	w.submit(fmt.Sprint("assign ", apps), updateRole("web", "label.tier:a", apps...))
}

func (w *twins) toggleTier() {
	w.tier = map[string]string{"a": "b", "b": "a"}[w.tier]
	w.submit("tier "+w.tier, site(setTier(w.steady, w.tier), setTier(w.absent, w.tier)))
}

func (w *twins) move() {
	env := map[string]string{"Prod": "Staging", "Staging": "Prod"}[w.steady.env]
	for _, m := range w.machines {
		w.submit("move "+m.name+" to "+env, moveHost(m, env))
		m.env = env
	}
}

func (w *twins) setKey() { w.writeKey(pick(w.generator, twinKeys()...), "") }

func (w *twins) saveKey() {
	w.unsent["x"] = true
	w.writeKey("x", "trigger_application_handler=false")
}

// writeKey sets or deletes a key at a random owner. There are few values, so that earlier ones often return.
func (w *twins) writeKey(key, query string) {
	owner := pick(w.generator, org, org, prod, staging, rolePath("web"))
	value := key + pick(w.generator, "0", "1", "2", "3")
	r := set(owner, key, value)
	if w.settings[[2]string{owner, key}] == value {
		value = ""
		r = unset(owner, key)
	}

	w.settings[[2]string{owner, key}] = value
	w.submit(fmt.Sprintf("%s of %s is %q %s", key, owner, value, query), r.with(query))
}

// wanted returns what both machines should have now.
func (w *twins) wanted() snapshot {
	s := snapshot{apps: map[string]appVersion{}, values: map[string]string{}}
	for _, name := range w.assigned {
		if w.tier == "a" {
			s.apps[name] = w.apps[name]
		}
	}

	for _, key := range twinKeys() {
		at := func(owner string) string { return w.settings[[2]string{owner, key}] }
		s.values[key] = cmp.Or(at(rolePath("web")), at(org+"/environments/"+w.steady.env), at(org), key+"0")
	}

	return s
}

// check lets the cluster settle, and compares machines with what they should have.
func (w *twins) check(machines ...*machine) {
	w.settle()
	w.log = append(w.log, "  settle")
	want := w.wanted()
	for _, m := range machines {
		w.checkResources(m, want)
		w.checkHandlers(m, w.synced[m], want)
		w.checkFreshness(m)
		w.synced[m] = want
		m.events = nil
	}
}

func (w *twins) checkResources(m *machine, want snapshot) {
	packages := map[string]bool{}
	isInSync := true
	for _, name := range appNames() {
		for _, pkg := range want.apps[name].packages {
			packages[pkg] = true
		}

		got := m.files[fileOf(name)]
		isInSync = isInSync && got == want.file(name)
		if w.withoutUnsent(got) != w.withoutUnsent(want.file(name)) {
			w.fatalf("the file of %s on %s is %q, want %q", name, m.name, got, want.file(name))
		}
	}

	if !maps.Equal(m.packages, packages) {
		w.fatalf("%s has the packages %v, want %v", m.name, m.packages, packages)
	}

	if status := w.statusOf(m); (status == model.InSync) != isInSync {
		w.fatalf("%s is %s with the files %v and the values %v", m.name, status, m.files, want.values)
	}
}

// withoutUnsent removes the values that may not have been sent from a file. Docs: "With
// `trigger_application_handler=false` the setting is stored, no file is written and no handler runs."
func (w *twins) withoutUnsent(content string) string {
	return strings.Join(slices.DeleteFunc(strings.Fields(content), func(word string) bool { return w.unsent[word[:1]] }), " ")
}

// checkHandlers checks which handlers a machine has run on its way from one snapshot to the next.
func (w *twins) checkHandlers(m *machine, from, to snapshot) {
	expect := func(command string, isDue bool) {
		if hasRun := slices.Contains(m.events, "run "+command); hasRun != isDue {
			w.fatalf("%s ran %q, but %s is due: %v", m.name, m.events, command, isDue)
		}
	}

	for _, name := range appNames() {
		old, had := from.apps[name]
		current, has := to.apps[name]
		expect("install-"+name, !had && has)
		expect("uninstall-"+name, had && !has)
		for _, key := range current.handles {
			if slices.Contains(old.handles, key) && !w.unsent[key] {
				expect("on-"+key+"-"+name, from.values[key] != to.values[key])
			}
		}
	}
}
