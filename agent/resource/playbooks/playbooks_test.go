//go:build lab

package playbooks_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/internal/resourcetype"
)

func TestWhatTasksNamedIsWatchedWithoutAnsible(t *testing.T) {
	p := newProject(t, countRuns+`
- {name: Configure, template: {src: conf.j2, dest: "{{ d }}/conf"}}
- {name: Hide, copy: {content: "key\n", dest: "{{ d }}/{{ item }}"}, loop: [hidden], no_log: true}
- {name: Make data, file: {path: "{{ d }}/data", state: directory, mode: "750"}}
- {name: Link, file: {src: conf, dest: "{{ d }}/link", state: link}}
- {name: Disable, file: {path: "{{ d }}/default", state: absent}}
- {name: Start log, file: {path: "{{ d }}/log", state: touch}}
- {name: Seed, copy: {content: seed, dest: "{{ d }}/seed", force: false}}
- {name: Fetch, file: {path: "{{ d }}/temporary", state: touch}}
- {name: Clean, file: {path: "{{ d }}/temporary", state: absent}}
- {name: Migrate, command: "true"}`)
	p.files["shared/conf.j2"] = "{{ greeting }}\n"
	p.files["roles/demo/templates"] = "-> ../../shared"
	p.contains(p.apply(), "7 watched, 1 checked periodically, 1 always changing, 1 not checked")
	p.contains(p.state(), `"notChecked":{"count":1,"tasks":["demo : Migrate"]}`)
	p.expectFile("conf", "hello db1\n")

	p.restart()
	for _, name := range []string{"log", "seed", "temporary", "data/new"} {
		p.write(name, "somebody else's")
	}

	p.expectDrift("")
	p.write("conf", "hello db1\nedited\n")
	p.write("hidden", "another key\n")
	p.write("default", "")
	p.must(os.Chmod(p.dir+"/data", 0o777))
	p.must(os.Remove(p.dir + "/link"))
	drift := `/conf: content differs (+1 −0); role demo, task "Configure" | ` +
		`/hidden: content differs; role demo, task "Hide" | ` +
		`/data: mode 0777 instead of 0750; role demo, task "Make data" | ` +
		`/link: missing; role demo, task "Link" | ` +
		`/default: it exists, but should not; role demo, task "Disable"`
	p.expectDrift(drift)
	p.contains(p.state(), `\n+edited\n`)
	if p.runs() != 2 || strings.Contains(p.state(), "another key") {
		t.Errorf("Ansible ran %d times, want a run and its check; the state is %s", p.runs(), p.state())
	}

	// A failed run keeps the old list.
	good := p.want()
	tasks := p.files["roles/demo/tasks/main.yml"]
	p.files["roles/demo/tasks/main.yml"] = "- {name: Refuse, fail: {msg: not today}}"
	p.contains(p.applyFails(), `role demo, task "Refuse" (roles/demo/tasks/main.yml:1) failed: not today`)
	if got := p.driftOf(good); got != drift {
		t.Errorf("after a failed run, the drift is %s", got)
	}

	p.files["roles/demo/tasks/main.yml"] = tasks
	p.apply()
	p.expectDrift("")
}

func TestOnlyTheOwnLinesOfAnEditedFileAreDrift(t *testing.T) {
	p := newProject(t, countRuns+`
- {name: Set port, lineinfile: {path: "{{ d }}/conf", regexp: ^port, line: port 22}}`)
	p.attributes["interval"] = 0
	p.write("conf", "port 1\n")
	p.contains(p.apply(), "1 watched")
	waitFor := p.watch()

	p.write("conf", "port 22\nforeign\n")
	waitFor("")
	p.waitForRuns(3)
	waitFor("")

	p.write("conf", "port 23\nforeign\n")
	waitFor(`/conf: content differs (+1 −1); role demo, task "Set port"`)
	p.contains(p.state(), `-port 22\n+port 23\n foreign`)

	p.write("conf", "port 22\n")
	waitFor("")
}

func TestEditDuringTheFirstCheckIsDrift(t *testing.T) {
	p := newProject(t, `
- {run_always: {script: "echo port 666 >{{ d }}/conf"}, when: ansible_check_mode}
- {name: Set port, lineinfile: {path: "{{ d }}/conf", regexp: ^port, line: port 22, create: true}}`)
	p.apply()
	p.expectDrift(`/conf: content differs (+1 −1); role demo, task "Set port"`)
}

// databaseModule manages a "database", which is a file that the agent cannot know about.
const databaseModule = `#!/usr/bin/python
import os
from ansible.module_utils.basic import AnsibleModule
m = AnsibleModule({"name": {}, "password": {"no_log": False}}, supports_check_mode=True)
if os.path.exists(m.params["name"] + ".down"):
    m.fail_json(msg="no connection with %s" % m.params["password"])
missing = not os.path.exists(m.params["name"])
if missing and not m.check_mode:
    open(m.params["name"], "w").close()
m.exit_json(changed=missing)
`

func TestPeriodicCheckCoversOtherModules(t *testing.T) {
	p := newProject(t, countRuns+`
- {name: Create shop, database: {name: "{{ d }}/shop"}}
- {name: Quiet, database: {name: "{{ d }}/quiet"}, changed_when: false}
- {name: Always, database: {name: "{{ d }}/other"}, changed_when: true, notify: again}
- {name: Stamp, database: {name: "{{ d }}/{{ 1000000000 | random }}"}, notify: again}`)
	p.files["library/database.py"] = databaseModule
	p.files["roles/demo/handlers/main.yml"] = `[{name: again, database: {name: "{{ d }}/{{ 1000000000 | random }}"}}]`
	p.attributes["interval"] = 1
	p.apply()
	p.contains(p.state(), `"periodic":{"count":1,"tasks":["demo : Create shop"]}`, `"demo : Always"`, `"demo : Stamp"`)

	waitFor := p.watch()
	p.waitForRuns(4) // so one periodic check has ended
	p.expectDrift("")
	p.must(os.Remove(p.dir + "/shop"))
	waitFor(`the module database would change something; role demo, task "Create shop"`)
	p.expectFile("shop", "missing")

	p.write("shop.down", "")
	waitFor(`cannot be checked: playbook site#project: the run with --check failed: role demo, task "Create shop"`)
}

func TestHostMustBeInTheInventoryAndInAPlay(t *testing.T) {
	p := newProject(t, `- {file: {path: "{{ d }}/here", state: touch}}`)

	// Ansible would run the group's plays, without its variables.
	p.attributes["vars"] = map[string]any{"d": p.dir}
	p.attributes["host"] = "web"
	p.contains(p.applyFails(), "web is also the name of a group")

	p.attributes["host"] = "db1"
	p.contains(p.applyFails(), "no play matches the host db1")

	// The play for all hosts would run with the defaults.
	p.files["site.yml"] = "[{hosts: all, gather_facts: false, roles: [demo]}]"
	p.attributes["host"] = "web1.example.org"
	p.contains(p.applyFails(), "does not list web1.example.org", "perhaps to web1")
	p.attributes["inventory"] = nil
	p.contains(p.applyFails(), "has group_vars/web.yml, but the playbook names no inventory")
	p.files["ansible.cfg"] = "[defaults]\ninventory = ignored/hosts\n"
	p.contains(p.applyFails(), "the inventory ignored/hosts is not in the tree")
	delete(p.files, "ansible.cfg")
	p.files["deploy/ansible.cfg"] = ""
	p.files["deploy/site.yml"] = p.files["site.yml"]
	p.attributes["playbook"] = "deploy/site.yml"
	p.contains(p.applyFails(), "would not read deploy/ansible.cfg")
	p.expectFile("here", "missing")

	p.attributes["playbook"] = "site.yml"
	p.attributes["inventory"] = "hosts"
	p.attributes["host"] = "web1"

	// Facts are gathered whatever the tags are.
	p.files["site.yml"] = "[{hosts: all, gather_subset: ['!all', '!min'], roles: [demo]}]"
	p.attributes["tags"] = []string{"misspelled"}
	p.contains(p.applyFails(), "no task has the tags")
}

func TestRetryRunsTheHandlersThatAFailureSkipped(t *testing.T) {
	p := newProject(t, `
- {copy: {content: a, dest: "{{ d }}/first"}, notify: first}
- meta: flush_handlers
- {copy: {content: a, dest: "{{ d }}/second"}, notify: second}
- {fail: {}, when: broken}`)
	p.files["roles/demo/handlers/main.yml"] = `
- {name: first, shell: "echo first >>{{ d }}/handled"}
- {name: second, shell: "echo second >>{{ d }}/handled"}`
	p.attributes["interval"] = 0
	p.attributes["vars"] = map[string]any{"broken": true}
	p.applyFails()
	p.expectFile("handled", "first\n")

	p.restart()
	p.attributes["vars"] = map[string]any{"broken": false}
	p.apply()
	p.contains(p.apply(), "0 changed")
	p.expectFile("handled", "first\nsecond\n")
}

func TestVariablesAreDataAndSecretsStayHidden(t *testing.T) {
	const secret = "correct-horse"
	p := newProject(t, `
- copy: {content: "{{ code }} {{ nested.list[0] }} {{ digits | type_debug != 'int' }} {{ big + 1 }}", dest: "{{ d }}/data"}
- copy: {content: "port 1\nrequirepass {{ password }}\n", dest: "{{ d }}/conf"}
- {database: {name: "{{ d }}/shop", password: "{{ item }}"}, loop: ["{{ password }}"]}
- {shell: "cat /proc/[0-9]*/cmdline /proc/[0-9]*/environ >{{ d }}/processes || true"}`)
	p.files["library/database.py"] = databaseModule
	p.files["ansible.cfg"] = "[defaults]\nlog_path = " + p.dir + "/ansible.log\nvault_password_file = .vault_pass\n"
	p.attributes["interval"] = 0
	p.attributes[resourcetype.SecretsMember] = resourcetype.Secrets{
		Attributes: []string{"vars"},
		Listed:     []string{"vars"},
		Texts:      []string{secret},
	}

	p.attributes["vars"] = map[string]any{
		"code":     "{{ lookup('pipe', 'id') }}",
		"nested":   map[string]any{"list": []string{"{{ 1 + 1 }}"}},
		"digits":   "12",
		"big":      int64(1 << 60),
		"password": secret,
	}

	shown := p.apply()
	p.expectFile("data", "{{ lookup('pipe', 'id') }} {{ 1 + 1 }} True 1152921504606846977")
	p.write("conf", "port 2\nrequirepass "+secret+"\n")
	p.contains(p.state(), `-port 1\n+port 2\n requirepass ***`)
	shown += p.state()

	p.write("shop.down", "")
	failure := p.applyFails()
	p.contains(failure, "no connection with ***")

	stored, _ := exec.Command("grep", "-rl", secret, p.dir).Output()
	if strings.Contains(shown+failure, secret) || string(stored) != p.dir+"/conf\n" {
		t.Errorf("the secret is in these files:\n%s\nor in this output:\n%s", stored, shown+failure)
	}
}

func TestObservingPlaybookChangesNothing(t *testing.T) {
	p := newProject(t, countRuns+`
- {name: Same, copy: {content: "a\n", dest: "{{ d }}/same"}}
- {name: Other, copy: {content: "a\n", dest: "{{ d }}/other"}}
- {name: Log, file: {path: "{{ d }}/log", state: touch}}
- {name: Install, apt: {name: dpkg}}
- {name: Migrate, command: "touch {{ d }}/migrated"}`)
	p.attributes["observe"] = true
	p.write("same", "a\n")
	p.write("other", "b\n")
	p.write("log", "")
	p.contains(p.apply(), "0 changed; 4 watched", "1 not checked")

	const other = `/other: content differs (+1 −1); role demo, task "Other"`
	p.expectDrift(other)
	p.write("same", "c\n")
	p.expectDrift(`/same: content differs (+1 −1); role demo, task "Same" | ` + other)
	p.expectFile("runs", "run\n")
	p.expectFile("migrated", "missing")
	p.contains(fmt.Sprint(p.CheckCorrection(t.Context(), id, nil, resource.Original{}, nil)), "only observes")

	// The team's controller deploys.
	waitFor := p.watch()
	p.write("same", "a\n")
	p.write("other", "a\n")
	waitFor("")
}

func TestCheckContinuesAfterAFailureAndReportsIt(t *testing.T) {
	p := newProject(t, `
- {name: First, copy: {content: a, dest: "{{ d }}/first"}}
- {name: Second, fail: {msg: no license}}
- {name: Third, copy: {content: a, dest: "{{ d }}/third"}}`)
	p.attributes["observe"] = true
	p.apply()
	p.contains(p.driftOf(p.want()), "/first: missing", `--check failed: role demo, task "Second"`, "/third: missing")
}

func TestTaskThatFailsOnlyInACheckIsNotChecked(t *testing.T) {
	p := newProject(t, `
- {command: "echo [7]", register: list}
- {name: Parse, copy: {content: "{{ (list.stdout | from_json)[0] }}", dest: "{{ d }}/parsed"}}
- {name: Parse again, database: {name: "{{ d }}/{{ (list.stdout | from_json)[0] }}"}}
- {name: Later, database: {name: "{{ d }}/shop"}}
- {shell: "echo once >>{{ d }}/effects", check_mode: false}
- include_tasks: "{{ (list.stdout | from_json)[0] }}.yml"`)
	p.files["library/database.py"] = databaseModule
	p.files["roles/demo/tasks/7.yml"] = "- debug:"
	p.apply()
	p.expectDrift("")
	p.expectFile("effects", "once\n")
	p.contains(p.state(), `"periodic":{"count":1,"tasks":["demo : Later"]}`, `"demo : Parse again"`)
}

func TestProbeRunsInACheckOnlyIfThePlaybookObserves(t *testing.T) {
	p := newProject(t, `
- {shell: "echo ran | tee -a {{ d }}/effects", register: probe, changed_when: false, check_mode: false}
- {name: Note, lineinfile: {path: "{{ d }}/conf", line: a, create: true}, when: probe.stdout == "ran"}`)
	p.apply()
	p.expectFile("effects", "ran\n")
	p.expectDrift("")
	p.contains(p.state(), `"notChecked":{"count":1,"tasks":["demo : Note"]}`)

	p.attributes["observe"] = true
	p.contains(p.apply(), "1 watched")
	p.expectFile("effects", "ran\nran\n")
}

func TestPathsOfSkippedTasksStayWatched(t *testing.T) {
	p := newProject(t, `
- {copy: {content: a, dest: "{{ d }}/installed"}, register: install, notify: greet}
- {name: Log in, copy: {content: "a\n", dest: "{{ d }}/login"}, when: install.changed}
- {file: {path: "{{ d }}/login", mode: "644"}}
- {include_tasks: seed.yml, when: install.changed}
- {name: Lock, copy: {content: a, dest: "{{ d }}/lock"}, when: install.changed}
- {shell: "rm {{ d }}/lock", when: not install.changed}`)
	p.files["roles/demo/tasks/seed.yml"] = `[{name: Seed, copy: {content: a, dest: "{{ d }}/seed"}}]`
	p.files["roles/demo/handlers/main.yml"] = `[{name: greet, copy: {content: a, dest: "{{ d }}/greeting"}}]`
	p.attributes["interval"] = 0
	p.apply()
	p.write("login", "edited\n")

	p.files["roles/demo/tasks/main.yml"] = "# Every line moves." + p.files["roles/demo/tasks/main.yml"]
	p.apply()
	p.expectDrift(`/login: content differs (+1 −1); role demo, task "Log in", which the playbook now skips: ` +
		"restore the path by hand, or waive the drift")

	p.write("login", "a\n")
	p.expectDrift("")
	p.write("seed", "")
	p.write("greeting", "")
	p.contains(p.driftOf(p.want()), "/seed: content differs", "/greeting: content differs")

	p.files["roles/demo/tasks/main.yml"] = "- debug:"
	delete(p.files, "roles/demo/handlers/main.yml")
	p.apply()
	p.expectDrift("")
}

func TestTimeoutStopsEveryProcessOfARun(t *testing.T) {
	p := newProject(t, `- shell: "setsid sleep 600 & echo $! >{{ d }}/pid; wait"`)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	// The end of the context takes the same path as the timeout, and doesn't depend on the speed of this machine.
	result := make(chan error)
	go func() {
		_, err := resource.Apply(ctx, p.Type, id, p.want())
		result <- err
	}()

	p.wait("the task", func() error {
		_, err := strconv.Atoi(strings.TrimSpace(p.read("pid")))
		return err
	})

	cancel()
	err := <-result
	if _, statErr := os.Stat("/proc/" + strings.TrimSpace(p.read("pid"))); err == nil || statErr == nil {
		t.Errorf("the run ended with %v, and its process with %v", err, statErr)
	}

	p.attributes["timeout"] = 1
	p.contains(p.applyFails(), "longer than its timeout of 1s")
}

func TestTreeIsPrivateRestoredAndRemoved(t *testing.T) {
	p := newProject(t, `
- {copy: {content: "{{ greeting }} {{ group_names | join(' ') }}", dest: "{{ d }}/out"}, tags: [a]}
- {fail: {}, tags: [b]}`)
	p.files["ansible.cfg"] = "[defaults]\ninventory = ./hosts\ngathering = explicit\n"
	p.files["old"] = ""
	p.attributes["playbook"] = nil
	p.attributes["inventory"] = nil
	p.attributes["roles"] = []string{"demo"}
	p.attributes["groups"] = []string{"canary"}
	p.attributes["skipTags"] = []string{"b"}
	p.attributes["interval"] = 0

	p.must(os.Mkdir(p.dir+"/tree", 0o755))
	p.write("tree/precious", "")
	p.contains(p.applyFails(), `already has "precious"`)
	p.must(os.Remove(p.dir + "/tree/precious"))
	p.apply()
	if info, err := os.Stat(p.dir + "/tree"); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("the tree is not private: %v, %v", info, err)
	}

	p.write("tree/roles/demo/tasks/main.yml", "- fail:")
	p.write("tree/generated", "password")
	delete(p.files, "old")
	p.apply()
	p.expectFile("tree/old", "missing")
	p.expectFile("tree/generated", "password")

	plan, err := p.Restore(t.Context(), id, resource.Release{})
	p.must(err)
	p.must(plan.Do(t.Context()))
	p.expectFile("tree/site.yml", "missing")
	p.expectFile("tree/generated", "password")
	p.expectFile("out", "hello db1 canary web")
	if left := p.Paths(t.Context(), id); len(left) > 0 || p.state() != `{"present":false}` {
		t.Errorf("after the release, %v are watched, and the state is %s", left, p.state())
	}
}
