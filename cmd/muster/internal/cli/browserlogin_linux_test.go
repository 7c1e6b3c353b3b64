package cli

import (
	"bytes"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
)

// runningCommand is a command that waits for its user.
type runningCommand struct {
	mu     sync.Mutex
	output bytes.Buffer
	done   chan error
}

func (r *runningCommand) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.output.Write(p)
}

func (r *runningCommand) String() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.output.String()
}

// startTyping starts a command line that reads from in.
func (sh *shell) startTyping(in io.Reader, line string) *runningCommand {
	r := &runningCommand{done: make(chan error, 1)}
	root := Root("dev", func(k string) string { return sh.env[k] })
	root.SetIn(in)
	root.SetOut(r)
	root.SetErr(r)
	root.SetArgs(strings.Fields(line))
	go func() { r.done <- root.ExecuteContext(sh.t.Context()) }()
	return r
}

// succeeds waits for a command, and returns what it printed.
func (r *runningCommand) succeeds(t *testing.T) string {
	t.Helper()
	if err := <-r.done; err != nil {
		t.Fatalf("%v\n%s", err, r)
	}

	return r.String()
}

// asDesktopUser removes the shell's credentials, and sets a browser that only notes its address. It returns a function
// that waits for the next address.
func (sh *shell) asDesktopUser() func() url.Values {
	noted := filepath.Join(sh.dir, "address")
	sh.env = map[string]string{
		"XDG_CONFIG_HOME": filepath.Join(sh.dir, "config"),
		"MUSTER_SERVER":   sh.env["MUSTER_SERVER"],
		"BROWSER":         "sh " + sh.file("browser", `echo "$1" >`+noted+`.new; mv `+noted+`.new `+noted),
	}

	return func() url.Values {
		var address []byte
		poll.Until(sh.t, "the browser opens", func() bool {
			// Remove only a file that was read, or an address that appears in between would be lost.
			address, _ = os.ReadFile(noted)
			return len(address) > 0 && os.Remove(noted) == nil
		})
		return approvalQuery(sh.t, string(address))
	}
}

var approvalAddress = regexp.MustCompile(`/account/cli\?(\S+)\n`)

// approvalQuery returns the parameters of the approval page's address in some output.
func approvalQuery(t *testing.T, text string) url.Values {
	t.Helper()
	match := approvalAddress.FindStringSubmatch(text)
	if match == nil {
		t.Fatalf("there is no address in %q", text)
	}

	query, err := url.ParseQuery(match[1])
	if err != nil {
		t.Fatal(err)
	}

	return query
}

// approve does what the approval page does in a browser whose session has the token jwt, and returns the code.
func (sh *shell) approve(jwt string, query url.Values) string {
	sh.t.Helper()
	browser, err := client.New(client.Config{URL: sh.env["MUSTER_SERVER"], JWT: jwt})
	if err != nil {
		sh.t.Fatal(err)
	}

	code, err := browser.CreateCLICode(sh.t.Context(),
		spec.CLILogin{Challenge: query.Get("challenge"), Recent: query.Has("recent")})
	if err != nil {
		sh.t.Fatal(err)
	}

	if query.Has("port") {
		if status := sendToLoopback(sh.t, query.Get("port"), code.Code, query.Get("state")); status != http.StatusOK {
			sh.t.Fatalf("the loopback port responded with %d", status)
		}
	}

	return code.Code
}

func sendToLoopback(t *testing.T, port, code, state string) int {
	t.Helper()
	resp, err := http.Get("http://127.0.0.1:" + port + "/?code=" + code + "&state=" + state)
	if err != nil {
		t.Fatal(err)
	}

	defer resp.Body.Close() //nolint:errcheck // read only

	return resp.StatusCode
}

// storedToken returns the token of the current login.
func (sh *shell) storedToken() string {
	sh.t.Helper()
	all, err := readContexts(func(k string) string { return sh.env[k] })
	if err != nil {
		sh.t.Fatal(err)
	}

	return all.Contexts[all.Current].Token
}

// stopClock stops the cluster's time, and returns a function that advances it and returns the new time.
func (sh *shell) stopClock() func(time.Duration) time.Time {
	var now atomic.Int64
	now.Store(time.Now().UnixNano())
	sh.db.SetClock(func() time.Time { return time.Unix(0, now.Load()) })
	return func(d time.Duration) time.Time { return time.Unix(0, now.Add(int64(d))) }
}

func TestLoginThroughBrowser(t *testing.T) {
	sh := newShell(t)
	opened := sh.asDesktopUser()
	sh.ok("login --user admin --password-file " + filepath.Join(sh.dir, "pw"))
	browser := sh.storedToken()

	running := sh.startTyping(strings.NewReader(""), "login")
	query := opened()
	if status := sendToLoopback(t, query.Get("port"), "planted", "guess"); status != http.StatusBadRequest {
		t.Errorf("a request without the state has status %d", status)
	}

	sh.approve(browser, query)
	if out := running.succeeds(t); !strings.Contains(out, "logged in as admin") || sh.storedToken() == browser {
		t.Errorf("no new login was stored: %s", out)
	}

	in, keyboard := io.Pipe()
	running = sh.startTyping(in, "login --no-browser --context pasted")
	poll.Until(t, "the address is printed", func() bool { return approvalAddress.MatchString(running.String()) })
	_, _ = io.WriteString(keyboard, sh.approve(browser, approvalQuery(t, running.String()))+"\n")
	_ = keyboard.Close()
	running.succeeds(t)
	if out := sh.ok("account show --sessions -o name"); len(strings.Fields(out)) != 3 {
		t.Errorf("want three sessions: %s", out)
	}
}

func TestCommandAsksForACodeAndRepeatsItsRequest(t *testing.T) {
	sh := newShell(t)
	sh.ok("org create acme")
	advance := sh.stopClock()
	secret := strings.TrimSpace(sh.ok("account mfa begin -o jsonpath={.secret}"))
	nextCode := func() string { return oneTimeCode(t, secret, advance(time.Minute), 0) }
	sh.startTyping(strings.NewReader(nextCode()), "account mfa confirm").succeeds(t)
	sh.asDesktopUser()
	sh.ok("login --user admin --password-file " + filepath.Join(sh.dir, "pw") + " --code " + nextCode())
	sh.ok("org login-policy mfa --org acme")

	advance(16 * time.Minute)
	const change = "group add readonly oidc:auditors --org acme"
	if _, errs, status := sh.run(change); status != exitNotAllowed || !strings.Contains(errs, "account mfa verify") {
		t.Errorf("without a terminal: %d %s", status, errs)
	}

	keyboard, terminal := testenv.Terminal(t)
	running := sh.startTyping(terminal, change)
	awaitEcho(t, terminal, false)
	_, _ = keyboard.WriteString(nextCode() + "\n")
	running.succeeds(t)
	if out := sh.ok("group list --org acme"); !strings.Contains(out, "oidc:auditors") {
		t.Errorf("the request was not repeated: %s", out)
	}
}

func TestCommandConfirmsAProviderLoginInTheBrowser(t *testing.T) {
	sh := newShell(t)
	sh.ok("org create acme")
	advance := sh.stopClock()

	// signIn returns the token of a session as a provider with a second factor and a usable auth_time creates it.
	signIn := func() (token string) {
		err := sh.db.Update(t.Context(), func(tx *state.Tx) error {
			login := model.Authentication{Provider: true, MFA: true, Started: tx.Now(), Verified: tx.Now()}
			session, key, err := account.CreateSession(tx, account.Users(tx)[0].ID, login, model.SessionBrowser, "", "", time.Hour)
			if err == nil {
				token, err = auth.SessionToken(key, session)
			}

			return err
		})
		if err != nil {
			t.Fatal(err)
		}

		return token
	}

	opened := sh.asDesktopUser()
	running := sh.startTyping(strings.NewReader(""), "login")
	sh.approve(signIn(), opened())
	running.succeeds(t)
	sh.ok("org login-policy mfa --org acme")

	advance(16 * time.Minute)
	running = sh.startTyping(strings.NewReader(""), "group add readonly oidc:auditors --org acme")
	query := opened()
	sh.approve(signIn(), query)
	out := running.succeeds(t)
	if !strings.Contains(out, "Confirm your login in the browser... approved.\n") || !query.Has("recent") {
		t.Errorf("the browser got %v, and the command printed: %s", query, out)
	}

	// The next command uses the new login, and finds the member that the repeated request added.
	sh.ok("group remove readonly oidc:auditors --org acme")
}
