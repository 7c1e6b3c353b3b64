package serve

import (
	"crypto/tls"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/poll"
)

// For the node that remains, losing both others looks the same as being cut off from them.
func TestNodeWithoutPeersEndsStreamsAndRefusesAgents(t *testing.T) {
	t.Parallel()
	first := openTestServer(t, "--raft-multiplier", "2")
	first.waitForAdministrator(t.Context())
	password, err := os.ReadFile(first.cfg.passwordFile())
	if err != nil {
		t.Fatal(err)
	}

	others := []*server{joinTestServer(t, first, "n2"), joinTestServer(t, first, "n3")}
	poll.Until(t, "three voters", func() bool {
		status, err := first.core.cluster.Status(t.Context())
		return err == nil && status.FailureTolerance == 1
	})

	get := func(path string) *http.Response {
		req, err := http.NewRequestWithContext(t.Context(), "GET", "http://"+first.httpLn.Addr().String()+path, nil)
		if err != nil {
			t.Fatal(err)
		}

		req.SetBasicAuth(adminName, strings.TrimSpace(string(password)))
		req.Header.Set("Accept", "text/event-stream")
		resp, err := (&http.Client{Timeout: time.Minute}).Do(req)
		if err != nil {
			t.Fatal(err)
		}

		t.Cleanup(func() { resp.Body.Close() })
		return resp
	}

	acceptsAgents := func() bool {
		conn, err := tls.Dial("tcp", first.busLn.Addr().String(), &tls.Config{InsecureSkipVerify: true})
		if err == nil {
			conn.Close()
		}

		return err == nil
	}

	stream := get("/api/events")
	if stream.StatusCode != http.StatusOK || !acceptsAgents() {
		t.Fatalf("a healthy node responds with %s, or refuses agents", stream.Status)
	}

	for _, m := range others {
		if err := m.core.cluster.Abort(); err != nil {
			t.Fatal(err)
		}
	}

	if _, err := io.Copy(io.Discard, stream.Body); err != nil {
		t.Fatalf("the event stream did not end: %v", err)
	}

	if acceptsAgents() {
		t.Error("the node still accepts agents")
	}

	start := time.Now()
	for _, path := range []string{"/readyz", "/leaderz", "/api/events"} {
		if resp := get(path); resp.StatusCode != http.StatusServiceUnavailable {
			t.Errorf("%s responds with %s", path, resp.Status)
		}
	}

	if elapsed := time.Since(start); elapsed > 20*time.Second {
		t.Errorf("the node took %s to refuse the requests", elapsed)
	}
}

func joinTestServer(t *testing.T, member *server, name string) *server {
	t.Helper()
	token, err := member.core.cluster.CreateJoinToken(t.Context(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}

	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte(token), 0o600); err != nil {
		t.Fatal(err)
	}

	return openTestServer(t, "--name", name, "--join", member.core.cluster.ClusterAddr(), "--token-file", file)
}
