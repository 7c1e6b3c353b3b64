package serve

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/cluster"
)

func TestExpiredCertificateIsReported(t *testing.T) {
	dir := t.TempDir()
	cert, key := writePairUntil(t, dir, "muster", time.Now().Add(-time.Minute))
	m := openTestServer(t, "--http-cert", cert, "--http-key", key)
	now := time.Now()
	for _, c := range []struct {
		left time.Duration
		want string // "": no warning
	}{{-time.Minute, cert + " expired on "}, {time.Minute, cert + " expires on "}, {time.Hour, ""}} {
		end := time.Now().Add(c.left)
		writePairUntil(t, dir, "muster", end)
		now = now.Add(certCheckInterval)
		at := now
		m.pair.mu.Lock() // the server reads the certificate, too
		m.pair.now = func() time.Time { return at }
		m.pair.mu.Unlock()
		st, err := clusterAPI{m, m.core.cluster}.Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		if got := strings.Join(st.Warnings, "; "); !strings.Contains(got, c.want) || (c.want == "") != (got == "") {
			t.Errorf("a certificate with %s left: %q", c.left, got)
		}

		if got := st.Members[0].APICertExpires; got != timeText(end) {
			t.Errorf("the status has the expiry %q, want %s", got, end)
		}
	}
}

func TestWarningsAreLoggedDaily(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		ctx, cancel := context.WithTimeout(t.Context(), 2*day+time.Hour)
		defer cancel()
		logWarnings(ctx, func() []string {
			return []string{"the certificate expired"}
		}, slog.New(slog.NewTextHandler(&out, nil)))
		if n := strings.Count(out.String(), "the certificate expired"); n != 3 {
			t.Errorf("logged %d times in two days: %s", n, out.String())
		}
	})
}

func TestFrequentElectionsAreReported(t *testing.T) {
	for _, c := range []struct {
		elections, voters int
		want              bool
	}{{45, 3, true}, {4, 3, true}, {3, 3, false}, {5, 5, false}, {6, 5, true}} {
		// restarting each node once must not cause a warning
		got := electionWarning(&cluster.Status{Elections: c.elections, Voters: c.voters}, 1)
		if (got != "") != c.want || (c.want && !strings.Contains(got, "--raft-multiplier")) {
			t.Errorf("%d elections of %d voters: %q", c.elections, c.voters, got)
		}
	}
}
