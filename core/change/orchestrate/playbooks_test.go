package orchestrate_test

import (
	"io/fs"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/state"
)

// withPlaybook returns an application whose playbook has the given additional attributes.
func withPlaybook(attributes string) string {
	return `{"format":2,"name":"legacy","trees":[{"name":"t","path":"/var/lib/legacy"}],
		"resources":[{"collection":"playbooks","name":"site","attributes":{"tree":"t","playbook":"site.yml"` + attributes + `}}]}`
}

func expectParts(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing in:\n%s", part, text)
		}
	}
}

func TestPlaybookAndItsTreeAreOneResourceThatRunsWhenEitherChanges(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	id := w.App(withPlaybook(""))
	w.Do(w.PutTree(id, "site.yml", "[]", "roles/a/templates/conf", "1\n"))
	h := w.Host("h1", "legacy")

	edit := w.PutTree(id, "site.yml", "[]", "roles/a/templates/conf", "2\n", "new", "")
	task := w.DryRun(edit).Hosts[0].Changes[0].Tasks[0]
	expectParts(t, task.Diff+task.Note, "-1\n+2\n", "tree t: changed new, roles/a/templates/conf")

	newVariable := patchApplication(w, id, withPlaybook(`,"vars":{"a":1,"b":"{{ c }}"}`))
	expectParts(t, w.DryRun(newVariable).Hosts[0].Changes[0].Tasks[0].Diff, "+  a: 1\n+  b: \"{{ c }}\"\n")

	removal := patchApplication(w, id, `{"trees":[],"resources":[]}`)
	expectParts(t, w.DryRun(removal).Hosts[0].Changes[0].Tasks[0].Note, "everything that the roles did stays")

	w.Do(edit)
	w.ExpectJSON(w.Change(h).Tasks[0].Want, `"directory":"/var/lib/legacy"`, `"host":"h1"`)
	w.Finish(h)
	for i, step := range []struct {
		write coretest.Write
		want  string
	}{{edit, ""}, {newVariable, "site#t"}, {removal, "-site#t"}} {
		w.Do(step.write)
		if got := w.TakeResources(h); got != step.want {
			t.Errorf("write %d: got %q, want %q", i, got, step.want)
		}
	}
}

func TestPlanWarnsOfWhatNeedsAController(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	id := w.App(withPlaybook(`,"observe":true`))
	w.Do(w.PutTree(id, "other.yml", ""))
	h := w.Host("h1")
	if failure := w.DryRun(w.Install(h, "legacy")).Hosts[0].Changes[0].Tasks[0].Error; !strings.Contains(failure, "no playbook site.yml") {
		t.Errorf("without the playbook's file, the error is %q", failure)
	}

	w.Do(w.PutTree(id,
		"site.yml", "- hosts: all\n  roles: [web]\n",
		"other.yml", "- hosts: all\n  run_once: true\n  roles: [unused]\n",
		"roles/unused/tasks/main.yml", "- run_once: true\n",
		"roles/web/meta/main.yml", "dependencies: [acme.base.common]\n",
		"roles/web/templates/conf.j2", "{{ hostvars[inventory_hostname].a }}\n{{ hostvars['db1'].b }}\n",
		"roles/web/tasks/main.yml", "- name: Probe\n  check_mode: no\n  # run_once: true\n  run_once: false\n  delegate_to: db1\n",
		"collections/ansible_collections/acme/base/roles/common/tasks/main.yml", "- run_once: yes\n  delegate_to: localhost\n",
	))

	const common = "collections/ansible_collections/acme/base/roles/common/tasks/main.yml"
	got := strings.Join(w.DryRun(w.Install(h, "legacy")).Hosts[0].Changes[0].Warnings, "\n") + "\n"
	expectParts(t, got,
		"run_once will run on every host: "+common+":1\n",
		"localhost will run on every host: "+common+":2\n",
		"another host will fail: roles/web/tasks/main.yml:5\n",
		"no facts of other hosts: roles/web/templates/conf.j2:2\n",
		"only observes: roles/web/tasks/main.yml:2 (Probe)\n")
}

func TestPlanFindsTasksInBracesAndBehindLinks(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	id := w.App(withPlaybook(`,"observe":true`))
	tree, err := filetree.Read(fstest.MapFS{
		"site.yml":  {Data: []byte("- hosts: all\n  roles: [web]\n")},
		"roles/web": {Mode: fs.ModeSymlink, Data: []byte("../vendor/httpd")},
		"vendor/httpd/tasks/main.yml": {Data: []byte(`- name: Harmless
  debug: {msg: "uses check_mode: false"}
  delegate_to: "{{ inventory_hostname }}"
- {shell: reboot, "check_mode": false, run_once: true}
- user: {password: "{{ lookup('password', 'credentials/web') }}"}
`)},
	}, ".")
	w.Must(err)
	w.Do(func(tx *state.Tx) error { return orchestrate.PutTree(tx, w.Org, id, "t", tree) })

	warnings := w.DryRun(w.Install(w.Host("h1"), "legacy")).Hosts[0].Changes[0].Warnings
	got := strings.Join(warnings, "\n") + "\n"
	expectParts(t, got,
		"only observes: vendor/httpd/tasks/main.yml:4\n",
		"run_once will run on every host: vendor/httpd/tasks/main.yml:4\n",
		"unless its file is in the tree: vendor/httpd/tasks/main.yml:5\n")
	if strings.Contains(got, "another host") {
		t.Errorf("a task that stays on its host has a warning:\n%s", got)
	}
}

func TestOnlyTheTreeOfAPlaybookHasLinksAndItHasNoOptions(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	id := w.App(withPlaybook(""))
	tree, err := filetree.Read(fstest.MapFS{"link": {Mode: fs.ModeSymlink, Data: []byte("site.yml")}}, ".")
	w.Must(err)
	w.Do(func(tx *state.Tx) error { return orchestrate.PutTree(tx, w.Org, id, "t", tree) })
	for patch, want := range map[string]string{
		`{"resources":[]}`: `"link" is a symbolic link`,
		`{"trees":[]}`:     `names the tree "t"`,
		`{"trees":[{"name":"t","path":"/a","owner":"www"}]}`:                                "only root can read it",
		`{"handlers":[{"on":["deploy"],"do":[{"action":"update","resource":"tree://t"}]}]}`: "belongs to a playbook",
		withPlaybook(`,"roles":["web"]`):                                                    "but not both",
		withPlaybook(`,"host":"all:!web1"`):                                                 "host must be one name",
		withPlaybook(`,"vars":{"ports":[{"{{ lookup('pipe', 'id') }}":1}]}`):                "a key in vars",
	} {
		w.Refused(model.Invalid, want, patchApplication(w, id, patch))
	}
}
