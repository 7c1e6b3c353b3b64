package api_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func coreJobCases() []exchange {
	jobs := inAcme + "/jobs/"
	return []exchange{
		{"POST", inAcme + "/environments/Dev/hosts/", `{"name": "doomed"}`, 201, ""},
		{"GET", jobs, "", 200, `{"count":0,"items":[]}`},
		{"POST", jobs, `{"name": "clean up", "description": "d", "enabled": "true", "input": "organizations/acme/environments/Dev/hosts/doomed", "action": "DELETE_HOST",
			"organization": "", "cron": "30 4 * * *", "date": "2018-04-04T15:37:30.612+0200", "operation": {"desciption": "NONE", "operation": "NONE"}}`,
			201, `"operation":{"desciption":"NONE","operation":"NONE"}`},
		{"GET", jobs, "", 200, `"organization":"acme"`},
		{"GET", jobs + "clean%20up" + clientFlags, "", 200, `"enabled":"true"`},
		{"PUT", jobs + "clean%20up?force=False", `{"name": "clean up", "description": "e", "cron": "0 5 * * mon"}`,
			200, `"cron":"0 5 * * mon"`},
		{"PUT", jobs + "clean%20up//_run?wait=True", "", 200, ""},
		{"GET", inAcme + "/other/", "", 200, `"message":"workflow clean up: `},
		{"GET", inAcme + "/environments/Dev/hosts/doomed" + clientFlags, "", 404, `{"error":["`},
		{"DELETE", jobs + "clean%20up", "", 204, ""},
		{"GET", jobs + "clean%20up" + clientFlags, "", 404, `{"error":["`},
	}
}

// A user who may not change a host cannot do it with a job, either.
func TestJobsDoNotExtendRights(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("ben", "users", "acme")
	s.join("ben", "no access", "acme/Dev")
	ben := []string{"Authorization", basicAuth("ben", "ben-password")}
	make := func(name, host string) {
		a := s.raw("POST", inAcme+"/jobs/", `{"name": "`+name+
			`", "action": "DELETE_INSTANCE", "input": "organizations/acme/environments/Dev/hosts/`+host+`"}`, ben...)
		if a.status != http.StatusCreated {
			t.Fatalf("ben's job: %d %s", a.status, a.body)
		}
	}

	make("hidden", "web1")
	make("absent", "web9")
	hidden := s.raw("PUT", inAcme+"/jobs/hidden/_run", "", ben...)
	absent := s.raw("PUT", inAcme+"/jobs/absent/_run", "", ben...)
	if hidden.status != http.StatusConflict ||
		strings.NewReplacer("web1", "web9", "hidden", "absent").Replace(hidden.errors(t)) != absent.errors(t) {
		t.Errorf("a hidden host: %d %s; an absent one: %s", hidden.status, hidden.body, absent.body)
	}

	s.play([]exchange{
		{"GET", web1 + "/instance/", "", 200, ""},
		{"PUT", inAcme + "/jobs/hidden//_run", "", 200, ""},
		{"GET", web1 + "/instance/", "", 404, ""},
	})

	s.user("reader", "readonly", "acme")
	reader := []string{"Authorization", basicAuth("reader", "reader-password")}
	if a := s.raw("PUT", inAcme+"/jobs/hidden/_run", "", reader...); a.status != http.StatusForbidden {
		t.Errorf("who only reads runs a job: %d %s", a.status, a.body)
	}
}

// With wait, the response comes when the job's changes are processed.
func TestJobRunWaits(t *testing.T) {
	t.Parallel()
	s := newSite(t, withMachines).seed().remembered()
	s.machine("vm", model.MachineRunning)
	s.play([]exchange{{
		"POST", inAcme + "/jobs/",
		`{"name": "j", "action": "STOP_HOST", "input": "organizations/acme/environments/Dev/hosts/vm"}`, 201, "",
	}})

	got := make(chan answer, 1)
	go func() { got <- s.raw("PUT", inAcme+"/jobs/j//_run?wait=True", "") }()
	var work *model.MachineWork
	for deadline := time.After(time.Minute); work == nil; {
		ws := state.NewWatchSet()
		if all := state.List[model.MachineWork](s.db.Local().Watched(ws), model.OpenMachineWork); len(all) == 1 {
			work = all[0]
			break
		}

		select {
		case a := <-got:
			t.Fatalf("it answered before anything was begun: %d %s", a.status, a.body)
		case <-deadline:
			t.Fatal("nothing was begun")
		case <-waited(t, ws):
		}
	}

	select {
	case a := <-got:
		t.Fatalf("it answered while the machine was being stopped: %d %s", a.status, a.body)
	default:
	}

	s.update(func(tx *state.Tx) error {
		state.Delete[model.MachineWork](tx, work.MachineID)
		return nil
	})

	if a := <-got; a.status != http.StatusOK {
		t.Errorf("when it was over: %d %s", a.status, a.body)
	}
}

// waited returns a channel that is closed when the watch set changes.
func waited(t *testing.T, ws *state.WatchSet) <-chan struct{} {
	ch := make(chan struct{})
	go func() {
		_ = ws.Wait(t.Context())
		close(ch)
	}()

	return ch
}

func TestScheduleListsNextRuns(t *testing.T) {
	t.Parallel()
	newSite(t).seed().play([]exchange{
		{"GET", inAcme + "/_schedule?schedule=0+3+1+*+*&at=2099-01-01T00:00:00Z", "", 200, `"2099-05-01T03:00:00.000+0000"]`},
		{"GET", inAcme + "/_schedule?at=2099-01-01T00:00:00Z", "", 200, `["2099-01-01T00:00:00.000+0000"]`},
		{"GET", inAcme + "/_schedule?at=1990-01-01T00:00:00Z", "", 200, `[]`},
		{"GET", inAcme + "/_schedule?schedule=61+*+*+*+*", "", 400, "minute"},
	})
}
