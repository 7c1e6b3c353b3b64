package cli

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/oauth2"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

// browserTimeout is how long a command waits for the user to log in with the browser.
const browserTimeout = 10 * time.Minute

// browserLogin is a login through the web interface. The page passes a one-time code to a loopback port, or shows it
// for the user to paste. The code is useless without the verifier (PKCE, RFC 7636), which stays in this process.
type browserLogin struct {
	server   string // root of the API
	verifier string
	recent   bool // it reauthenticates, so the browser's login must be recent
}

func newBrowserLogin(server string, recent bool) browserLogin {
	return browserLogin{server: server, verifier: oauth2.GenerateVerifier(), recent: recent}
}

// address returns the URL of the page that approves the login. query has its additional parameters.
func (b browserLogin) address(query url.Values) string {
	query.Set("challenge", oauth2.S256ChallengeFromVerifier(b.verifier))
	if b.recent {
		query.Set("recent", "true")
	}

	return strings.TrimSuffix(b.server, "/api") + "/account/cli?" + query.Encode()
}

// errNoBrowser means that no browser could be started.
var errNoBrowser = errors.New("no browser could be started")

// receiveCode opens the browser, calls waiting with the page's address, and returns the code that the page sends to a
// loopback port.
func (b browserLogin) receiveCode(ctx context.Context, env func(string) string, waiting func(string)) (string, error) {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return "", fmt.Errorf("listen for the browser: %w", err)
	}

	state := rand.Text()
	codes := make(chan string, 1)
	server := &http.Server{Handler: codeReceiver(state, codes), ReadHeaderTimeout: 10 * time.Second}
	go server.Serve(listener) //nolint:errcheck // it fails only when it is closed
	defer server.Close()      //nolint:errcheck // the response was flushed

	port := listener.Addr().(*net.TCPAddr).Port
	address := b.address(url.Values{"port": {strconv.Itoa(port)}, "state": {state}})
	if err := openBrowser(env, address); err != nil {
		return "", fmt.Errorf("%w: %w", errNoBrowser, err)
	}

	waiting(address)
	select {
	case code := <-codes:
		return code, nil
	case <-ctx.Done():
		return "", errCanceled
	case <-time.After(browserTimeout):
		return "", model.Errorf(model.Unauthenticated, "the login was not approved within %s: try again", browserTimeout)
	}
}

// codeReceiver returns the handler of the loopback port. Any program or web page can reach that port, so it ignores
// requests that don't know state.
func codeReceiver(state string, codes chan<- string) http.HandlerFunc {
	const page = "The command line has received your login. You can close this tab.\n"
	return func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		if subtle.ConstantTimeCompare([]byte(query.Get("state")), []byte(state)) != 1 || query.Get("code") == "" {
			http.Error(w, "This address doesn't belong to the current login.", http.StatusBadRequest)
			return
		}

		// The server closes as soon as the code is received, so complete the response first.
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		w.Header().Set("Content-Length", strconv.Itoa(len(page)))
		fmt.Fprint(w, page)
		_ = http.NewResponseController(w).Flush() // the code is valid even if the browser has left

		select {
		case codes <- query.Get("code"):
		default:
		}
	}
}

// redeem exchanges a code for a session, and returns the session with the name of its user.
func (b browserLogin) redeem(ctx context.Context, s *session, code, expires string) (model.Session, string, error) {
	guest, err := s.newClient(client.Config{URL: b.server})
	if err != nil {
		return model.Session{}, "", err
	}

	body := spec.TokenRequest{
		Code:        strings.TrimSpace(code),
		Verifier:    b.verifier,
		Description: sessionDescription(),
		Expires:     expires,
	}

	session, err := guest.RedeemCLICode(ctx, body)
	if err != nil {
		return session, "", err
	}

	cl, err := s.newClient(client.Config{URL: b.server, JWT: session.Token})
	if err != nil {
		return session, "", err
	}

	account, err := cl.GetAccount(ctx)
	return session, account.Username, err
}

// sessionDescription returns the name of this client in the user's list of sessions.
func sessionDescription() string {
	host, _ := os.Hostname() // the name is only a label, so an error is harmless
	return "muster on " + host
}

// logInWithBrowser returns a new session and the name of its user.
func logInWithBrowser(s *session, server string) (model.Session, string, error) {
	if s.text("code") != "" || s.text("password-file") != "" {
		return model.Session{}, "", usagef("--code and --password-file are for a login with a password: pass --user, too")
	}

	// Report a wrong address now, instead of opening a page that doesn't exist.
	guest, err := s.newClient(client.Config{URL: server})
	if err != nil {
		return model.Session{}, "", err
	}

	if _, err := guest.GetLoginMethods(s.ctx); err != nil {
		return model.Session{}, "", err
	}

	flow := newBrowserLogin(server, false)
	code := ""
	err = errNoBrowser
	if !s.on("no-browser") {
		code, err = flow.receiveCode(s.ctx, s.env, func(address string) {
			s.note("Log in with your browser. If it didn't open, go to:\n\n  %s\n", address)
		})
	}

	if errors.Is(err, errNoBrowser) {
		s.note("Open this address in a browser, and paste the code that it shows:\n\n  %s\n", flow.address(url.Values{}))
		code, err = s.ask("Code", "code", "paste it, or pass --user to log in with a password")
	}

	if err != nil {
		return model.Session{}, "", err
	}

	return flow.redeem(s.ctx, s, code, s.text("expires"))
}

// reauthenticate confirms a stored login whose token is jwt, because the server requires a recent authentication. It
// returns the token with which to repeat the request.
func (s *session) reauthenticate(ctx context.Context, server, jwt string) (string, error) {
	cl, err := s.newClient(client.Config{URL: server, JWT: jwt})
	if err != nil {
		return "", err
	}

	account, err := cl.GetAccount(ctx)
	if err != nil {
		return "", err
	}

	switch account.ConfirmWith {
	case spec.ConfirmAtProvider:
		return confirmInBrowser(ctx, s, server, jwt, account.Username)
	case spec.ConfirmWithCode:
		code, err := askOnTerminal(ctx, s, "Confirm your login with a one-time code", "muster account mfa verify")
		if err != nil {
			return "", err
		}

		return jwt, cl.VerifyTOTP(ctx, spec.TOTPCode{Code: code})
	}

	return "", errStaleLogin("muster login")
}

// confirmInBrowser logs the user in again through the browser, and stores the new token in place of jwt. The old
// session stays valid, because other commands may be using it.
func confirmInBrowser(ctx context.Context, s *session, server, jwt, username string) (string, error) {
	flow := newBrowserLogin(server, true)
	fmt.Fprint(s.cmd.ErrOrStderr(), "Confirm your login in the browser... ")
	code, err := flow.receiveCode(ctx, s.env, func(string) {})
	if errors.Is(err, errNoBrowser) {
		s.note("open this address, and paste the code that it shows:\n\n  %s\n", flow.address(url.Values{}))
		code, err = askOnTerminal(ctx, s, "Code", "muster login")
	}

	if err != nil {
		return "", err
	}

	session, newUser, err := flow.redeem(ctx, s, code, "")
	if err != nil {
		return "", err
	}

	if newUser != username {
		return "", model.Errorf(model.Forbidden,
			"the browser is signed in as %s, but this command runs as %s: sign out there and try again", newUser, username)
	}

	s.note("approved.")
	return session.Token, updateContexts(s.env, func(all *contexts) error {
		for name, stored := range all.Contexts {
			if stored.Token == jwt {
				stored.Token = session.Token
				all.Contexts[name] = stored
			}
		}

		return nil
	})
}

// askOnTerminal asks for a secret in the middle of a command. Standard input may carry the command's data, such as an
// SSH connection, so it is used only if it is a terminal. Without any terminal, the error tells the user to run remedy.
func askOnTerminal(ctx context.Context, s *session, prompt, remedy string) (string, error) {
	if output.IsTerminal(s.cmd.InOrStdin()) {
		return askSecret(ctx, s.cmd.InOrStdin(), s.cmd.ErrOrStderr(), prompt)
	}

	// A prompt is only useful where someone sees the command's messages.
	if !output.IsTerminal(s.cmd.ErrOrStderr()) {
		return "", errStaleLogin(remedy)
	}

	terminal, err := os.OpenFile("/dev/tty", os.O_RDWR, 0)
	if err != nil {
		return "", errStaleLogin(remedy)
	}

	defer terminal.Close() //nolint:errcheck // only a prompt was written

	return askSecret(ctx, terminal, terminal, prompt)
}

func errStaleLogin(remedy string) error {
	return model.Errorf(model.Reauthenticate, "this requires a login from the last %.0f minutes, and nothing was done: "+
		"run %s, and then repeat the command", model.RecentLogin.Minutes(), remedy)
}
