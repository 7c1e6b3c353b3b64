package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/internal/testenv"
)

// runAsNode is the environment variable that makes the test binary run a single node, for faults that may end
// the process. It holds store, address and directory.
const runAsNode = "MUSTER_TEST_AS_NODE"

// Exit statuses of such a node.
const (
	exitOK         = 0 // it has caught up and serves the right data
	exitPanic      = 2 // status of a Go panic
	exitRefused    = 3 // it reported why it cannot start or continue
	exitNotServing = 4 // it does not answer
	exitWrongData  = 5 // it serves data that was never written
)

const flipRows = 300

func TestMain(m *testing.M) {
	if text := os.Getenv(runAsNode); text != "" {
		os.Exit(runNode(strings.SplitN(text, " ", 3)))
	}

	testenv.Parallel(5)
	os.Exit(m.Run())
}

// runNode runs a node until it is known how it handles its directory.
func runNode(args []string) int {
	ctx, cancel := context.WithTimeout(context.Background(), clustertest.Timeout)
	defer cancel()

	n, err := cluster.Open(ctx, cluster.Config{
		Name:        "node-2",
		RaftStore:   args[0],
		ClusterAddr: args[1],
		DataDir:     args[2],
		Tables:      clustertest.Tables(),
	})
	if err != nil {
		fmt.Println(err)
		return exitRefused
	}

	v, err := n.View(ctx)
	if why := n.Err(); why != nil {
		fmt.Println(why)
		return exitRefused
	}

	if err != nil {
		fmt.Println(err)
		return exitNotServing
	}

	for i := range flipRows {
		if got := count(v, fmt.Sprint("row", i)); got != i {
			fmt.Printf("row %d reads %d\n", i, got)
			return exitWrongData
		}
	}

	if err := n.Abort(); err != nil {
		fmt.Println(err)
	}

	return exitOK
}

// One bit is flipped in each file of a stopped node, many times. The node must report the damage or work
// correctly; it must never serve wrong data. It is then rebuilt from the others.
func TestFlippedBitInEachFile(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: starts a process for each damaged file")
	}

	t.Parallel()
	stores(t, testFlippedBitInEachFile)
}

func testFlippedBitInEachFile(t *testing.T, store string) {
	r := seedOf(t)
	c := clustertest.New(t, 3, clustertest.WithStore(store))
	addr := c.Node(2).ClusterAddr()
	for i := range flipRows {
		if err := c.Node(2).Update(t.Context(), put(fmt.Sprint("row", i), i)); err != nil {
			t.Fatal(err)
		}

		if i == flipRows/2 {
			if err := c.Node(2).Snapshot(); err != nil {
				t.Fatal(err)
			}
		}
	}

	sameState(t, c)
	c.Kill(2)
	ends := map[int]int{}
	for _, name := range filesOf(t, c.DataDir(2)) {
		times := 2
		if strings.Contains(name, "raft") {
			times = 5
		}

		for range times {
			dir := filepath.Join(t.TempDir(), "data")
			if err := os.CopyFS(dir, os.DirFS(c.DataDir(2))); err != nil {
				t.Fatal(err)
			}

			at, ok := flipIn(t, r, filepath.Join(dir, name))
			if !ok {
				continue
			}

			code, said := startFlipped(t, store, addr, dir)
			ends[code]++
			last := said[strings.LastIndexByte(strings.TrimSpace(said), '\n')+1:]
			t.Logf("%s, byte %d: %d %.150s", name, at, code, last)
			if code != exitOK && code != exitRefused {
				t.Errorf("%s, a bit of byte %d: ended with %d: %s", name, at, code, said)
			}
		}
	}

	for _, key := range []string{`"Index":`, `"Term":`, `"ID":"`} {
		dir := filepath.Join(t.TempDir(), "data")
		if err := os.CopyFS(dir, os.DirFS(c.DataDir(2))); err != nil {
			t.Fatal(err)
		}

		flipAfter(t, dir, key)
		if code, said := startFlipped(t, store, addr, dir); code != exitRefused {
			t.Errorf("a snapshot whose %s is wrong: ended with %d: %s", key, code, said)
		}
	}

	t.Logf("%d had no effect, %d were reported", ends[exitOK], ends[exitRefused])
	if ends[exitRefused] < 3 {
		t.Error("hardly anything was damaged: this proves nothing")
	}

	rebuild(t, c)
}

// rebuild replaces node 2 as its error message describes.
func rebuild(t *testing.T, c *clustertest.Cluster) {
	t.Helper()
	if err := c.Leader().Remove(t.Context(), "node-2", false); err != nil {
		t.Fatal(err)
	}

	token, err := c.Leader().CreateJoinToken(t.Context(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}

	n, err := open(t, cluster.Config{
		Name:      "node-2",
		DataDir:   filepath.Join(t.TempDir(), "data"),
		Bootstrap: cluster.Bootstrap{Token: token},
	})
	if err != nil {
		t.Fatal(err)
	}

	v, err := n.View(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	for i := range flipRows {
		if got := count(v, fmt.Sprint("row", i)); got != i {
			t.Fatalf("row %d reads %d on the rebuilt node", i, got)
		}
	}
}

func filesOf(t *testing.T, dir string) (names []string) {
	t.Helper()
	err := fs.WalkDir(os.DirFS(dir), ".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() && path != "lock" {
			names = append(names, path)
		}

		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	return names
}

// flipIn flips one bit of a byte that is not 0, since most of a log file is unused space.
func flipIn(t *testing.T, r *rand.Rand, path string) (at int, ok bool) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	var used []int
	for i, b := range text {
		if b != 0 {
			used = append(used, i)
		}
	}

	if len(used) == 0 {
		return 0, false
	}

	at = used[r.IntN(len(used))]
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}

	_, err = f.WriteAt([]byte{text[at] ^ 1<<r.IntN(8)}, int64(at))
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}

	return at, true
}

// startFlipped starts the node in its own process.
func startFlipped(t *testing.T, store, addr, dir string) (code int, said string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), runAsNode+"="+strings.Join([]string{store, addr, dir}, " "))
	out, err := cmd.CombinedOutput()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		t.Fatal(err)
	}

	return cmd.ProcessState.ExitCode(), string(out)
}

// flipAfter changes the digit after a string in the newest snapshot's metadata.
func flipAfter(t *testing.T, dir, key string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "raft", "snapshots", "*", "meta"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no snapshot: %v", err)
	}

	path := files[len(files)-1]
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	text[strings.Index(string(text), key)+len(key)] ^= 2
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
}
