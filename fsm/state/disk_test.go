package state_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/disk"
	"github.com/muster-hq/muster/fsm/state/statetest"
	"github.com/muster-hq/muster/internal/poll"
)

// job is a row of a table on disk.
type job struct {
	ID    string `json:"id"`
	Org   string `json:"orgId"`
	Done  bool   `json:"done"`
	Count int    `json:"count"`
	Text  string `json:"text,omitempty"`
}

func (*job) Table() string            { return "jobs" }
func (j *job) Key() string            { return j.ID }
func (*job) Parent() (string, string) { return "", "" }
func (j *job) Ranges() []string {
	if j.Done {
		return []string{"all", "org/" + j.Org}
	}

	return []string{"all", "org/" + j.Org, "open", "open/" + j.Org}
}

func jobRanges() []string { return []string{"all", "org/a", "org/b", "open", "open/a", "open/b"} }

// jobTables returns the usual tables and a table of jobs, whose rows stay in memory while they are in an open range.
func jobTables(t testing.TB, open ...string) *state.Tables {
	jobs := state.TableOptions[job]{OnDisk: true, Open: open, Sealed: func(_ state.Reader, j *job) string { return j.Org }}
	return statetest.Tables(t, append(defs(), state.Define(jobs))...)
}

// diskOptions returns the options of a store with a directory. It fails the test if the store stops its node.
func diskOptions(t testing.TB, buffer int) state.Options {
	keys := &seal.Keyring{}
	keys.Add(seal.NewKey())
	return state.Options{
		Tables:      jobTables(t, "open"),
		Keys:        keys,
		Engine:      disk.Pebble{},
		Dir:         filepath.Join(t.TempDir(), "rows"),
		BufferBytes: buffer,
		Fatal:       func(err error) { t.Errorf("the node must stop: %v", err) },
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func openStore(t testing.TB, o state.Options) *state.Store {
	t.Helper()
	st, err := state.NewStore(o)
	must(t, err)
	t.Cleanup(func() { must(t, st.Close()) })
	return st
}

// putJobs puts done jobs with the numbers from first to before end, each with a string of the given size.
func putJobs(t testing.TB, db *statetest.DB, first, end, size int) {
	t.Helper()
	for ; first < end; first += 50 {
		must(t, db.Inject(func(tx *state.Tx) error {
			for n := first; n < min(first+50, end); n++ {
				if err := state.Put(tx, &job{
					ID:   fmt.Sprintf("%06d", n),
					Org:  "a",
					Done: true,
					Text: strings.Repeat("x", size),
				}); err != nil {
					return err
				}
			}

			return nil
		}))
	}
}

func saveCheckpoint(t testing.TB, st *state.Store) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "checkpoint")
	must(t, st.Checkpoint().Save(dir))
	return dir
}

func exported(t testing.TB, dir string) []byte {
	t.Helper()
	var b bytes.Buffer
	must(t, state.WriteCheckpoint(&b, disk.Pebble{}, dir))
	return b.Bytes()
}

// randomJobs returns a transaction that changes jobs, contents, a log and rows in memory.
func randomJobs(r *rand.Rand) func(tx *state.Tx) error {
	return func(tx *state.Tx) (err error) {
		for range 1 + r.IntN(6) {
			// Some keys are prefixes of others.
			id := strings.Repeat("1", r.IntN(2)) + fmt.Sprint(r.IntN(60))
			org := string(rune('a' + r.IntN(2)))
			switch r.IntN(12) {
			case 0, 1, 2, 3:
				err = state.Put(tx, &job{ID: id, Org: org, Done: r.IntN(3) > 0})
			case 4, 5:
				if j, ok := state.Edit[job](tx, id); ok {
					j.Done = !j.Done
					j.Count++
					err = state.Put(tx, j)
				}
			case 6, 7:
				state.Delete[job](tx, id)
			case 8:
				err = state.Put(tx, &env{ID: org, Note: fmt.Sprint(len(state.Keys[job](tx, "org/"+org)))})
			case 9:
				_, err = state.PutContent(tx, org, []byte(id))
			default:
				err = state.AppendLog(tx, "log", bytes.Repeat([]byte(id), r.IntN(500)))
			}

			if err != nil {
				return err
			}
		}

		return nil
	}
}

// readAll returns what a view shows of all that randomJobs writes.
func readAll(v *state.View) string {
	var b strings.Builder
	for _, rng := range jobRanges() {
		keys := state.Keys[job](v, rng)
		for _, j := range state.List[job](v, rng) {
			version, _ := state.VersionOf[job](v, j.ID)
			fmt.Fprintln(&b, rng, *j, version)
		}

		first, _ := state.Find[job](v, rng)
		fmt.Fprintln(&b, keys, first, state.Exceeds[job](v, rng, 33))
	}

	for n := range 60 {
		id := fmt.Sprint(n)
		j, _ := state.Get[job](v, id)
		content, _ := state.Content(v, "a", state.Digest([]byte(id)))
		fmt.Fprintln(&b, j, content)
	}

	state.ReadLog(v, "log", state.LogRange{}, func(l state.LogRecord) bool {
		fmt.Fprintln(&b, l.Seq, len(l.Data))
		return true
	})

	fmt.Fprintln(&b, state.CountStoredBytes(v))
	return b.String()
}

// twins are a store in memory and one on disk that apply the same commits.
type twins struct {
	t      *testing.T
	r      *rand.Rand
	o      state.Options
	memory *statetest.DB
	disk   *state.Store
	later  []func() // checks of old views and checkpoints
}

// follow applies a commit to the store on disk, as the log entry that the store in memory has just applied.
func (w *twins) follow(c *state.Commit, want state.Result) {
	b := w.disk.Batch()
	b.Entry(w.memory.Store().AppliedIndex(), w.memory.Store().Now().UnixNano())
	got, err := b.Commit(c)
	b.Publish()
	if err != nil || got != want {
		w.t.Fatalf("on disk the result is %+v, %v; in memory %+v", got, err, want)
	}
}

func (w *twins) propose(c *state.Commit) state.Outcome {
	res, err := w.memory.Propose(w.t.Context(), c)
	must(w.t, err)
	w.follow(c, res)
	return res.Outcome
}

// compare compares the stores now, and their present views again later.
func (w *twins) compare() {
	memory := w.memory.Store().View()
	onDisk := w.disk.View()
	same := func() {
		want := readAll(memory)
		got := readAll(onDisk)
		if got != want {
			w.t.Fatalf("at index %d the store on disk has\n%s\nand that in memory\n%s", memory.Index(), got, want)
		}
	}

	same()
	w.later = append(w.later, same)
	if !bytes.Equal(statetest.Snapshot(w.t, w.disk), w.memory.Save(w.t)) {
		w.t.Fatal("the snapshots differ")
	}

	for _, org := range []string{"a", "b"} {
		want := state.StoredBytes(memory, org)
		got := state.StoredBytes(onDisk, org)
		if got != want {
			w.t.Fatalf("%s stores %d bytes on disk, and %d in memory", org, got, want)
		}
	}
}

// checkpoint takes a checkpoint that is saved after further commits, flushes and restores.
func (w *twins) checkpoint() {
	c := w.disk.Checkpoint()
	want := w.memory.Save(w.t)
	w.later = append(w.later, func() {
		dir := filepath.Join(w.t.TempDir(), "checkpoint")
		must(w.t, c.Save(dir))
		offline := openStore(w.t, state.Options{Engine: disk.Pebble{}})
		must(w.t, offline.Load(dir))
		if !bytes.Equal(exported(w.t, dir), want) || !bytes.Equal(statetest.Snapshot(w.t, offline), want) {
			w.t.Fatalf("the checkpoint of index %d has another state", c.Info().Index)
		}

		must(w.t, offline.Close())
	})
}

func (w *twins) runLater() {
	for _, check := range w.later {
		check()
	}

	w.later = nil
}

// restart replaces the store on disk by one that loads its checkpoint, sometimes with another layout.
func (w *twins) restart() {
	w.runLater()
	dir := saveCheckpoint(w.t, w.disk)
	must(w.t, w.disk.Close())
	if w.r.IntN(3) == 0 {
		w.o.Tables = jobTables(w.t, [][]string{nil, {"open"}, {"open/a"}}[w.r.IntN(3)]...)
	}

	w.o.BufferBytes = 20<<10 + w.r.IntN(100<<10)
	w.disk = openStore(w.t, w.o)
	must(w.t, w.disk.Load(dir))
	must(w.t, os.RemoveAll(dir))
	w.compare()
}

func TestStoreOnDiskEqualsStoreInMemory(t *testing.T) {
	seed := rand.Uint64()
	t.Log("seed", seed)
	r := rand.New(rand.NewPCG(seed, 3))
	o := diskOptions(t, 40<<10)
	w := &twins{
		t:      t,
		r:      r,
		o:      o,
		memory: statetest.NewOptions(t, state.Options{Tables: o.Tables, Keys: o.Keys}),
		disk:   openStore(t, o),
	}

	must(t, w.disk.Restore(bytes.NewReader(w.memory.Save(t))))
	var waiting []*state.Commit
	outcomes := map[state.Outcome]int{}
	flushed := false
	for step := range 1500 {
		c, err := w.disk.Attempt(state.TxOptions{}, randomJobs(r))
		must(t, err)
		if c != nil {
			waiting = append(waiting, c)
		}

		for len(waiting) > r.IntN(4) {
			outcomes[w.propose(waiting[0])]++
			waiting = waiting[1:]
		}

		flushed = flushed || w.disk.DiskBytes() > 0
		switch n := r.IntN(300); {
		case step%200 == 199:
			w.restart()
		case n < 4:
			w.compare()
		case n < 6:
			w.checkpoint()
		case n < 12:
			w.runLater()
		case n < 14:
			must(t, w.disk.Restore(bytes.NewReader(w.memory.Save(t))))
			runtime.GC()
		case n < 17:
			_, err := new(state.LogCompactor).Compact(t.Context(), w, w.disk.View(), func(string) state.LogRetention {
				return state.LogRetention{Bytes: 2000}
			})
			must(t, err)
		}
	}

	w.restart()
	if !flushed || outcomes[state.Applied] < 500 || outcomes[state.Conflict] < 10 || outcomes[state.Malformed] > 0 {
		t.Errorf("flushed: %t, outcomes: %v", flushed, outcomes)
	}
}

// Update implements state.Updater.
func (w *twins) Update(_ context.Context, fn func(tx *state.Tx) error) error {
	c, err := w.disk.Attempt(state.TxOptions{}, fn)
	if c != nil {
		w.propose(c)
	}

	return err
}

func TestReadersSeeWholeCommitsDuringFlushes(t *testing.T) {
	db := statetest.NewOptions(t, diskOptions(t, 30<<10))
	var readers sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	defer readers.Wait()
	defer stop()

	readers.Go(func() {
		for ctx.Err() == nil {
			v := db.Local()
			jobs := state.List[job](v, "all")
			if n := len(jobs); n != 0 && (n != 20 || jobs[0].Count != jobs[n-1].Count) {
				t.Errorf("at index %d there are %d jobs, the first %v and the last %v", v.Index(), n, jobs[0], jobs[n-1])
				return
			}

			runtime.Gosched()
		}
	})

	for round := range 60 { // each deletes five jobs, edits fifteen and adds five
		must(t, db.Inject(func(tx *state.Tx) (err error) {
			for n := 5*round - 5; n < 5*round+20 && err == nil; n++ {
				id := fmt.Sprintf("%04d", n)
				if n < 5*round {
					state.Delete[job](tx, id)
				} else {
					err = state.Put(tx, &job{ID: id, Org: "a", Done: n%7 != round%7, Count: round})
				}
			}

			return err
		}))
	}

	if db.Store().DiskBytes() == 0 {
		t.Error("nothing was flushed")
	}
}

func TestSmallStoreHasNoFiles(t *testing.T) {
	o := diskOptions(t, 0)
	db := statetest.NewOptions(t, o)
	putJobs(t, db, 0, 100, 100)
	files, err := os.ReadDir(saveCheckpoint(t, db.Store()))
	if _, absent := os.Stat(o.Dir); absent == nil || err != nil || len(files) != 1 {
		t.Errorf("the directory: %v; the checkpoint has %v, %v", absent, files, err)
	}
}

func TestOpenWorkIsReadWithoutTheDisk(t *testing.T) {
	db := statetest.NewOptions(t, diskOptions(t, 0))
	putJobs(t, db, 0, 10, 0)
	must(t, db.Inject(func(tx *state.Tx) error { return state.Put(tx, &job{ID: "running", Org: "a"}) }))
	db.Store().FlushForTest()
	must(t, db.Store().Close())
	if jobs := state.List[job](db.Local(), "open/a"); len(jobs) != 1 {
		t.Errorf("open jobs: %v", jobs)
	}

	if _, err := db.Store().Attempt(state.TxOptions{}, readJobs); !errors.Is(err, state.ErrStorage) {
		t.Errorf("done jobs of a closed store: %v", err)
	}
}

func readJobs(tx *state.Tx) error {
	state.List[job](tx, "all")
	return nil
}

func TestRestoreOfEpochFromStoreOnDisk(t *testing.T) {
	o := diskOptions(t, 20<<10)
	db := statetest.NewOptions(t, o)
	putJobs(t, db, 0, 100, 100)
	var snapshots [2]bytes.Buffer
	for i, o := range []state.Options{{}, diskOptions(t, 20<<10)} {
		backup := openStore(t, o)
		must(t, backup.Restore(bytes.NewReader(db.Save(t))))
		sn, err := backup.NewEpoch(state.EpochOptions{Current: db.Local(), IsClusterRow: state.IsClusterKeyRow})
		must(t, err)
		must(t, sn.Write(&snapshots[i]))
	}

	if !bytes.Equal(snapshots[0].Bytes(), snapshots[1].Bytes()) {
		t.Error("the new epoch differs if the backup is on disk")
	}
}

func TestDatabaseBeforeRestoreIsDeletedWithItsLastView(t *testing.T) {
	o := diskOptions(t, 20<<10)
	db := statetest.NewOptions(t, o)
	putJobs(t, db, 0, 100, 100)
	db.Store().FlushForTest()
	old := db.Local()
	must(t, db.Store().Restore(bytes.NewReader(db.Save(t))))
	runtime.GC()
	if n := len(state.List[job](old, "all")); n != 100 {
		t.Errorf("the old view has %d jobs", n)
	}

	poll.Until(t, "only one database", func() bool {
		runtime.GC()
		dirs, err := os.ReadDir(o.Dir)
		return err == nil && len(dirs) == 1
	})
}

func randomContent(seed byte, size int) []byte {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b) // never fails
	return b
}

func TestDeletedContentsFreeTheDisk(t *testing.T) {
	db := statetest.NewOptions(t, diskOptions(t, 1<<20))
	now := time.Now()
	db.SetClock(func() time.Time { return now })
	_, err := statetest.PutContent(t.Context(), db, "a", randomContent(1, 4<<20))
	must(t, err)
	db.Store().FlushForTest()
	if n := db.Store().DiskBytes(); n < 4<<20 {
		t.Fatalf("the content has %d bytes on disk", n)
	}

	for range 2 {
		now = now.Add(time.Hour)
		_, err := state.CollectContents(t.Context(), db, db.Local(), time.Minute)
		must(t, err)
	}

	poll.Until(t, "the disk is freed without further writes", func() bool {
		runtime.GC()
		return db.Store().DiskBytes() < 1<<20
	})
}

func liveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// In memory, these rows and contents would take over 80 MiB.
func TestHeapDoesNotGrowWithHistory(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: only measures memory")
	}

	const buffer, allowed = 2 << 20, 32 << 20 // the cache of blocks may take half of that
	o := diskOptions(t, buffer)
	o.Window = 1 << 10
	db := statetest.NewOptions(t, o)
	var before int64
	for round := range 16 {
		if round == 1 { // the compressor has its buffers now
			before = liveHeap()
		}

		putJobs(t, db, 500*round, 500*round+500, 1000)
		_, err := statetest.PutContent(t.Context(), db, "a", randomContent(byte(round), 4<<20))
		must(t, err)
		if db.Store().Buffered() > 3*buffer {
			t.Fatalf("the buffer has %d bytes", db.Store().Buffered())
		}
	}

	db.Store().WaitForFlushForTest()
	dir := saveCheckpoint(t, db.Store())
	must(t, db.Store().Close())
	if grown := liveHeap() - before; grown > allowed {
		t.Errorf("writing has added %d MiB to the heap", grown>>20)
	}

	o.Dir += "2"
	before = liveHeap()
	st := openStore(t, o)
	r, w := io.Pipe()
	go func() { w.CloseWithError(state.WriteCheckpoint(w, disk.Pebble{}, dir)) }()
	must(t, st.Restore(r))
	if grown := liveHeap() - before; grown > allowed {
		t.Errorf("restoring has added %d MiB to the heap", grown>>20)
	}

	want := randomContent(7, 4<<20)
	if got, _ := state.Content(st.View(), "a", state.Digest(want)); !bytes.Equal(got, want) ||
		len(state.Keys[job](st.View(), "all")) != 8000 {
		t.Error("the restored store lacks rows")
	}
}

func TestDecodedContentIsSharedAcrossFlushes(t *testing.T) {
	db := statetest.NewOptions(t, diskOptions(t, 0))
	digest, err := statetest.PutContent(t.Context(), db, "a", []byte(`["a"]`))
	must(t, err)
	first, err := state.DecodedContent[[]string](db.Local(), "a", digest)
	must(t, err)
	db.Store().FlushForTest()
	if second, err := state.DecodedContent[[]string](db.Local(), "a", digest); err != nil || second != first {
		t.Errorf("it was decoded again: %v", err)
	}
}
