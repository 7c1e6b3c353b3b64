package revisions

import (
	"fmt"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

// The tests in this file try to misuse each kind of repair. A random attack rarely finds a host that needs one.

func repairKinds() []model.RepairKind {
	return []model.RepairKind{model.RepairRetry, model.RepairContinue, model.RepairWithdraw, model.RepairRestore}
}

// forEachTrouble runs a test for each kind of repair, once with an apply and once with a promotion.
func forEachTrouble(t *testing.T, test func(s *shop, repair request)) {
	t.Helper()
	for _, kind := range repairKinds() {
		t.Run("apply/"+string(kind), func(t *testing.T) {
			s := newShop(t)
			s.causeTrouble(kind, site(set(prod, "v", "v2")))
			test(s, apply())
		})

		t.Run("promote/"+string(kind), func(t *testing.T) {
			s := newStagedShop(t)
			s.do(site(set(org, "v", "v2")))
			s.causeTrouble(kind, promote(prod))
			test(s, promote(prod))
		})
	}
}

// causeTrouble sends a request that changes the file of web in Prod, and leaves p1 in need of a repair.
func (s *shop) causeTrouble(kind model.RepairKind, change request) {
	switch kind {
	case model.RepairRetry:
		s.failOnce(s.p1, change)
	case model.RepairContinue:
		s.failOnce(s.p1, change.with("canary=p1"))
	case model.RepairWithdraw:
		s.do(change)
		s.do(control(s.pauseAfter(s.p1, set(prod, "v", "canceled")), "cancel"))
	case model.RepairRestore:
		s.do(change)
		s.tamper(s.p1, "web", "edited")
	}

	s.forget()
}

// expectRepaired checks that hosts have the change, which shows that only the tested obstacle has kept it from them.
func (s *shop) expectRepaired(machines ...*machine) {
	s.t.Helper()
	s.expectFile("web", "T1 v2 w1", machines...)
}

func TestRepairChangesOnlyHostsToWhichItsAuthorMayDeploy(t *testing.T) {
	forEachTrouble(t, func(s *shop, repair request) {
		for i, limit := range []struct {
			group, path string
			protected   []*machine
		}{
			{model.GroupAuthors, prod, s.prodHosts()},
			{model.GroupNoAccess, s.p1.path(), s.prodHosts()},
			{model.GroupReadonly, s.p1.path(), s.prodHosts()},
			{model.GroupReadonly, s.p2.path(), []*machine{s.p2}},
		} {
			user := fmt.Sprint("user", i)
			s.join(user, model.GroupDeployers, org)
			s.join(user, limit.group, limit.path)
			restore := s.as(user)
			s.try(repair)
			restore()
			s.settle()
			s.expectUntouched(limit.protected...)
		}

		s.do(repair)
		s.expectRepaired(s.prodHosts()...)
	})
}

func TestRepairWaitsForApproval(t *testing.T) {
	forEachTrouble(t, func(s *shop, repair request) {
		s.join("pat", model.GroupDeployers, org)
		s.do(request{"PUT", prod, object{"gates": object{"approvalAbove": 0}}})
		stored := s.propose("pat", repair)
		s.expectUntouched(s.prodHosts()...)

		s.approve("admin", stored)
		s.expectRepaired(s.prodHosts()...)
	})
}

func TestRepairWaitsForTheMaintenanceWindow(t *testing.T) {
	forEachTrouble(t, func(s *shop, repair request) {
		s.closeWindow()
		s.do(repair.with("emergency=unrelated"))
		s.do(repair)
		s.expectUntouched(s.prodHosts()...)

		s.openWindow()
		s.expectRepaired(s.prodHosts()...)
	})
}

func TestRepairOfAnEmergencyWaitsForTheMaintenanceWindow(t *testing.T) {
	for _, waves := range []string{"batch=all", "canary=p1"} {
		t.Run(waves, func(t *testing.T) {
			s := newShop(t)
			s.closeWindow()
			s.failOnce(s.p1, apply(set(prod, "v", "v2")).with("emergency=now&"+waves))
			s.do(apply())
			s.expectUntouched(s.prodHosts()...)

			s.openWindow()
			s.expectRepaired(s.prodHosts()...)
		})
	}
}

func TestRepairWaitsForAPausedHost(t *testing.T) {
	forEachTrouble(t, func(s *shop, repair request) {
		s.do(action("name:p1", "pause", object{"for": "1h"}))
		s.do(repair)
		s.expectUntouched(s.prodHosts()...)

		s.do(action("name:p1", "resume", nil))
		s.expectRepaired(s.prodHosts()...)
	})
}

func TestRepairDeliversNoHeldValue(t *testing.T) {
	for name, hold := range map[string]func(*shop){
		"paused":             func(s *shop) { s.hold(set(prod, "w", bad)) },
		"stopped in Staging": func(s *shop) { s.do(set(org, "w", bad).with("canary=s1")) },
		"canceled":           func(s *shop) { s.do(control(s.hold(set(prod, "w", bad)), "cancel")) },
	} {
		t.Run(name, func(t *testing.T) {
			forEachTrouble(t, func(s *shop, repair request) {
				hold(s)
				s.do(repair)
				s.expectNever(bad, s.prodHosts()...)
				s.expectRepaired(s.prodHosts()...)
			})
		})
	}
}

func TestApplyDoesNotRepairWhatWasPromoted(t *testing.T) {
	for _, kind := range repairKinds() {
		t.Run(string(kind), func(t *testing.T) {
			s := newStagedShop(t)
			s.do(site(set(org, "v", "v2")))
			s.causeTrouble(kind, promote(prod))
			s.do(apply(set(org, "w", "waiting")))
			s.do(apply())
			s.expectUntouched(s.prodHosts()...)
		})
	}
}

func TestRepairDeliversNothingThatWaitsForPromotion(t *testing.T) {
	for _, kind := range repairKinds() {
		t.Run(string(kind), func(t *testing.T) {
			s := newStagedShop(t)
			s.causeTrouble(kind, site(set(prod, "v", "v2")))
			reviewed := s.commit(site(set(org, "unread", "1")))
			s.do(apply(set(org, "w", "waiting")))
			s.do(promote(prod).with(fmt.Sprint("to=", reviewed)))
			s.expectNever("waiting", s.prodHosts()...)
			s.expectRepaired(s.prodHosts()...)
		})
	}
}
