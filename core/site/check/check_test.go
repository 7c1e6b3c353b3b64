package check

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/muster-hq/muster/library"
)

// The kinds of findings.
const (
	mistake = "mistake"
	warning = "warning"
)

// check returns the findings about a site, each after its kind. files has names, each followed by its content.
func check(t *testing.T, files ...string) []string {
	t.Helper()
	all := fstest.MapFS{}
	for pair := range slices.Chunk(files, 2) {
		all[pair[0]] = &fstest.MapFile{Data: []byte(pair[1])}
	}

	dir := t.TempDir()
	if err := os.CopyFS(dir, all); err != nil {
		t.Fatal(err)
	}

	return checkDirectory(t, dir)
}

func checkDirectory(t *testing.T, dir string) []string {
	t.Helper()
	report, err := Check(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}

	shorten := strings.NewReplacer(dir+"/applications/", "", dir+"/", "")
	var found []string
	for _, message := range report.Mistakes {
		found = append(found, mistake+" "+shorten.Replace(message))
	}

	for _, message := range report.Warnings {
		found = append(found, warning+" "+shorten.Replace(message))
	}

	return found
}

// expect compares findings with patterns, in which … stands for the text between the start and one other part.
func expect(t *testing.T, found []string, patterns ...string) {
	t.Helper()
	if !slices.EqualFunc(found, patterns, func(finding, pattern string) bool {
		start, part, _ := strings.Cut(pattern, "…")
		return strings.HasPrefix(finding, start) && strings.Contains(finding, part)
	}) {
		t.Errorf("got:\n%s\nwant:\n%s", strings.Join(found, "\n"), strings.Join(patterns, "\n"))
	}
}

// checkRole checks a site whose role has the application web, and one setting in line 7. The application's text starts
// in line 2.
func checkRole(t *testing.T, app, setting string, more ...string) []string {
	t.Helper()
	const site = `site: s
environments: {Dev: {}, Prod: {}}
applications: {common: {files: [{path: /etc/motd, content: hello}]}}
roles:
  all: {hosts: "*", applications: [common]}
  web: {hosts: tier=web, applications: [web], settings: {
    `
	const defaults = "defaults: {listen: 80, tls: false, sites: [{name: shop, port: 1}]}\n"
	return check(t, append(more, "muster.yaml", site+setting+"}}\n", "applications/web.yaml", defaults+app+"\n")...)
}

type habit struct{ name, app, setting, kind, position, message string }

func habitsOfAnsibleUsers() []habit {
	return []habit{
		// Jinja
		{"Jinja in a path", `files: [{path: "/etc/b-{{ listen }}", content: x}]`, "",
			warning, "web.yaml:2", "{{ listen }} is Jinja, which would reach the host unchanged: write ${listen}"},
		{"Jinja in content", "files:\n- path: /a\n  content: |\n    a\n    {{listen}}", "",
			warning, "web.yaml:6", "write ${listen}"},
		{"a Jinja template as the source", "files: [{path: /a, source: old.j2}]", "",
			warning, "old.j2:2", "{% if tls %} is Jinja"},
		{"a Jinja filter", `files: [{path: /a, content: "{{ workers | default(4) }}"}]`, "",
			warning, "web.yaml:2", "is Jinja"},
		{"Jinja in an attribute", `lines: [{path: /a, line: "host {{ ansible_hostname }}"}]`, "",
			warning, "web.yaml:2", "write ${_facts.NAME}"},
		{"Jinja in a script", `commands: [{run: "init {{ listen }}", check: "true"}]`, "",
			warning, "web.yaml:2", "pass values to a script under environment"},
		{"Jinja in a setting", "packages: [a]", `tls: "{{ listen }}"`,
			warning, "muster.yaml:7", "is not a template"},
		{"Jinja without quotes", "users:\n- name: {{ listen }}", "",
			mistake, "web.yaml:3", `write "${NAME}" for {{ NAME }}`},
		{"a filter in FreeMarker", `files: [{path: /a, content: "${listen | default(80)}"}]`, "",
			mistake, "web.yaml:2", "| default is a Jinja filter: write VALUE!DEFAULT"},
		{"a filter as a built-in", `files: [{path: /a, content: "${listen?upper}"}]`, "",
			mistake, "web.yaml:2", "write VALUE?upper_case"},
		{"a misspelled built-in", `files: [{path: /a, content: "${sites?has_contnet}"}]`, "",
			mistake, "web.yaml:2", "did you mean ?has_content?"},
		{"and", `files: [{path: /a, content: "<#if tls and tls>a</#if>"}]`, "",
			mistake, "web.yaml:2", "instead of and, write &&"},
		{"not", `files: [{path: /a, content: "<#if not tls>a</#if>"}]`, "",
			mistake, "web.yaml:2", "instead of not, write !"},
		{"is defined", `files: [{path: /a, content: "<#if listen is defined>a</#if>"}]`, "",
			mistake, "web.yaml:2", "VALUE?? for is defined"},
		{"for", `files: [{path: /a, content: "<#for s in sites>a</#for>"}]`, "",
			mistake, "web.yaml:2", "write <#list LIST as ITEM>"},
		{"an unclosed loop", `files: [{path: /a, content: "<#list sites as s>a"}]`, "",
			mistake, "web.yaml:2", "#list"},

		// Variables and facts
		{"a misspelled variable", `files: [{path: /a, content: "${lisen}"}]`, "",
			mistake, "web.yaml:2", "nothing sets the variable lisen: did you mean listen?"},
		{"a misspelled variable in a branch", `files: [{path: /a, content: "<#if tls>${certificate}</#if>"}]`, "",
			mistake, "web.yaml:2", "nothing sets the variable certificate"},
		{"a misspelled variable with a default", `files: [{path: /a, content: "${lisen!80}"}]`, "",
			warning, "web.yaml:2", "did you mean listen?"},
		{"a misspelled field", `files: [{path: /a, content: "${item.prot}", each: "${sites}"}]`, "",
			mistake, "web.yaml:2", "the variable prot in item is missing"},
		{"a variable of a shell", `files: [{path: /a, content: "cd ${HOME}"}]`, "",
			mistake, "web.yaml:2", "if it is for a shell, write $HOME"},
		{"a setting in a script", `commands: [{run: "init ${listen}", check: "true"}]`, "",
			warning, "web.yaml:2", "a script is not a template"},
		{"Ansible's variable", `files: [{path: /a, content: "${inventory_hostname}"}]`, "",
			mistake, "web.yaml:2", "use _host.name"},
		{"Ansible's fact", `files: [{path: /a, content: "${_facts.os_family}"}]`, "",
			mistake, "web.yaml:2", "there is no fact os_family: did you mean osFamily?"},
		{"a misspelled fact", `files: [{path: /a, content: "${_facts.hostnme}"}]`, "",
			mistake, "web.yaml:2", `did you mean "hostname"?`},
		{"Ansible's value of a fact", `packages: [{name: a, when: "${_facts.osFamily == 'RedHat'}"}]`, "",
			warning, "web.yaml:2", `did you mean "redhat"?`},
		{"a field that hosts lack", `files: [{path: /a, content: "${_host.fqdn}"}]`, "",
			mistake, "web.yaml:2", "_host has no fqdn"},
		{"a field that host lists lack", `files: [{path: /a, content: "<#list sites as s>${s.ansible_host}</#list>"}]`, "sites: !hosts role:web",
			mistake, "web.yaml:2", "ansible_host in s is missing"},
		{"a public key of another parameter", "packages: [a]", `sites: !hosts {select: "role:web", publicKey: "web:listen"}`,
			mistake, "muster.yaml:7", "with generate: ssh"},
		{"a host list without a selector", "packages: [a]", `sites: !hosts {publicKey: "web:listen"}`,
			mistake, "muster.yaml:7", `"select" is missing`},
		{"a misspelled setting", "packages: [a]", "lisen: 81",
			warning, "muster.yaml:7", `reads the setting "lisen": did you mean "listen"?`},
		{"a forgotten setting", "parameters: [{key: domain}]\nfiles: [{path: /a, content: \"${domain}\"}]", "",
			warning, "web.yaml:3", "the setting domain has no value"},

		// Types
		{"a boolean without ?c", `files: [{path: /a, content: "ssl ${tls}"}]`, "",
			mistake, "web.yaml:2", "write tls?c"},
		{"a boolean next to a secret", `files: [{path: /a, mode: "600", content: "${password}\n${tls}"}]`, "password: !env PASSWORD",
			mistake, "web.yaml:2", "write tls?c"},
		{"a list without ?join", `files: [{path: /a, content: "<#if tls>${sites}</#if>"}]`, "",
			warning, "web.yaml:2", "sites is a list"},
		{"a list as a condition", `packages: [{name: a, when: "${sites}"}]`, "",
			mistake, "web.yaml:2", "not true or false"},
		{"a condition without ${}", "packages: [{name: a, when: tls}]", "",
			mistake, "web.yaml:2", "an expression such as"},
		{"yes as a setting", `files: [{path: /a, content: "<#if tls>a</#if>"}]`, "tls: yes",
			mistake, "web.yaml:2", "a condition must be true or false"},
		{"yes as a field", "services: [{name: a, enabled: yes}]", "",
			mistake, "web.yaml:2", "write true or false, because yes is a string"},
		{"a version as a number", `files: [{path: /a, content: "<#if _facts.osVersion gte 12>a</#if>"}]`, "",
			mistake, "web.yaml:2", "here are a string and a number"},
		{"a setting against its schema", "parameters: [{key: port, value: 1, schema: {type: integer}}]", "port: banana",
			mistake, "muster.yaml:7", `does not match parameter "port"`},
		{"a default against its schema", "parameters: [{key: port, value: a, schema: {type: integer}}]", "",
			mistake, "web.yaml:2", "does not match the schema"},
		{"a list as a name", `packages: [{name: "${sites}"}]`, "",
			mistake, "web.yaml:2", "name"},
		{"a symbolic mode", `files: [{path: /a, content: "a", mode: "u=rw,g=r"}]`, "",
			mistake, "web.yaml:2", "write three or four octal digits"},
		{"a computed mode", `files: [{path: /a, content: "a", mode: "${listen}"}]`, "",
			mistake, "web.yaml:2", `mode is "80"`},
		{"a computed attribute", `cron: [{name: a, command: a, schedule: "${listen} * * * *"}]`, "",
			mistake, "web.yaml:2", "the minute must be"},

		// Keys and paths
		{"dest", "files: [{dest: /a, content: a}]", "",
			mistake, "web.yaml:2", `did you mean "path"?`},
		{"state", "packages: [{name: a, state: present}]", "",
			mistake, "web.yaml:2", `did you mean "ensure"?`},
		{"become", "packages: [{name: a, become: true}]", "",
			mistake, "web.yaml:2", "the agent runs as root"},
		{"creates", "commands: [{run: a, creates: /a}]", "",
			mistake, "web.yaml:2", "write a check"},
		{"tasks", "tasks: []", "",
			mistake, "web.yaml:2", "lists resources by type"},
		{"a relative path", "files: [{path: etc/a, content: a}]", "",
			mistake, "web.yaml:2", "it must be absolute"},
		{"a computed relative path", `directories: ["${listen}/a"]`, "",
			mistake, "web.yaml:2", "it must be absolute"},
		{"a missing source", "files: [{path: /a, source: templates/a.j2}]", "",
			mistake, "web.yaml:2", "does not exist"},
		{"a file without content", "files: [{path: /a, mode: 644}]", "",
			mistake, "web.yaml:2", "content"},
		{"a tree without files", "trees: [{path: /srv}]", "",
			warning, "web.yaml:2", "no files for this tree"},
		{"a secret in a path", `directories: ["/${password}"]`, "password: !env PASSWORD",
			mistake, "web.yaml:2", "it reads a secret"},

		// Loops and duplicates
		{"with_items", `packages: [{name: "${item}", with_items: [a]}]`, "",
			mistake, "web.yaml:2", `did you mean "each"?`},
		{"item without a loop", `packages: ["${item}"]`, "",
			mistake, "web.yaml:2", "only in a resource with each"},
		{"a loop over a number", `packages: [{name: "${item}", each: "${listen}"}]`, "",
			mistake, "web.yaml:2", "not a list or an object"},
		{"a loop that writes one file", `files: [{path: /a, content: "${item}", each: [a, b]}]`, "",
			mistake, "web.yaml:2", `path "/a" is given twice`},
		{"one file twice", "files:\n- {path: /a, content: a}\n- {path: /a, content: b}", "",
			mistake, "web.yaml:4", "the same file as in line 3"},
		{"a line in a managed file", "files: [{path: /a, content: \"a\"}]\nlines: [{path: /a, line: b}]", "",
			mistake, "web.yaml:3", "each would undo the other"},
		{"another application's file", "files: [{path: /etc/motd, content: mine}]", "",
			mistake, "web.yaml:2", "applications common and web describe /etc/motd differently"},
		{"a line in another application's file", "packages: [a]\nlines: [{path: /etc/motd, line: b}]", "",
			mistake, "web.yaml:3", "applications common and web describe /etc/motd differently"},

		// Handlers
		{"a handler's name", `files: [{path: /a, content: "a", notify: Restart the server}]`, "",
			mistake, "web.yaml:2", "is not an action"},
		{"a misspelled service", "services: [nginx]\nfiles: [{path: /a, content: \"a\", notify: reload ngnix}]", "",
			mistake, "web.yaml:3", `did you mean "nginx"?`},
		{"a service that nothing has", "services: [mariadb]\nfiles: [{path: /a, content: \"a\", notify: restart database}]", "",
			warning, "web.yaml:3", "nothing in this site has the service database"},
		{"a handler for nothing", `handlers: [{on: [listen], do: [{action: restart, resource: "service://a"}]}]`, "",
			mistake, "web.yaml:2", "does not have"},
		{"a command that never runs", "commands: [{run: a}]", "",
			mistake, "web.yaml:2", "would never run"},

		// Machines
		{"an owner that nothing creates", `files: [{path: /a, content: "a", owner: deploy}]`, "",
			warning, "web.yaml:2", "nothing in this site creates the user deploy"},
		{"a group that nothing creates", "users: [{name: ann, groups: [developers]}]", "",
			warning, "web.yaml:2", "creates the group developers"},
		{"an apt repository on RHEL", `repositories: [{name: a, location: "https://example.org stable main"}]`, "",
			warning, "web.yaml:2", "(on RHEL 9)"},
		{"apt-get on RHEL", `commands: [{run: apt-get clean, check: "true"}]`, "",
			warning, "web.yaml:2", "apt-get belongs to another family"},
		{"Debian's package on RHEL", "compatibility: [{type: debian}, {type: rhel}]\npackages: [apache2]", "",
			warning, "web.yaml:3", "the package apache2 belongs to another family"},
		{"a fact that a listed system lacks", "compatibility: [{type: debian}, {type: rhel}]\nfiles: [{path: /a, content: \"${_facts.osCodename}\"}]", "",
			mistake, "web.yaml:3", "(on RHEL 9)"},
		{"a fact that another system lacks", `files: [{path: /a, content: "${_facts.osCodename}"}]`, "",
			warning, "web.yaml:2", "list its systems under compatibility"},
		{"dnf's repository for apt", "packages: [{name: epel-release, when: \"${_facts.os == 'rhel'}\"}, {name: a, repository: epel}]", "",
			warning, "web.yaml:2", "gives apt the repository epel"},
		{"an undeclared repository", "compatibility: [{type: rhel}]\npackages: [{name: a, repository: remi}]", "",
			warning, "web.yaml:3", "gives dnf the repository remi"},
		{"a package from EPEL", "compatibility: [{type: debian}, {type: rhel}]\npackages: [fail2ban]", "",
			warning, "web.yaml:3", "only in EPEL"},
		{"a name for the wrong family", "packages: [{name: libpq-dev, names: {apk: libpq}}]", "",
			warning, "web.yaml:2", "the package libpq-dev belongs to another family"},
		{"Debian's path on RHEL", "compatibility: [{type: rhel}]\nfiles: [{path: /etc/chrony/chrony.conf, content: a}]", "",
			warning, "web.yaml:3", "/etc/chrony/ belongs to another family"},
		{"a program that nothing installs", "files: [{path: /etc/nginx/conf.d/a.conf, content: a}]", "",
			warning, "web.yaml:2", "nothing in this site installs nginx"},
		{"a number's truthiness", `files: [{path: /a, content: "<#if listen?has_content>a</#if>"}]`, "",
			warning, "web.yaml:2", "true even for 0"},
		{"a boolean's truthiness", `packages: [{name: a, when: "${tls??}"}]`, "",
			warning, "web.yaml:2", "true even for false"},
		{"a number as a condition", `files: [{path: /a, content: "<#if listen>a</#if>"}]`, "",
			mistake, "web.yaml:2", "for example with != 0"},
		{">= in a tag", `files: [{path: /a, content: "<#if listen >= 7>a</#if>"}]`, "",
			mistake, "web.yaml:2", "gte for >="},
		{"apt's variable", `files: [{path: /a, content: "${distro_codename}"}]`, "",
			mistake, "web.yaml:2", "<#noparse>"},
		{"a computed source", `files: [{path: "/${item}", source: "files/${item}", each: [a]}]`, "",
			mistake, "web.yaml:2", "a source can't be a template"},
		{"a computed name", "lines: [{path: /a, line: b}]\nsudoers: [{name: \"${item}\", content: a, each: [a]}]", "",
			mistake, "web.yaml:3", "sudoers[0].name"},
		{"a plain password", `files: [{path: /a, content: "${redis_requirepass}"}]`, "redis_requirepass: abc",
			warning, "muster.yaml:7", "a secret in plain text"},
		{"a plain password in a list", "packages: [a]", "sites: [{name: a, password: abc}]",
			warning, "muster.yaml:7", "a secret in plain text"},
		{"a plain secret", "parameters: [{key: pin, schema: {secret: true}}]", "pin: abc",
			warning, "muster.yaml:7", "a secret in plain text"},
		{"a password as a default", "parameters: [{key: db_password, value: abc}]", "",
			warning, "web.yaml:2", "a secret in plain text"},
		{"Ansible Galaxy's platform", "compatibility: [{type: EL}]", "",
			warning, "web.yaml:2", `did you mean "rhel"?`},
	}
}

func TestEachMistakeOfAnAnsibleUserIsReportedOnceWithItsLine(t *testing.T) {
	t.Parallel()
	for _, h := range habitsOfAnsibleUsers() {
		t.Run(h.name, func(t *testing.T) {
			var more []string
			if strings.Contains(h.app, "old.j2") {
				more = []string{"applications/old.j2", "a\n{% if tls %}b{% endif %}\n"}
			}

			expect(t, checkRole(t, h.app, h.setting, more...), h.kind+" "+h.position+": …"+h.message)
		})
	}
}

func TestWarningThatAnApplicationDeclaresIsNoConflict(t *testing.T) {
	t.Parallel()
	expect(t, checkRole(t, "packages: [a]\nwarnings: [{text: this restarts the server}]", ""))
}

func TestAllMistakesAreListedInOneRun(t *testing.T) {
	t.Parallel()
	found := check(t, "muster.yaml", `site: s
environments:
  Dev: {settings: {dir: /srv}}
  Prod: {settings: {dir: srv}}
roles:
  db:
    hosts: tier=db
    applications: [mariadb, web]
    settings:
      mariadb_port: banana
      mariadb_prot: 3307
  odd: {hosts: "state:ready", applications: [nothing]}
  all: {hosts: "*", settings: {tls: true}}
  plain: {hosts: tier=plain, settings: {tls: false}}
`, "applications/web.yaml", `defaults: {listen: 80, tls: true}
directories: ["${dir}"]
files:
  - path: /a
    content: |
      ${lisen}
      ${other}
      ${tls}
  - {path: /b, content: "${listen?nope}"}
  - {path: /c, content: "${listen[0].a}", mode: 9}
`, "applications/broken.yaml", "pakages: [a]\nfiles: [{path: /x, content: '${a +}'}]\n",
		"applications/notyaml.yaml", "a: [\n",
		"applications/spare/application.yaml", `defaults: {extras: [a]}
packages: [{name: a, when: "${extras}"}]
files: [{name: f, path: /f}]
trees: [{name: t, path: /t, templates: ["*.conf"]}]
`, "applications/spare/files/f", "\n${extras}", "applications/spare/trees/t/a.conf", "\n\n${extras.a}")
	expect(t, found,
		"mistake broken.yaml:1…unknown key",
		"mistake broken.yaml:2…is missing here",
		"mistake notyaml.yaml:…this is not YAML",
		"mistake spare/application.yaml:2…not true or false",
		"mistake spare/files/f:2…extras is a list",
		"mistake spare/trees/t/a.conf:3…extras",
		"mistake web.yaml:2…(for role db in Prod)",
		"mistake web.yaml:6…lisen",
		"mistake web.yaml:7…other",
		"mistake web.yaml:8…tls?c",
		"mistake web.yaml:9…?nope",
		"mistake web.yaml:10…mode",
		`mistake muster.yaml:10…does not match parameter "mariadb_port"`,
		"mistake muster.yaml:12…cannot select by state",
		`mistake muster.yaml:12…no application "nothing"`,
		"mistake muster.yaml:14…different values",
		`warning muster.yaml:11…did you mean "mariadb_port"?`)
}

func TestWhatIsOnlyKnownLaterIsNotReported(t *testing.T) {
	t.Parallel()
	content := func(text string) string { return "files:\n- path: /a\n  mode: '600'\n  content: |\n    " + text }
	sealed := "key: !sealed 1." + strings.Repeat("A", 200)
	for _, c := range [][2]string{
		{content(`<#if key?length lt 12><#stop "too short"></#if>${key?number}`), "key: !env KEY"},
		{`certificates: [{name: a, content: "${key}"}]`, "key: !file key.pem"},
		{`sshkeys: [{user: root, keys: ["${key}"]}]`, sealed},
		{content("<#assign all = key><#list all as one>${one.name}</#list>"), sealed},
		{`users: [{name: a, password: "${key}"}]`, "key: !setting {generate: 20}"},
		{"parameters: [{key: key, generate: 20}]\n" + content("${key[0..15]}"), ""},
		{"parameters: [{key: key, schema: {secret: true}}]\n" + content("${key}"), ""},
		{"parameters: [{key: key, value: '', schema: {secret: true}}]\n" + content(`<#if key == ""><#stop></#if>`), ""},
		{content("${key + 1} ${key.a}"), "key: !setting {link: organizations/o/settings/k}"},
		{content("${_facts['ip.ens3']} ${_facts['plugin.a.b'] * 2} ${_facts['ip.' + sites[0].name]}"), ""},
		{`etcHosts: [{name: a.example.org, addresses: ["${_facts['ip.ens3']}"]}]`, ""},
		{content("${key[_host.name]} ${key[_facts.hostname].a}"), "key: {web1: {a: 1}}"},
		{content(`<#if _facts.cpus lt 8><#stop "too small"></#if>`), ""},
		{content("${key[4].address} ${key?filter(h -> h.name == 'db')?first.address}"), "key: !hosts role:all"},
		{"parameters: [{key: key, schema: {minItems: 3}}]", "key: !hosts role:all"},
		{content("${a!1} <#if b??>${b}</#if> ${(c.d)!2} <#assign e = 1>${e} <#list sites as s>${s_index}</#list>"), ""},
		{`files: [{path: /a, when: "${extra??}", content: "${extra}"}]`, ""},
		{content("{{ $labels.listen }} {{.Names}} {{ instance }} {{ end }} <#noparse>{{ listen }} ${HOME}</#noparse>"), ""},
		{`files: [{path: /a, content: "{{ listen }} ${HOME}", verbatim: true}]`, ""},
		{`files: [{path: /a, content: "{{ listen }} ${A}", template: {delimiter: {start: "{{", end: "}}"}}}]`, ""},
		{`commands: [{run: "a $listen ${HOME}", check: "true", environment: {listen: "${listen}"}}]`, ""},
		{"packages: [postgresql-15]\nfiles: [{path: /a, content: a, owner: postgres, notify: reload postgresql}]", ""},
		{"compatibility: [{type: debian}]\n" + content("${_facts.osCodename}"), ""},
		{"compatibility: [{type: rhel}]\npackages: [epel-release, htop, {name: a, repository: 'epel,crb'}]", ""},
		{`packages: [{name: a, repository: "${(_facts.osCodename + '-backports')!''}"}]`, ""},
		{content("<#if (listen >= 7)>a > b</#if> <#noparse><#if listen > 7></#noparse>"), ""},
		{content("${permit_empty_password}"), `permit_empty_password: "no"`},
		{"compatibility: [{type: alpine}]\n" + content("${{'alpine': 1}[_facts.os]}"), ""},
		{`repositories: [{name: a, location: "https://example.org stable main", managers: [apt]}]`, ""},
	} {
		if found := checkRole(t, c[0], c[1]); found != nil {
			t.Errorf("%s\nwith %.40q: %s", c[0], c[1], strings.Join(found, "\n"))
		}
	}
}

func TestSettingsOfHostsAndOtherRolesCount(t *testing.T) {
	t.Parallel()
	const site = `site: s
environments: {Dev: {}, Prod: {settings: {level: 1}}}
roles:
  web: {hosts: "tier=web env:Prod fact.osFamily:debian", applications: [web]}
  large: {hosts: size=large, settings: {dir: /data}}
hosts:
  Prod/a: {labels: {tier: web}, settings: {id: 1, peer: {name: b}}}
`
	const app = `defaults: {dir: "", peer: {}}
directories: ["${dir}"]
files:
  - {path: /a, content: "${id + level} ${peer.name} ${_facts.osCodename}"}
`
	expect(t, check(t, "muster.yaml", site, "applications/web.yaml", app))

	const other = "  Prod/b: {applications: {web: {settings: {id: [], dir: /b}}}}\n"
	expect(t, check(t, "muster.yaml", site+other, "applications/web.yaml", app), "mistake web.yaml:4…(for host Prod/b)")
}

func TestErrorInLibraryApplicationPointsToItsRole(t *testing.T) {
	t.Parallel()
	expect(t, check(t, "muster.yaml", `site: s
roles:
  web:
    hosts: "*"
    applications: [nginx]
    settings: {nginx_sites: [{name: a, proxy: "http://a", redirect: /b}]}
`), "…muster.yaml:5: application nginx: file /etc/nginx/nginx.conf: ")
}

func TestExamplesAndLibraryHaveNoFindings(t *testing.T) {
	t.Parallel()
	sites, _ := filepath.Glob("../../../examples/*/muster.yaml") // the pattern is valid
	if len(sites) < 3 {
		t.Fatalf("found only %v", sites)
	}

	for _, file := range append(sites, "../../../examples/muster.yaml") {
		expect(t, checkDirectory(t, filepath.Dir(file)))
	}

	names := "[" + strings.Join(library.Names(), ", ") + "]"
	expect(t, check(t, "muster.yaml", "site: s\nlibrary: "+names))
	expect(t, check(t, "muster.yaml", "site: s\nroles: {all: {hosts: '*', applications: "+names+"}}"))

	// People copy library applications into their sites in order to edit them.
	for _, name := range library.Names() {
		app, err := library.Get(name)
		if err != nil {
			t.Fatal(err)
		}

		dir := t.TempDir()
		if err := os.CopyFS(filepath.Join(dir, "applications", name), app.Files()); err != nil {
			t.Fatal(err)
		}

		if err := os.WriteFile(filepath.Join(dir, "muster.yaml"), []byte("site: s"), 0o600); err != nil {
			t.Fatal(err)
		}

		expect(t, checkDirectory(t, dir))
	}
}

func FuzzCheck(f *testing.F) {
	for _, h := range habitsOfAnsibleUsers()[:5] {
		f.Add(h.app, h.setting)
	}

	f.Add("format: 1\nfiles: [{name: a, path: /a}]\nresources: [{collection: nothing, name: a}]", "a: !setting {}")
	f.Fuzz(func(t *testing.T, app, setting string) { checkRole(t, app, setting) })
}

func TestContainersNeedARecentPodman(t *testing.T) {
	t.Parallel()
	const (
		container = "containers: [{name: shop, image: registry.example.org/shop:1}]\n"
		complete  = container + "packages: [podman]\n"
		onlyNew   = "compatibility: [{type: debian, minVersion: '13'}]\n"
	)

	expect(t, checkRole(t, complete+onlyNew, ""))
	expect(t, checkRole(t, complete, "accepted_systems: [debian 12]"))
	expect(t, checkRole(t, complete, ""), warning+" web.yaml:2…Podman is too old (on Debian 12, Ubuntu 22.04)")
	expect(t, checkRole(t, complete+"compatibility: [{type: debian}]", ""), mistake+" web.yaml:2…too old (on Debian 12)")
	expect(t, checkRole(t, container+onlyNew, ""), warning+" web.yaml:2…nothing in this site installs Podman")

	const withSecret = "containers: [{name: shop, image: registry.example.org/shop:1, command: [serve, '${token}']}]\n" +
		"packages: [podman]\nparameters: [{key: token, generate: 32}]\n"
	expect(t, checkRole(t, withSecret+onlyNew, ""), mistake+" web.yaml:2…every user of the host could see")
}

func TestEnvironmentSettingThatRolesOverrideIsReported(t *testing.T) {
	const top = `site: s
applications: {motd: {files: [{path: /etc/motd, content: "${greeting}"}]}}
environments: {Prod: {settings: {greeting: prod}}}
roles:
  web: {hosts: role=web, applications: [motd], settings: {greeting: web}}
`
	expect(t, check(t, "muster.yaml", top),
		`warning muster.yaml:3: the setting "greeting" of environment Prod has no effect, because role web sets it`)
	expect(t, check(t, "muster.yaml", top+"  db: {hosts: role=db, applications: [motd]}\n"))
}

func TestSecretInAFileWithTheDefaultModeIsAWarning(t *testing.T) {
	const setting = "pin: !env PIN"
	expect(t, checkRole(t, `files: [{path: /a, content: "${pin}"}, {path: /b, content: "${listen}"}]`, setting),
		warning+" web.yaml:2…every user of the host can read the secret pin in /a")
	expect(t, checkRole(t, `files: [{path: /a, content: "${pin}", mode: "600"}]`, setting))
}

func TestListedServiceIsKnownOnTheLineThatNotifiesIt(t *testing.T) {
	t.Parallel()
	const site = `site: s
environments: {Dev: {}}
applications:
  web: {services: [{name: dd, enabled: null}], files: [{path: /a, content: a, notify: [restart dd, restart other]}]}
roles:
  all: {hosts: "*", applications: [web]}
`
	expect(t, check(t, "muster.yaml", site), warning+"…nothing in this site has the service other")
}
