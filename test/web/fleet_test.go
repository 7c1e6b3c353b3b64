//go:build lab

package web

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/muster-hq/muster/drivers"
)

func TestGuideLeadsToRepairedDriftWithOnePastedLine(t *testing.T) {
	t.Parallel()
	followGuide(t, "First run", "first-admin", false)
}

func TestGuideShowsWhichFileOfASimulatedMachineToEdit(t *testing.T) {
	t.Parallel()
	followGuide(t, "Trial", "beginner", true)
}

// followGuide signs in as a new user of a new organization, and does what the guide says.
func followGuide(t *testing.T, org, user string, simulated bool) {
	// Only muster dev offers a command that runs an agent without installing it.
	s := lab.DevOrganization(t, org).NewUser(user, "{O}/groups/admin")
	inspect := inspect
	if simulated { // the other test does it
		inspect = func(*Page, string) {}
	}

	p := s.Browser()
	p.Go("/")
	p.Fill("User name", s.User)
	p.Fill("Password", "not the password")
	p.Press(kb.Enter)
	p.See("The user name or the password is wrong")
	inspect(p, "sign-in")
	p.Fill("Password", s.Password)
	p.Press(kb.Enter)
	p.Eval("window.sameDocument = true")

	p.Click("Create command")
	p.See("Waiting for an agent")
	inspect(p, "guide-command")
	const shownLine = `document.querySelector(".guide .command code").innerText`
	line := p.Eval(shownLine)
	if !simulated {
		line = strings.Replace(line, " --simulate", "", 1)
	}

	terminal := exec.Command("sh", "-c", line)
	terminal.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	must(t, terminal.Start())
	t.Cleanup(func() {
		must(t, syscall.Kill(-terminal.Process.Pid, syscall.SIGKILL))
		_ = terminal.Wait() // it was killed
	})

	p.See("is connected")
	p.Click("Create example")
	p.See("Hello from agent-")
	p.Click("Install example")
	if simulated {
		p.See("This machine is simulated")
		must(t, exec.Command("sh", "-c", p.Eval(shownLine)).Run())
	} else {
		p.Click("Edit it for me")
		submit(p)
	}

	waitText(p, ".diff .add b", "Someone added this line.")
	inspect(p, "guide")
	p.Click("Reapply")
	submit(p)
	p.See("The file is as expected again")
	p.Click("Go to the overview")
	p.See("Your host is in sync")
	p.Wait("window.sameDocument")
}

func TestEditedFileShowsEverywhereUntilItIsReapplied(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "Drift"), "web1", "web2")
	expected := m.read("web1")
	p := m.Open("{O}/hosts/Production/web1/drift")
	overview := p.Tab("{O}")
	p.See("No drift")
	overview.See("All 2 hosts are in sync")

	m.edit("web1")
	waitText(p, ".diff .del, .diff .add", "8 − client_max_body_size 8m;|8 + client_max_body_size 512m;")
	waitText(p, ".sidebar .count.drift, .head .status", "1|Drifted")
	overview.See("1 of 2 hosts are in sync", "/etc/nginx/site.conf differs from its template")
	must(t, os.WriteFile(m.file("web1"), []byte(strings.Replace(expected, " 8m;", " 1g;", 1)), 0o644))
	waitText(p, ".diff .add b", "client_max_body_size 1g;")

	p.See("Plan: Update file /etc/nginx/site.conf")
	p.Click("Reapply")
	p.See("No drift")
	waitText(p, ".sidebar .count.drift, .head .status", "In sync")
	overview.See("All 2 hosts are in sync", "Nothing needs attention")
	if got := m.read("web1"); got != expected {
		t.Errorf("the machine has:\n%s", got)
	}
}

func TestFilterStaysWhenItsLastHostRecovers(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "Recovery"), "web1", "web2")
	m.block("web2")
	m.Do("PUT", "{E}/hosts/web2/compliance/_rebuild", nil)
	p := m.Open("{O}/hosts")
	p.Click("Failed")
	waitText(p, "td.host-name", "web2")
	p.Press("j") // the rows are now held in place

	m.unblock("web2")
	m.Do("PUT", "{E}/hosts/web2/compliance/_rebuild", nil)
	m.waitHosts("state:in-sync", 2)
	p.See("No matches")
	waitText(p, ".query .tag, .facets [aria-current]", "state:failed|Failed 0")
	p.Click("Clear")
	waitText(p, "td.host-name", "web1|web2")

	p.Fill("Filter hosts", "stat:failed")
	p.Wait(`document.querySelector(".hint").innerText.includes("state")`)
	p.Fill("Filter hosts", "web1")
	p.Click("Save view")
	p.Fill("Name", "first one")
	submit(p)
	waitText(p, ".query .tag, td.host-name", `role:"first one"|web1`)
}

func TestCanceledInstallOnOfflineHostNeverRuns(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "Offline"), "web1")
	m.Do("POST", "{O}/applications/", `{"name": "cache", "directories": [{"name": "data", "path": "/srv/cache"}]}`)
	p := m.Open("{O}/hosts/Production/web1")
	m.power(drivers.Off, "web1")
	p.Wait(`/Offline since \d\d:\d\d\. The data below is from that time/.test(probe.text())`)
	p.Click("Install application")
	p.Fill("Application", "cache")
	p.See("web1 is offline. The change waits for the agent.")
	submit(p)
	p.See("Waiting for the agent on web1")
	p.Click("View rollout")
	p.Click("Cancel remaining hosts")
	p.See("Running steps finish first")
	submit(p)
	waitText(p, ".head .status", "Canceled")

	// Changes of a host keep their order, so the install would have run before this one.
	m.power(drivers.Start, "web1")
	p.Click("Open host")
	p.Click("css:.tabs a[href$=applications]")
	p.Click("Run handler")
	p.Click("restart")
	submit(p)
	m.WaitFor("{O}/rollouts/?limit=1", `"state":"succeeded"`)
	if _, err := os.Stat(m.roots["web1"] + "/srv/cache"); !os.IsNotExist(err) {
		t.Errorf("the canceled install has run: %v", err)
	}
}

func TestEightTabsStayLiveAndSignOutTogether(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Tabs")
	profile := s.Open("{O}/hosts")
	profile.Do(chromedp.Navigate("about:blank"))
	var tabs []*Page
	for range 8 {
		tab := profile.Tab("{O}/hosts")
		tab.See("No hosts yet")
		tabs = append(tabs, tab)
	}

	for _, name := range []string{"before-close", "after-close"} {
		s.Do("POST", "{E}/hosts/", map[string]string{"name": name})
		for _, tab := range tabs {
			tab.See(name, "Live")
		}

		tabs[0].Close() // the first one has started the stream
		tabs = tabs[1:]
	}

	for _, tab := range tabs[2:] {
		tab.Close()
	}

	tabs[0].Click("Signed in as")
	tabs[0].SignOut()
	waitText(tabs[1], "h1", "Sign in")
}

func TestKeyboardAloneRepairsHostAndReturnsToItsRow(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "Keyboard"), "db1", "web1", "web2", "web3", "web4")
	m.edit("web2", "web3", "web4")
	m.waitHosts("state:drifted", 3)
	p := m.Open("{O}")
	p.Press("gh")
	waitFocus(p, "h1", "Hosts")
	typeKeys(p, "fweb")
	waitText(p, "[aria-busy=false] td.host-name", "web2|web3|web4|web1")
	p.Press(kb.Enter + "j" + kb.Enter)
	waitFocus(p, "h1", "web3")
	p.Press("]")
	waitFocus(p, "h1", "web4")
	p.Press("[")
	waitFocus(p, "h1", "web3")
	p.See("512m", "Same drift on 2 more hosts")
	tabTo(p, "Install application")
	p.Press(kb.Enter)
	waitFocus(p, "dialog select", "")
	p.Press(kb.Escape)
	p.Wait(`!document.querySelector("dialog")`)
	waitFocus(p, "main button", "Install application")
	tabTo(p, "Reapply")
	waitFocus(p, "[aria-disabled=false]", "Reapply")
	p.Press(kb.Enter)
	p.See("No drift")

	p.Press(kb.Escape)
	waitFocus(p, `[aria-rowindex="3"]`, "web3")
	waitFocus(p, "tr", "In sync")
	p.See("1 row changed, sort again")
	p.Press(kb.ArrowDown, chromedp.ModifierShift)
	waitText(p, "[aria-selected=true] .host-name", "web3|web4")

	typeKeys(p, "/db1")
	waitFocus(p, "dialog input", "")
	p.Press(kb.Enter)
	waitFocus(p, "h1", "db1")
}

// typeKeys types letters as a keyboard does: unlike with Press, a letter that a shortcut takes is not inserted as well.
func typeKeys(p *Page, letters string) {
	p.t.Helper()
	for _, letter := range strings.Split(letters, "") {
		_, err := chromedp.Call(p.Ctx, input.DispatchKeyEvent, input.DispatchKeyEventParams{
			Type: "keyDown",
			Key:  letter,
			Text: letter,
		})

		must(p.t, err)
	}
}

func tabTo(p *Page, text string) {
	p.t.Helper()
	for range 40 {
		p.Press(kb.Tab)
		if p.Eval("document.activeElement.innerText") == text {
			return
		}
	}

	p.t.Fatalf("the Tab key does not reach %q", text)
}

func TestRolloutStopsAtCanaryAndIsReverted(t *testing.T) {
	t.Parallel()
	hosts := []string{"web1", "web2", "web3"}
	m := startMachines(lab.Organization(t, "Waves"), hosts...)
	m.block("web2")
	m.power(drivers.Off, "web2")
	p := m.Open("{O}/hosts")
	p.See("web3")
	p.Click("Select all")
	p.Click("Change setting")
	p.Fill("Key", "libvirt.sshKey")
	p.Wait(`!!document.querySelector("dialog input[type=password]")`)
	p.Fill("Key", "port")
	p.Fill("Value", "8443")
	p.Click("Rollout: all hosts together")
	p.Fill("Batch", "1")
	p.Fill("Canary", "web2")
	p.See("web2 first, in batches of 1", "listen 8443;")
	inspect(p, "plan")
	submit(p)
	p.Click("View rollout")
	for _, step := range [][2]string{{"Pause", "Paused"}, {"Resume", "Running"}} {
		p.Click(step[0])
		submit(p)
		waitText(p, ".head .status", step[1])
	}

	m.power(drivers.Start, "web2")
	waitText(p, ".head .status, .progress .status", "Stopped|1 failed|2 pending")
	overview := p.Tab("{O}")
	overview.See("Open rollouts", "Stopped: the canary failed", "started by admin",
		"Drift also on 1 host with another status")
	overview.Screenshots("overview-stopped")

	m.unblock("web2")
	p.Click("Revert")
	submit(p)
	p.See("View reverted rollout")
	waitText(p, ".head .status", "Succeeded")
	if i := slices.IndexFunc(hosts, func(host string) bool {
		return !strings.Contains(m.read(host), "listen 80;")
	}); i >= 0 {
		t.Errorf("%s has:\n%s", hosts[i], m.read(hosts[i]))
	}
}

func TestHostTabsReadFilesRunCommandsAndRetry(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "Host tabs"), "web1")
	m.edit("web1")
	p := m.Open("{O}/hosts/Production/web1/files")
	p.See("client_max_body_size 8m;")
	p.Click("Read from the machine")
	p.Click("Read file")
	p.See("client_max_body_size 512m;")
	p.Click("Try a template")
	p.Fill("Settings of", "web")
	p.Fill("Template", "${_host.name}:${port}")
	p.See("web1:80")

	p.Click("Facts")
	p.Click("Run inventory command")
	p.Click("facter")
	submit(p)
	p.Click(`css:a[href*="document=facter"]`)
	waitText(p, ".facets [aria-current]", "facter")
	p.Wait(`document.querySelector("tbody tr")`)

	m.block("web1")
	m.Do("PUT", "{E}/hosts/web1/compliance/_rebuild", nil)
	p.Click("View details")
	p.See("a directory is in its place")
	m.unblock("web1")
	p.Click("Retry change")
	submit(p)
	waitText(p, ".head .status", "In sync")

	p.Click("Timeline")
	p.See("A machine enrolled")
	p.Fill("Filter events", "result:failed")
	p.Eval(`addEventListener("copy", () => (window.copied = getSelection().anchorNode.textContent))`)
	p.Press(kb.Tab + kb.Enter)
	p.Wait(`/^Time,Kind,What happened,Result,By\n.*,Change,.*,failed,admin\n$/.test(window.copied)`)
}

func TestEnrollmentFormCreatesAnEphemeralToken(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Autoscaled").NewUser("scaler", "{O}/groups/admin")
	p := s.Open("/")
	p.Fill("Retire when offline for", "15m")
	p.Wait(`document.body.textContent.includes("--ephemeral 15m")`)
	p.Screenshots("ephemeral-token")
	p.Click("Create command")
	p.See("Waiting for an agent")
	s.WaitFor("{E}/enrolltokens/", `"15m"`)
}

func TestListsLeaveRoomForTheirMainColumn(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "Widths"), "web1", "web2")
	m.Do("PUT", "{O}/applications/web",
		`{"description": "The public site, with its virtual hosts, its certificates and a reverse proxy for the shop"}`)
	m.edit("web1")
	m.waitHosts("state:drifted", 1)
	m.power(drivers.Off, "web2")
	m.Do("POST", "{E}/hosts/web2/settings/", `{"key": "port", "value": 8443}`)

	p := m.Open("{O}")
	p.See("1 offline", "2 causes on 2 hosts") // web2 counts once, although a change is waiting for it
	p.Gone("No rollout is open")
	for list, text := range map[string]string{"rollouts": "Change setting port", "applications": "1 resource drifted"} {
		p.Visit("{O}/" + list)
		p.See(text)
		p.Screenshots("list-" + list)
		p.Resize(1300, 900)
		p.Wait(`[...document.querySelectorAll("td")].every((cell) =>
			cell.scrollWidth <= cell.clientWidth && cell.offsetWidth <= document.querySelector("td.main-text").offsetWidth)`)
	}
}

func TestDriftShowsOnlyTheAttributesThatDiffer(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "Differing"), "web1")
	m.edit("web1")
	p := m.Open("{O}/hosts/Production/web1/drift")
	p.See("512m")
	waitText(p, ".attributes td", "")

	must(t, os.Chmod(m.file("web1"), 0o600))
	waitText(p, ".attributes td", "mode|0644|0600")
}
