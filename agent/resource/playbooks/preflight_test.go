//go:build lab

package playbooks_test

import "testing"

func TestDelegatedTasksMayReadTheTree(t *testing.T) {
	p := newFleet(t, `
- {stat: {path: hosts}, delegate_to: localhost, register: result}
- {local_action: find paths=group_vars, register: found}
- {copy: {content: "{{ result.stat.exists }} {{ item.path }}", dest: "{{ d }}/read"}, loop: "{{ found.files }}"}
- {stat: {path: /}, register: result}
- {assert: {that: result.stat.uid == 0}}`)
	p.apply()
	p.expectFile("read", "True group_vars/web.yml")
}

func TestDelegatedReadsThatDependOnTheControllerAreRefused(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		tasks   string
		reasons []string
	}{
		"paths": {
			tasks: `
- local_action: stat path=../other
- local_action: stat path=$HOME/key
- local_action: find paths=roles,/etc
- local_action: stat path=.git/HEAD
- local_action: find paths=.`,
			reasons: []string{"reads ../other", "reads $HOME/key", "reads /etc", "reads .git/HEAD", "top of the tree"},
		},
		"options": {
			tasks: `
- {local_action: command hostname, changed_when: false}
- {local_action: find paths=roles age=1d}
- {local_action: stat path=hosts, become: true, become_user: bin}
- {stat: {path: hosts}, delegate_to: db1}
- {local_action: stat path=vault-password.txt}`,
			reasons: []string{"runs it on localhost", "argument age", "as bin", "runs it on db1", "reads vault-password"},
		},
		"results": {
			tasks: `
- {local_action: stat path=hosts, register: a, failed_when: a.stat.uid == 0}
- {local_action: stat path=hosts, register: b}
- {set_fact: {copied: "{{ indirect }}"}, vars: {indirect: "{{ b.stat }}"}}
- {local_action: find paths=roles, register: c}
- {command: "id {{ c.files | sort(attribute='mtime') | map(attribute='path') }}"}
- {include_tasks: each.yml, loop: "{{ c.files }}"}
- {local_action: stat path=hosts, register: e}
- {command: "id {{ hostvars[inventory_hostname].e.stat.inode }}"}`,
			reasons: []string{"modes in a,", "modes in b,", "modes in c,", "modes in item,", "modes in e,"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := newFleet(t, leaveTrace+c.tasks)
			p.files["roles/demo/tasks/each.yml"] = `[{command: "id {{ item.mode }}"}]`
			p.expectRefusal(c.reasons...)
		})
	}
}

func TestTagsSeeTheVariablesOfTheirInclude(t *testing.T) {
	p := newFleet(t, `- {include_role: {name: other}, vars: {part: boot}}`)
	p.files["roles/other/tasks/main.yml"] = `
- {reboot: {reboot_command: "false"}, tags: ["{{ ansible_parent_role_names | first }}_{{ part }}"]}
- {copy: {content: a, dest: "{{ d }}/done"}}`
	p.expectRefusal("add demo_boot to skipTags")

	p.attributes["skipTags"] = []string{"demo_boot"}
	p.apply()
	p.expectFile("done", "a")
}

func TestCodeInTheTermsOfALookupIsEvaluated(t *testing.T) {
	const password = `- {template: {src: password.j2, dest: "{{ d }}/password"}, vars: {domain: Shop}}`
	p := newFleet(t, leaveTrace+password+`
- {command: "id {{ lookup('file', '{{ top }}/hostname') }}", vars: {top: /etc}}
- {command: "id {{ lookup('list', '{{ home }}') }}", vars: {home: "{{ lookup('env', 'HOME') }}"}}
- {command: "id {{ lookup('password', 'pw/{{ ansible_fqdn }}') }}"}`)
	p.files["roles/demo/templates/password.j2"] = "{{ lookup('password', 'pw/{{ domain | lower }}/my db length=9') }}"
	p.expectRefusal("add pw/shop/my db to", "reads /etc/hostname", "set home in the playbook's vars", "pw/* is unknown")

	p.files["roles/demo/tasks/main.yml"] = password
	p.files["pw/shop/my db"] = "committed\n"
	p.apply()
	p.expectFile("password", "committed")
}

func TestRefusalsNameTheTagsThatAvoidThem(t *testing.T) {
	const tagged = `
- {command: id, register: result, notify: "{{ handler }}", vars: {handler: harmless}}
- {include_tasks: outer.yml, tags: [always, backup]}
- {command: id, when: result.rc == 1, notify: boot, tags: [kernel]}
- {command: id, when: result.rc == 1, notify: image, tags: [firmware]}`
	p := newFleet(t, leaveTrace+tagged+`
- {command: id, notify: boot}
- {local_action: command id, register: user}`)
	p.files["roles/demo/tasks/outer.yml"] = "[{include_tasks: inner.yml}]"
	p.files["roles/demo/tasks/inner.yml"] = "[{fetch: {src: /a, dest: b}}]"
	p.files["roles/demo/tasks/boot.yml"] = `[{reboot: {reboot_command: "false"}}]`
	p.files["roles/demo/handlers/main.yml"] = `
- {name: harmless, debug: }
- {name: image, command: id, notify: boot}
- {name: boot, include_tasks: boot.yml, tags: [ignored]}`
	p.expectRefusal("add backup to skipTags", "add kernel and firmware to skipTags",
		"tag roles/demo/tasks/main.yml:7 and add", "tag it and add", "the tasks that read its result")

	p.files["roles/demo/tasks/main.yml"] = leaveTrace + tagged
	p.attributes["skipTags"] = []string{"backup", "kernel", "firmware"}
	p.apply()
	p.expectFile("trace", "")
}
