//go:build load

package torture

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/test/site"
)

// The versions that the two builds report, and the tags with which today's source becomes a version with a new schema.
const (
	oldVersion = "0.1.0"
	newVersion = "0.2.0"
	nextTags   = "nomsgpack,muster_schema2"
)

// pinnedCommit has recorded the formats of 0.1.0. It stands for the previous release until there is a tag.
const pinnedCommit = "018b74ecde3de9710776ae6ebe36aca6f7c80f5b"

// previousRelease returns a directory with the source of the newest tag before HEAD, or of $MUSTER_UPGRADE_FROM.
func previousRelease(t *testing.T) string {
	t.Helper()
	tag, _ := exec.Command("git", "describe", "--tags", "--abbrev=0", "--match=v[0-9]*", "HEAD^").Output()
	revision := cmp.Or(os.Getenv("MUSTER_UPGRADE_FROM"), strings.TrimSpace(string(tag)), pinnedCommit)
	t.Logf("upgrading from %s", revision)

	dir := t.TempDir()
	cmd := exec.Command("bash", "-o", "pipefail", "-c", `git -C ../.. archive "$1" | tar -x -C "$2"`, "-", revision, dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("the source of %s is missing; run git fetch --unshallow --tags: %v\n%s", revision, err, out)
	}

	return dir
}

// build compiles the programs in a source directory. It returns the path of muster, which is next to muster-agent.
func build(t *testing.T, source, version, tags string) string {
	t.Helper()
	dir := t.TempDir()
	cmd := exec.Command("go", "build", "-trimpath", "-buildvcs=false", "-tags", tags, "-ldflags",
		"-s -w -X main.version="+version, "-o", dir, "./cmd/muster", "./cmd/muster-agent")
	cmd.Dir = source
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("building %s: %v\n%s", version, err, out)
	}

	return filepath.Join(dir, "muster")
}

// upgrade is a cluster whose nodes may run different builds.
type upgrade struct {
	*lab
	bins     [3]string // for each node a directory with a link to the build that it runs
	old, new string    // paths of the two builds
	packages string    // the directory from which the nodes offer agents
}

// setBuild selects the build that a node runs from its next start on.
func (u *upgrade) setBuild(i int, program string) {
	u.t.Helper()
	link := filepath.Join(u.bins[i], "muster")
	if err := os.Remove(link); err != nil && !errors.Is(err, os.ErrNotExist) {
		u.t.Fatal(err)
	}

	u.must(os.Symlink(program, link))
}

// newUpgrade starts up to three nodes of the previous release. The new build is today's source with the given tags.
// Connections to frontAPI go to any node that accepts them, as with a load balancer.
func newUpgrade(t *testing.T, nodes int, tags string) *upgrade {
	t.Helper()
	const frontAddr = "any:1"
	u := &upgrade{lab: &lab{t: t, frontAPI: "http://" + frontAddr + "/api"}, packages: t.TempDir()}
	u.old = build(t, previousRelease(t), oldVersion, "nomsgpack")
	u.new = build(t, "../..", newVersion, tags)
	for i := range u.bins {
		u.bins[i] = t.TempDir()
		u.setBuild(i, u.old)
	}

	var turn atomic.Int64
	dial := func(ctx context.Context, network, addr string) (c net.Conn, err error) {
		var d net.Dialer
		if addr != frontAddr {
			return d.DialContext(ctx, network, addr)
		}

		for range nodes {
			if c, err = d.DialContext(ctx, network, u.site.Nodes[int(turn.Add(1))%nodes].HTTP); err == nil {
				return c, nil
			}
		}

		return nil, err
	}

	u.http = &http.Client{
		Timeout:   time.Minute,
		Transport: &http.Transport{DialContext: dial, MaxIdleConnsPerHost: 64, IdleConnTimeout: time.Minute},
	}

	var err error
	u.site, err = site.StartChecked(t, site.Config{
		Dir:   t.TempDir(),
		Nodes: nodes,
		Args:  []string{"--agent-packages", u.packages},
		Dial:  dial,
		Place: func(i int) site.Place {
			return site.Place{Bin: u.bins[i]}
		},
	})
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		if t.Failed() {
			for _, n := range u.site.Nodes {
				t.Logf("== %s\n%s", n.Name, n.Events())
			}
		}

		_ = u.site.Stop()
		u.saveLogs()
	})

	return u
}

// clusterSchema returns the schema version of the cluster as node i reports it, or 0 if it does not answer.
func (u *upgrade) clusterSchema(i int) int {
	var text json.RawMessage
	if u.client(u.site.Nodes[i].API()).Call(u.t.Context(), client.Op{Name: "cluster.show"}, &text) != nil {
		return 0
	}

	var st struct{ Schema int }
	u.must(json.Unmarshal(text, &st))
	return st.Schema
}

// makeLeader kills and restarts the leader, so that nodes of both builds take part in an election. It then
// transfers the leadership to node i, which may never win one: among equal logs the highest name stands first.
func (u *upgrade) makeLeader(i int) {
	u.t.Helper()
	killed, _, _ := u.leader()
	u.node(killed).Kill()
	u.leader()
	u.must(u.node(killed).Start())
	u.waitReady()
	name := u.node(i).Name
	u.waitFor(name+" to lead", func(ctx context.Context) (bool, error) {
		if l, _, _ := u.leader(); l == i {
			return true, nil
		}

		return false, u.client(u.frontAPI).Call(ctx,
			client.Op{Name: "cluster.transfer", Body: spec.LeaderRequest{To: name}}, nil)
	})
}

// TestMixedVersions replaces the nodes of a cluster one after the other by a build that knows a later schema,
// while clients read and write. In between, nodes of both builds lead. The schema is raised only by muster cluster
// finalize, and from then on the old build refuses to start.
func TestMixedVersions(t *testing.T) {
	newUpgrade(t, 3, nextTags).run()
}

func (u *upgrade) run() {
	t := u.t
	c := newClients(u.lab, "upgrade")
	stop := c.run(rand.New(rand.NewPCG(1, 2)), fastPace)
	defer func() { stop() }()

	check := func(what string) {
		t.Helper()
		u.waitReady()
		u.waitForWrite(c, time.Now())
		lost, acked := c.countLost()
		for _, n := range u.site.Nodes {
			if !n.Running() {
				t.Errorf("%s has exited:\n%s", n.Name, n.Events())
			}
		}

		t.Logf("%s: %d acknowledged, %d lost", what, acked, lost)
		if t.Failed() {
			t.FailNow()
		}
	}

	check("three old")
	for i := range 3 {
		u.must(u.node(i).Stop())
		u.setBuild(i, u.new)
		u.must(u.node(i).Start())
		check(fmt.Sprintf("%d new", i+1))
		if i == 2 {
			break
		}

		u.makeLeader(i)
		check("new leader")
		if s := u.clusterSchema(0); s > 1 {
			t.Errorf("the cluster's schema is %d while an old node is a member", s)
		}

		u.makeLeader(2)
		check("old leader")
	}

	u.finalize()
	u.waitFor("the schema to be raised", func(context.Context) (bool, error) { return u.clusterSchema(0) == 2, nil })
	check("schema raised")
	u.downgrade(c)
	check("after the downgrade")
	c.waitForEnough()
	stop()
	stop = func() {}
	c.check()
}

// finalize ends the upgrade with the command line, and has the old build verify each node's backup.
func (u *upgrade) finalize() {
	muster := func(program string, args ...string) (string, error) {
		cmd := exec.CommandContext(u.t.Context(), program, args...)
		cmd.Env = []string{
			"HOME=" + u.t.TempDir(), "MUSTER_SERVER=" + u.node(0).API(),
			"MUSTER_USER=admin", "MUSTER_PASSWORD_FILE=" + u.site.AdminPasswordFile(),
		}
		out, err := cmd.CombinedOutput()
		return string(out), err
	}

	for _, step := range [][2]string{
		{"status", "run muster cluster finalize"},
		{"finalize", "Saved a backup on each node. The schema is now 2."},
		{"finalize", "There is nothing to finalize."},
	} {
		u.waitFor(step[1], func(context.Context) (bool, error) {
			out, err := muster(u.new, "cluster", step[0])
			return strings.Contains(out, step[1]), err
		})
	}

	for _, node := range u.site.Nodes {
		backups, _ := filepath.Glob(filepath.Join(node.Dir, "data", "upgrade-backups", "*.checkpoint"))
		if len(backups) == 0 {
			u.t.Fatalf("%s has saved no backup", node.Name)
		}

		if out, err := muster(u.old, "backup", "verify", backups[len(backups)-1]); err != nil {
			u.t.Errorf("the old build can't read the backup of %s: %v\n%s", node.Name, err, out)
		}
	}
}

// downgrade starts a node of the old build after the schema was raised. The node must end and name the version
// that it needs. Then the new build is restored.
func (u *upgrade) downgrade(c *clients) {
	t := u.t
	t.Helper()
	u.waitForWrite(c, time.Now()) // so that the log contains commits of the new schema
	u.must(u.node(2).Stop())
	u.setBuild(2, u.old)
	before, err := os.ReadFile(u.node(2).Log)
	u.must(err, u.node(2).Start())
	u.waitFor("the old build to end", func(context.Context) (bool, error) { return !u.node(2).Running(), nil })
	after, err := os.ReadFile(u.node(2).Log)
	u.must(err)
	if !strings.Contains(string(after[len(before):]), "start version "+newVersion+" or later") {
		t.Errorf("the old build ended without naming the version that it needs:\n%s", after[len(before):])
	}

	u.setBuild(2, u.new)
	u.must(u.node(2).Start())
}

// TestVersionsOfOneSchemaReplaceEachOther upgrades the nodes one after the other while clients read and write, and
// takes one back. Then that node finds a data directory in a format of the future.
func TestVersionsOfOneSchemaReplaceEachOther(t *testing.T) {
	u := newUpgrade(t, 3, "nomsgpack")
	c := newClients(u.lab, "upgrade")
	stop := sync.OnceFunc(c.run(rand.New(rand.NewPCG(1, 2)), fastPace))
	defer stop()

	for _, step := range []struct {
		node          int
		program, want string
	}{
		{0, u.new, "0.2.0 0.1.0 0.1.0"},
		{1, u.new, "0.2.0 0.2.0 0.1.0"},
		{2, u.new, "0.2.0 0.2.0 0.2.0"},
		{2, u.old, "0.2.0 0.2.0 0.1.0"},
	} {
		u.must(u.node(step.node).Stop())
		u.setBuild(step.node, step.program)
		u.must(u.node(step.node).Start())
		u.waitReady()
		u.waitForWrite(c, time.Now())
		u.waitFor("a healthy cluster of the versions "+step.want, func(ctx context.Context) (bool, error) {
			st, err := u.site.Status(ctx)
			var versions []string
			for _, m := range st.Members {
				versions = append(versions, m.Version)
			}

			return st.Healthy && strings.Join(versions, " ") == step.want, err
		})
	}

	c.waitForEnough()
	stop()
	c.check()
	u.refuseUnknownFormat(u.node(2))
}

func (u *upgrade) refuseUnknownFormat(n *site.Node) {
	dir := filepath.Join(n.Dir, "data")
	u.must(n.Stop(), os.WriteFile(filepath.Join(dir, "cluster", "node.json"),
		[]byte(`{"schema": 99, "version": "7.1.0", "node": {"name": "n3"}}`), 0o600))
	before := u.digests(dir)
	u.must(n.Start())
	u.waitFor("the node to end", func(context.Context) (bool, error) { return !n.Running(), nil })
	if !strings.Contains(n.Tail(),
		"has schema 99, and this software supports schemas up to 1: start version 7.1.0 or later") {
		u.t.Errorf("the node ended without naming the version that it needs:\n%s", n.Tail())
	}

	if after := u.digests(dir); !maps.Equal(before, after) {
		u.t.Errorf("the refused directory was changed from\n%v to\n%v", before, after)
	}
}

// digests returns the SHA-256 of each file below dir, except the lock, which names the last process that held it.
func (u *upgrade) digests(dir string) map[string]string {
	all := map[string]string{}
	u.must(fs.WalkDir(os.DirFS(dir), ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || path == "cluster/lock" {
			return err
		}

		data, err := os.ReadFile(filepath.Join(dir, path))
		all[path] = fmt.Sprintf("%x", sha256.Sum256(data))
		return err
	}))

	return all
}
