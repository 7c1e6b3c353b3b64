package journal

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
)

// finish accepts order n and ends it with these outcomes.
func finish(t *testing.T, j *Journal, n int, outcomes string) {
	t.Helper()
	o := makeOrder(n, len(outcomes))
	o.ChangeID = fmt.Sprintf("change-%d", n)
	check(t, j.Accept(o, seenAt(o)))
	r := wire.Result{Order: o.ID, Outcomes: outcomes}
	if at := strings.Index(outcomes, "e"); at >= 0 {
		r.Details = []wire.StepResult{{Step: at, Status: wire.StatusError, Error: strings.Repeat("long ", 1000)}}
	}

	must[wire.Result](t)(j.Finish(r))
}

func TestSyncStateSurvivesCompaction(t *testing.T) {
	dir := t.TempDir()
	j := open(t, dir, Options{})
	finish(t, j, 1, "oes")
	finish(t, j, 2, "i")
	o := makeOrder(3, 2)
	check(t, j.Accept(o, seenAt(o)))
	check(t, j.EndStep(o.ID, wire.StepResult{Step: 0, Status: wire.StatusOK, Changed: true}, nil))
	want := j.SyncState(0)
	if len(want.Orders) != 3 || want.Orders[0].Steps != "oes" || want.Orders[1].Steps != "i" ||
		want.Orders[2].Steps != "c." || !want.Complete() {
		t.Fatalf("%+v", want)
	}

	if e := want.Orders[0].Error; len(e) > maxErrorText+8 || !strings.HasPrefix(e, "long long") {
		t.Errorf("the error has %d bytes", len(e))
	}

	for range 2 {
		check(t, j.Close())
		j = open(t, dir, Options{})
		if got := j.SyncState(0); !equalSyncStates(got, want) {
			t.Errorf("opened again:\n%+v\nwas\n%+v", got, want)
		}

		j.mu.Lock()
		check(t, j.compact())
		j.mu.Unlock()
		if got := j.SyncState(0); !equalSyncStates(got, want) {
			t.Errorf("compacted:\n%+v\nwas\n%+v", got, want)
		}
	}

	must[wire.Result](t)(j.Finish(wire.Result{Order: o.ID, Outcomes: "co"}))
	for n := 4; n <= maxHistory+10; n++ {
		finish(t, j, n, "o")
	}

	st := j.SyncState(0)
	if st.Floor != 10 || len(st.Orders) != maxHistory || st.Orders[0].Sequence != 11 ||
		st.Highest != maxHistory+10 || !st.Complete() {
		t.Errorf("floor %d, %d orders from %d on, highest %d, whole %v",
			st.Floor, len(st.Orders), st.Orders[0].Sequence, st.Highest, st.Complete())
	}

	if above := j.SyncState(maxHistory + 8); len(above.Orders) != 2 || !above.Complete() || above.Digest != st.Digest {
		t.Errorf("above: %+v", above)
	}
}

// equalSyncStates compares two sync states as if they were decoded from JSON.
func equalSyncStates(a, b wire.SyncState) bool {
	for _, s := range []*wire.SyncState{&a, &b} {
		for i := range s.Orders {
			s.Orders[i].Issued = s.Orders[i].Issued.Round(0).UTC()
			s.Orders[i].Expires = s.Orders[i].Expires.Round(0).UTC()
		}
	}

	return reflect.DeepEqual(a, b)
}

func TestEachJournalKeepsItsOwnID(t *testing.T) {
	dir := t.TempDir()
	j := open(t, dir, Options{})
	id := j.ID()
	check(t, j.Close())
	if again := open(t, dir, Options{}).ID(); id == "" || again != id {
		t.Errorf("the id %q has become %q", id, again)
	}

	if another := open(t, t.TempDir(), Options{}); another.ID() == "" || another.ID() == id {
		t.Errorf("another journal has the id %q", another.ID())
	}
}

func TestResyncRaisesFence(t *testing.T) {
	dir := t.TempDir()
	j := open(t, dir, Options{})
	finish(t, j, 1, "o")
	seen := Seen{Time: issued.Add(time.Hour), Boot: "boot"}
	check(t, j.Resync(wire.Position{Epoch: 5}, seen))
	check(t, j.Resync(wire.Position{Epoch: 5}, seen))
	check(t, j.Resync(wire.Position{Epoch: 3}, seen))
	check(t, j.Close())
	j = open(t, dir, Options{})
	if f := j.Fence(); f != (Fence{Epoch: 5}) || !f.Below(Fence{Epoch: 5, Term: 1, Sequence: 1}) {
		t.Errorf("the fence is %+v", f)
	}

	if j.SyncState(0).Highest != 1 || !j.Seen().Time.Equal(seen.Time) {
		t.Errorf("%+v, seen %+v", j.SyncState(0), j.Seen())
	}
}

// Alerts before the resync no longer count, also after compaction. Alerts after it do.
func TestResyncResetsReportedAlerts(t *testing.T) {
	dir := t.TempDir()
	j := open(t, dir, Options{})
	alert := func(resource string) wire.Alert {
		t.Helper()
		return must[wire.Alert](t)(j.Alert(wire.Alert{Type: "files", Resource: resource}, "d"))
	}

	confirmed := alert("/a")
	waiting := alert("/b")
	check(t, j.Receipt([]uint64{confirmed.Sequence}))
	if got := j.SyncState(0).AlertsReset; got != 0 {
		t.Errorf("before the resync, alerts are reset up to %d", got)
	}

	check(t, j.Resync(wire.Position{Epoch: 5}, Seen{Time: issued}))
	later := alert("/c")
	check(t, j.Resync(wire.Position{Epoch: 5}, Seen{Time: issued}))
	for opening := range 3 {
		if j.LastAlert("files", "/a") != "" || j.LastAlert("files", "/b") != "" || j.LastAlert("files", "/c") != "d" {
			t.Errorf("opening %d: last alerts %q, %q, %q",
				opening, j.LastAlert("files", "/a"), j.LastAlert("files", "/b"), j.LastAlert("files", "/c"))
		}

		if got := j.SyncState(0).AlertsReset; got != waiting.Sequence || got >= later.Sequence {
			t.Errorf("opening %d: alerts are reset up to %d, want %d and not %d", opening, got, waiting.Sequence, later.Sequence)
		}

		if n := j.Counts(); n.Drifted != 1 || n.Alerts != 2 {
			t.Errorf("opening %d: %+v", opening, n)
		}

		check(t, j.Close())
		if opening == 1 { // compact
			var data []byte
			for _, r := range j.contents.records() {
				data = append(data, must[[]byte](t)(encode(r))...)
			}

			check(t, os.WriteFile(filepath.Join(dir, FileName), data, 0o600))
		}

		j = open(t, dir, Options{})
	}
}

func TestEarlierTimeOfALaterEpochIsKept(t *testing.T) {
	dir := t.TempDir()
	j := open(t, dir, Options{})
	check(t, j.Resync(wire.Position{Epoch: 5}, Seen{Epoch: 5, Time: issued.AddDate(0, 1, 0)}))
	check(t, j.Resync(wire.Position{Epoch: 6}, Seen{Epoch: 6, Time: issued}))
	check(t, j.Close())
	if seen := open(t, dir, Options{}).Seen(); !seen.Time.Equal(issued) {
		t.Errorf("seen %+v", seen)
	}
}
