//go:build lab

// Package web tests the web interface in Chromium, against the built server.
//
// MUSTER_TEST_BIN names a directory with built programs, which replaces make build. With MUSTER_UI_DIR they serve the
// interface from that directory. MUSTER_WEB_SHOTS names a directory for screenshots. With MUSTER_WEB_BALANCER=1, each
// test that would use the shared server gets three nodes behind HAProxy instead, which needs root.
package web

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/production"
)

const repository = "../.."

// Lab has what all tests share: the programs, one browser and one server. Each starts when a test first needs it.
type Lab struct {
	browser func() (context.Context, error)

	farmServer func() (dir string, err error) // builds the server for MUSTER_WEB_BALANCER
	farms      sync.Map                       // the *Server of each testing.TB, with MUSTER_WEB_BALANCER

	startShared sync.Once
	shared      *Server
	sharedErr   error

	stopBrowser, stopServer, removeFarmServer func()

	// signIn is held from the creation of a sign-in code until its use. Once the shared administrator has reached the
	// limit of sessions, a new code replaces the unused code of another test.
	signIn sync.Mutex

	commands sync.Map // the command lines that were checked

	resolverRules string // in the syntax of Chromium's --host-resolver-rules
}

// NewLab returns a lab, which the caller must close.
func NewLab() *Lab {
	l := &Lab{stopBrowser: func() {}, stopServer: func() {}, removeFarmServer: func() {}}
	l.resolverRules = "MAP *.test 127.0.0.1"
	l.browser = sync.OnceValues(l.startBrowser)
	l.farmServer = sync.OnceValues(l.buildFarmServer)
	return l
}

// NewLabFor returns a lab whose browser reaches a load balancer at the same address as its guests do. The lab is closed
// when the test ends.
func NewLabFor(t testing.TB, balancer *production.Balancer) *Lab {
	l := NewLab()
	l.resolverRules = "MAP " + balancer.Host.Address + " " + balancer.ForwardFromLoopback(t)
	t.Cleanup(l.Close)
	return l
}

// Close stops the browser and the shared server.
func (l *Lab) Close() {
	l.stopBrowser()
	l.stopServer()
	l.removeFarmServer()
}

// Bin returns the directory of muster and muster-agent. It skips the test if it cannot run here.
func (l *Lab) Bin(t testing.TB) string {
	t.Helper()
	if _, err := findChromium(); err != nil {
		t.Skip(err)
	}

	return testenv.Programs(t)
}

// findChromium prefers the build without tabs and toolbars, whose windows cost much less.
func findChromium() (string, error) {
	for _, name := range []string{
		"/usr/lib/chromium/chromium-headless-shell", "chromium", "chromium-browser", "google-chrome",
	} {
		if path, err := exec.LookPath(name); err == nil {
			return path, nil
		}
	}

	return "", errors.New("there is no Chromium: apt-get install chromium-headless-shell")
}

// startBrowser starts Chromium. It resolves names that end in .test to this machine. Unlike localhost, such a name is
// not a secure context, so pages behave as they do over plain HTTP in production.
func (l *Lab) startBrowser() (context.Context, error) {
	path, err := findChromium()
	if err != nil {
		return nil, err
	}

	pin, err := production.KeyPin()
	if err != nil {
		return nil, err
	}

	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(path),
		chromedp.NoSandbox, chromedp.DisableGPU,
		chromedp.WSURLReadTimeout(2*time.Minute), chromedp.Flag("disable-component-update", true),
		chromedp.Flag("no-proxy-server", true), chromedp.Flag("ignore-certificate-errors-spki-list", pin),
		chromedp.Flag("font-render-hinting", "none"), chromedp.Flag("host-resolver-rules", l.resolverRules))
	allocator, stop := chromedp.NewExecAllocator(context.Background(), options...)

	// chromedp would log an error for each event type that only newer browsers send.
	ctx, cancel := chromedp.NewContext(allocator, chromedp.WithErrorf(func(string, ...any) {}))
	l.stopBrowser = func() {
		cancel()
		stop()
	}

	return ctx, chromedp.Do(ctx, chromedp.Navigate("about:blank"))
}

// checkCommand fails the test if a command line that a screen shows has a syntax error. It runs the line in a shell
// without credentials, so muster gets no further than parsing it.
func (l *Lab) checkCommand(t testing.TB, line string) {
	t.Helper()
	if _, checked := l.commands.LoadOrStore(line, true); checked {
		return
	}

	if fault := l.commandFault(t, line); fault != "" {
		t.Errorf("a screen shows the command %s\n%s", line, fault)
	}
}

func (l *Lab) commandFault(t testing.TB, line string) string {
	if strings.HasPrefix(line, "muster server") {
		line += " --help"
	}

	shell := exec.Command("/bin/sh", "-c", line)
	shell.Dir = t.TempDir()
	shell.Env = []string{"PATH=" + l.Bin(t), "MUSTER_SERVER=http://127.0.0.1:1/api"}
	out, _ := shell.CombinedOutput() // it always fails; the text says how far it came
	if regexp.MustCompile(
		`unknown (command|flag|shorthand)|[:;] see muster .*--help|invalid argument|Usage:\n.* COMMAND\n|/bin/sh:`).
		Match(out) {
		return string(out)
	}

	return ""
}

// timeout returns how long a test waits for a condition. MUSTER_WEB_TIMEOUT shortens it while you write a test.
func timeout() time.Duration {
	if d, err := time.ParseDuration(os.Getenv("MUSTER_WEB_TIMEOUT")); err == nil {
		return d
	}

	return 2 * time.Minute
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
