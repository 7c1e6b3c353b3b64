//go:build lab

package web

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/muster-hq/muster/test/lab/production"
)

// otherBuild returns a copy of the server in which one embedded file differs, so its interface has another digest.
func otherBuild(t *testing.T, program string) string {
	t.Helper()
	content, err := os.ReadFile(program)
	must(t, err)
	other := filepath.Join(t.TempDir(), "muster")
	must(t, os.WriteFile(other,
		bytes.ReplaceAll(content, []byte("keeps your drafts."), []byte("keeps your drafts!")), 0o755))
	return other
}

func TestRollingUpgradeKeepsPositionAndDraft(t *testing.T) {
	t.Parallel()
	old := filepath.Join(lab.Bin(t), "muster")
	next := otherBuild(t, old)
	installed := filepath.Join(t.TempDir(), "muster")
	must(t, os.Symlink(old, installed))
	balancer := production.StartBalancer(t, production.HAProxy)
	balancer.ExposeOnLoopback(t)
	cluster := production.Start(t, balancer, production.Config{Bin: filepath.Dir(installed), Args: []string{"--ui-dir="}})
	nodes := cluster.Site
	s := lab.Behind(t, cluster)
	s.CreateOrganization("Upgraded")
	s.Do("POST", "{O}/applications/", shopApplication)
	must(t, os.Remove(installed))
	must(t, os.Symlink(next, installed))

	// One user types all the time and reloads while the versions are mixed. The other needs a new screen when the old
	// version is gone.
	busy := s.Open("{O}/applications/web/files?file=key")
	idle := s.Open("{O}/applications/web/files?file=key")
	for _, p := range []*Page{busy, idle} {
		p.Allow("Failed to load resource", "Failed to fetch", "Refused to apply style")
		p.Fill("Template", "my draft")
	}

	oldVersion := idle.Eval("document.body.dataset.main")
	for i, node := range nodes.Nodes {
		must(t, node.Stop())
		must(t, node.Start())
		must(t, nodes.WaitReady(t.Context(), i))
		draft := fmt.Sprint("my draft ", i)
		busy.Fill("Template", draft)
		busy.Wait(call("JSON.stringify(localStorage).includes", draft))
		busy.Eval("(window.before = setTimeout(() => location.reload(), 100))")
		busy.Wait(`!window.before && !probe.text().includes("Muster is being upgraded") && ` + call("probe.text().includes", draft))
	}

	idle.Eval(`addEventListener("pagehide", () => (sessionStorage.lastText = probe.text()))`)
	idle.Click("Handlers")
	idle.See("When port changes")
	idle.Wait(`sessionStorage.lastText.includes("Muster is being upgraded") && !` +
		call("document.body.dataset.main.includes", oldVersion))
	idle.Go("{O}/applications/web/files?file=key")
	idle.See("my draft")
	busy.Click("Save and apply")
	s.WaitFor("{O}/applications/web/files/key/content", "my draft 2")
}
