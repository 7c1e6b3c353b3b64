//go:build lab

package playbooks_test

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/directories"
	"github.com/muster-hq/muster/agent/resource/files"
	"github.com/muster-hq/muster/agent/resource/links"
	"github.com/muster-hq/muster/agent/resource/packages"
	"github.com/muster-hq/muster/agent/resource/playbooks"
	"github.com/muster-hq/muster/agent/resource/services"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/test/lab/guest"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == playbooks.SupervisorCommand {
		if playbooks.Supervise(context.Background(), os.Stdin, os.Stdout) != nil {
			os.Exit(1)
		}

		return
	}

	os.Exit(m.Run())
}

const id = "site#project"

// project is an Ansible project that the real ansible-playbook runs on this machine. Its tasks stay below dir, which
// they know as the variable d. MUSTER_TEST_ANSIBLE may name another version of the program.
type project struct {
	*playbooks.Type
	t          *testing.T
	dir        string
	files      map[string]string // of the tree; content that starts with "-> " is a link
	attributes map[string]any
	contents   sync.Map
	together   int // hosts in the rollout
}

// newProject returns a project whose playbook runs the role demo with the given tasks.
func newProject(t *testing.T, tasks string) *project {
	t.Helper()
	if program, _ := sys.FindProgram("ansible-playbook"); program == "" || os.Geteuid() != 0 {
		guest.Skip(t, "install ansible-core, and run as root")
	}

	t.Parallel()
	dir, err := os.MkdirTemp("/var/lib", "muster-test-") // the agent refuses a tree below /tmp
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	p := &project{t: t, dir: dir, together: 1}
	p.files = map[string]string{
		"site.yml":                  "[{hosts: web, gather_facts: false, roles: [demo]}]",
		"hosts":                     "[web]\nweb1 ansible_host=192.0.2.1 ansible_connection=ssh\n[db]\ndb1\n",
		"group_vars/web.yml":        "d: " + dir + "\ngreeting: 'hello {{ groups.db[0] }}'",
		"group_vars/all/python.yml": "ansible_python_interpreter: /usr/bin/python3",
		"library/run_always.py":     alwaysModule,
		"roles/demo/tasks/main.yml": tasks,
	}

	p.attributes = map[string]any{
		"tree":      "project",
		"playbook":  "site.yml",
		"inventory": "hosts",
		"host":      "web1",
		"directory": dir + "/tree",
	}

	p.restart()
	return p
}

func (p *project) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

// restart replaces the collection, as a restart of the agent does.
func (p *project) restart() {
	m, err := sys.New(sys.Options{})
	p.must(err)
	p.Type = playbooks.New(m, playbooks.Options{
		State:     p.dir + "/state",
		Program:   os.Getenv("MUSTER_TEST_ANSIBLE"),
		EditDelay: time.Millisecond,
		Contents: func(digest string) ([]byte, error) {
			content, ok := p.contents.Load(digest)
			if !ok {
				return nil, os.ErrNotExist
			}

			return content.([]byte), nil
		},
		Types: resource.Set{
			"files":       files.New(m, files.Options{}),
			"directories": directories.New(m, directories.Options{}),
			"links":       links.New(m),
			"packages":    packages.New(m, packages.Options{}),
			"services":    services.New(m, services.Options{}),
		},
	})
}

func (p *project) store(content []byte) string {
	digest := fmt.Sprintf("%x", sha256.Sum256(content))
	p.contents.Store(digest, content)
	return digest
}

// want returns the desired state as the agent receives it.
func (p *project) want() json.RawMessage {
	entries := map[string]resourcetype.TreeEntry{}
	for name, content := range p.files {
		entry := resourcetype.TreeEntry{Path: name, Mode: 0o644}
		if target, isLink := strings.CutPrefix(content, "-> "); isLink {
			entry.Link = target
		} else {
			entry.Digest = p.store([]byte(content))
		}

		entries[name] = entry
		for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
			entries[dir] = resourcetype.TreeEntry{Path: dir, Mode: 0o755}
		}
	}

	manifest, _ := json.Marshal(slices.SortedFunc(maps.Values(entries), func(a, b resourcetype.TreeEntry) int {
		return cmp.Compare(a.Path, b.Path)
	}))

	attributes := maps.Clone(p.attributes)
	attributes["digest"] = p.store(manifest)
	want, _ := json.Marshal(attributes)
	return want
}

func (p *project) tryApply() (resource.Diff, error) {
	return resource.Apply(resource.WithConcurrency(p.t.Context(), p.together), p.Type, id, p.want())
}

// apply runs the playbook, and returns its summary.
func (p *project) apply() string {
	p.t.Helper()
	d, err := p.tryApply()
	p.must(err)
	return d.Summary
}

// applyFails returns the error of a run that must fail.
func (p *project) applyFails() string {
	p.t.Helper()
	_, err := p.tryApply()
	if err == nil {
		p.t.Fatal("the run succeeded")
	}

	return err.Error()
}

// driftOf returns what the agent would report for a desired state, or "".
func (p *project) driftOf(want json.RawMessage) string {
	d, err := resource.Check(context.Background(), p.Type, id, want)
	if err != nil {
		return "cannot be checked: " + err.Error()
	}

	text, _ := d.Observed[resourcetype.Differs].(string)
	return strings.ReplaceAll(text, p.dir, "")
}

func (p *project) expectDrift(want string) {
	p.t.Helper()
	if got := p.driftOf(p.want()); got != want {
		p.t.Errorf("the drift is\n%s\nwant\n%s", got, want)
	}
}

// watch does what the agent does until the test ends: it checks the playbook after each event. The returned function
// waits until the last report contains a string, or is empty for "".
func (p *project) watch() (waitFor func(text string)) {
	var mu sync.Mutex
	want := p.want()
	last := p.driftOf(want)
	var wg sync.WaitGroup
	p.t.Cleanup(wg.Wait)
	check := func(string) {
		mu.Lock()
		defer mu.Unlock()
		last = p.driftOf(want)
	}

	wg.Go(func() {
		if err := p.Watch(p.t.Context(), []string{id}, check); err != nil {
			p.t.Error(err)
		}
	})

	return func(text string) {
		p.t.Helper()
		p.wait(fmt.Sprintf("the drift %q", text), func() error {
			check(id) // the agent also checks by timer
			mu.Lock()
			defer mu.Unlock()
			if !strings.Contains(last, text) || (text == "" && last != "") {
				return fmt.Errorf("it is %q", last)
			}

			return nil
		})
	}
}

func (p *project) wait(what string, check func() error) {
	p.t.Helper()
	p.must(poll.Wait(p.t.Context(), what, 2*time.Minute, func(context.Context) (bool, error) { return true, check() }))
}

// state returns the result of Read as JSON.
func (p *project) state() string {
	state, err := p.Read(p.t.Context(), id)
	p.must(err)
	text, _ := json.Marshal(state)
	return string(text)
}

func (p *project) write(name, text string) {
	p.t.Helper()
	p.must(os.WriteFile(filepath.Join(p.dir, name), []byte(text), 0o644))
}

// read returns the content of a file, or "missing".
func (p *project) read(name string) string {
	content, err := os.ReadFile(filepath.Join(p.dir, name))
	if err != nil {
		return "missing"
	}

	return string(content)
}

func (p *project) expectFile(name, want string) {
	p.t.Helper()
	if got := p.read(name); got != want {
		p.t.Errorf("%s has %q, want %q", name, got, want)
	}
}

func (p *project) contains(text string, parts ...string) {
	p.t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			p.t.Errorf("%q is missing in:\n%s", part, text)
		}
	}
}

// alwaysModule runs a shell script, even with --check.
const alwaysModule = `#!/usr/bin/python
from ansible.module_utils.basic import AnsibleModule
m = AnsibleModule({"script": {}}, supports_check_mode=True)
m.run_command(["sh", "-c", m.params["script"]], check_rc=True)
m.exit_json()
`

// countRuns is a task that adds a line to the file runs whenever Ansible starts, even with --check.
const countRuns = `
- {run_always: {script: "echo run >>{{ d }}/runs"}, check_mode: false, changed_when: false, register: count}`

func (p *project) runs() int { return strings.Count(p.read("runs"), "\n") }

// waitForRuns waits until Ansible has started n times.
func (p *project) waitForRuns(n int) {
	p.t.Helper()
	p.wait(fmt.Sprint(n, " runs"), func() error {
		if p.runs() < n {
			return fmt.Errorf("there were %d", p.runs())
		}

		return nil
	})
}
