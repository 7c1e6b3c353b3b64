package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
)

const (
	defaultAPI   = "http://localhost:8000/api"
	writeTimeout = 15 * time.Second // how long to retry without a leader; the server applies a request only once
)

// connectionValue is like value for a flag that names the server or the credentials. --context overrides their
// variables.
func (s *session) connectionValue(flag string) string {
	if s.text("context") != "" {
		return s.text(flag)
	}

	return s.value(flag)
}

// nodes returns the API roots to try in order; "" stands for the context's server.
func (s *session) nodes() (roots []string) {
	for node := range strings.SplitSeq(s.connectionValue("server"), ",") {
		if node = strings.TrimSpace(node); node != "" {
			roots = append(roots, rootOf(node))
		}
	}

	if len(roots) == 0 {
		return []string{""}
	}

	return roots
}

// serverOf returns the address of a server as people write it, given the root of its API.
func serverOf(root string) string { return strings.TrimSuffix(strings.TrimRight(root, "/"), "/api") }

// rootOf returns the API root of a node, given as host, host:port or URL.
func rootOf(node string) string {
	if strings.Contains(node, "://") {
		return serverOf(node) + "/api"
	}

	if _, _, err := net.SplitHostPort(node); err != nil {
		node = net.JoinHostPort(strings.Trim(node, "[]"), "8000")
	}

	return "http://" + node + "/api"
}

// connect returns a client for the first node that accepts connections.
func (s *session) connect() (*client.Client, error) {
	nodes := s.nodes()
	for _, root := range nodes[:len(nodes)-1] {
		if isListening(root) {
			return s.clientOf(root)
		}
	}

	return s.clientOf(nodes[len(nodes)-1])
}

func isListening(root string) bool {
	u, err := url.Parse(root)
	if err != nil {
		return true // the client reports the error
	}

	addr := u.Host
	if u.Port() == "" {
		addr = net.JoinHostPort(u.Hostname(), u.Scheme)
	}

	conn, err := net.DialTimeout("tcp", addr, 3*time.Second)
	if err != nil {
		return false
	}

	_ = conn.Close()
	return true
}

// clientOf returns a client for the API at apiRoot, or for the stored login's server if that is "". It authenticates
// with an API key if there is one, else with a user and a password file, else with the stored login. The client adds
// the command's dry run, plan and wave options to its requests.
func (s *session) clientOf(apiRoot string) (*client.Client, error) {
	query, err := s.writeParameters()
	if err != nil {
		return nil, err
	}

	// These flags choose who logs in, so the context still names the server.
	if apiRoot == "" && len(s.given("user", "context")) > 0 {
		stored, err := s.loginAt("")
		if err != nil {
			return nil, err
		}

		apiRoot = stored.root()
	}

	cfg := client.Config{
		URL:       apiRoot,
		User:      s.connectionValue("user"),
		RetryFor:  writeTimeout,
		DryRun:    s.peek("dry-run") == "true",
		Waves:     query,
		Warn:      s.noteWarnings,
		Emergency: func() { s.text("emergency") }, // marks the flag as used
		Revision:  s.revisions.add,
		AwaitedBy: s.revisions.addAwaiting,
		Plan:      s.peek("plan"),
	}
	keyFile := s.connectionValue("api-key-file")
	passwordFile := ""
	if cfg.User != "" { // with a login, only some commands need the password
		passwordFile = s.value("password-file")
	}

	switch given := s.cmd.Flags().Changed; {
	case s.hasAPIKey() && (given("user") || given("password-file")):
		return nil, usagef("both an API key and a user are specified: omit --user and --password-file, or unset " +
			"MUSTER_API_KEY and MUSTER_API_KEY_FILE")
	case given("user") && passwordFile == "":
		return nil, usagef("--user is the Muster user to log in as, and needs --password-file%s", userFlagAdvice(s.cmd))
	case keyFile != "":
		cfg.AppKey, err = readSecret(keyFile)
	case s.hasAPIKey():
		cfg.AppKey = strings.TrimSpace(s.connectionValue("api-key"))
	case cfg.User != "" && passwordFile == "":
		return nil, usagef("the password of %s is missing: put it in a file, and set MUSTER_PASSWORD_FILE or pass "+
			"--password-file", cfg.User)
	case cfg.User != "":
		cfg.Password, err = readSecret(passwordFile)
	default:
		var stored login
		if stored, err = s.loginAt(apiRoot); err == nil && stored.Token == "" {
			return nil, usagef(
				"no credentials: log in with muster login, or set MUSTER_API_KEY, or MUSTER_USER and MUSTER_PASSWORD_FILE")
		}

		cfg.URL = stored.root()
		cfg.JWT = stored.Token
		if !s.isCompletion {
			cfg.Reauthenticate = func(ctx context.Context, jwt string) (string, error) {
				return s.reauthenticate(ctx, stored.root(), jwt)
			}
		}
	}

	if err != nil {
		return nil, err
	}

	return s.newClient(cfg)
}

// userFlagAdvice says how to name another kind of user, because --user has that meaning in most tools.
func userFlagAdvice(cmd *cobra.Command) string {
	switch {
	case syntax.HasVisibleFlag(cmd, "as"):
		return ": for an account on the host, pass --as"
	case syntax.HasVisibleFlag(cmd, "actor"):
		return ": to filter by user, pass --actor"
	case cmd.Name() == "ssh":
		return ": for an account on the host, write ACCOUNT@HOST"
	}

	return ""
}

// hasAPIKey reports whether the command authenticates with an API key. The token itself has a variable but no flag,
// because other users can read arguments.
func (s *session) hasAPIKey() bool {
	return s.connectionValue("api-key") != "" || s.connectionValue("api-key-file") != ""
}

// usesLogin reports whether the command authenticates with a stored login.
func (s *session) usesLogin() bool { return !s.hasAPIKey() && s.connectionValue("user") == "" }

func (s *session) newClient(cfg client.Config) (*client.Client, error) {
	cfg.HTTP = s.http
	cfg.Strict = true
	cfg.CLIVersion = s.cmd.Root().Version
	cfg.URL = cmp.Or(cfg.URL, defaultAPI)

	cl, err := client.New(cfg)
	if err != nil {
		return nil, usageError(err)
	}

	return cl, nil
}

// debugClient returns an HTTP client that prints a line to w for each request. Headers and bodies may contain secrets,
// so it omits them.
func debugClient(w io.Writer) *http.Client {
	return &http.Client{
		Transport:     &debugTransport{w: w},
		Timeout:       time.Minute,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

type debugTransport struct {
	mu sync.Mutex
	w  io.Writer
}

// RoundTrip implements http.RoundTripper.
func (t *debugTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	start := time.Now()
	resp, err := http.DefaultTransport.RoundTrip(req)
	result := fmt.Sprint(err)
	if err == nil {
		result = resp.Status
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	elapsed := time.Since(start).Round(time.Millisecond)
	_, _ = fmt.Fprintln(t.w, output.OneLine(fmt.Sprintf("debug: %s %s: %s in %s", req.Method, req.URL, result, elapsed)))
	return resp, err
}
