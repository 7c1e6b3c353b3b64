package revisions

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	history "github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The tests in this file check what happens to old revisions and their contents.

func (s *shop) orgID() string { return get[struct{ UUID string }](s.cluster, org).UUID }

// keptRevisions returns the numbers of the revisions that still exist, the newest first.
func (s *shop) keptRevisions() (numbers []int) {
	for number := range history.Newest(s.db.Local(), s.orgID(), 0) {
		numbers = append(numbers, number)
	}

	return numbers
}

// cleanAndExpect runs a cleaner, and checks that it keeps exactly the newest count revisions.
func (s *shop) cleanAndExpect(cleaner *rollout.Cleaner, count int) {
	s.t.Helper()
	newest := s.keptRevisions()[0]
	_, _, err := cleaner.DeleteOld(s.t.Context(), s.db)
	s.must(err)
	if kept := s.keptRevisions(); len(kept) != count || kept[count-1] != newest-count+1 {
		s.t.Fatalf("%d revisions are kept, want the newest %d: %.200s", len(kept), count, fmt.Sprint(kept))
	}
}

// addRevisions records revisions that change nothing.
func (s *shop) addRevisions(count int) {
	orgID := s.orgID()
	for range count {
		s.update(func(tx *state.Tx) error { return history.Record(tx, history.New(tx, orgID), history.Diff{}) })
	}
}

func TestHistoryKeepsRevisionsFor90Days(t *testing.T) {
	s := newShop(t)
	count := len(s.keptRevisions())
	s.advance(89 * 24 * time.Hour)
	s.do(set(org, "v", "v2"))

	var cleaner rollout.Cleaner
	s.cleanAndExpect(&cleaner, count+1)
	s.advance(2 * 24 * time.Hour)
	s.cleanAndExpect(&cleaner, 1)
}

func TestHistoryKeepsAtMost5000Revisions(t *testing.T) {
	s := newShop(t)
	s.addRevisions(5010)
	s.cleanAndExpect(&rollout.Cleaner{}, 5000)
}

func TestHostsKeepTheirViewsAfterTheHistoryHasExpired(t *testing.T) {
	s := newShop(t)
	canceled := s.failCanary()
	s.do(control(canceled, "cancel"))
	paused := s.pauseAfter(s.s1, setTemplate("motd", "M2"))
	s.setOffline(s.p3, true)
	s.do(setTemplate("web", "T2 ${v} ${w}"))

	s.advance(100 * 24 * time.Hour)
	_, _, err := new(rollout.Cleaner).DeleteOld(t.Context(), s.db)
	s.must(err)
	s.collectGarbage()
	s.reconnect(s.p3)
	s.expectFile("web", "T2 v1 w1", s.p3)
	s.expectFile("motd", "M1", s.addHost("Prod", "p4", "web"))

	s.do(control(canceled, "revert"))
	s.do(control(paused, "resume"))
	s.expectFile("web", "T2 v1 w1", s.machines...)
	s.expectFile("motd", "M2", s.machines...)
}

func TestFullQuotaDeletesTheOldestHistoryFirst(t *testing.T) {
	s := newShop(t)
	large := func() request {
		var value strings.Builder
		for range 200 {
			value.WriteString(rand.Text())
		}

		return set(org, "unused", value.String())
	}

	for len(s.keptRevisions()) < 59 {
		s.start(large())
	}

	last := s.do(setTemplate("motd", "M2"))
	var cleaner rollout.Cleaner
	s.cleanAndExpect(&cleaner, 60)

	s.write("PUT", "/quotas/acme", object{"bytes": state.StoredBytes(s.db.Local(), s.orgID())})
	if s.try(large()).isSuccess() {
		t.Fatal("the quota does not refuse a new value")
	}

	// The cleaner must wait for the garbage collection, which frees the space.
	s.cleanAndExpect(&cleaner, 30)
	s.advance(24 * time.Hour)
	s.cleanAndExpect(&cleaner, 30)
	s.collectGarbage()
	s.start(large())

	// Even if deleting history cannot help, recent changes can be reverted.
	s.write("PUT", "/quotas/acme", object{"bytes": 1})
	for range 2 {
		s.advance(3 * 24 * time.Hour)
		s.cleanAndExpect(&cleaner, 20)
	}

	s.do(control(last, "revert"))
	s.expectFile("motd", "M1", s.machines...)
}

// loseTemplate makes the file of motd refer to content that the server does not have.
func (s *shop) loseTemplate() {
	id := get[struct{ UUID string }](s.cluster, org+"/applications/motd").UUID
	s.update(func(tx *state.Tx) error {
		app, _ := state.Edit[model.ApplicationRow](tx, id)
		file := app.Files["conf"]
		file.Content = state.Digest([]byte("lost"))
		app.Files["conf"] = file
		app.Version++
		return state.Put(tx, app)
	})

	s.settle()
}

func TestMissingContentIsNotDeliveredAsAnEmptyFile(t *testing.T) {
	s := newShop(t)
	s.loseTemplate()
	s.expectFile("motd", "M1", s.machines...)

	p4 := s.addHost("Prod", "p4", "web")
	s.expectNever("write /etc/motd", p4)
	changes := s.send("GET", p4.path()+"/changes/?show_processed=true", nil).body
	if !strings.Contains(changes, "content is missing") {
		t.Errorf("the changes of a new host do not report the missing content: %s", changes)
	}
}

func TestMissingContentIsNotReadAsAnEmptyFile(t *testing.T) {
	s := newShop(t)
	s.loseTemplate()
	s.tamper(s.p1, "motd", "edited by hand")
	for _, r := range []request{
		{"GET", org + "/applications/motd/files/conf/content", nil},
		{"GET", installation(s.p1, "motd") + "/files/conf", nil},
		{"PUT", s.p1.path() + "/drift/_adopt?dry_run=true", object{"resource": fileOf("motd")}},
	} {
		if got := s.try(r); got.isSuccess() || !strings.Contains(got.message(), "content is missing") {
			t.Errorf("%s %s: %d %.300s", r.method, r.path, got.status, got.body)
		}
	}

	if got := s.send("GET", org+"/applications/motd", nil); got.status != http.StatusOK ||
		strings.Contains(got.body, `"content":""`) {
		t.Errorf("the application has an empty file: %d %s", got.status, got.body)
	}
}
