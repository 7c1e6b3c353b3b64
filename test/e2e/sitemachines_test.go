package e2e

import (
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/muster-hq/muster/internal/poll"
)

func TestSiteCreatesMachinesAndDestroysThemOnlyWhenConfirmed(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	_, info := startDev(t, filepath.Join(dir, "dev"), "--http", testPorts(t, 1)[0], "--simulate")
	site := t.TempDir()
	try := func(succeeds bool, line string, want ...string) string {
		t.Helper()
		args := append(strings.Fields(strings.ReplaceAll(line, "SITE", site)), "--org", info.Organization)
		out, errs, code := muster(t, info.at(t, 0).as(info.Admin.PasswordFile, args...)...)
		for _, w := range append(want, "") {
			if (code == exitDone) != succeeds || !strings.Contains(out+errs, w) {
				t.Fatalf("muster %s: status %d, expected %q in:\n%s%s", line, code, w, errs, out)
			}
		}

		return out
	}

	declare := func(parts ...string) {
		text := "site: s\nenvironments: {Prod: {waves: {batch: 1}}}\n" + strings.Join(parts, "\n")
		if err := os.WriteFile(filepath.Join(site, "muster.yaml"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	expectPages := func(want int) {
		t.Helper()
		if pages, _ := filepath.Glob(dir + "/dev/machines/*/root/etc/page"); len(pages) != want {
			t.Fatalf("the machines have the pages %v, want %d", pages, want)
		}
	}

	const shared = `platforms: {kvm: {driver: libvirt}}
distributions: {os: {flavor: cloud-init, settings: {image: any}}}
applications: {page: {files: [{path: /etc/page, content: "${_facts.os}"}, {path: /etc/id, content: "${_host.uuid}"}]}}
roles: {web: {hosts: role=web, applications: [page]}}
hosts:`
	host := func(name, machine string) string {
		return "  Prod/" + name + ": {machine: " + machine + ", platform: kvm, distribution: os, labels: {role: web}}"
	}

	declare("platforms: {a: {driver: kvm}}", "distributions: {a: {flavor: debain}}", "hosts: {Prod/a: {machine: true}}")
	try(false, "validate SITE", `no driver "kvm"`, `no flavor "debain"`, `"platform" is missing`)

	declare(shared, host("web1", "true"), host("web2", "true"), host("web3", "false"))
	plan := try(true, "plan SITE", "+ machine Prod/web1", "Prod/web2: create a machine on platform kvm", "install page")
	_, planID, _ := strings.Cut(plan, "--plan ")
	try(true, "apply SITE --plan "+planID, "Prod/web1  machine created", "Prod/web2  machine created")
	expectPages(2)
	files, _ := filepath.Glob(dir + "/dev/machines/*/root/etc/id")
	if id, err := os.ReadFile(files[0]); err != nil || strings.HasPrefix(string(id), "00000000") {
		t.Errorf("the machine has the plan's placeholder instead of its host's ID: %q, %v", id, err)
	}

	try(true, "machine reboot Prod/web1 --yes", "its services were not checked")
	try(true, "apply SITE --detailed-exitcode", "no changes to apply")
	try(true, "plan SITE --detailed-exitcode", "no differences")
	try(true, "platform show kvm --download libvirt.domain.fmt", "<domain")

	// The site never destroys this machine, and destroys its own only with --destroy.
	try(true, "machine provision Prod/web3", "enroll      done in")
	declare(shared, host("web1", "true"))
	try(true, "plan SITE", "Left alone:", "pass --destroy 'Prod/web2'", "host Prod/web3 has a machine")
	for _, flags := range []string{"", "--destroy web3"} {
		try(false, "apply SITE --yes "+flags, "apply again with --destroy 'Prod/web2'")
	}

	_, planID, _ = strings.Cut(try(true, "plan SITE --destroy web2", "- machine Prod/web2"), "--plan ")
	try(false, "apply SITE --plan "+planID, "the plan has changed")

	try(true, "machine lock Prod/web2")
	try(false, "apply SITE --destroy web2 --yes", "locked")
	try(true, "machine unlock Prod/web2")
	try(true, "machine show Prod/web3 -o json", "RUNNING")
	expectPages(2) // web3 has lost its label, and with it the role
	try(true, "apply SITE --destroy Prod/web2 --plan "+planID, "Prod/web2  its machine was destroyed")
	try(false, "host show Prod/web2")
	expectPages(1)

	// The platform can only be deleted after its last machine.
	try(true, "host retire Prod/web3 --destroy --yes")
	declare("roles: {}", "hosts: {}")
	try(true, "apply SITE --destroy web1 --yes", "Prod/web1  its machine was destroyed", "platform kvm deleted")
	try(true, "plan SITE --detailed-exitcode")
	expectPages(0)

	// This driver destroys nothing, and neither the plan nor the result may claim that.
	const free = "platforms: {rack: {driver: free}}"
	declare(free, "hosts: {Prod/db1: {machine: true, platform: rack}}")
	try(true, "apply SITE --yes --detach")
	poll.Until(t, "the driver", func() bool {
		return strings.Contains(try(true, "machine show Prod/db1 -o json"), "RUNNING")
	})

	declare(free)
	try(true, "apply SITE --destroy db1 --yes", "leave it running", "Prod/db1  its machine was only forgotten")
}

func TestPlanContactsOnlyThePlatformsAndBMCsThatAreStored(t *testing.T) {
	t.Parallel()
	var requests atomic.Int64
	receiver := httptest.NewUnstartedServer(http.NotFoundHandler())
	receiver.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			requests.Add(1)
		}
	}

	receiver.Config.SetKeepAlivesEnabled(false)
	receiver.Start()
	defer receiver.Close()

	_, info := startDev(t, t.TempDir(), "--http", testPorts(t, 1)[0])
	dir := t.TempDir()
	expectContact := func(want bool, command, site string) {
		t.Helper()
		site = strings.NewReplacer("ADDRESS", receiver.Listener.Addr().String(), "ORG", info.Organization).Replace(site)
		if err := os.WriteFile(filepath.Join(dir, "muster.yaml"), []byte(site), 0o600); err != nil {
			t.Fatal(err)
		}

		args := append(strings.Fields(command), dir, "--org", info.Organization)
		out, errs, code := muster(t, info.at(t, 0).as(info.Admin.PasswordFile, args...)...)
		if got := requests.Swap(0); (got > 0) != want || (!want && code != exitDone) {
			t.Errorf("muster %s has sent %d requests, with status %d:\n%s\n%s%s", command, got, code, site, errs, out)
		}
	}

	const stored = `site: s
settings: {token: first}
environments: {E: {settings: {other: 1}}}
distributions: {os: {flavor: cloud-init, settings: {image: ami-0123456789abcdef0}}}
platforms:
  rack: {driver: pxe}
  aws:
    driver: ec2
    settings:
      ec2.region: eu-west-1
      ec2.endpoint: http://ADDRESS
      ec2.accessKey: !setting {link: organizations/ORG/settings/token}
      ec2.secretKey: !generate 20
`
	const withMachine = stored + "hosts: {E/new: {machine: true, distribution: os, platform: aws}}"
	const plan = "plan --no-secrets"
	expectContact(false, plan, withMachine)
	expectContact(false, "apply --yes", stored)
	expectContact(true, plan, withMachine)

	for old, edited := range map[string]string{
		"http:":         "https:",
		"first":         "second",
		"abcdef0":       "abcdef1",
		"machine: true": "machine: true, settings: {ec2.accessKey: other}",
		"platform: aws": `platform: rack,
  settings: {power.type: redfish, power.address: "ADDRESS", power.user: a, power.password: b}`,
	} {
		expectContact(false, plan, strings.Replace(withMachine, old, edited, 1))
	}

	// With other drivers, the image is a URL. A stored template must not let the branch choose it.
	for image, isChecked := range map[string]bool{
		"ami-0123456789abcdef${other}":             true,
		"ami-0123456789abcdef${_host.name?length}": false,
		"${_host.description}":                     false,
	} {
		templated := strings.Replace(stored, "ami-0123456789abcdef0", `"`+image+`"`, 1)
		expectContact(false, "apply --yes", templated)
		expectContact(isChecked, plan, templated+
			"hosts: {E/new: {machine: true, distribution: os, platform: aws, description: ami-0123456789abcdef0}}")
	}
}
