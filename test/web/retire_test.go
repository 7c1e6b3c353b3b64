//go:build lab

package web

import (
	"net/http"
	"os"
	"testing"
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
