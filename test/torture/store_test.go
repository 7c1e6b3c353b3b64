//go:build load

package torture

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/testenv"
)

// recentFiles is how many files are read after each fault. All are read at the end of a round.
const recentFiles = 30

// fileSize is the size of the files that are checked.
const fileSize = 48 << 10

// fileContent returns text that no other file has, and that compresses little.
func fileContent(number int64, size int) []byte {
	const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
	r := rand.New(rand.NewPCG(uint64(number), 0))
	text := make([]byte, size)
	for i := range text {
		text[i] = letters[r.IntN(len(letters))]
	}

	return text
}

// fileOrg returns the organization that holds the files. If they shared one with the settings, each new application
// would conflict with the writes to settings.
func (c *clients) fileOrg() string { return c.org + "-files" }

// upload creates an application with a file, whose content the nodes keep on disk.
func (c *clients) upload(ctx context.Context, number int64, size int) error {
	app := model.Application{Name: fmt.Sprint("a", number), Files: []model.File{{Name: "f", Path: "/f"}}}
	if _, err := c.fileAPI.CreateApplication(ctx, c.fileOrg(), app); err != nil {
		return err
	}

	return c.fileAPI.UploadApplicationFile(ctx, c.fileOrg(), app.Name, "f", fileContent(number, size))
}

// uploadFile uploads a file and records that. It mostly does nothing, unless manyFiles is set.
func (c *clients) uploadFile(r *rand.Rand) {
	if !c.manyFiles.Load() && r.IntN(64) > 0 {
		return
	}

	ctx, cancel := context.WithTimeout(c.l.t.Context(), opLimit)
	defer cancel()

	n := c.values.Add(1)
	err := c.upload(ctx, n, fileSize)
	if model.CodeOf(err) == model.Invalid {
		c.l.t.Errorf("uploading a file: %v", err)
	}

	if err == nil {
		c.mu.Lock()
		c.files = append(c.files, n)
		c.mu.Unlock()
	}
}

// checkFiles checks that each node has the files that were acknowledged last.
func (c *clients) checkFiles(last int) {
	c.mu.Lock()
	files := slices.Clone(c.files[max(len(c.files)-last, 0):])
	c.mu.Unlock()
	for _, node := range c.l.site.Nodes {
		at := c.l.client(node.API())
		for _, n := range files {
			var got []byte
			c.l.waitFor("a file on "+node.Name, func(ctx context.Context) (_ bool, err error) {
				got, err = at.DownloadApplicationFile(ctx, c.fileOrg(), fmt.Sprint("a", n), "f")
				return err == nil || model.CodeOf(err) == model.NotFound, err
			})

			if !bytes.Equal(got, fileContent(n, fileSize)) {
				c.lost[fmt.Sprint("a", n)] = true
				c.l.t.Errorf("the file of a%d was acknowledged, but is %.20q on %s", n, got, node.Name)
			}
		}
	}
}

// filesOf returns the files in the cluster's directory of node i that match a pattern and are not empty.
func (l *lab) filesOf(i int, pattern string) []string {
	paths, err := filepath.Glob(filepath.Join(l.disks[i].dir, "cluster", pattern))
	l.must(err)
	return slices.DeleteFunc(paths, func(path string) bool {
		info, err := os.Stat(path)
		return err != nil || info.Size() == 0
	})
}

// pauseWhen stops node i with SIGSTOP at a moment when it has such a file, and reports whether one came in time.
func (l *lab) pauseWhen(i int, pattern string, timeout time.Duration) bool {
	for start := time.Now(); time.Since(start) < timeout; sleep(l.t, 200*time.Microsecond) {
		if len(l.filesOf(i, pattern)) == 0 {
			continue
		}

		l.must(l.node(i).Pause())
		if len(l.filesOf(i, pattern)) > 0 {
			return true
		}

		l.must(l.node(i).Resume())
	}

	return false
}

// killWhen kills the leader while it has such a file.
func (l *lab) killWhen(c *clients, pattern string) (end func() int) {
	c.manyFiles.Store(true)
	defer c.manyFiles.Store(false)

	x, _, _ := l.leader()
	if !l.pauseWhen(x, pattern, 2*limit) {
		l.t.Fatalf("%s never had a file %s", l.node(x).Name, pattern)
	}

	return l.kill(x)
}

// leaderStatus returns what the leader reports about itself.
func (l *lab) leaderStatus(ctx context.Context) (spec.ClusterMember, error) {
	st, err := l.site.Status(ctx)
	for _, m := range st.Members {
		if m.Name == st.Leader {
			return m, err
		}
	}

	return spec.ClusterMember{}, errors.Join(err, errors.New("no leader"))
}

// outrun writes until the log no longer has the entries of this moment. It must fill a file of the log, since deleted
// entries can be read from the last one, and then write more than the entries that stay after a snapshot.
func (l *lab) outrun(c *clients) {
	for range 24 {
		l.waitFor("the upload of a large file", func(ctx context.Context) (bool, error) {
			err := c.upload(ctx, c.values.Add(1), 1<<20)
			return err == nil, err
		})
	}

	c.manyFiles.Store(true)
	defer c.manyFiles.Store(false)
	from := uint64(0)
	l.waitFor("a later snapshot of the leader", func(ctx context.Context) (bool, error) {
		m, err := l.leaderStatus(ctx)
		from = cmp.Or(from, m.Applied)
		return m.SnapshotIndex > from+300, err
	})
}

// killDuringTransfer lets a follower fall behind the log, and kills it or the leader while it receives or loads a
// snapshot.
func (l *lab) killDuringTransfer(c *clients, sender bool) (end func() int) {
	_, a, _ := l.leader()
	start := l.kill(a)
	l.outrun(c)
	x, _, _ := l.leader()
	start()
	pattern := "raft/snapshots/*[0-9]/state.bin"
	if sender {
		pattern = "raft/snapshots/*/state.bin"
	}

	if !l.pauseWhen(a, pattern, 2*limit) {
		l.t.Fatal("no snapshot was sent")
	}

	if !sender {
		return l.kill(a)
	}

	defer func() { l.must(l.node(a).Resume()) }()
	return l.kill(x)
}

// damage damages the files with the rows of a node, which must stop. The returned function replaces the node.
func (l *lab) damage(c *clients, how func(path string) error) (end func() int) {
	const i = 2 // it has the arguments for joining
	n := l.node(i)
	c.manyFiles.Store(true)
	l.waitFor("rows on disk", func(context.Context) (bool, error) {
		return len(l.filesOf(i, "raft/snapshots/*[0-9]/checkpoint/*.sst")) > 0, nil
	})
	c.manyFiles.Store(false)
	n.Kill()
	for _, path := range l.filesOf(i, "raft/snapshots/*/checkpoint/*.sst") {
		l.must(how(path))
	}

	before, err := os.ReadFile(n.Log)
	l.must(err, n.Start())
	l.waitFor("the damaged node to stop", func(ctx context.Context) (bool, error) {
		_ = l.client(n.API()).Stream(ctx, client.Op{Name: "cluster.snapshot.save"}, nil, 0, io.Discard) // reads all rows
		return !n.Running(), nil
	})

	l.waitFor(n.Name+" to say how to replace it", func(context.Context) (bool, error) {
		log, err := os.ReadFile(n.Log)
		return err == nil && strings.Contains(string(log[len(before):]), storage.RepairAdvice), err
	})

	return func() int {
		var token spec.JoinToken
		l.retryCall(l.client(l.frontAPI),
			client.Op{Name: "cluster.token", Body: spec.JoinTokenRequest{Expires: "1h"}}, &token)
		l.must(os.WriteFile(filepath.Join(filepath.Dir(n.Dir), "join-token"), []byte(token.Token), 0o600),
			os.RemoveAll(filepath.Join(l.disks[i].dir, "cluster")), n.Start())
		l.must(l.site.WaitReady(l.t.Context(), i), l.site.WaitVoters(l.t.Context(), 3))
		return 1
	}
}

// overwrite changes some bytes of a file in place. Two snapshots may share the file.
func overwrite(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}

	_, err = f.WriteAt([]byte("damaged"), 20)
	return errors.Join(err, f.Close())
}

// storeFaults returns the faults that concern the rows on disk. They choose their nodes themselves.
func storeFaults() []fault {
	killWhen := func(pattern string) action {
		return func(l *lab, c *clients, _ roles) func() int { return l.killWhen(c, pattern) }
	}

	list := ofKind("crash", []fault{
		{name: "kill -9 during a flush", do: killWhen("store/*/flush-*")},
		{name: "kill -9 during a snapshot", do: killWhen("raft/snapshots/*.tmp/checkpoint/MANIFEST-*")},
	})

	if !testenv.IsLong() {
		return list
	}

	killDuringTransfer := func(sender bool) action {
		return func(l *lab, c *clients, _ roles) func() int { return l.killDuringTransfer(c, sender) }
	}

	damage := func(how func(path string) error) action {
		return func(l *lab, c *clients, _ roles) func() int { return l.damage(c, how) }
	}

	return slices.Concat(list, ofKind("crash", []fault{
		{name: "kill -9 of the receiver of a transfer", do: killDuringTransfer(false)},
		{name: "kill -9 of the sender of a transfer", stopsWrites: true, do: killDuringTransfer(true)},
	}), ofKind("damaged files", []fault{
		{name: "stored rows are altered", do: damage(overwrite)},
		{name: "stored rows are truncated", do: damage(func(path string) error { return os.Truncate(path, 100) })},
		{name: "stored rows are missing", do: damage(os.Remove)},
	}))
}
