//go:build lab

package web

import (
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/internal/poll"
)

func TestRetiredHostLosesItsApplicationsAndKeepsItsTimeline(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "Retirement"), "web1", "web2")
	p := m.Open("{O}/hosts/Production/web1")
	p.Click("More actions")
	p.Click("Retire")
	p.Fill("Type", "web1")
	p.See("Plan: 1 host will be retired", "file /etc/nginx/site.conf in web")
	runShownCommand(p, " --dry-run")
	inspect(p, "retire")
	submit(p)
	p.See("1 succeeded")
	p.Click("Open host")
	p.See("A retired or deleted host keeps its history")
	p.Screenshots("retired")
	p.Click("View timeline")
	p.See("Timeline of web1", "Retire")

	if status, _ := m.Try("GET", "{E}/hosts/web1", nil); status != http.StatusNotFound {
		t.Errorf("reading the retired host returns status %d", status)
	}

	if _, err := os.Stat(m.file("web1")); !os.IsNotExist(err) {
		t.Errorf("the application's file was not removed: %v", err)
	}
}

func TestForgottenMachineIsBlockedUntilTheReaderOfItsListHasLostIt(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "Unlisting"), "web1", "web2")
	m.Do("POST", "{O}/settings/", `{"key": "peers", "hosts": "app:web"}`)
	m.Upload("{O}/applications/web/files/site.conf/content", "<#list peers as peer>allow ${peer.name};</#list>")
	poll.Until(t, "web1 to list web2", func() bool { return strings.Contains(m.read("web1"), "allow web2;") })

	m.power(drivers.Off, "web1")
	p := m.Open("{O}/hosts/Production/web2")
	p.Click("More actions")
	p.Click("Forget machine")
	submit(p)
	p.Click("View rollout")
	waitText(p, ".head .status", "Blocked")
	p.See("Production/web1 lacks the host list peers")

	m.power(drivers.Start, "web1")
	waitText(p, ".head .status", "Succeeded")
	if text := m.read("web1"); strings.Contains(text, "web2") {
		t.Errorf("web1 still has %s", text)
	}
}
