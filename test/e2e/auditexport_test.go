package e2e

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/muster-hq/muster/internal/atomicfile"
	"github.com/muster-hq/muster/internal/poll"
)

// auditFiles returns the content of all batches in a directory.
func auditFiles(t *testing.T, dir string) (text string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*.jsonl"))
	must(t, err)
	for _, file := range files {
		text += mustRead(t, file)
	}

	return text
}

// expectIntactAudit checks that the batches in dir verify with a node's key, and no longer do once one is edited.
func expectIntactAudit(n *node, pw, dir string) {
	t := n.t
	t.Helper()
	verify := []string{"audit", "verify", dir, "--key", textFile(t, "audit.pem", n.do(pw, "audit", "key"))}
	if out, notes, code := muster(t, verify...); code != exitDone || !strings.Contains(notes, "intact") {
		t.Fatalf("status %d: %s%s", code, out, notes)
	}

	files, err := filepath.Glob(filepath.Join(dir, "*.jsonl"))
	must(t, err)
	must(t, os.WriteFile(files[0], []byte(strings.Replace(mustRead(t, files[0]), `"time":"2`, `"time":"1`, 1)), 0o600))
	if out, notes, code := muster(t, verify...); code == exitDone || !strings.Contains(notes, "edited") {
		t.Errorf("after an edit, status %d: %s%s", code, out, notes)
	}
}

func TestAuditExportHasNoGapWhenTheLeaderIsKilledDuringAnUpload(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: starts and kills three processes")
	}

	t.Parallel()
	dir := t.TempDir()
	var isKilled atomic.Bool
	var repeats atomic.Int32
	endpoint := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		batch, err := io.ReadAll(r.Body)
		if err != nil || r.Header.Get("Authorization") != "Bearer t0ken" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}

		file := filepath.Join(dir, r.Header.Get("Muster-Audit-Batch"))
		if old, err := os.ReadFile(file); err == nil {
			repeats.Add(1)
			if !bytes.Equal(old, batch) {
				t.Errorf("%s was sent again with other content", file)
			}
		} else if err := atomicfile.Write(file, batch); err != nil {
			t.Error(err)
		}

		// The first leader never learns that its batch was stored.
		if !isKilled.Load() {
			<-r.Context().Done()
		}
	}))
	t.Cleanup(endpoint.Close)

	all := threeProcesses(t, "--audit-url", endpoint.URL, "--audit-token-file", textFile(t, "token", "t0ken\n"))
	pw := all[0].passwordFile()
	all[0].do(pw, "org", "create", "acme")
	all[0].do(pw, "env", "create", "Prod", "--org", "acme")
	poll.Until(t, "the first batch", func() bool { return auditFiles(t, dir) != "" })

	leader := all[0].status(pw).Leader
	i := slices.IndexFunc(all, func(p *process) bool { return p.name == leader })
	isKilled.Store(true)
	_ = all[i].end(syscall.SIGKILL) // it reports the signal
	poll.Until(t, "the next leader's batches", func() bool {
		return strings.Contains(auditFiles(t, dir), "created environments/Prod")
	})

	if repeats.Load() == 0 {
		t.Error("the unconfirmed batch was not sent again")
	}

	expectIntactAudit(all[(i+1)%len(all)].node, pw, dir)
}
