//go:build lab

package web

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/chromedp/chromedp/kb"
)

func TestFleetScreensAreAccessibleAndTheirCommandsWork(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "Screen reader"), "web1", "web2")
	p := m.Open("{O}")
	p.See("All 2 hosts are in sync")
	p.Settle()
	p.Eval(`(window.said = "", new MutationObserver(() => said += announcement.textContent + "\n")
		.observe(announcement, { subtree: true, childList: true, characterData: true }))`)
	m.edit("web1")
	m.block("web2")
	rollout := decodeAs[struct{ ID string }](t,
		m.Do("POST", "{O}/rollouts/_start", `{"q": "name:web2", "action": "reapply"}`))

	const host = "/hosts/Production/web1/"
	for _, screen := range [][2]string{
		{"", "2 causes on 2 hosts"},
		{"/rollouts/" + rollout.ID, "1 host with this error"},
		{"/rollouts", "1 failed"},
		{"/hosts?q=-state:offline&sort=-name", "site.conf drifted"},
		{"/drift?group=host&open=Production/web1", "512m"},
		{host + "applications", "/etc/nginx/site.conf"},
		{host + "changes", "nginx"},
		{"/inventory/packages?name=nginx", "web2"},
		{"/inventory/facts?fact=hostname", "web2"},
		{"/inventory/updates", "with unknown updates"},
		{"/vulnerabilities", "can't be judged"},
		{host + "updates", "The updates are unknown"},
		{host + "facts", "osVersion"},
		{host + "files", "listen 80;"},
		{host + "timeline", "content differs"},
		{host + "drift", "512m"},
	} {
		p.Visit("{O}" + screen[0])
		p.See(screen[1])
		p.Axe()
		p.Click("Show as command")
		runShownCommand(p, "")
		p.Press(kb.Escape)
		checkReflow(p)
	}

	p.Wait(`said.includes("1 host failed, 1 host drifted") && said.includes("1 of 1 host done, 1 failed")`)
	p.Wait(`document.querySelector(".del [aria-label=removed]") && document.querySelector(".add [aria-label=added]")`)
	for _, key := range []string{"/", "?"} {
		typeKeys(p, key)
		p.Wait(`document.querySelector("dialog")`)
		p.Axe()
		p.Click("Close")
	}

	p.Resize(320, 640)
	p.Click("Menu")
	p.Click("Hosts")
	p.Click("Select web1")
	p.Click("Change setting")
	p.Fill("Key", "port")
	p.Fill("Value", "many")
	p.Wait(`document.querySelector("dialog [role=alert]")?.innerText.includes("integer")`)
	p.Axe()
	p.Click("Cancel")
	p.Click("Reapply")
	submit(p)
	m.waitHosts("state:in-sync", 1)
}

// checkReflow checks that the page does not scroll sideways at 200 % zoom, which halves its width, and at 320 pixels.
func checkReflow(p *Page) {
	p.t.Helper()
	for _, width := range []int64{640, 320, 1440} {
		p.Resize(width, 900)
		p.Wait(fmt.Sprintf("innerWidth === %d && document.documentElement.scrollWidth <= innerWidth", width))
	}
}

// runShownCommand runs the command line of the open popover or dialog in a shell.
func runShownCommand(p *Page, more string) {
	p.t.Helper()
	const shown = `document.querySelector(":is(dialog, :popover-open) .command code")?.textContent`
	p.Wait(shown)
	line := strings.Replace(p.Eval(shown), "PATH", "/etc/nginx/site.conf", 1)
	head, words, hasWords := strings.Cut(line, " -- ")
	line = head + more
	if hasWords {
		line += " -- " + words
	}

	home := p.t.TempDir()
	s := p.server
	must(p.t, os.WriteFile(home+"/password", []byte(s.Password), 0o600))
	shell := exec.Command("sh", "-c", line)
	shell.Env = []string{
		"PATH=" + lab.Bin(p.t),
		"HOME=" + home,
		"MUSTER_SERVER=" + s.URL + "/api",
		"SSL_CERT_FILE=" + s.certificate,
		"MUSTER_USER=" + s.User,
		"MUSTER_PASSWORD_FILE=" + home + "/password",
	}

	if out, err := shell.CombinedOutput(); err != nil {
		p.t.Errorf("%s: %v\n%s", line, err, out)
	}
}

func TestEachActionOnSelectionHasPlanAndWorkingCommand(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Actions")
	s.Do("POST", "{O}/environments/", `{"name": "Staging area"}`)
	s.Do("POST", "{O}/platforms/", `{"name": "cloud", "driver": {"className": "simulated"}}`)
	s.Do("POST", "{O}/applications/", siteApplication)
	s.Do("POST", "{O}/applications/", `{"name": "it's new"}`)
	s.Do("POST", "{E}/hosts/", `{"name": "web1", "platform": "cloud", "applications": ["web"]}`)
	s.Do("POST", "{E}/hosts/web1/instance/", "{}")
	s.waitHosts("state:in-sync", 1)
	p := s.Open("{O}/hosts")
	p.Click("Select web1")
	for i, action := range [][]string{
		{"Reapply"},
		{"Run handler", "Application", "web", "Handler", "restart"},
		{"Install application", "Application", "it's new"},
		{"Change setting", "Key", "port", "Value", "81"},
		{"Reapply configuration"},
		{"Uninstall application", "Application", "web"},
		{"Label", "Label", "tier"},
		{"Move", "To environment", "Staging area"},
		{"Pause changes", "Duration", "1h"},
		{"Resume changes"},
		{"Power", "Action", "Shut down"},
		{"Destroy machines", "Type", "web1"},
	} {
		if i > 3 {
			p.Click("More actions")
		}

		p.Click(action[0])
		for fields := action[1:]; len(fields) > 0; fields = fields[2:] {
			p.Fill(fields[0], fields[1])
		}

		p.See("Plan: ")
		runShownCommand(p, " --dry-run")
		if action[0] != "Destroy machines" {
			p.Click("Cancel")
		}
	}

	submit(p)
	waitText(p, "td.host-state", "Not provisioned")
	p.Click("Select web1")
	p.Click("More actions")
	p.Click("Provision")
	submit(p)
	waitText(p, "td.host-state", "In sync")
}
