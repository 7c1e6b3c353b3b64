//go:build lab

package machine

import (
	"archive/tar"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/internal/testenv"
)

// Each application of the large host has a directory, a script and largeFiles files: 500 resources.
const largeFiles = 498

// largeHost is a host with thousands of resources.
type largeHost struct {
	*rig
	apps  int
	api   *client.Client
	seen  int // number of the last change that was looked at
	kills int
}

// The host has 2,000 resources, or 10,000 with MUSTER_LONG.
func TestThousandsOfResourcesSurviveKillsOfAgent(t *testing.T) {
	h := &largeHost{rig: start(t), apps: 4}
	full := testenv.IsLong()
	if full {
		h.apps = 20
	}

	var err error
	h.api, err = h.site.Client(0)
	h.must(err)
	h.seen, err = h.site.LastChange(t.Context(), h.api, host)
	h.must(err)
	var names []string
	for i := range h.apps {
		names = append(names, h.describe(i))
	}

	for _, name := range names {
		h.change(name, 1, "app", "install", name, host, "--detach")
	}

	installed := h.checkFiles()
	h.change("", 3, "host", "reapply", host)
	if written := rewritten(installed, h.checkFiles()); len(written) > 0 {
		t.Errorf("applying again wrote %d files, such as %s", len(written), written[0])
	}

	var drifted, script []string
	for i, n := range rand.Perm(h.apps * largeFiles)[:100] {
		path := largePath(n/largeFiles, n%largeFiles)
		drifted = append(drifted, path)
		script = append(script, []string{"rm ", "chmod 600 ", "echo changed > "}[i%3]+path)
	}

	h.sh(strings.Join(script, "\n"))
	h.kill()
	h.contains(h.waitDrift(100), drifted...)
	h.change("", 3, "host", "reapply", host)
	h.waitDrift(0)
	slices.Sort(drifted)
	if written := rewritten(installed, h.checkFiles()); !slices.Equal(written, drifted) {
		t.Errorf("the repair wrote %v, want %v", written, drifted)
	}

	h.expect("cat /srv/runs", strings.Join(names, "\n"))
	h.waitMuster([]string{"host", "show", host, "-o", "wide"}, "READY", "IN_SYNC")
	if full {
		h.checkLongHistory()
	}

	t.Logf("the agent was killed %d times", h.kills)
}

func largePath(app, file int) string { return fmt.Sprintf("/srv/app%02d/%03d", app, file) }

// describe creates an application whose script logs each of its runs. Each file contains its path. The files are
// uploaded as a tree, which is one request; on the host each is a resource.
func (h *largeHost) describe(app int) string {
	name := fmt.Sprintf("app%02d", app)
	h.create(fmt.Sprintf(`{"name":%[1]q,"trees":[{"name":"t","path":"/srv/%[1]s"}],"files":[{"name":"script","path":"/opt/%[1]s/script","mode":"755"}],
		"handlers":[{"on":["_install"],"do":[{"action":"execute","resource":"file://script"}]}]}`, name),
		"script", "#!/bin/sh\necho "+name+" >> /srv/runs\n")
	files := fstest.MapFS{}
	for i := range largeFiles {
		files[filepath.Base(largePath(app, i))] = &fstest.MapFile{Data: []byte(largePath(app, i)), Mode: 0o644}
	}

	var archive strings.Builder
	w := tar.NewWriter(&archive)
	h.must(errors.Join(w.AddFS(files), w.Close()))
	h.muster("app", "edit", name, "--upload-tree", "t="+h.local("t.tar", archive.String()), "--detach")
	return name
}

// kill ends the agent at a random moment within the next 0.7 seconds. systemd starts it again.
func (h *largeHost) kill() {
	<-time.After(rand.N(700 * time.Millisecond))
	h.waitSh("pkill -KILL -x muster-agent")
	h.kills++
}

// change runs a command, kills the agent meanwhile, and waits for the changes. Only the script of the application app
// may be interrupted; as an operator would, change then looks whether it has run.
func (h *largeHost) change(app string, kills int, command ...string) {
	h.t.Helper()
	h.muster(command...)
	for range kills {
		h.kill()
	}

	changes, err := h.site.WaitChanges(h.t.Context(), h.api, host, h.seen, limit)
	if len(changes) == 0 || err != nil {
		h.t.Fatalf("%v: %d changes, %v", command, len(changes), err)
	}

	for _, c := range changes {
		h.seen = c.OrderNum
		for i, task := range c.Tasks {
			if task.Error != "" && (app == "" || !task.Interrupted || i < len(c.Tasks)-1) {
				h.t.Fatalf("%v: %s: %s", command, task.Description, task.Error)
			}
		}

		if !c.Failed() {
			continue
		}

		h.waitSh("! pgrep -f '/" + app + "/[s]cript'")
		if strings.Contains(h.sh("cat /srv/runs || true"), app) {
			h.muster("rollout", "dismiss", "--host", host)
		} else {
			h.change(app, 0, "rollout", "retry", "--host", host, "--detach")
		}
	}
}

// checkFiles checks that the directories have the described files and no others. It returns when each inode was last
// changed, by path.
func (h *largeHost) checkFiles() map[string]string {
	h.t.Helper()
	changed := map[string]string{}
	for line := range strings.Lines(h.sh(`find /srv/app* -type f -printf '%p %m %C@\n'`)) {
		f := strings.Fields(line)
		if text, err := os.ReadFile(filepath.Join(h.guest.Root, f[0])); err != nil || string(text) != f[0] || f[1] != "644" {
			h.t.Fatalf("%s has mode %s and contains %q: %v", f[0], f[1], text, err)
		}

		changed[f[0]] = f[2]
	}

	if len(changed) != h.apps*largeFiles {
		h.t.Fatalf("the host has %d files, want %d", len(changed), h.apps*largeFiles)
	}

	return changed
}

// checkLongHistory checks that a list of changes stays bounded, and still has each change.
func (h *largeHost) checkLongHistory() {
	for range 3 {
		h.change("", 0, "host", "reapply", host)
	}

	changes, err := h.api.ListChanges(h.t.Context(), h.site.Org, h.site.Env, host, client.WithShowProcessed(true))
	h.must(err)
	first := changes.Items[0]
	last := changes.Items[changes.Count-1]
	if len(first.Tasks) > 1 || len(last.Tasks) != 10_000 || last.OrderNum != h.seen {
		h.t.Errorf("change %d is listed with %d tasks, change %d with %d",
			first.OrderNum, len(first.Tasks), last.OrderNum, len(last.Tasks))
	}
}

// rewritten returns the sorted paths whose times differ.
func rewritten(before, after map[string]string) (paths []string) {
	for path, at := range after {
		if before[path] != at {
			paths = append(paths, path)
		}
	}

	slices.Sort(paths)
	return paths
}
