package agent

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/internal/testenv"
)

// A fact is something that a machine has: "/dir/", "/file", "/file: a line" or "/link -> target".

const (
	keyOne     = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f"
	keyTwo     = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4g"
	keyFound   = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4h"
	authorized = "/home/.ssh/authorized_keys"
	foundKey   = authorized + ": " + keyFound
	failing    = `, "owner": "nobody-here"`
	notChecked = `, "validate": ["false", "%s"]`
)

// variant is one way to describe a purpose, such as a release of a shop. An edit replaces it by another variant of its
// slot.
type variant struct {
	entries string   // of the list "resources"; BREAK stands for broken in the first one
	tree    []string // or else paths and contents of a tree
	file    string   // or else the path of a file
	adds    []string // facts; the last one shows that the variant works
	removes []string
	broken  string // attributes with which it fails
}

func entryOf(resourceType, name, attributes string) string {
	return fmt.Sprintf(`{"collection": %q, "name": %q, "attributes": {%s BREAK}}`, resourceType, name, attributes)
}

func iniVariant(file, section, key, value string, removes ...string) variant {
	attributes := fmt.Sprintf(`"path": %q, "section": %q, "key": %q, "value": %q`, file, section, key, value)
	adds := []string{file + ": [" + section + "]", file + ": " + key + "=" + value}
	return variant{entries: entryOf("ini", key, attributes), adds: adds, removes: removes, broken: notChecked}
}

func linkVariant(name, target string) variant {
	attributes := fmt.Sprintf(`"path": %q, "target": %q`, name, target)
	return variant{
		entries: entryOf("links", path.Base(name), attributes),
		adds:    []string{name + " -> " + target},
		broken:  failing,
	}
}

func archiveVariant(dir, version string) variant {
	attributes := fmt.Sprintf(`"path": %q, "source": "/var/shop-%s.tar"`, dir, version)
	v := variant{
		entries: entryOf("archives", "shop", attributes),
		adds:    []string{dir + "/run: " + version},
		broken:  `, "strip": 0` + failing,
	}

	if dir != "/opt/shop" {
		link := linkVariant("/opt/shop", path.Base(dir))
		v.entries = v.entries + "," + link.entries
		v.adds = append(v.adds, link.adds...)
	}

	return v
}

func lineVariant(name, file, line, match string, removes ...string) variant {
	attributes := fmt.Sprintf(`"path": %q, "line": %q, "match": %q`, file, line, match)
	return variant{
		entries: entryOf("lines", name, attributes),
		adds:    []string{file + ": " + line},
		removes: removes,
		broken:  notChecked,
	}
}

func keysVariant(name, key string) variant {
	return variant{
		entries: entryOf("sshkeys", name, `"user": "app", "keys": ["`+key+`"]`),
		adds:    []string{authorized + ": " + key},
	}
}

func hostsVariant(name, address string) variant {
	attributes := fmt.Sprintf(`"name": %q, "addresses": [%q]`, name, address)
	return variant{entries: entryOf("hosts", name, attributes), adds: []string{"/etc/hosts: " + address + "\t" + name}}
}

// slots returns the variants of each purpose. The first is the state in which an application begins.
func slots() map[string][]variant {
	blocked := func(place string) variant { // a file is in the way of this link
		return variant{
			entries: `{"collection": "links", "name": "x", "place": "` + place +
				`", "attributes": {"path": "/var/x", "target": "y"}}`,
		}
	}

	checkout := entryOf("git", "shop", `"path": "/opt/shop", "url": "REPOSITORY"`)
	return map[string][]variant{
		"failure": {{}, {}, {}, blocked("before-packages"), blocked("after-services")},
		"shop": {
			{},
			archiveVariant("/opt/shop-1", "1"),
			archiveVariant("/opt/shop-2", "2"),
			archiveVariant("/opt/shop-1", "2"),
			archiveVariant("/opt/shop", "1"),
			{entries: checkout, adds: []string{"/opt/shop/run: git"}, broken: failing},
		},
		"link": {
			{},
			linkVariant("/srv/a/l", "1"),
			linkVariant("/srv/a/l", "2"),
			linkVariant("/srv/b", "1"),
			linkVariant("/srv/a", "1"),
			iniVariant("/srv/b", "s", "l", "1"),
			iniVariant("/srv/a/l/conf", "s", "l", "1"),
		},
		"key": {{}, iniVariant("/etc/found.ini", "s", "k", "1", "/etc/found.ini: k=0"),
			iniVariant("/etc/found.ini", "s", "k", "${v}", "/etc/found.ini: k=0"),
			iniVariant("/etc/found.ini", "t", "m", "1"), iniVariant("/etc/app/new.ini", "s", "k", "1")},
		"other key": {
			{},
			iniVariant("/etc/found.ini", "t", "n", "1"),
			iniVariant("/etc/app/new.ini", "s", "n", "${v}"),
			iniVariant("/etc/app/new.ini", "t", "n", "2"),
		},
		"line": {
			{},
			lineVariant("a", "/etc/found", "x", ""),
			lineVariant("b", "/etc/found", "x", ""),
			lineVariant("a", "/etc/app/lines", "y", ""),
			lineVariant("a", "/etc/found", "port 1", "^port", "/etc/found: port 0"),

			lineVariant("a", "/etc/found", "port 2", "^port ", "/etc/found: port 0"),
		},
		"other line": {{}, lineVariant("c", "/etc/found", "z", ""), lineVariant("c", "/etc/app/lines", "z", "")},
		"host": {
			{},
			hostsVariant("db", "192.0.2.1"),
			hostsVariant("db", "192.0.2.2"),
			hostsVariant("sql", "192.0.2.1"),
		},
		"access": {{}, keysVariant("a", keyOne), keysVariant("a", keyTwo), keysVariant("b", keyOne)},
		"revoked": {
			{},
			{
				entries: entryOf("sshkeys", "gone", `"user": "app", "ensure": "absent", "keys": ["`+keyFound+`"]`),
				removes: []string{foundKey},
			},
		},
		"tree": {
			{tree: []string{"a", "1"}, adds: []string{"/www/a: 1"}}, {tree: []string{"a", "2"}, adds: []string{"/www/a: 2"}},
			{tree: []string{"d/b", "1"}, adds: []string{"/www/d/b: 1"}}, {tree: []string{"d", "1"}, adds: []string{"/www/d: 1"}},
		},
		"file": {
			{file: "/etc/app/a.conf", adds: []string{"/etc/app/a.conf: conf"}}, {
				file:   "/etc/b/c/a.conf",
				adds:   []string{"/etc/b/c/a.conf: conf"},
				broken: failing,
			},
			{file: "/etc/b", adds: []string{"/etc/b: conf"}, broken: failing},
			{
				file:    "/etc/found.conf",
				adds:    []string{"/etc/found.conf: conf"},
				removes: []string{"/etc/found.conf: old"},
				broken:  failing,
			},
		},
	}
}

// choice is the variant of a slot that an application has.
type choice struct {
	variant int
	broken  bool
}

// operation is a request of the user. The agent runs its changes at once, unless it is queued.
type operation struct {
	kind   string // edit, setting, risky, retry, dismiss, reapply, install (also uninstall), rename, or restart of the agent
	edits  map[string]choice
	queued bool
}

func (o operation) String() string {
	text := o.kind
	for _, slot := range slices.Sorted(maps.Keys(o.edits)) {
		c := o.edits[slot]
		v := slots()[slot][c.variant]
		text += fmt.Sprintf(" %s=%d (broken: %v) %s%s%v;", slot, c.variant, c.broken, v.entries, v.file, v.tree)
	}

	if o.queued {
		text += " [queued]"
	}

	return text
}

func randomOperations(seed uint64) (ops []operation) {
	r := rand.New(rand.NewPCG(seed, 0))
	all := slots()
	names := slices.Sorted(maps.Keys(all))
	r.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	names = append(names[:3], "failure") // few, so that the edits meet
	queues := r.IntN(3) == 0
	for range 24 {
		o := operation{kind: "edit", edits: map[string]choice{}, queued: queues && r.IntN(3) == 0}
		if n := r.IntN(24); n < 8 {
			o.kind = []string{"setting", "risky", "retry", "dismiss", "reapply", "install", "rename", "restart"}[n]
			o.edits = nil
		}

		for o.kind == "edit" && (len(o.edits) == 0 || r.IntN(3) == 0) {
			slot := names[r.IntN(len(names))]

			// They have requests of their own.
			alone := slot == "tree" || slot == "file"
			c := choice{variant: r.IntN(len(all[slot]))}
			c.broken = all[slot][c.variant].broken != "" && r.IntN(4) == 0
			if !alone || len(o.edits) == 0 {
				o.edits[slot] = c
			}

			if alone {
				break
			}
		}

		ops = append(ops, o)
	}

	return ops
}

// editModel says what a machine must have after each operation.
type editModel struct {
	*editRig
	original map[string]bool
	served   map[string]bool // slots of which a variant has worked, and that have been described since
	excused  bool            // the user has deleted a failed change, or sent an edit before the failure was known
	revoked  bool            // the key that was found has been revoked
	returns  bool            // an uninstall is on its way, which may bring it back
}

func (m *editModel) expand(facts []string) []string {
	facts = slices.Clone(facts)
	for i := range facts {
		facts[i] = strings.ReplaceAll(facts[i], "${v}", strconv.Itoa(m.setting))
	}

	return facts
}

// described returns the facts of a machine that has its description, and whether it can get it.
func (m *editModel) described() (facts map[string]bool, possible bool) {
	facts = maps.Clone(m.original)
	possible = true
	for slot, variants := range slots() {
		if !m.installed {
			break
		}

		c := m.choices[slot]
		v := variants[c.variant]
		possible = possible && !c.broken && (slot != "failure" || v.entries == "")
		for _, fact := range v.removes {
			delete(facts, fact)
		}

		for _, fact := range m.expand(v.adds) {
			name, _, isLine := strings.Cut(fact, ": ")
			facts[fact] = true
			if isLine {
				facts[name] = true
			}

			name, _, _ = strings.Cut(name, " -> ")
			for dir := path.Dir(name); dir != "/"; dir = path.Dir(dir) {
				facts[dir+"/"] = true
			}
		}
	}

	if m.revoked {
		delete(facts, foundKey)
	}

	return facts, possible
}

// works reports whether a machine has any variant of a slot.
func (m *editModel) works(slot string, facts map[string]bool) bool {
	if slot == "shop" {
		_, err := os.Stat(m.root + "/opt/shop/run")
		return err == nil
	}

	return slices.ContainsFunc(slots()[slot], func(v variant) bool {
		if len(v.adds) == 0 {
			return false
		}

		prefix, _, templated := strings.Cut(v.adds[len(v.adds)-1], "${v}")
		return facts[prefix] || (templated && slices.ContainsFunc(slices.Collect(maps.Keys(facts)), func(f string) bool {
			return strings.HasPrefix(f, prefix)
		}))
	})
}

// step makes an operation and compares the machine with the model.
func (m *editModel) step(o operation) error {
	sent := m.request(o)
	m.excused = m.excused || o.queued || o.kind == "dismiss"
	m.returns = m.returns || !m.installed
	for slot, variants := range slots() {
		if !m.installed || len(variants[m.choices[slot].variant].adds) == 0 {
			delete(m.served, slot)
		}
	}

	if o.queued {
		return nil
	}

	m.work()
	facts := m.facts()
	status := m.status()
	if m.revoked && facts[foundKey] && !m.returns {
		return fmt.Errorf("a revoked key is authorized again")
	}

	m.revoked = !facts[foundKey]
	m.returns = false
	for slot, variants := range slots() {
		works := m.works(slot, facts)
		if m.served[slot] && !works {
			return fmt.Errorf("the %s was removed before its successor works; the host is %s", slot, status)
		}

		m.served[slot] = works && m.installed && len(variants[m.choices[slot].variant].adds) > 0
	}

	want, possible := m.described()
	complete := sent && (!m.installed || (possible && (o.kind == "reapply" || (!m.excused && o.kind != "retry"))))
	if status == coretest.InSync {
		m.excused = false
	} else if !complete {
		return nil
	}

	if !maps.Equal(facts, want) {
		return fmt.Errorf("the machine lacks %q, and has %q too; the host is %s",
			without(want, facts), without(facts, want), status)
	}

	if status != coretest.InSync {
		return fmt.Errorf("the machine has its description, but the host is %s", status)
	}

	return nil
}

func without(a, b map[string]bool) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(a)), func(fact string) bool { return b[fact] })
}

// play installs an application, makes the operations, and uninstalls it. It returns the first difference from the
// model.
func play(t *testing.T, ops []operation) (log string, err error) {
	withEditRig(t, func(r *editRig) {
		m := &editModel{editRig: r, original: r.facts(), served: map[string]bool{}}
		for _, o := range slices.Concat([]operation{{kind: "install"}}, ops) {
			if err == nil {
				err = m.step(o)
			}
		}

		if err == nil && m.installed {
			err = m.step(operation{kind: "install"})
		}

		log = r.log.String()
	})

	return log, err
}

// shrink returns a sequence that still fails, and does not without any one of its operations or edits.
func shrink(t *testing.T, ops []operation) []operation {
	for i, o := range slices.Backward(ops) {
		simpler := [][]operation{slices.Concat(ops[:i], ops[i+1:])}
		if i > 0 { // an uninstall and an install, for instance
			simpler = append(simpler, slices.Concat(ops[:i-1], ops[i+1:]))
		}

		for _, slot := range slices.Sorted(maps.Keys(o.edits)) {
			fewer := operation{o.kind, maps.Clone(o.edits), o.queued}
			delete(fewer.edits, slot)
			if len(fewer.edits) > 0 {
				simpler = append(simpler, slices.Concat(ops[:i], []operation{fewer}, ops[i+1:]))
			}
		}

		for _, candidate := range simpler {
			if _, err := play(t, candidate); err != nil {
				return shrinkAgain(t, candidate, min(i, len(candidate)))
			}
		}
	}

	return ops
}

// shrinkAgain first cuts off what follows the operation that was simplified, if the failure does not need it.
func shrinkAgain(t *testing.T, ops []operation, at int) []operation {
	for _, length := range []int{at / 2, at} {
		if _, err := play(t, ops[:length]); err != nil {
			return shrink(t, ops[:length])
		}
	}

	return shrink(t, ops)
}

// MUSTER_EDIT_SEEDS=FIRST-LAST tries other seeds. MUSTER_LONG continues with the following seeds for that duration.
func TestRandomEditsKeepWhatTheyReplaceAndLeaveNothingBehind(t *testing.T) {
	t.Parallel()
	first := uint64(1)
	last := testenv.Seeds(12)
	if seeds := os.Getenv("MUSTER_EDIT_SEEDS"); seeds != "" {
		if _, err := fmt.Sscanf(seeds, "%d-%d", &first, &last); err != nil {
			t.Fatalf("MUSTER_EDIT_SEEDS must be FIRST-LAST: %v", err)
		}
	}

	end := time.Now().Add(testenv.Long(t))
	for seed := first; seed <= last || time.Now().Before(end); seed++ {
		ops := randomOperations(seed)
		if _, err := play(t, ops); err == nil {
			continue
		}

		ops = shrink(t, ops)
		log, err := play(t, ops)
		var text strings.Builder
		for _, o := range ops {
			fmt.Fprintln(&text, o)
		}

		t.Fatalf("seed %d: %v\nbetween an install and an uninstall:\n%sthe changes:\n%s", seed, err, &text, log)
	}
}
