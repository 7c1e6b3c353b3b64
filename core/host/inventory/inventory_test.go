package inventory

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// fixture is the organization "o" with the hosts "a" and "b", whose agents have the same ids and are offline.
type fixture struct {
	*statetest.DB
	t    *testing.T
	now  time.Time
	keep Retention
	room int64
}

func table[T any, P interface {
	*T
	state.Row
}]() state.TableDef {
	return state.Define[T, P](state.TableOptions[T]{Sealed: func(state.Reader, *T) string { return "o" }})
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{
		t:    t,
		now:  time.Now().Add(time.Hour),
		keep: DefaultRetention(),
		room: 1 << 30,
		DB: statetest.New(t,
			table[model.OrganizationRow](), table[model.EnvironmentRow](), table[model.HostRow](), table[model.Agent](),
			table[model.DocumentRow](), table[model.DocumentHistory](), table[model.RunRow](), table[model.RunAnswers](),
			table[model.DocumentVersionRow]()),
	}

	f.SetClock(func() time.Time { return f.now })
	f.must(f.Update(t.Context(), func(tx *state.Tx) error {
		f.must(state.Put(tx, &model.OrganizationRow{ID: "o"}))
		f.must(state.Put(tx, &model.EnvironmentRow{Object: model.Object{ID: "e", OrgID: "o", OwnerID: "o"}}))
		for _, id := range []string{"a", "b"} {
			f.must(state.Put(tx, &model.HostRow{Object: model.Object{ID: id, OrgID: "o", OwnerID: "e"}}))
			f.must(state.Put(tx, &model.Agent{ID: id, HostID: id, OrgID: "o"}))
		}

		return nil
	}))

	return f
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) tryRun(command string, hosts ...string) (run Run, err error) {
	err = f.Update(f.t.Context(), func(tx *state.Tx) error {
		run, err = CreateRun(tx, "o", command, "", hosts)
		return err
	})

	return run, err
}

func (f *fixture) run(command string, hosts ...string) string {
	run, err := f.tryRun(command, hosts...)
	f.must(err)
	return run.ID
}

func (f *fixture) load(id string) Run {
	row, _ := state.Get[model.RunRow](f.Local(), id)
	run, err := LoadRun(f.Local(), row)
	f.must(err)
	return run
}

func (f *fixture) record(host string, a Answer) {
	a.AgentID = host
	a.HostID = host
	f.must(f.Update(f.t.Context(), func(tx *state.Tx) error {
		return Record(tx, "o", []Answer{a.Validated()}, f.keep, f.room)
	}))
}

// ask runs a command on host a an hour later, and returns the outcome of its response.
func (f *fixture) ask(command, value string) model.HostAnswer {
	f.now = f.now.Add(time.Hour)
	id := f.run(command, "a")
	f.record("a", Answer{RunID: id, Command: command, Value: []byte(value)})
	return f.load(id).Answers(f.Local(), 0)[0]
}

func TestOnlyAwaitedAnswersAreRecorded(t *testing.T) {
	f := newFixture(t)
	f.ask("x", "1")
	id := f.run("x", "a")
	before := f.Local().Index()
	f.record("b", Answer{RunID: id, Command: "x", Value: []byte("2")})
	f.record("a", Answer{Command: "x", Value: []byte("2")})
	f.record("a", Answer{RunID: "other", Command: "x", Value: []byte("2")})

	// The digest names content that belongs to the organization, but not to this host's document.
	f.record("a", Answer{RunID: id, Command: "x", Digest: f.load(id).Hosts})
	if f.Local().Index() != before {
		t.Fatal("a response that nobody waits for was recorded")
	}

	f.record("a", Answer{RunID: id, Command: "x", Digest: state.Digest([]byte("1")), Duration: time.Second})
	f.record("a", Answer{RunID: id, Command: "x", Value: []byte("2")})
	if d, _ := Get(f.Local(), "a", "x"); d.Latest.Version != 1 ||
		d.Checked.DurationMS != 1000 || f.load(id).State != model.RunDone {
		t.Errorf("after an unchanged and a repeated response: %+v, run %s", d, f.load(id).State)
	}
}

func TestAnswersBeyondLimitsFailWithReason(t *testing.T) {
	f := newFixture(t)
	expect := func(command, value, want string) {
		t.Helper()
		got := f.ask(command, value)
		if _, stored := Get(f.Local(), "a", command); !strings.Contains(got.Error, want) || stored {
			t.Errorf("%s %.30s: %+v, want the error %q", command, value, got, want)
		}
	}

	expect("x", "1 2", "more than one")
	expect("x", strings.Repeat("[", 100), "levels deep")
	expect("x", strings.Repeat("1", maxValue+1), "the limit is")
	expect("x", "["+strings.Repeat(`{"":0},`, 120_000)+"0]", "more than 1000000 values")
	expect("facts", `{"os":"\u001b[2J"}`, "control characters")
	expect("packages", `[1]`, "not stored")
	f.room = 1
	expect("x", "12", "quota")
	for i := range maxDocuments {
		f.ask(fmt.Sprint("c", i), "1")
	}

	expect("more", "1", "64 documents")
}

func TestPackageDatesOutlastRetention(t *testing.T) {
	f := newFixture(t)
	f.keep = Retention{Versions: 3, Age: 24 * time.Hour}
	start := f.now
	for _, value := range []string{
		`{"base":"1"}`, `{"base":"1","x":"1"}`, `{"base":"1","x":"2"}`, `{"base":"1","x":"2","y":"1"}`,
	} {
		f.ask("packages", value)
	}

	if all := slices.Collect(Versions(f.Local(), "a", "packages")); len(all) != 3 {
		t.Errorf("versions %v, want 3", all)
	}

	host, _ := state.Get[model.HostRow](f.Local(), "a")
	if v, err := FindVersion(f.Local(), host, "packages",
		start.Add(210*time.Minute).Format(time.RFC3339)); v.Version != 3 {
		t.Errorf("after three and a half hours: %v, %v", v, err)
	}

	for _, want := range []int{2, 1} {
		f.now = f.now.Add(24*time.Hour - time.Minute)
		f.must(CleanVersions(t.Context(), f, f.Local(), f.keep))
		if all := slices.Collect(Versions(f.Local(), "a", "packages")); len(all) != want {
			t.Errorf("versions %v, want %d", all, want)
		}
	}

	first, dates := DatesOfPackages(f.Local(), "a")
	if got := fmt.Sprint(first.Sub(start), dates["x"].Installed.Sub(start), dates["x"].Changed.Sub(start),
		len(dates)); got != "1h0m0s 2h0m0s 3h0m0s 2" {
		t.Errorf("first report, installation, change, number of dates: %s", got)
	}
}

func TestRunsDoNotPileUp(t *testing.T) {
	f := newFixture(t)
	both := f.run("x", "a", "b")
	one := f.run("x", "a")
	f.run("x", "a")
	if f.load(both).State != model.RunOpen || f.load(one).State != model.RunSuperseded {
		t.Errorf("the runs are %s and %s", f.load(both).State, f.load(one).State)
	}

	f.record("a", Answer{RunID: both, Command: "x"})
	f.now = f.now.Add(time.Hour)
	for i := range maxOpenRuns - 2 {
		f.run(fmt.Sprint("c", i), "a")
	}

	if _, err := f.tryRun("y", "a"); model.CodeOf(err) != model.Conflict {
		t.Errorf("one run too many: %v", err)
	}

	f.now = f.now.Add(runExpiry + time.Second)
	f.must(CleanRuns(t.Context(), f, f.Local(), state.Position{}))
	f.ask("x", "1")
	f.ask("x", "1")
	f.must(CleanRuns(t.Context(), f, f.Local(), state.Position{}))
	runs := state.Keys[model.RunRow](f.Local(), model.ObjectsOf("o"))
	answers := state.Keys[model.RunAnswers](f.Local(), model.ObjectsOf(both))
	if len(runs) != keptRuns || len(answers) > 0 {
		t.Errorf("%d runs and the responses %v are left", len(runs), answers)
	}
}

func TestDiffComparesVeryLongTextsAsAWhole(t *testing.T) {
	if found, _ := Diff("", strings.Repeat("\n", 200_001)); len(found) != 1 || found[0].Kind != Changed {
		t.Errorf("got %d differences, want one change", len(found))
	}
}

func TestDiffComparesListsAndTextsByElement(t *testing.T) {
	got, _ := Diff(
		map[string]any{"l": []any{"a", "a", "b"}, "o": map[string]any{"k": nil}, "r": []any{"a", "b"}, "t": "1\n2\n"},
		map[string]any{"l": []any{"b", "a"}, "o": map[string]any{"k": true}, "r": []any{"b", "a"}, "t": "1\n2\n3\n"})
	if want := "[{l removed a <nil>} {o.k changed <nil> true} {r reordered <nil> <nil>} {t added <nil> 3}]"; fmt.Sprint(
		got) != want {
		t.Errorf("got %v\nwant %s", got, want)
	}
}

func FuzzAnswerValue(f *testing.F) {
	f.Add("facts", []byte(`{"cpus":2}`))
	f.Add("packages", []byte(`{"a":"1"}`))
	f.Fuzz(func(t *testing.T, command string, value []byte) {
		if a := (Answer{Command: command, Value: value}).Validated(); (a.Value == nil) == (a.Error == "") ||
			strings.Contains(a.Error, "\n") {
			t.Fatalf("want a value or an error of one line: %+v", a)
		}
	})
}
