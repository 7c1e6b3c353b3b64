package agents_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// enrollWithWeb enrolls the agent a1, installs the application web on its host, and returns the id of the host.
func enrollWithWeb(w *coretest.World) string {
	w.T.Helper()
	h := w.Enroll("a1", "h1")
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.InstallApplication(tx, w.Org, h, model.ApplicationContext{Application: "web"})
		return err
	})

	return h
}

// TestAlertsOutOfOrder: two brokers deliver an agent's alerts in the wrong order; the newest one holds.
func TestAlertsOutOfOrder(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.WebApp)
	h := enrollWithWeb(w)
	at := time.Now()
	errors := func() int {
		t.Helper()
		list, err := agents.ListDrift(w.DB.Local(), w.Org, h, resolve.SeeAll)
		if err != nil {
			t.Fatal(err)
		}

		return len(list)
	}

	w.Alert("a1", 5, at, false, `{"mode":"1"}`)
	if errors() != 1 {
		t.Fatal("drift is not seen")
	}

	w.Alert("a1", 7, at.Add(2*time.Second), true, "")
	w.WritesNothing("an alert from before", func() { w.Alert("a1", 6, at.Add(time.Second), false, `{"mode":"2"}`) })
	w.WritesNothing("a repeated alert", func() { w.Alert("a1", 7, at.Add(2*time.Second), true, "") })
	if errors() != 0 {
		t.Error("an old alert undid a newer one")
	}

	w.Alert("a1", 1, at.Add(time.Hour), false, `{"mode":"3"}`) // it lost its journal
	if errors() != 1 {
		t.Error("the alert of an agent that restarted its count is ignored")
	}

	w.WritesNothing("an alert of an agent that is not", func() { w.Alert("a9", 9, at, false, `{}`) })
	w.Do(func(tx *state.Tx) error { return delivery.DeleteMachine(tx, w.Org, h) })
	if n := len(state.Keys[model.AlertMark](w.DB.Local(), model.AlertMarksOf("a1"))); n != 0 {
		t.Errorf("%d marks of a forgotten agent", n)
	}
}

// A resource that cannot be checked makes its host ERROR, and the reason contains no secrets.
func TestResourceThatCannotBeCheckedIsComplianceError(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.WebApp)
	h := enrollWithWeb(w)
	w.Finish(h)
	w.Set(w.Owner(model.LevelHost, h), model.Setting{
		Key:    "pass",
		Value:  coretest.Value(`"tr0ub4dor"`),
		Schema: coretest.Value(`{"secret":true}`),
	})

	at := time.Now()
	w.Do(func(tx *state.Tx) error {
		return agents.RecordAlert(tx, "a1", agents.Observation{
			Origin:   model.Origin{Application: "web", Type: "files", Name: "conf"},
			Type:     "files",
			Resource: "/conf",
			Sequence: 5,
			Expected: coretest.Value(`{"error":""}`),
			Observed: coretest.Value(`{"error":"/conf/tr0ub4dor is a directory"}`),
			At:       at,
		}, coretest.AlertLimits)
	})

	if doc := w.HostDoc(h); doc.State != "ERROR" {
		t.Errorf("the host is %s", doc.State)
	}

	list, err := agents.ListDrift(w.DB.Local(), w.Org, h, resolve.SeeAll)
	if err != nil || len(list) != 1 ||
		!slices.Contains(list[0].Differences, "cannot be checked: /conf/******** is a directory") {
		t.Fatalf("compliance errors: %+v %v", list, err)
	}

	w.Alert("a1", 6, at.Add(time.Second), true, "")
	if list, err = agents.ListDrift(w.DB.Local(), w.Org, h, resolve.SeeAll); err != nil || len(list) != 0 {
		t.Errorf("after the check works again: %+v %v", list, err)
	}
}

func TestSecretsThatPeopleWriteOnMachinesAreMaskedInDrift(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.WebApp)
	h := enrollWithWeb(w)
	w.Set(w.Owner(model.LevelHost, h), model.Setting{
		Key:    "pass",
		Value:  coretest.Value(`"tr0ub4dor"`),
		Schema: coretest.Value(`{"secret":true}`),
	})

	attributes := map[string]string{"users": "gecos", "repos": "location", "lines": "line"}
	for kind, attribute := range attributes {
		w.Do(func(tx *state.Tx) error {
			return agents.RecordAlert(tx, "a1", agents.Observation{
				Origin:   model.Origin{Application: "web", Type: kind, Name: "x"},
				Type:     kind,
				Resource: "x",
				Sequence: 1,
				At:       time.Now(),
				Expected: model.ToJSON(map[string]string{attribute: "a"}),
				Observed: model.ToJSON(map[string]string{attribute: "a/tr0ub4dor"}),
			}, coretest.AlertLimits)
		})
	}

	list, err := agents.ListDrift(w.DB.Local(), w.Org, h, resolve.SeeAll)
	if shown := string(model.ToJSON(list)); err != nil || len(list) != len(attributes) ||
		strings.Contains(shown, "tr0ub4dor") {
		t.Errorf("compliance errors: %s %v", shown, err)
	}
}

func TestAlertsAreBounded(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.WebApp)
	h := enrollWithWeb(w)
	attrs := map[string]any{
		"long":   strings.Repeat("x", 1<<20),
		"nested": map[string]string{"y": strings.Repeat("y", 1<<20)},
		"mode":   "644",
	}

	for i := range 500 {
		attrs[fmt.Sprintf("z%03d", i)] = strings.Repeat("z", 500)
	}

	huge, _ := json.Marshal(attrs)
	w.Alert("a1", 1, time.Now(), false, string(huge))
	got, err := agents.GetDrift(w.DB.Local(), w.Org, h, "web", "files", "conf", resolve.SeeAll)
	if err != nil || len(got.CurrentState) > 10<<10 {
		t.Fatalf("%d bytes, %v", len(got.CurrentState), err)
	}

	var kept struct{ Mode, Long, Nested string }
	if err := json.Unmarshal(got.CurrentState, &kept); err != nil || kept.Mode != "644" ||
		!strings.Contains(kept.Long, "left out") || !strings.Contains(kept.Nested, "left out") {
		t.Errorf("kept %.200v %v", kept, err)
	}

	for _, name := range []string{"a\x00b", "a\nb", strings.Repeat("n", 300)} {
		w.Refused(model.Invalid, "invalid resource name", func(tx *state.Tx) error {
			return agents.RecordAlert(tx, "a1", agents.Observation{
				Origin:   model.Origin{Application: "web", Type: "files", Name: name},
				Type:     "files",
				Resource: "/conf",
				Sequence: 9,
				At:       time.Now(),
			}, coretest.AlertLimits)
		})
	}
}

// TestInventedDriftIsBounded reports resources that nobody declared, under the name of an application that is
// installed.
func TestInventedDriftIsBounded(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.WebApp)
	h := enrollWithWeb(w)
	few := agents.DriftLimits{Errors: 20, Bytes: 10_000}
	for i := range 60 {
		name := fmt.Sprintf("n%02d", i)
		o := agents.Observation{
			Origin:   model.Origin{Application: "web", Type: "files", Name: name},
			Type:     "files",
			Resource: name,
			Sequence: uint64(i + 1),
			Observed: coretest.Value(`{"text":"` + strings.Repeat("x", 900) + `"}`),
			At:       time.Now().Add(time.Duration(i) * time.Second),
		}

		w.Do(func(tx *state.Tx) error { return agents.RecordAlert(tx, "a1", o, few) })
		if !agents.AlertRecorded(w.DB.Local(), "a1", o) {
			t.Fatalf("alert %d is not recorded", i)
		}
	}

	list, err := agents.ListDrift(w.DB.Local(), w.Org, h, resolve.SeeAll)
	if err != nil || len(list) != few.Errors {
		t.Fatalf("%d errors, %v", len(list), err)
	}

	size := 0
	omitted := 0
	for _, row := range state.List[model.DriftRow](w.DB.Local(), model.DriftOf(h)) {
		size += len(row.Expected) + len(row.Observed)
		if strings.Contains(string(row.Observed), "omitted") {
			omitted++
		}
	}

	if size > few.Bytes+few.Errors*100 || omitted == 0 {
		t.Errorf("%d bytes, %d without states", size, omitted)
	}

	if n := len(state.Keys[model.AlertMark](w.DB.Local(), model.AlertMarksOf("a1"))); n > 2*few.Errors {
		t.Errorf("%d marks", n)
	}

	announced := 0
	state.ReadLog(w.DB.Local(), model.NotificationLogOf(w.Org), state.LogRange{}, func(l state.LogRecord) bool {
		if strings.Contains(string(l.Data), "more are not recorded") {
			announced++
		}

		return true
	})

	if announced != 1 {
		t.Errorf("announced %d times", announced)
	}
}

func TestPresenceTransitions(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	h := w.Enroll("a1", "h1")
	record := func(ts ...agents.Transition) {
		t.Helper()
		w.Do(func(tx *state.Tx) error { return agents.RecordPresence(tx, ts) })
	}

	is := func(want string) {
		t.Helper()
		if doc, err := document.Machine(w.DB.Local(), w.Org, h); err != nil || doc.SynapseState != want {
			t.Errorf("the agent is %q, want %q, %v", doc.SynapseState, want, err)
		}
	}

	is(model.SynapseUp)
	record(agents.Transition{AgentID: "a1", Version: "v1"})
	is(model.SynapseDown)
	since := func() time.Time {
		p, _ := state.Get[model.Presence](w.DB.Local(), "a1")
		return p.Since
	}

	down := since()
	w.WritesNothing("what is known", func() {
		record(agents.Transition{AgentID: "a1"}, agents.Transition{AgentID: "a1", Version: "v1"},
			agents.Transition{AgentID: "a9", Up: true})
	})

	record(agents.Transition{AgentID: "a1", Version: "v2"})
	if !since().Equal(down) {
		t.Error("another version moved the time of the transition")
	}

	record(agents.Transition{AgentID: "a1", Up: true})
	is(model.SynapseUp)
	if p, _ := state.Get[model.Presence](w.DB.Local(), "a1"); p.Version != "v2" {
		t.Errorf("the version is forgotten: %+v", p)
	}
}

// The snapshot contains an error that has ended since, and lacks one that was reported since. The agent's next reports
// correct both.
func TestComplianceAfterARestore(t *testing.T) {
	t.Parallel()
	at := time.Now()
	restored := func(t *testing.T) (*restoredWorld, func() int) {
		r := newRestored(t, func(r *restoredWorld) {
			r.App(coretest.WebApp)
			r.Do(func(tx *state.Tx) error {
				_, err := orchestrate.InstallApplication(tx, r.Org, r.hostID, model.ApplicationContext{Application: "web"})
				return err
			})

			r.Alert("a1", 5, at, false, `{"mode":"1"}`)
		})

		return r, func() int {
			list, err := agents.ListDrift(r.DB.Local(), r.Org, r.hostID, resolve.SeeAll)
			if err != nil {
				t.Fatal(err)
			}

			return len(list)
		}
	}

	stand := func(r *restoredWorld, retold uint64) {
		r.Do(func(tx *state.Tx) error {
			more, err := agents.RecordSyncState(tx, "a1", agents.SyncState{
				Epoch:       tx.Epoch(),
				Journal:     "J",
				Complete:    true,
				AlertsReset: retold,
			})

			if more {
				t.Error("the sync state is not complete")
			}

			return err
		})
	}

	t.Run("ended since", func(t *testing.T) {
		r, errors := restored(t)
		stand(r, 9)
		if errors() != 0 {
			t.Error("an error that the agent no longer reports is still there")
		}

		r.Alert("a1", 10, at.Add(time.Second), false, `{"mode":"1"}`)
		if errors() != 1 {
			t.Error("an error that the agent reports again is missing")
		}
	})

	t.Run("reported again before the sync state", func(t *testing.T) {
		r, errors := restored(t)
		r.Alert("a1", 10, at.Add(time.Second), false, `{"mode":"1"}`)
		stand(r, 9)
		if errors() != 1 {
			t.Error("the reported error is missing")
		}
	})

	t.Run("an agent that reports nothing again", func(t *testing.T) {
		r, errors := restored(t)
		stand(r, 0)
		if errors() != 1 {
			t.Error("the error is missing, and no agent will report it again")
		}
	})
}

// Nobody watches a removed resource, so its compliance error is deleted with it; else the host would stay in ERROR.
func TestErrorsOfWhatIsGoneFromAnApplicationGo(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	app := w.App(`{"name":"web","packages":[{"name":"kept"},{"name":"gone"}],"services":[{"name":"s","enabled":true}]}`)
	h := enrollWithWeb(w)
	w.Finish(h)
	w.Do(func(tx *state.Tx) error {
		for _, name := range []string{"kept", "gone"} {
			if err := agents.PutDrift(tx, h, model.Origin{Application: "web", Type: model.TypePackages, Name: name},
				nil, nil); err != nil {
				return err
			}
		}

		return nil
	})

	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.UpdateApplication(tx, w.Org, app,
			[]byte(`{"packages":[{"name":"kept"}],"services":[]}`), delivery.Trigger{})
		return err
	})

	var did []string
	for _, task := range w.Change(h).Tasks {
		did = append(did, task.Description+" "+string(task.Want))
	}

	want := []string{
		"Stop service s unless it ran before ",
		"Remove or restore package gone ",
		"Remove or restore service s ",
	}

	if !slices.Equal(did, want) {
		t.Errorf("got %q, want %q", did, want)
	}

	o := w.Order(h, "O1")
	for i, left := range []int{2, 1} { // the service had none
		w.Reply("a1", o.ID, agents.StepOutcome{Step: i, OK: true})
		if errs, err := agents.ListDrift(w.DB.Local(), w.Org, h, resolve.SeeAll); err != nil || len(errs) != left {
			t.Errorf("after step %d: %+v, %v", i, errs, err)
		}
	}
}

// Agents identify files by path, so they may report a renamed file under its old name.
func TestDriftOfAFileThatIsRenamed(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	app := w.App(`{"name": "web", "files": [{"name": "conf", "path": "/conf"}, {"name": "other", "path": "/other"}]}`)
	h := enrollWithWeb(w)
	since := "" // time of the first report under any name
	report := func(seq uint64, name string, compliant bool) string {
		t.Helper()
		o := agents.Observation{
			Origin:    model.Origin{Application: "web", Type: "files", Name: name},
			Type:      "files",
			Resource:  "/" + name,
			Sequence:  seq,
			Compliant: compliant,
			Expected:  coretest.Value(`{}`),
			Observed:  coretest.Value(`{}`),
			At:        time.Now(),
		}

		if name != "other" {
			o.Resource = "/conf"
		}

		w.Do(func(tx *state.Tx) error { return agents.RecordAlert(tx, "a1", o, coretest.AlertLimits) })
		list, err := agents.ListDrift(w.DB.Local(), w.Org, h, resolve.SeeAll)
		if err != nil {
			t.Fatal(err)
		}

		names := ""
		for _, e := range list {
			if since == "" && e.Name == "conf" {
				since = e.Since
			} else if e.Name != "other" && e.Since != since {
				t.Errorf("%s is wrong since %s, and was first reported at %s", e.Name, e.Since, since)
			}

			names += e.Name + " "
		}

		return names
	}

	report(1, "other", false)
	if got := report(2, "conf", false); got != "conf other " {
		t.Fatalf("errors of %s", got)
	}

	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.UpdateFile(tx, w.Org, app, "conf", []byte(`{"name": "main"}`))
		return err
	})

	if got := report(3, "conf", false); got != "conf other " {
		t.Errorf("reported under the old name: errors of %s", got)
	}

	if got := report(4, "main", false); got != "main other " {
		t.Errorf("reported under the new name: errors of %s", got)
	}

	if got := report(5, "conf", false); got != "conf other " {
		t.Errorf("reported under the old name again: errors of %s", got)
	}

	if got := report(6, "main", true); got != "other " {
		t.Errorf("it is well, by its new name: errors of %s", got)
	}
}
