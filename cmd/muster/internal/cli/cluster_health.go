package cli

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
)

// probeTimeout is how long a node may take to respond to a probe.
const probeTimeout = 5 * time.Second

func healthCommand() command {
	return command{
		use:    "health",
		short:  "Check whether one node is ready, without logging in",
		access: offline,
		run:    probeHealth,
		long: `Check whether one node is ready for requests. The command needs no login, so you can use it as a
container's health check. To check the whole cluster, run muster cluster status.

If the node serves HTTPS, its certificate is verified only if --server starts with https://.

The exit status is 0 if the node is ready, 1 if it isn't, and 69 if it doesn't respond.`,
		example: "  muster cluster health\n  muster cluster health --live --server n1:8000",
		flags: func(f *pflag.FlagSet) {
			f.Bool("live", false, "only check that the node responds, even without a leader")
		},
	}
}

// probeHealth implements "muster cluster health". It calls the readiness probe, or with --live the liveness probe, of
// the first node that responds, and returns an error unless that node answers "ok". It needs no credentials.
func probeHealth(s *session) error {
	path := "/readyz"
	state := "ready"
	if s.on("live") {
		path = "/livez"
		state = "live"
	}

	if err := probeNodes(s, path); err != nil {
		return err
	}

	return printSuccess(s, state)
}

// errNotReady is wrapped by the error for a node that responds to a probe, but does not work.
var errNotReady = errors.New("not ready")

// probeNodes returns an error unless the first node that responds to the probe at path answers "ok".
func probeNodes(s *session, path string) error {
	var errs []error
	for _, apiRoot := range s.nodes() {
		apiRoot = cmp.Or(apiRoot, defaultAPI)

		// The client is created only to validate the URL.
		if _, err := s.newClient(client.Config{URL: apiRoot}); err != nil {
			return err
		}

		url := strings.TrimSuffix(strings.TrimRight(apiRoot, "/"), "/api") + path
		status, text, err := probe(s.ctx, http.DefaultClient, url)

		// A container's health check knows neither whether its node has a certificate, nor the name in it. The user was
		// prepared to trust plain HTTP, and the probe sends no credentials, so the certificate needs no verification.
		if address, isPlain := strings.CutPrefix(url, "http://"); isPlain && status == http.StatusBadRequest {
			transport := &http.Transport{
				TLSClientConfig:   &tls.Config{InsecureSkipVerify: true}, //nolint:gosec // see above
				DisableKeepAlives: true,
			}

			if tlsStatus, tlsText, err := probe(s.ctx, &http.Client{Transport: transport}, "https://"+address); err == nil {
				status = tlsStatus
				text = tlsText
			}
		}

		// A node that is still starting responds with a JSON error instead of plain text.
		var starting spec.Problem
		if json.Unmarshal([]byte(text), &starting) == nil && len(starting.Error) > 0 {
			text = starting.Error[0]
		}

		switch {
		case err != nil:
			errs = append(errs, err)
			continue
		case status == http.StatusServiceUnavailable && text != "":
			return fmt.Errorf("%w: %s", errNotReady, output.OneLine(strings.TrimPrefix(text, "not ready: ")))
		case status != http.StatusOK || text != "ok":
			return fmt.Errorf("%s responded with status %d and does not look like a Muster node: pass the address of a node "+
				"with --server",
				url, status)
		}

		return nil
	}

	return &statusError{status: exitUnreachable, err: fmt.Errorf("no node responds: %w", errors.Join(errs...))}
}

// probe returns the status of a GET, and the beginning of the response. It omits a web page, which comes from a load
// balancer or another server.
func probe(ctx context.Context, cl *http.Client, url string) (status int, text string, err error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, "", err
	}

	resp, err := cl.Do(req)
	if err != nil {
		return 0, "", err
	}

	defer resp.Body.Close() //nolint:errcheck // read only
	if strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html") {
		return resp.StatusCode, "", nil
	}

	body, err := io.ReadAll(io.LimitReader(resp.Body, 1024))
	return resp.StatusCode, strings.TrimSpace(string(body)), err
}
