//go:build lab

package web

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/input"
	cdplog "github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/muster-hq/muster/internal/poll"
)

//go:embed probe.js
var probe string

// Page is a tab. Its test fails on a console error, a violation of the content security policy, a request to another
// host, or a command line that muster does not understand.
type Page struct {
	Ctx    context.Context // for chromedp
	Origin string          // the server as http://muster.test:PORT, so pages have no secure context
	Close  func()          // closes the tab; the first tab takes the others with it

	t       testing.TB
	server  *Server
	profile context.Context

	mu                                  sync.Mutex
	faults, allowed, requests, commands []string
	loading                             []network.RequestID // of modules, which the page itself cannot see
}

// Browser opens an empty tab in a new profile, without cookies and storage.
func (s *Server) Browser() *Page {
	s.t.Helper()
	browser, err := s.lab.browser()
	must(s.t, err)
	p := s.newPage(browser, chromedp.WithNewBrowserContext())
	p.profile = p.Ctx
	return p
}

// Open opens a page in a new profile, signed in.
func (s *Server) Open(path string) *Page {
	s.t.Helper()
	p := s.Browser()
	s.lab.signIn.Lock()
	defer s.lab.signIn.Unlock()

	var answer struct{ Code string }
	must(s.t, json.Unmarshal([]byte(s.Do("POST", "/account/_signin_code", nil)), &answer))
	p.Go(path + "#code=" + answer.Code)
	p.AgreeToSignIn()
	return p
}

// AgreeToSignIn answers the question of a sign-in link, and waits for the next screen.
func (p *Page) AgreeToSignIn() {
	p.t.Helper()
	p.Wait(`document.querySelector(".sign-in h1")?.textContent.startsWith("Sign in as")`)
	p.Eval(`document.querySelector(".sign-in .primary").click()`)
	p.Wait(`!document.querySelector(".sign-in") && document.querySelector("h1")`)
}

// SignOut clicks the item in the open menu of the account. That also ends the user's sign-in codes, so it waits until
// no other test is using one.
func (p *Page) SignOut() {
	p.t.Helper()
	p.server.lab.signIn.Lock()
	defer p.server.lab.signIn.Unlock()

	p.Click("Sign out")
	p.Wait(`document.querySelector(".sign-in")`)
}

// Tab opens a page in another tab of the same profile.
func (p *Page) Tab(path string) *Page {
	p.t.Helper()
	tab := p.server.newPage(p.profile)
	tab.profile = p.profile
	tab.Origin = p.Origin
	tab.Go(path)
	return tab
}

func (s *Server) newPage(parent context.Context, options ...chromedp.ContextOption) *Page {
	s.t.Helper()
	p := &Page{t: s.t, server: s, Origin: strings.Replace(s.URL, "127.0.0.1", "muster.test", 1)}
	p.Allow("Cross-Origin-Opener-Policy header has been ignored") // without TLS
	ctx, cancel := chromedp.NewContext(parent,
		append(options, chromedp.WithNewWindow(true), chromedp.WithListener(p.observe))...)
	p.Ctx = ctx
	p.Close = sync.OnceFunc(cancel)
	s.t.Cleanup(p.finish)
	_, err := chromedp.Call(ctx, page.AddScriptToEvaluateOnNewDocument,
		page.AddScriptToEvaluateOnNewDocumentParams{Source: probe})
	must(s.t, err)
	_, err = chromedp.Call(ctx, emulation.SetFocusEmulationEnabled,
		emulation.SetFocusEmulationEnabledParams{Enabled: true})
	must(s.t, err)
	p.Resize(1440, 900)
	p.Theme("light")
	return p
}

// observe receives the browser's events for this tab. It records errors, requests and the command lines that screens
// show, and tracks which scripts are still loading.
func (p *Page) observe(event any) {
	p.mu.Lock()
	defer p.mu.Unlock()

	switch e := event.(type) {
	case *runtime.EventExceptionThrown:
		text := e.ExceptionDetails.Text
		if thrown := e.ExceptionDetails.Exception; thrown != nil {
			text += " " + thrown.Description
		}

		p.faults = append(p.faults, text)
	case *runtime.EventConsoleAPICalled:
		p.observeConsole(e)
	case *cdplog.EventEntryAdded:
		// The browser logs each refusal of the API, including the ones that the page expects and shows.
		isRefusal := e.Entry.Source == "network" && strings.Contains(e.Entry.URL, "/api/") &&
			!strings.Contains(e.Entry.Text, "status of 500")
		if e.Entry.Level == "error" && !isRefusal {
			p.faults = append(p.faults, e.Entry.Text+" "+e.Entry.URL)
		}
	case *network.EventLoadingFinished:
		p.loading = slices.DeleteFunc(p.loading, func(id network.RequestID) bool { return id == e.RequestID })
	case *network.EventLoadingFailed, *page.EventFrameNavigated:
		p.loading = nil
	case *network.EventRequestWillBeSent:
		p.observeRequest(e)
	}
}

// observeConsole records errors, and the command lines that arrive as debug messages. The caller holds p.mu.
func (p *Page) observeConsole(e *runtime.EventConsoleAPICalled) {
	if len(e.Args) == 0 {
		return
	}

	var line string
	if e.Type == "debug" && json.Unmarshal(e.Args[0].Value, &line) == nil {
		p.commands = append(p.commands, line)
	}

	if e.Type == "error" {
		p.faults = append(p.faults, "console: "+e.Args[0].Description+string(e.Args[0].Value))
	}
}

// observeRequest records a request, and an error if it goes to another host. The caller holds p.mu.
func (p *Page) observeRequest(e *network.EventRequestWillBeSent) {
	// A worker's script has no loader, and this tab gets no event when it has loaded.
	if e.Type == "Script" && e.LoaderID != "" {
		p.loading = append(p.loading, e.RequestID)
	}

	p.requests = append(p.requests, e.Request.Method+" "+e.Request.URL)
	if strings.HasPrefix(e.Request.URL, "http") && !strings.HasPrefix(e.Request.URL, p.Origin+"/") {
		p.faults = append(p.faults, "request to another host: "+e.Request.URL)
	}
}

func (p *Page) finish() {
	p.mu.Lock()
	for _, fault := range slices.Compact(p.faults) {
		if !slices.ContainsFunc(p.allowed, func(text string) bool { return strings.Contains(fault, text) }) {
			p.t.Errorf("in the browser: %s", fault)
		}
	}

	commands := p.commands
	p.mu.Unlock()
	p.Close()
	for _, line := range commands {
		p.server.lab.checkCommand(p.t, line)
	}
}

// Allow accepts the browser's errors that contain one of the strings.
func (p *Page) Allow(texts ...string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.allowed = append(p.allowed, texts...)
}

// Requests returns the method and URL of each request since the last call.
func (p *Page) Requests() []string {
	p.mu.Lock()
	defer p.mu.Unlock()

	requests := p.requests
	p.requests = nil
	return requests
}

// Do runs actions of chromedp.
func (p *Page) Do(actions ...chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.Ctx, 2*time.Minute)
	defer cancel()
	must(p.t, chromedp.Do(ctx, actions...))
}

func (p *Page) address(path string) string {
	return p.Origin + strings.Replace(path, "{O}", "/o/"+url.PathEscape(p.server.Org), 1)
}

// Go loads a page.
func (p *Page) Go(path string) {
	p.t.Helper()
	p.Do(chromedp.Navigate(p.address(path)))
}

// Visit changes the screen without loading the page again, and waits for its data.
func (p *Page) Visit(path string) {
	p.t.Helper()
	p.Eval(call("probe.visit", p.address(path)))
	p.Settle()
}

// Settle waits until the page has no request under way and does not change.
func (p *Page) Settle() {
	p.t.Helper()
	loaded := func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		return len(p.loading) == 0
	}

	poll.Until(p.t, "the modules of the screen", func() bool {
		before := loaded()
		p.Wait("probe.settled()")
		return before && loaded()
	})
}

// Eval returns the value of an expression or its promise: a string as it is, anything else as JSON.
func (p *Page) Eval(expression string) string {
	p.t.Helper()
	value, err := p.eval(expression)
	must(p.t, err)
	return value
}

func (p *Page) eval(expression string) (string, error) {
	ctx, cancel := context.WithTimeout(p.Ctx, 2*time.Minute)
	defer cancel()
	script := "(async () => (" + expression + `))().then((v) => typeof v === "string" ? v : JSON.stringify(v ?? null))`
	return chromedp.Run(ctx, chromedp.Evaluate[string](script, chromedp.EvalAwaitPromise))
}

// call returns the source of a call with strings as arguments.
func call(function string, args ...string) string {
	list, _ := json.Marshal(args) // strings never fail
	return fmt.Sprintf("%s(%s)", function, list[1:len(list)-1])
}

// Wait waits until an expression is truthy, also across reloads.
func (p *Page) Wait(expression string) {
	p.t.Helper()
	err := poll.Wait(p.Ctx, expression, timeout(), func(context.Context) (bool, error) {
		value, err := p.eval("Boolean(await (" + expression + "))")
		return value == "true", err
	})
	if err != nil {
		p.Screenshot("failed-" + filepath.Base(p.t.Name()))
		p.t.Fatalf("%v\n%s shows: %.3000s", err, p.Eval("location.href"), p.Text())
	}
}

// Text returns the visible text, with single spaces between words.
func (p *Page) Text() string {
	p.t.Helper()
	return p.Eval("probe.text()")
}

// See waits for each text to be visible.
func (p *Page) See(texts ...string) {
	p.t.Helper()
	for _, text := range texts {
		p.Wait(call("probe.text().includes", text))
	}
}

// Gone waits until a string is not visible.
func (p *Page) Gone(text string) {
	p.t.Helper()
	p.Wait("!" + call("probe.text().includes", text))
}

// Click waits for an enabled control that nothing covers, and clicks it. name is the control's text or label, a prefix
// of either, or "css:" followed by a selector. If several controls match, the last one is clicked, so the content takes
// precedence over the navigation.
func (p *Page) Click(name string) {
	p.t.Helper()
	p.Wait(call("probe.click", name))
}

// Fill replaces the text of a field or an editor, or chooses the option of a select. The name is as for Click, or the
// placeholder.
func (p *Page) Fill(name, text string) {
	p.t.Helper()
	p.Wait(call("probe.prepare", name, text))
	if p.Eval("document.activeElement.tagName") == "SELECT" {
		return
	}

	if text == "" {
		p.Press(kb.Backspace)
		return
	}

	_, err := chromedp.Call(p.Ctx, input.InsertText, input.InsertTextParams{Text: text})
	must(p.t, err)
}

// Press types keys; package kb names the special ones.
func (p *Page) Press(keys string, modifiers ...chromedp.Modifier) {
	p.t.Helper()
	p.Do(chromedp.KeyEvent(keys, chromedp.KeyModifiers(modifiers...)))
}

// Resize sets the size of the window.
func (p *Page) Resize(width, height int64) {
	p.t.Helper()
	p.Do(chromedp.EmulateViewport(width, height))
}

// Theme sets the system's theme to light or dark.
func (p *Page) Theme(name string) {
	p.t.Helper()
	_, err := chromedp.Call(p.Ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{
			{Name: "prefers-color-scheme", Value: name},
			{Name: "prefers-reduced-motion", Value: "reduce"},
		},
	})

	must(p.t, err)
	p.Eval("new Promise(requestAnimationFrame)")
}

// Axe checks the accessibility of the screen: all rules in the light theme, and those about color in the dark one, too.
func (p *Page) Axe() {
	p.t.Helper()
	p.Settle()
	if p.Eval("typeof axe") == "undefined" {
		source, err := os.ReadFile(repository + "/api/ui/testdata/axe.js")
		must(p.t, err)
		_, err = chromedp.Run(p.Ctx, chromedp.Evaluate[bool](string(source)+";true"))
		must(p.t, err)
	}

	for _, theme := range []string{"dark", "light"} {
		p.Theme(theme)
		if findings := p.Eval(call("probe.axe", theme)); findings != "" {
			p.t.Errorf("axe, %s, %s:\n%s", p.Eval("location.pathname"), theme, findings)
		}
	}
}

// Screenshot writes NAME.png to the directory MUSTER_WEB_SHOTS, if that is set.
func (p *Page) Screenshot(name string) {
	p.t.Helper()
	dir := os.Getenv("MUSTER_WEB_SHOTS")
	if dir == "" {
		return
	}

	p.Eval("document.fonts.ready")
	picture, err := chromedp.Run(p.Ctx, chromedp.CaptureScreenshot())
	must(p.t, err)
	must(p.t, os.MkdirAll(dir, 0o755))
	must(p.t, os.WriteFile(filepath.Join(dir, name+".png"), picture, 0o644))
}

// Screenshots writes NAME-light and NAME-dark like Screenshot, and both again for narrower windows, as NAME-dark-390.
func (p *Page) Screenshots(name string) {
	p.t.Helper()
	if os.Getenv("MUSTER_WEB_SHOTS") == "" {
		return
	}

	p.Settle()
	for _, theme := range []string{"dark", "light"} {
		p.Theme(theme)
		p.Screenshot(name + "-" + theme)
		for _, width := range []int64{1300, 1024, 390} {
			p.Resize(width, 844)
			p.Settle()
			p.Screenshot(fmt.Sprintf("%s-%s-%d", name, theme, width))
		}

		p.Resize(1440, 900)
		p.Settle()
	}
}
