package e2e

import (
	"errors"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/poll"
)

func TestHealthNeedsNoLogin(t *testing.T) {
	t.Parallel()
	p := testPorts(t, 10)
	ready := nodeOn(t, p[:4], "n1").start()
	waiting := nodeOn(t, p[4:8], "n2", "--bootstrap-expect", "3", "--join", strings.Join([]string{p[5], p[8], p[9]}, ","),
		"--token-file", textFile(t, "secret", "only-for-this-test-only\n")).start()
	for want, args := range map[string][]string{
		"ready\n": {"--server", ready.http},
		"live\n":  {"--live", "--server", waiting.http},
	} {
		poll.Until(t, "a node to be "+want, func() bool {
			out, _, code := muster(t, append([]string{"cluster", "health"}, args...)...)
			return code == exitDone && out == want
		})
	}

	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer other.Close()
	for _, c := range []struct {
		line, want string
		code       int
	}{
		{"cluster health --server " + waiting.http, "not ready: ", exitFailed},
		{"cluster health --server " + other.URL, "does not look like a Muster node", exitFailed},
		{"cluster health --live --server " + loopback + ":1", "no node responds", exitUnreachable},
		{"health", "muster cluster health?", exitUsage},
	} {
		if _, errs, code := muster(t, strings.Fields(c.line)...); code != c.code || !strings.Contains(errs, c.want) {
			t.Errorf("muster %s: status %d, %s", c.line, code, errs)
		}
	}
}

func TestAdminPasswordFileSetsOnlyTheFirstPassword(t *testing.T) {
	t.Parallel()
	for _, file := range []string{textFile(t, "short", "s3cr3t\n"), "/nonexistent"} {
		n := newNode(t, "n1", "--admin-password-file", file).start()
		code := n.wait()
		errs := n.stderr.String()
		if code != exitUsage || !strings.Contains(errs, "--admin-password-file") || strings.Contains(errs, "s3cr3t") {
			t.Errorf("with %s: status %d, %s", file, code, errs)
		}
	}

	const password = "only for this test\n"
	given := textFile(t, "given", password)
	kept := textFile(t, "kept", password)
	n := newNode(t, "n1", "--admin-password-file", given).start()
	n.waitLogin(kept)
	if _, err := os.Stat(n.passwordFile()); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the data directory has a password: %v", err)
	}

	n.stop()
	if err := os.Remove(given); err != nil {
		t.Fatal(err)
	}

	n.start().waitLogin(kept)
}
