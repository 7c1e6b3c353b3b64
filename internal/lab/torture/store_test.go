//go:build load

package torture

import (
	"bytes"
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
)

// recentFiles is how many files are read after each fault. All are read at the end of a round.
const recentFiles = 30

// fileContent returns 48 KiB of text that no other file has, and that compresses little.
func fileContent(number int64) []byte {
	const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
	r, text := rand.New(rand.NewPCG(uint64(number), 0)), make([]byte, 48<<10)
	for i := range text {
		text[i] = letters[r.IntN(len(letters))]
	}
	return text
}

// uploadFile creates an application with a file, whose content the nodes keep on disk. It mostly does nothing, unless
// manyFiles is set.
func (c *clients) uploadFile(r *rand.Rand) {
	if !c.manyFiles.Load() && r.IntN(16) > 0 {
		return
	}
	ctx, cancel := context.WithTimeout(c.l.t.Context(), opLimit)
	defer cancel()
	n := c.values.Add(1)
	app := model.Application{Name: fmt.Sprint("a", n), Files: []model.File{{Name: "f", Path: "/f"}}}
	_, err := c.api.CreateApplication(ctx, c.org, app)
	if err == nil {
		err = c.api.UploadApplicationFile(ctx, c.org, app.Name, "f", fileContent(n))
	}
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
		at := c.l.client(node.HTTP)
		for _, n := range files {
			var got []byte
			c.l.waitFor("a file on "+node.Name, func(ctx context.Context) (_ bool, err error) {
				got, err = at.DownloadApplicationFile(ctx, c.org, fmt.Sprint("a", n), "f")
				return err == nil || model.CodeOf(err) == model.NotFound, err
			})
			if !bytes.Equal(got, fileContent(n)) {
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
	for began := time.Now(); time.Since(began) < timeout; sleep(l.t, 200*time.Microsecond) {
		if len(l.filesOf(i, pattern)) == 0 {
			continue
		}
		if l.must(l.node(i).Pause()); len(l.filesOf(i, pattern)) > 0 {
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

// snapshotIndex returns the index of the leader's newest snapshot.
func (l *lab) snapshotIndex(ctx context.Context) (uint64, error) {
	st, err := l.site.Status(ctx)
	for _, m := range st.Members {
		if m.Name == st.Leader {
			return m.SnapshotIndex, err
		}
	}
	return 0, errors.Join(err, errors.New("no leader"))
}

// killDuringTransfer lets a follower fall behind the log, and kills it or the leader while it has a snapshot that is
// not yet replaced by a checkpoint.
func (l *lab) killDuringTransfer(c *clients, sender bool) (end func() int) {
	c.manyFiles.Store(true)
	defer c.manyFiles.Store(false)
	for snapshots := 2; snapshots < 10; snapshots++ {
		x, a, _ := l.leader()
		start := l.kill(a)
		seen := map[uint64]bool{}
		for len(seen) <= snapshots {
			l.waitFor("another snapshot of the leader", func(ctx context.Context) (bool, error) {
				index, err := l.snapshotIndex(ctx)
				isNew := err == nil && !seen[index]
				if isNew {
					seen[index] = true
				}
				return isNew, err
			})
		}
		start()
		if !l.pauseWhen(a, "raft/snapshots/*/state.bin", 10*time.Second) {
			continue // the log still had its entries
		}
		if !sender {
			return l.kill(a)
		}
		defer func() { l.must(l.node(a).Resume()) }()
		return l.kill(x)
	}
	l.t.Fatal("no snapshot was sent")
	return nil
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
		return !n.Running(), l.client(n.HTTP).Stream(ctx, client.Op{Name: "cluster.snapshot.save"}, nil, 0, io.Discard) // reads all rows
	})
	if log, err := os.ReadFile(n.Log); err != nil || !strings.Contains(string(log[len(before):]), storage.RepairAdvice) {
		l.t.Errorf("%s does not say how to replace it: %v\n%s", n.Name, err, logTail(n))
	}
	return func() int {
		var token spec.JoinToken
		l.retryCall(l.client(l.frontAddr), client.Op{Name: "cluster.token", Body: spec.JoinTokenRequest{Expires: "1h"}}, &token)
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

// storeFaults returns the faults that concern the rows on disk.
func storeFaults() []fault {
	list := []fault{
		{"kill -9 during a flush", func(l *lab, c *clients) func() int { return l.killWhen(c, "store/*/flush-*") }},
		{"kill -9 during a snapshot", func(l *lab, c *clients) func() int {
			return l.killWhen(c, "raft/snapshots/*.tmp/checkpoint/MANIFEST-*")
		}},
		{"kill -9 of the receiver of a transfer", func(l *lab, c *clients) func() int { return l.killDuringTransfer(c, false) }},
	}
	if !isLong() {
		return list
	}
	return append(list,
		fault{"kill -9 of the sender of a transfer", func(l *lab, c *clients) func() int { return l.killDuringTransfer(c, true) }},
		fault{"stored rows are altered", func(l *lab, c *clients) func() int { return l.damage(c, overwrite) }},
		fault{"stored rows are truncated", func(l *lab, c *clients) func() int {
			return l.damage(c, func(path string) error { return os.Truncate(path, 100) })
		}},
		fault{"stored rows are missing", func(l *lab, c *clients) func() int { return l.damage(c, os.Remove) }},
	)
}
