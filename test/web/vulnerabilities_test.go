//go:build lab

package web

import (
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/vuln/vulntest"
)

func TestVulnerabilityOfFakeMachinesIsFoundAndPatched(t *testing.T) {
	t.Parallel()
	s := lab.Dev(t) // advisories belong to the whole cluster
	s.CreateOrganization("Vulnerable")
	startFakeMachine(s, "web1", "6.12.48", "3.0.11-1")
	startFakeMachine(s, "web2", "6.12.48", "3.5.4-1")
	s.Do("POST", "{E}/hosts/", `{"name": "new1"}`)
	s.waitHosts("document:sources", 2)
	p := s.Open("{O}/vulnerabilities")
	p.See("No advisories", "3 hosts unknown")

	s.Upload("/advisories/", string(vulntest.Bundle(t, time.Now(),
		vulntest.Record("CVE-2024-0001", vulntest.Critical+`, "summary": "A flaw in TLS"`, "Debian:13/openssl/3.5.4-1"),
		vulntest.Record("CVE-2024-0002", "", "Debian:13/curl"))))
	p.Visit("{O}/vulnerabilities?package=bash")
	p.See("No known vulnerabilities", "Not all hosts and packages could be checked")
	p.Visit("{O}/vulnerabilities")
	p.See("2 hosts checked", "openssl Critical 1 Upgrade CVE-2024-0001", "new1 Production No agent has reported")
	inspect(p, "vulnerabilities")
	p.Screenshots("vulnerabilities")
	p.Click("Show 1 unfixed or unimportant CVE")
	p.Click("curl")
	p.See("CVE-2024-0002 Unrated 2 Wait")

	p.Fill("CVE or advisory", "cve-2024-0001")
	p.Click("Look up")
	p.See("A flaw in TLS", "1 host affected", "1 host not affected", "1 host unknown", "openssl 3.0.11-1 3.5.4-1")
	inspect(p, "vulnerability")
	p.Screenshot("vulnerability")
	p.Click("Patch")
	p.See("Install updates on web1", "Plan: 1 host will change", "Upgrade 1 package")
	runShownCommand(p, " --dry-run")
	submit(p)
	p.See("Fix CVE-2024-0001", "1 succeeded")
}
