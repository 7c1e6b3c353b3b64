//go:build lab

package playbooks_test

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"maps"
	"os/exec"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/test/lab/guest"
)

// The differential test in test/machine compares these rules with a real controller. The tests here put many inputs
// into one run, because starting Ansible takes most of the time.

// leaveTrace is a task that shows whether a run has started.
const leaveTrace = `- {file: {path: "{{ d }}/trace", state: touch}}` + "\n"

// newFleet is like newProject, but the play has a second host.
func newFleet(t *testing.T, tasks string) *project {
	p := newProject(t, tasks)
	p.files["hosts"] = "[web]\nweb1\nweb2 ansible_host=192.0.2.2 http=81 derived='{{ ansible_hostname }}'\n[db]\ndb1\n"
	p.attributes["interval"] = 0
	return p
}

func (p *project) expectRefusal(parts ...string) {
	p.t.Helper()
	p.contains(p.applyFails(), append(parts, "refused before its first task")...)
	p.expectFile("trace", "missing")
}

// encrypt returns a stand-in for a ciphertext, which the launcher never decodes. If isShared is set, the host gets the
// plaintext.
func (p *project) encrypt(plaintext string, isShared bool) string {
	ciphertext := fmt.Sprintf("$ANSIBLE_VAULT;1.1;AES256\n%x\n", fmt.Sprintf("00\n00\n%x", sha256.Sum256([]byte(plaintext))))
	vault, _ := p.attributes["vault"].(map[string]resourcetype.VaultSecret)
	if vault == nil {
		vault = map[string]resourcetype.VaultSecret{}
		p.attributes["vault"] = vault
	}

	if isShared {
		key := fmt.Sprintf("%x", sha256.Sum256([]byte(strings.Join(strings.Fields(ciphertext), ""))))
		vault[key] = resourcetype.VaultSecret{Content: base64.StdEncoding.EncodeToString([]byte(plaintext))}
	}

	return ciphertext
}

func inline(name, ciphertext string) string {
	return name + ": !vault |\n  " + strings.ReplaceAll(ciphertext, "\n", "\n  ") + "\n"
}

func TestEveryKeywordAndPluginTypeHasAClass(t *testing.T) {
	python := exec.Command("/usr/bin/python3", "-c", `import ansible, ansible.constants, yaml
keywords = yaml.safe_load(open(ansible.__path__[0] + "/keyword_desc.yml"))
print(*keywords, *ansible.constants.DOCUMENTABLE_PLUGINS)`)
	names, err := python.Output()
	if err != nil {
		guest.Skip(t, "install ansible-core")
	}

	classified := fmt.Sprint(readFeatures(t))
	for name := range strings.FieldsSeq(string(names)) {
		if !strings.Contains(classified, "`"+name+"`") {
			t.Errorf("testdata/features.yaml lacks %s", name)
		}
	}
}

func TestTasksThatNeedAControllerAreRefusedBeforeTheFirstOne(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		tasks   string
		files   map[string]string
		reasons []string
	}{
		"keywords": {
			tasks: `
- {command: id, delegate_to: "{{ item }}", loop: "{{ groups.db }}", ignore_errors: true, ignore_unreachable: true}
- {local_action: command id}
- {command: id, connection: local}
- {block: [{command: id}], run_once: true}
- {meta: end_play, when: "inventory_hostname == 'web2'"}`,
			reasons: []string{"main.yml:3: delegate_to runs it on db1", "on localhost", "connection: local", "run_once", "end_host"},
		},
		"modules": {
			tasks:   "- add_host: {name: x}\n- fetch: {src: /a, dest: b}\n- pause: {prompt: Sure}\n- {command: id, notify: boot}",
			files:   map[string]string{"roles/demo/handlers/main.yml": "- {name: other, listen: boot, reboot: }"},
			reasons: []string{"add_host", "fetch", "pause", "handlers/main.yml:1: reboot"},
		},
		"lookups": {
			tasks: `
- {copy: {content: "{{ indirect }}", dest: /x}, vars: {indirect: "{{ direct }}", direct: "{{ lookup('env', 'HOME') }}"}}
- {command: "id {{ item }}", with_lines: id}
- {command: "id {{ lookup('password', 'credentials/' + inventory_hostname) }}"}
- {command: "id {{ lookup('file', '~/.ssh/' ~ key) }}", vars: {key: id.pub}}
- {copy: {src: "{{ item.src }}", dest: /x}, loop: [{src: /etc/passwd}]}`,
			reasons: []string{"lookup env", "lookup lines", "add credentials/web1", "~/.ssh/id.pub", "reads /etc/passwd"},
		},
		"controller": {
			tasks: `
- {command: id, when: "'/etc/ready' is exists"}
- {command: "id {{ ansible_env.SSH_CLIENT }}"}
- {command: "id {{ lookup('ini', 'user section=a file=/etc/a.ini') }}"}
- {command: "id {{ item }}", with_file: "{{ keys }}", vars: {keys: [/etc/hostname]}}
- {command: id, run_once: true, when: "inventory_hostname == 'web2'"}`,
			reasons: []string{"reads /etc/ready", "SSH_CLIENT", "reads /etc/a.ini", "reads /etc/hostname", "run_once"},
		},
		"hostvars": {
			tasks: `
- {command: id, register: result}
- {command: "id {{ hostvars.web2.result.stdout | default('') }}"}
- {template: {src: "{{ result.stdout }}.j2", dest: /x}}
- {command: "id {{ groups.web | map('extract', hostvars, ['ansible_eth0', 'ipv4']) }}"}
- {command: id, when: "hostvars['web2'].derived == 'a'"}
- {command: "id {% for h in groups.web %}{{ hostvars[h].ansible_system }}{% endfor %}"}`,
			files: map[string]string{
				"roles/demo/templates/a.j2":       "{% include 'parts/b' %}",
				"roles/demo/templates/parts/b":    "{% for h in groups.web %}{{ hostvars[h]['ansible_fqdn'] }}{% endfor %}",
				"roles/demo/templates/unused.txt": "{{ lookup('env', 'HOME') }}",
			},
			reasons: []string{"reads result of", "reads ansible_fqdn of", "reads ansible_eth0 of", "reads derived of",
				"reads ansible_system of"},
		},
		"includes": {
			tasks: `
- {command: id, register: result}
- include_tasks: "for-{{ result.stdout }}.yml"
- {include_tasks: "{{ item }}", with_first_found: ["{{ ansible_system }}.yml", default.yml]}
- {include_role: {name: "{{ item }}", tasks_from: more}, loop: [other]}
- include_vars: "{{ ansible_system }}.yml"
- command: "id {{ included }}"
- group_by: {key: "is_{{ result.stdout }}"}
- command: "id {{ groups.is_root }}"`,
			files: map[string]string{
				"roles/demo/tasks/for-root.yml": "[{include_tasks: deeper.yml}, {include_tasks: for-root.yml}]",
				"roles/demo/tasks/deeper.yml":   "[{command: id, delegate_to: db1}]",
				"roles/demo/tasks/Linux.yml":    "[{reboot: }]",
				"roles/demo/vars/Linux.yml":     `included: "{{ lookup('pipe', 'id') }}"`,
				"roles/other/tasks/more.yml":    "[{command: id, run_once: true}]",
			},
			reasons: []string{"deeper.yml:1: delegate_to", "Linux.yml:1: reboot", "run_once", "lookup pipe", "reads groups"},
		},
		"files that other plays write": {
			files: map[string]string{
				"site.yml": `
- {hosts: db, tasks: [{import_tasks: a.yml}, {include_tasks: b.yml}, {import_tasks: c.yml}, {import_tasks: d.yml}]}
- {hosts: "db:localhost", tasks: [{import_tasks: e.yml}]}
- {hosts: web, gather_facts: false, roles: [demo]}`,
				"a.yml": "[{command: make, delegate_to: localhost}]",
				"b.yml": "[{fetch: {src: /key, dest: files/key}}]",
				"c.yml": "[{command: make, connection: local}]",
				"d.yml": "[{command: make, vars: {ansible_connection: local}}]",
				"e.yml": "[{command: make}]",
			},
			reasons: []string{"a.yml:1: for another host", "b.yml:1: for", "c.yml:1: for", "d.yml:1: for", "e.yml:1: for"},
		},
		"tasks that only the other host runs": {
			tasks: `
- {command: make, delegate_to: localhost, when: "inventory_hostname == 'web2'"}
- {include_tasks: join.yml, when: http is defined}
- {command: id}`,
			files:   map[string]string{"roles/demo/tasks/join.yml": "[{command: id, delegate_to: web1}]"},
			reasons: []string{"main.yml:3: for another host", "join.yml:1: delegate_to in a play for web2"},
		},
		"an include that differs between other hosts": {
			files: map[string]string{
				"site.yml": `
- {hosts: "db1:web2", tasks: [{include_tasks: "{{ inventory_hostname }}.yml"}]}
- {hosts: web, gather_facts: false, roles: [demo]}`,
				"db1.yml":  "[{command: id}]",
				"web2.yml": "[{command: id, delegate_to: web1}]",
			},
			reasons: []string{"web2.yml:1: delegate_to"},
		},
		"plays": {
			files: map[string]string{"site.yml": `
- {hosts: web, gather_facts: false, roles: [demo]}
- {hosts: localhost, tasks: [{command: make}]}
- {hosts: db, tasks: [{command: id, delegate_to: "{{ groups.web[0] }}"}]}
- {hosts: web, vars_prompt: [{name: release, default: "1"}]}
- {hosts: web, serial: "50%"}
- {hosts: web, strategy: debug}`},
			reasons: []string{"play is for localhost", "in a play for db1", "vars_prompt", "--batch 1", "strategy debug"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := newFleet(t, leaveTrace+c.tasks)
			p.together = 2
			maps.Copy(p.files, c.files)
			p.expectRefusal(c.reasons...)
		})
	}
}

func TestWhatNeedsNoControllerIsNotRefused(t *testing.T) {
	p := newFleet(t, `
- {command: id, delegate_to: db1, when: balanced | default(false)}
- {reboot: , when: ansible_system == "Darwin"}
- {fetch: {src: /a, dest: b}, tags: [never]}
- {debug: {var: hostvars}, run_once: true}
- {assert: {that: true}, delegate_to: localhost}
- {command: id, delegate_to: "{{ inventory_hostname }}", throttle: 1}
- {template: {src: peers.j2, dest: "{{ d }}/peers"}}`)
	p.files["site.yml"] = `
- {hosts: localhost, gather_facts: false, tasks: [{assert: {that: is_allowed | default(true)}}]}
- {hosts: db, tasks: [{command: id}, {wait_for: {port: 22}, delegate_to: localhost}]}
- {hosts: web, serial: 1, gather_subset: ["!all", "!min", platform], roles: [demo]}
- {hosts: web1, gather_facts: false, tasks: [{copy: {content: a, dest: "{{ d }}/once"}, run_once: true}]}
- {hosts: db, tasks: [{command: id, delegate_to: localhost, run_once: true}]}`
	p.files["roles/demo/handlers/main.yml"] = "- {name: unused, reboot: }"
	p.files["roles/demo/defaults/main.yml"] = `unused: "{{ lookup('env', 'HOME') }}"`
	p.files["roles/demo/files/key"] = "public"
	p.files["roles/demo/templates/peers.j2"] = `{{ ansible_play_hosts_all | join(",") }} {{ ansible_play_batch | join(",") }}
{% for h in groups.web %}{{ hostvars[h].http | default(80) }} {{ hostvars[h].ansible_host | default(h) }};{% endfor %}
{{ hostvars[inventory_hostname].ansible_system }} {{ lookup("file", "key") }}`
	p.apply()
	p.expectFile("peers", "web1,web2 web1\n80 web1;81 192.0.2.2;Linux public")
	p.expectFile("once", "a")

	p.attributes["vars"] = map[string]any{"is_allowed": false}
	p.contains(p.applyFails(), "Assertion failed")

	p.together = 0
	p.contains(p.applyFails(), "serial limits the hosts", "enforce")
}

func TestHostOutsideTheInventoryCannotKnowItsPeers(t *testing.T) {
	p := newFleet(t, leaveTrace+`
- {command: id, when: "inventory_hostname in groups.web"}
- {command: "id {{ groups.db }}"}
- {command: "id {{ groups['web'] }}"}
- {command: "id {{ ansible_play_hosts }}"}`)
	p.attributes["host"] = "web3"
	p.attributes["groups"] = []string{"web"}
	p.expectRefusal("first task: roles/demo/tasks/main.yml:5: it reads groups", "it reads ansible_play_hosts")
}

func TestTaskThatOnlyARunRevealsStopsIt(t *testing.T) {
	p := newFleet(t, `
- {command: echo other, register: result}
- {include_role: {name: "{{ result.stdout }}"}, ignore_errors: true}
- {copy: {content: a, dest: "{{ d }}/later"}}`)
	p.files["roles/other/tasks/main.yml"] = `[{copy: {content: a, dest: "{{ d }}/there"}, delegate_to: db1}]`
	p.contains(p.applyFails(), "stopped after", "delegate_to runs it on db1")

	p.files["roles/other/files/key"] = p.encrypt("for another host", false)
	p.files["roles/other/tasks/main.yml"] = `[{copy: {content: "{{ lookup('file', 'KEY' | lower, errors='ignore') }}", ` +
		`dest: "{{ d }}/there"}, ignore_errors: true}]`
	p.contains(p.applyFails(), "stopped after", "it needs roles/other/files/key")
	p.expectFile("there", "missing")
	p.expectFile("later", "missing")
}

func TestVaultFilesWorkOrAreRefused(t *testing.T) {
	p := newFleet(t, leaveTrace+`
- {assemble: {src: parts, dest: "{{ d }}/pem", remote_src: false}}
- {copy: {content: "{{ password }} {{ server }} {{ token }}", dest: "{{ d }}/conf"}}`)
	p.files["site.yml"] = `[{hosts: db, vars_files: [db.yml]}, {hosts: web, gather_facts: false, roles: [demo]}]`
	p.files["ansible.cfg"] = "[defaults]\nvault_password_file = .vault_pass\nbecome_password_file = .sudo\n"
	p.files["db.yml"] = p.encrypt("root: password", false)
	p.files["group_vars/db.yml"] = p.encrypt("password: of the database", false)
	p.files["group_vars/all/vault.yml"] = p.encrypt("password: real\nserver: for all", false)
	p.files["host_vars/web1.yml"] = "server: own\n" + inline("token", p.encrypt("t0ken", false)) +
		inline("unused", p.encrypt("unused", false))
	p.files["roles/demo/defaults/main.yml"] = "password: changeme"
	p.files["roles/demo/files/parts/1"] = "certificate\n"
	p.files["roles/demo/files/parts/2"] = p.encrypt("key\n", false)
	p.expectRefusal("it needs group_vars/all/vault.yml", "!vault")

	p.encrypt("password: real\nserver: for all", true)
	p.expectRefusal("it needs roles/demo/files/parts/2", "it needs host_vars/web1.yml")

	p.encrypt("key\n", true)
	p.encrypt("t0ken", true)
	p.apply()
	p.expectFile("pem", "certificate\nkey\n")
	p.expectFile("conf", "real own t0ken")
	p.contains(p.read("tree/group_vars/all/vault.yml"), "$ANSIBLE_VAULT")

	p.files["roles/demo/tasks/main.yml"] = `
- {command: "id {% for h in groups.web | sort %}{{ hostvars[h].http }}{% endfor %}"}
- {command: "id {% for h in groups.db %}{{ hostvars[h].http }}{% endfor %}"}`
	p.contains(p.applyFails(), "before its first task: roles/demo/tasks/main.yml:3: it may read hostvars of db1")
}

// priorityCallback gives the group production precedence, which Ansible would otherwise give to staging.
const priorityCallback = `from ansible.plugins.callback import CallbackBase
class CallbackModule(CallbackBase):
    CALLBACK_VERSION = 2.0
    CALLBACK_NEEDS_ENABLED = True
    def v2_playbook_on_play_start(self, play):
        play.get_variable_manager()._inventory.groups["production"].set_priority(2)
`

func TestOwnCallbacksOfAProjectAreLoaded(t *testing.T) {
	p := newFleet(t, `- {copy: {content: "{{ domain }}", dest: "{{ d }}/domain"}}`)
	p.files["hosts"] += "[production]\nweb1\n[staging]\nweb1\n"
	p.files["group_vars/production.yml"] = "domain: example.org"
	p.files["group_vars/staging.yml"] = "domain: staging.example.org"
	p.files["plugins/priority.py"] = priorityCallback
	p.files["ansible.cfg"] = "[defaults]\ncallback_plugins = plugins\ncallbacks_enabled = priority, tree\n" +
		"stdout_callback = missing\n[callback_tree]\ndirectory = " + p.dir + "/log\n"
	p.apply()
	p.expectFile("domain", "example.org")
	p.expectFile("log/web1", "missing")
}

func TestTasksRunAsTheLoginUserInItsHome(t *testing.T) {
	p := newFleet(t, `
- {shell: 'echo $(id -un) $PWD $ANSIBLE_CONFIG', register: plain}
- {shell: 'echo $(id -un) $PWD $SUDO_USER', register: elevated, become: true}
- {shell: 'echo $(id -un) $HOME', register: other, become: true, become_user: bin}
- {shell: 'echo $(id -un) $PWD', register: own, vars: {ansible_user: root}}
- copy: {content: "{{ [plain, elevated, other, own] | map(attribute='stdout') | join(', ') }}", dest: "{{ d }}/users"}
  vars: {ansible_user: missing}
  become: true`)
	p.files["ansible.cfg"] = "[defaults]\nremote_user = daemon\n"
	p.apply()
	p.expectFile("users", "daemon /usr/sbin, root /usr/sbin daemon, bin /bin, root /root")
}
