package e2e

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/site"
)

// outsideWorld is an HTTP server that records the requests of webhooks and audit exports.
type outsideWorld struct {
	*httptest.Server

	mu       sync.Mutex
	requests []string // path and body
}

func newOutsideWorld(t *testing.T) *outsideWorld {
	world := &outsideWorld{}
	world.Server = httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		world.mu.Lock()
		defer world.mu.Unlock()
		world.requests = append(world.requests, r.URL.Path+" "+string(body))
	}))
	t.Cleanup(world.Close)
	return world
}

// hasReceived reports whether a request to path has contained text.
func (w *outsideWorld) hasReceived(path, text string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(w.requests, func(request string) bool {
		return strings.HasPrefix(request, path) && strings.Contains(request, text)
	})
}

func TestRestoredCopyLeavesTheOutsideWorldAlone(t *testing.T) {
	t.Parallel()
	world := newOutsideWorld(t)
	config := site.Config{Nodes: 1, Args: []string{"--webhook-allow", "127.0.0.1/32", "--audit-url", world.URL + "/audit"}}
	production := startSite(t, config)
	spare := startSite(t, config)
	production.call(client.Op{Name: "webhooks.create", Params: production.params(), Body: map[string]any{
		"name":       "chat",
		"protocol":   "HTTP",
		"serverName": "127.0.0.1",
		"port":       world.Listener.Addr().(*net.TCPAddr).Port,
		"path":       "/hook",
		"method":     "POST",
		"events":     []string{"environment.*"},
	}}, nil)

	snapshot := filepath.Join(production.dir, "muster.snapshot")
	keys := filepath.Join(production.dir, "muster.keys")
	passphrase := production.site.AdminPasswordFile()
	production.muster("backup", "save", snapshot)
	exportKeys(production, keys, passphrase)
	spare.muster("backup", "restore", snapshot, "--as-copy", "--yes", "--key-file", keys,
		"--passphrase-file", passphrase)

	// Users now come from the snapshot.
	password, err := os.ReadFile(production.site.AdminPasswordFile())
	if err == nil {
		err = os.WriteFile(spare.site.AdminPasswordFile(), password, 0o600)
	}

	if err != nil {
		t.Fatal(err)
	}

	checkStatusOfCopy(production, spare)
	c, err := spare.site.Client(0)
	if err != nil {
		t.Fatal(err)
	}

	err = c.Call(t.Context(), client.Op{Name: "webhooks.run", Params: spare.params("hook", "chat")}, nil)
	if model.CodeOf(err) != model.Conflict || !strings.Contains(err.Error(), "restored copy") {
		t.Errorf("running a webhook on the copy: %v", err)
	}

	err = c.Call(t.Context(), client.Op{Name: "notifications.run", Params: spare.params("chan", "any")}, nil)
	if model.CodeOf(err) != model.Conflict || !strings.Contains(err.Error(), "restored copy") {
		t.Errorf("testing a channel on the copy: %v", err)
	}

	// Each change is made on the copy first. By the time production has reported its own, the copy would have too.
	for i := range 3 {
		create := func(r *rig, name string) {
			r.call(client.Op{Name: "environments.create", Params: r.params(), Body: map[string]string{"name": name}}, nil)
		}

		name := fmt.Sprint("real", i)
		create(spare, fmt.Sprint("rehearsal", i))
		create(production, name)
		poll.Until(t, "production's webhook", func() bool { return world.hasReceived("/hook", name) })
	}

	if world.hasReceived("/", "rehearsal") {
		t.Error("the copy has reported its changes")
	}
}

func exportKeys(r *rig, file, passphraseFile string) {
	r.t.Helper()
	out, err := exec.CommandContext(r.ctx, filepath.Join(testenv.Programs(r.t), "muster"), "cluster", "key", "export", file,
		"--data", filepath.Join(r.site.Nodes[0].Dir, "data"), "--passphrase-file", passphraseFile).CombinedOutput()
	if err != nil {
		r.t.Fatalf("exporting the keys: %v\n%s", err, out)
	}
}

func checkStatusOfCopy(production, spare *rig) {
	t := spare.t
	t.Helper()
	var original, status spec.ClusterStatus
	var account spec.Account
	production.call(client.Op{Name: "cluster.show"}, &original)
	spare.call(client.Op{Name: "cluster.show"}, &status)
	spare.call(client.Op{Name: "account.show"}, &account)
	if status.CopyOf != original.Cluster || status.Cluster == original.Cluster || !account.ClusterIsCopy {
		t.Errorf("the copy of %s has the status %+v, and tells browsers %t", original.Cluster, status, account.ClusterIsCopy)
	}

	if out := spare.muster("cluster", "status"); !strings.Contains(out, "this cluster is a copy of") {
		t.Errorf("the status does not say that the cluster is a copy:\n%s", out)
	}
}
