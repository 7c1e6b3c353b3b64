//go:build lab

package web

import (
	"fmt"
	"net/http"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/coder/websocket"

	"github.com/muster-hq/muster/test/site"
)

// startAgent runs muster-agent as a host of Production, with more lines of its configuration. It returns the directory
// that confines it.
func startAgent(s *Server, host, config string) (root string) {
	s.t.Helper()
	root = filepath.Join(s.t.TempDir(), "root")
	startAgentBelow(s, root, host, config)
	return root
}

// startAgentBelow is like startAgent for a given root directory. With "", the agent manages this machine.
func startAgentBelow(s *Server, root, host, config string) {
	s.t.Helper()
	dir := s.t.TempDir()
	token := decodeAs[struct{ Token, Line string }](s.t, s.Do("POST", "{E}/enrolltokens/", "{}"))
	bus := regexp.MustCompile(`amqps://[\w.:]+`).FindString(token.Line)
	must(s.t, os.WriteFile(filepath.Join(dir, "token"), []byte(token.Token), 0o600))
	must(s.t, os.WriteFile(filepath.Join(dir, "agent.yaml"),
		fmt.Appendf(nil, "bus: %s\nname: %s\n%s\n", bus, host, config), 0o600))
	process := site.NewProcess(host, filepath.Join(dir, "log"), filepath.Join(s.lab.Bin(s.t), "muster-agent"), "run",
		"--config", filepath.Join(dir, "agent.yaml"), "--root", root, "--state", filepath.Join(dir, "state"))
	must(s.t, process.Start())
	s.t.Cleanup(func() { process.Kill() })
	s.waitHosts("agent:online fact.allow:* name:"+host, 1)
}

// connect opens a shell on the terminal's page, as the account that runs the agent.
func connect(p *Page) {
	p.t.Helper()
	me, err := user.Current()
	must(p.t, err)
	p.Fill("Account", me.Username)
	p.Click("Connect")
}

func enter(p *Page, line string) {
	p.t.Helper()
	waitFocus(p, ".xterm textarea", "")
	typeKeys(p, line+"\r")
}

// hostileOutput sets the title and the clipboard, makes a link, asks for reports, and scrolls, tabulates and repeats
// two billion times.
const hostileOutput = `\033]0;owned\007\033]52;c;b3duZWQ=\007\033]8;;http://evil.test/\007link\033]8;;\007\033[21t\033[8;9999;9999t` +
	`\033[2000000000S\033[2000000000L\033[2000000000Ix\033[2000000000b<img src=x onerror=alert(1)>\033[38;2;1;200;3m harmless\033[m\n`

const allowsInlineStyles = `(await fetch(location.href)).headers.get("Content-Security-Policy").includes("unsafe-inline")`

func TestTerminalIsRecordedAndPlayed(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Shells")
	root := startAgent(s, "web1", "")
	must(t, os.WriteFile(root+"/hostile", []byte("printf '"+hostileOutput+"'"), 0o644))
	p := s.Open("{O}/hosts/Production/web1")
	p.Click("Terminal")
	connect(p)
	enter(p, "echo first-$((6*7))")
	p.See("Connected", "first-42")
	p.Axe()
	p.Screenshot("terminal")

	p.Resize(700, 600)
	const rows = `document.querySelector(".xterm-rows").children.length`
	p.Wait(rows + " < 30")
	enter(p, "echo size $(stty size)")
	p.See("size " + p.Eval(rows) + " ")
	p.Resize(1440, 900)
	enter(p, "printf %0300000d 0; echo; . ./hostile") // more than the node sends without a confirmation
	p.See("harmless")
	checkUnharmed(p)
	enter(p, "echo last-$((6*7)); exit 3")
	p.See("last-42", "The shell exited with status 3")

	p.Eval("window.sameDocument = true")
	p.Click("Sessions")
	p.See("Ended", "web1")
	if got := p.Eval("[window.sameDocument, " + allowsInlineStyles + "]"); got != "[null,false]" {
		t.Errorf("the list has the policy of the terminal: %s", got)
	}

	inspect(p, "sessions")
	p.Click("Play session")
	p.See("Speed") // the list also has a control "Play", and stays until the player has loaded
	p.Click("Play")
	p.See("first-42")
	p.Fill("Speed", "16×")
	p.See("last-42", "harmless")
	checkUnharmed(p)
	p.Axe()
	p.Screenshots("recording")
	checkReflow(p)
	p.Click("Position")
	p.Press(kb.Home)
	p.Gone("last-42")
	p.Press(kb.End)
	p.See("last-42")
}

func checkUnharmed(p *Page) {
	p.t.Helper()
	if got := p.Eval(
		`[document.title.includes("owned"), document.querySelectorAll(".xterm :is(a, img, .xterm-underline-5)").length]`); got != "[false,0]" {
		p.t.Errorf("output has set the title, or made a link or an element: %s", got)
	}
}

func TestTerminalSaysWhyItEndsOrIsRefused(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Refused shells")
	keys := filepath.Join(t.TempDir(), "keys")
	must(t, os.WriteFile(keys,
		[]byte("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl\n"), 0o600))
	startAgent(s, "open", "")
	startAgent(s, "keyed", "session-keys: "+keys)
	startAgent(s, "closed", "allow: [patch]")

	p := s.NewUser("shell-user", "{O}/groups/users").Open("{O}/terminal/Production/keyed")
	p.Allow("WebSocket connection to")
	connect(p)
	p.See("session-keys")
	p.Fill("Account", "-no name")
	p.Click("Connect")
	p.Gone("session-keys")
	p.Wait(`document.querySelector("[role=alert]")?.innerText.match(/account/i)`)

	p.Go("{O}/hosts/Production/closed/updates")
	p.See("Allows inventory, patch")
	p.Click("More actions")
	p.See("Terminal The machine does not allow sessions", "Run command The machine does not allow commands",
		"Reapply configuration The machine does not allow changes")
	p.Screenshot("refused")

	p.Go("{O}/terminal/Production/open")
	connect(p)
	waitFocus(p, ".xterm textarea", "")
	p.Press("a", chromedp.ModifierCtrl, chromedp.ModifierAlt, chromedp.ModifierShift)
	waitFocus(p, "button", "Disconnect")
	admin := s.Open("{O}/sessions?q=state:open")
	admin.Click("End session of shell-user on open")
	submit(admin)
	admin.See("No matches")
	p.See("Not connected")
	p.Wait(`document.querySelector("[role=alert]")?.innerText.includes("admin")`)
	p.Click("Sessions")
	p.See("Ended")
	wantAbsent(t, "the sessions of a user", p.Text(), "Play")

	deployer := s.NewUser("shell-deployer", "{O}/groups/deployers")
	outsider := lab.Organization(t, "Other terminal").NewUser("shell-outsider", "{O}/groups/admin")
	for _, c := range []struct {
		as     *Server
		origin string
		want   int
	}{{s, "http://evil.test", 403}, {deployer, s.URL, 403}, {outsider, s.URL, 404}} {
		req := &http.Request{Header: http.Header{"Origin": {c.origin}}}
		req.SetBasicAuth(c.as.User, c.as.Password)
		address := s.URL + "/api/organizations/" + strings.ReplaceAll(s.Org, " ", "%20") +
			"/environments/Production/hosts/open/terminal"
		if _, res, err := websocket.Dial(t.Context(), address, &websocket.DialOptions{HTTPHeader: req.Header, HTTPClient: s.client()}); res == nil ||
			res.StatusCode != c.want {
			t.Errorf("%s from %s: %v, want %d", c.as.User, c.origin, err, c.want)
		}
	}
}
