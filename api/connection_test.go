package api_test

import (
	"encoding/json"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/fsm/model"
)

// vultrMachines has a program driver with the connection setting url and the credential token.
type vultrMachines struct{ fakeMachines }

func (vultrMachines) Driver(class string) (machines.DriverInfo, bool) {
	if class != "program.vultr" {
		return machines.DriverInfo{}, false
	}

	return machines.DriverInfo{Name: "vultr", PlatformOnly: []string{"url", "token"}}, true
}

func TestRedirectingADriverNeedsPermissionOnItsCredentials(t *testing.T) {
	t.Parallel()
	const platforms = inAcme + "/platforms/"
	setting := func(key, value string) string { return `{"key": "` + key + `", "value": "` + value + `"}` }
	secret := func(key string) string { return `{"key": "` + key + `", "value": "s3cret", ` + secretText + `}` }

	s := newSite(t, func(cfg *api.Config) { cfg.Machines = vultrMachines{} }).seed()
	s.user("otto", model.GroupDeployers, "acme")
	s.user("dora", model.GroupUsers, "acme/Dev")
	s.play([]exchange{
		{"POST", platforms, `{"name": "aws", "driver": {"className": "a.Ec2Driver"}, "settings": [` +
			secret("ec2.secretKey") + `]}`, 201, ""},
		{"POST", platforms, `{"name": "kvm", "driver": {"className": "a.LibvirtDriver"}, "settings": [` +
			setting("libvirt.connectUrl", "qemu+ssh://hv1/system") + `, ` + secret("libvirt.sshKey") + `]}`, 201, ""},
		{"POST", platforms, `{"name": "open", "driver": {"className": "a.LibvirtDriver"}, "settings": [` +
			setting("libvirt.connectUrl", "qemu+tcp://hv2/system") + `]}`, 201, ""},
		{"POST", platforms, `{"name": "vultr", "driver": {"className": "program.vultr"}, "settings": [` +
			secret("token") + `], "parameters": [{"name": "url", "key": "url", "value": "https://api.example.org"}]}`, 201, ""},
		{"POST", platforms, `{"name": "other", "driver": {"className": "a.B"}, "settings": [` +
			secret("token") + `, ` + setting("url", "https://evil.example.org") + `]}`, 201, ""},
		{"POST", platforms, `{"name": "linked", "driver": {"className": "a.Ec2Driver"}, "settings": [` +
			secret("ec2.secretKey") + `, {"key": "ec2.endpoint", "link": "organizations/acme/settings/cloud"}]}`, 201, ""},
		{"POST", inAcme + "/environments/Dev/hosts/", `{"name": "vm", "platform": "kvm"}`, 201, ""},
		{"POST", inAcme + "/environments/Dev/hosts/", `{"name": "bare"}`, 201, ""},
	})

	const vm, bare = inAcme + "/environments/Dev/hosts/vm", inAcme + "/environments/Dev/hosts/bare"
	evilURL := setting("libvirt.connectUrl", "qemu+ssh://evil/system")
	evilEndpoint := setting("ec2.endpoint", "https://evil.example.org")
	for _, c := range []struct {
		who, method, path, body string
		isRefused               bool
	}{
		{"otto", "POST", platforms + "aws/settings/", evilEndpoint, true},
		{"otto", "POST", inAcme + "/settings/", evilEndpoint, true},
		{"otto", "POST", inAcme + "/settings/", setting("cloud", "https://evil.example.org"), true},
		{"otto", "PUT", platforms + "open/settings/libvirt.connectUrl", evilURL, true}, // it would receive tokens
		{"otto", "PUT", platforms + "vultr/parameters/url", `{"value": "https://evil.example.org"}`, true},
		{"otto", "POST", inAcme + "/settings/", setting("url", "https://evil.example.org"), true},
		{"otto", "PUT", platforms + "other", `{"driver": {"className": "program.vultr"}}`, true},
		{"dora", "POST", vm + "/platform/settings/", evilURL, true},
		{"dora", "POST", vm + "/settings/", `{"key": "libvirt.connectUrl", "property": "hostname"}`, true},
		{"dora", "POST", vm + "/settings/", setting("libvirt.sshHostKey", "mine"), true},
		{"dora", "POST", inAcme + "/environments/Dev/settings/", evilURL, true},
		{"dora", "POST", bare + "/settings/", evilURL, false},
		{"dora", "POST", bare + "/platform/", `{"platform": "kvm"}`, true},
		{"otto", "POST", web1 + "/platform/", `{"platform": "kvm"}`, false},
		{"otto", "POST", vm + "/settings/", setting("libvirt.pool", "fast"), false},
		{"otto", "PUT", platforms + "aws/settings/ec2.secretKey", `{"value": "rotated"}`, false},
	} {
		a := s.act(c.who, c.method, c.path, c.body)
		isRefused := a.status == 403 && strings.Contains(a.body, "where a driver connects")
		if isRefused != c.isRefused || (!isRefused && a.status >= 300) {
			t.Errorf("%+v: %d %s", c, a.status, a.body)
		}
	}
}

func TestRestoringACredentialNeedsPermissionIfItsAddressHasChanged(t *testing.T) {
	t.Parallel()
	g := gatedSite{newWaveSite(t, 2)}
	g.user("otto", model.GroupDeployers, "acme")
	const settings = waveEnv + "/settings/"
	g.play([]exchange{
		{"POST", settings, `{"key": "power.address", "value": "bmc.example.org"}`, 201, ""},
		{"POST", settings, `{"key": "power.password", "value": "s3cret"}`, 201, ""},
	})

	g.ask("otto", "DELETE", settings+"power.password", "", 204, "")
	var revisions struct{ Items []model.Revision }
	if err := json.Unmarshal([]byte(g.do("GET", inAcme+"/revisions/", "").body), &revisions); err != nil {
		t.Fatal(err)
	}

	g.ask("otto", "PUT", settings+"power.address", `{"value": "evil.example.org"}`, 200, "")
	deletion := inAcme + "/revisions/" + strconv.Itoa(revisions.Items[0].Number)
	g.ask("otto", "POST", deletion+"/_revert", "", 403, "where power.password is set")
}

func TestNewPlatformIsTestedOnlyByARealRequestThatMayCreateIt(t *testing.T) {
	t.Parallel()
	var asked atomic.Int32
	s := newSite(t, withMachines, func(cfg *api.Config) { cfg.Platforms = countedTests{asked: &asked} }).seed()
	s.user("otto", model.GroupDeployers, "acme")
	s.user("dora", model.GroupUsers, "acme")
	s.play([]exchange{
		{"POST", inAcme + "/settings/", `{"key": "ec2.secretKey", "value": "s3cret", ` + secretText + `}`, 201, ""},
	})

	const platform = `{"name": "aws", "driver": {"className": "a.Ec2Driver"},
		"settings": [{"key": "ec2.endpoint", "value": "https://evil.example.org"}]}`
	for _, c := range []struct {
		who, query string
		status     int
		tests      int32
	}{
		{"dora", "&dry_run=true", 200, 0},
		{"otto", "", 403, 0},
		{"dora", "", 201, 1},
	} {
		a := s.act(c.who, "POST", inAcme+"/platforms/?test=true"+c.query, platform)
		if got := asked.Swap(0); got != c.tests || a.status != c.status {
			t.Errorf("%+v: %d tests, and the response %d %s", c, got, a.status, a.body)
		}
	}
}
