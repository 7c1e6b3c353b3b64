package revisions

import (
	"slices"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// concurrencyOf returns the concurrency that an order tells its agent.
func (c *cluster) concurrencyOf(orderID string) int {
	order, _ := state.Get[model.Order](c.db.Local(), orderID)
	return order.Concurrency
}

// expectConcurrency checks what the last orders of some machines have told them.
func (s *shop) expectConcurrency(want int, machines ...*machine) {
	s.t.Helper()
	for _, m := range machines {
		if m.concurrency != want {
			s.t.Errorf("%s was told that %d hosts work at a time, want %d", m.name, m.concurrency, want)
		}

		m.concurrency = 0
	}
}

func setBatch(owner, batch string) request {
	return request{"PUT", owner, object{"waves": object{"batch": batch}}}
}

// failInProd sends a request while no host of Prod can write the file of web, and returns its rollout.
func (s *shop) failInProd(r request) string {
	for _, m := range s.prodHosts() {
		m.unwritable = fileOf("web")
		defer func() { m.unwritable = "" }()
	}

	return s.do(r)
}

// doOneAtATime is like do, but fails if two hosts ever have an order at the same time.
func (s *shop) doOneAtATime(r request) {
	s.t.Helper()
	s.start(r)
	for range 4 * len(s.machines) {
		s.lead()
		for _, m := range s.machines {
			s.runExecutions(m)
			s.dispatch(m)
		}

		busy := slices.DeleteFunc(slices.Clone(s.machines), func(m *machine) bool {
			id, _ := s.openOrder(m)
			return id == ""
		})
		if len(busy) > 1 {
			s.t.Fatalf("%d hosts work at the same time", len(busy))
		}

		for _, m := range busy {
			s.work(m)
		}
	}
}

func TestOrdersSayHowManyHostsWorkAtATime(t *testing.T) {
	for waves, want := range map[string]int{
		"": 3, "batch=1": 1, "batch=2": 2, "batch=9": 3, "batch=70%25": 2, "canary=p2": 3, "canary=p2&batch=1": 1,
	} {
		t.Run(waves, func(t *testing.T) {
			s := newShop(t)
			id := s.do(apply(set(prod, "v", "v2")).with(waves))
			s.expectConcurrency(want, s.prodHosts()...)

			s.do(control(id, "revert"))
			s.expectConcurrency(want, s.prodHosts()...)

			s.do(action("env:Prod", "reapply", nil).with(waves))
			s.expectConcurrency(want, s.prodHosts()...)

			for _, m := range s.prodHosts() {
				s.tamper(m, "web", "edited")
			}

			s.do(action("env:Prod", "reapply-drift", nil).with(waves))
			s.expectConcurrency(want, s.prodHosts()...)

			s.do(promoteFrom(prod, "Staging"))
			s.do(apply(setTemplate("web", "T2")))
			s.expectConcurrency(1, s.s1)
			s.do(promote(prod).with(waves))
			s.expectConcurrency(want, s.prodHosts()...)
		})
	}
}

func TestChangeOfOneHostRunsAlone(t *testing.T) {
	s := newShop(t)
	s.do(set(s.p1.path(), "v", "v2"))
	s.expectConcurrency(1, s.p1)

	s.do(action("name:p1", "reapply", nil).with("batch=5"))
	s.expectConcurrency(1, s.p1)
}

func TestEnrollmentHasNoKnownConcurrencyUntilAnApplyRetriesIt(t *testing.T) {
	s := newShop(t)
	var added []*machine
	for _, name := range []string{"p4", "p5"} {
		m := s.enroll("Prod", name, model.Labels{"tier": "web"})
		m.unwritable = fileOf("web") // as a playbook with serial refuses to run
		added = append(added, m)
	}

	s.settle()
	s.expectConcurrency(0, added...)

	for _, m := range added {
		m.unwritable = ""
	}

	s.doOneAtATime(apply().with("batch=1"))
	s.expectFile("web", "T1 v1 w1", added...)
	s.expectConcurrency(1, added...)
}

func TestBatchesOfEnvironmentsAddUp(t *testing.T) {
	s := newShop(t)
	s.do(setBatch(prod, "1"))
	s.do(apply(set(prod, "v", "v2")))
	s.expectConcurrency(1, s.prodHosts()...)

	s.do(apply(setTemplate("web", "T2")))
	s.expectConcurrency(2, s.machines...)
}

func TestRetryKeepsTheConcurrencyOfItsRollout(t *testing.T) {
	for waves, want := range map[string]int{"": 3, "batch=1": 1, "batch=2": 2} {
		t.Run(waves, func(t *testing.T) {
			s := newShop(t)
			s.do(control(s.failInProd(apply(set(prod, "v", "v2")).with(waves)), "retry"))
			s.expectFile("web", "T1 v2 w1", s.prodHosts()...)
			s.expectConcurrency(want, s.prodHosts()...)
		})
	}
}

func TestSharedChangeHasTheLargerConcurrency(t *testing.T) {
	s := newShop(t)
	s.setOffline(s.p1, true)
	s.do(set(prod, "v", "v2").with("batch=2"))
	s.do(set(prod, "w", "w2").with("batch=1"))
	s.expectConcurrency(1, s.p2, s.p3)

	s.reconnect(s.p1)
	s.expectConcurrency(2, s.p1)
}

func TestSmallerBatchRepairsOneHostAtATime(t *testing.T) {
	for name, again := range map[string]request{
		"flag":              apply().with("batch=1"),
		"flag and edit":     apply(set(prod, "w", "w1"), setTemplate("web", "T1 ${v} w1")).with("batch=1"),
		"site's waves":      apply(setBatch(org, "1")),
		"environment waves": apply(setBatch(prod, "1")),
	} {
		for _, waves := range []string{"", "batch=2", "canary=p2", "check=true"} {
			t.Run(name+"/"+waves, func(t *testing.T) {
				s := newShop(t)
				s.failInProd(apply(set(prod, "v", "v2")).with(waves))
				s.doOneAtATime(again)
				s.expectFile("web", "T1 v2 w1", s.prodHosts()...)
				s.expectConcurrency(1, s.prodHosts()...)
			})
		}
	}
}

func TestRepairDoesNotWidenAStoppedRollout(t *testing.T) {
	s := newShop(t)
	s.failInProd(apply(set(prod, "v", "v2")).with("batch=1"))
	s.doOneAtATime(apply().with("batch=all"))
	s.expectConcurrency(1, s.prodHosts()...)
}
