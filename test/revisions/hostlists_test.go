package revisions

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/sshkey"
)

// databaseSite returns a site in which the application client fails without a host of the role db.
func databaseSite(databases, clients string, more ...request) request {
	return site(append([]request{
		createApplication(application("db")), setTemplate("db", "D1"),
		createApplication(application("client")), setTemplate("client", "uses ${servers[0].name}"),
		createRole("db", databases, "db"), createRole("client", clients, "client"), listHosts("role:db"),
		putSetting(rolePath("client"), object{"key": "servers", "value": object{"$setting": "peers"}}),
	}, more...)...)
}

func (s *shop) preview(r request) (plan model.Plan) {
	s.t.Helper()
	got := s.try(r.with("dry_run=true"))
	if !got.isSuccess() {
		s.t.Fatalf("the dry run returned %d %.300s", got.status, got.body)
	}

	s.must(json.Unmarshal([]byte(got.body), &plan))
	return plan
}

// expectPlanned checks that a plan has no failure, and that its part for a machine contains a string.
func (s *shop) expectPlanned(plan model.Plan, m *machine, want string) {
	s.t.Helper()
	var text string
	for _, host := range plan.Hosts {
		if host.Host == m.name {
			text = string(model.ToJSON(host))
		}
	}

	if !strings.Contains(text, want) || strings.Contains(text, `"error"`) || len(plan.Refused) > 0 {
		s.t.Fatalf("the plan for %s is %s and refuses %v, want %q", m.name, text, plan.Refused, want)
	}
}

func TestPlanShowsTheMembersThatAReaderWaitsFor(t *testing.T) {
	for name, newShop := range map[string]func(*testing.T) *shop{"apply": newShop, "promotion": newStagedShop} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.addHost("Prod", "d1", "db")
			r := databaseSite("tier=db", "tier=web env:Prod", setAfter("client", "db"))
			if name == "promotion" {
				s.do(r)
				r = promote(prod)
			}

			plan := s.preview(r)
			s.expectPlanned(plan, s.p1, "+uses d1")
			s.expectState(s.do(r.with("plan="+plan.ID)), model.RolloutSucceeded)
			s.expectFile("client", "uses d1", s.p1)
		})
	}
}

func TestPlanRefusesAReaderThatFailsBeforeItsListIsComplete(t *testing.T) {
	s := newShop(t)
	s.addHost("Prod", "d1", "db")
	for _, waves := range []string{"", "batch=1"} {
		refused := s.preview(databaseSite("tier=db", "tier=web env:Prod").with(waves)).Refused
		if len(refused) == 0 || !strings.Contains(refused[0].Reason, `the host list "peers" has no members`) {
			t.Errorf("with %q, the plan refuses %v", waves, refused)
		}
	}

	plan := s.preview(databaseSite("tier=db", "tier=web", setTemplate("client", balancerTemplate("all"))))
	s.expectPlanned(plan, s.p1, "+all d1")
	s.expectPlanned(plan, s.p1, "without its new members")
}

func TestPlanAcceptsAReaderThatWaitsForTheFirstMember(t *testing.T) {
	s := newShop(t)
	r := databaseSite("tier=db", "tier=web env:Prod", setAfter("client", "db"))
	s.expectPlanned(s.preview(r), s.p1, "still empty")
	id := s.do(r)
	s.addHost("Prod", "d1", "db")
	s.expectState(id, model.RolloutSucceeded)
	s.expectFile("client", "uses d1", s.p1)
}

func TestPlanShowsThatReadersLoseAMember(t *testing.T) {
	s := newShop(t)
	balancer := s.addBalancer("role:web env:Staging")
	for _, r := range []request{
		setTier(s.s1, "none"),
		updateRole("web", "tier=web env:Prod", "web"),
		action("name:s1", "retire", nil),
		action("name:s1", "label", object{"labels": object{"tier": "none"}}),
	} {
		s.expectPlanned(s.preview(r), balancer, "-L1 s1")
	}
}

func TestLastMemberIsNotRetiredWhileAReaderNeedsIt(t *testing.T) {
	s := newShop(t)
	database := s.addHost("Prod", "d1", "db")
	s.do(databaseSite("tier=db", "tier=web env:Prod", setAfter("client", "db")))
	s.expectState(s.do(action("name:d1", "retire", object{"yes": true})), model.RolloutFailed)
	s.expectFile("db", "D1", database)
	s.expectFile("client", "uses d1", s.p1)
}

func TestOutcomeWaitsUntilAnotherEnvironmentHasLostTheLastMember(t *testing.T) {
	s := newShop(t)
	member := s.addHost("Prod", "d1", "db")
	s.do(putSetting(staging, object{"key": "dbs", "hosts": "tier=db env:Prod"}))
	s.do(setTemplate("motd", "M2<#list dbs![] as db> ${db.name}</#list>"))
	s.expectFile("motd", "M2 d1", s.s1)

	s.setOffline(s.s1, true)
	outcome := org + "/outcome?host_lists=true&rollout=" + s.do(action("name:"+member.name, "retire", object{"yes": true}))
	if got := get[model.Outcome](s.cluster, outcome); got.State != model.OutcomeBlocked {
		t.Errorf("s1 still has the retired host, but the outcome is %+v", got)
	}

	s.reconnect(s.s1)
	if got := get[model.Outcome](s.cluster, outcome); got.State != model.OutcomeSucceeded {
		t.Errorf("s1 has the new list, but the outcome is %+v", got)
	}
}

func TestRevertRemovesAListTogetherWithItsReaders(t *testing.T) {
	s := newShop(t)
	database := s.addHost("Prod", "d1", "db")
	s.do(databaseSite("tier=db", "tier=web env:Prod", setAfter("client", "db")))
	r := s.lastRevert()
	s.expectPlanned(s.preview(r), s.p1, "client")
	s.expectState(s.do(r), model.RolloutSucceeded)
	s.expectFile("db", "", database)
	s.expectFile("client", "", s.p1, s.p2, s.p3)
}

func TestHostEntersAListThatItReadsBeforeItsInstallation(t *testing.T) {
	both := model.Labels{"data": "pg", "tier": "client"}
	for _, cause := range []string{"site", "waves", "label", "enrollment"} {
		t.Run(cause, func(t *testing.T) {
			s := newShop(t)
			r := databaseSite("data=pg", "tier=client", setAfter("client", "db"))
			var m *machine
			switch cause {
			case "enrollment":
				s.do(r)
				m = s.enroll("Prod", "one", both)
			case "label":
				s.do(r)
				m = s.addHost("Prod", "one", "none")
				r = request{"PUT", m.path(), object{"labels": both}}
			case "waves":
				s.addHost("Prod", "other", "client")
				fallthrough
			default:
				m = s.enroll("Prod", "one", both)
			}

			s.settle()
			if cause != "enrollment" {
				s.expectPlanned(s.preview(r), m, "+uses one")
				s.expectState(s.do(r), model.RolloutSucceeded)
			}

			s.expectFile("client", "uses one", m)
			if changes := s.send("GET", m.path()+"/changes/?show_processed=true", nil); !changes.isSuccess() ||
				strings.Contains(changes.body, "has no members") {
				t.Errorf("the changes are %s", changes.body)
			}
		})
	}
}

func TestCancelTakesAHostOutOfTheListThatItWasEntering(t *testing.T) {
	s := newShop(t)
	balancer := s.addBalancer("tier=db")
	m := s.addHost("Prod", "lb2", "lb")
	s.do(updateRole("lb", "label.tier:lb,db", "lb"))
	s.do(createRole("db", "tier=db", "web"))
	id := s.start(setTier(m, "db").with("canary=lb2"))
	s.lead()
	s.stepLister()
	s.do(control(id, "pause"))
	s.expectFile("lb", "L1 lb2", balancer)
	s.do(control(id, "cancel"))
	s.expectFile("lb", "L1", balancer)
	s.expectFile("web", "", m)
}

func TestPlanShowsAPlaceholderForANewKey(t *testing.T) {
	s := newShop(t)
	server := s.addBackupServer("role:web")
	r := updateRole("web", webSelector, "web", "backup").with("batch=1")
	plan := s.preview(r)
	s.expectPlanned(plan, server, "PLACEHOLDER")
	s.do(r.with("plan=" + plan.ID))
	s.expectKeys(server, s.p1, s.p2, s.p3)

	if plan := s.preview(set(s.p1.path(), "v", "v2")); len(plan.Hosts) != 1 {
		t.Errorf("an unrelated edit changes %d hosts", len(plan.Hosts))
	}

	// An author must not learn whether a guess is right.
	s.addDana()
	defer s.as("dana")()
	right := s.preview(setSecret(s.p1.path(), "backup_key", s.p1.files[fileOf("backup")]))
	wrong := s.preview(setSecret(s.p1.path(), "backup_key", sshkey.Generate()))
	s.expectPlanned(right, server, "PLACEHOLDER")
	if a, b := model.ToJSON(right.Hosts), model.ToJSON(wrong.Hosts); string(a) != string(b) {
		t.Errorf("the plans differ:\n%s\n%s", a, b)
	}
}
