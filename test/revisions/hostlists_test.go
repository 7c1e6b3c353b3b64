package revisions

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/sshkey"
	"github.com/muster-hq/muster/fsm/state"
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
	id := s.do(action("name:"+member.name, "retire", object{"yes": true}))
	s.expectOutcome(id, model.OutcomeBlocked)

	s.reconnect(s.s1)
	s.expectOutcome(id, model.OutcomeSucceeded)
}

func (s *shop) expectOutcome(id string, want model.OutcomeState) {
	s.t.Helper()
	if id == "" {
		s.t.Fatal("the request has no rollout, so a client has nothing to wait for")
	}

	if got := get[model.Outcome](s.cluster, org+"/outcome?rollout="+id); got.State != want {
		s.t.Fatalf("the outcome is %+v, want %s", got, want)
	}
}

// newShopWithMember returns a shop in which the host lb1 lists the host m1, which has the label tier=member and the
// application tool. The role member assigns nothing, so m1 itself needs no change to leave the list.
func newShopWithMember(t *testing.T, selector string) (s *shop, member, reader *machine) {
	t.Helper()
	s = newShop(t)
	s.do(site(createApplication(application("tool")), setTemplate("tool", "T"), createRole("member", "tier=member")))
	member = s.addHost("Prod", "m1", "member")
	s.do(install(member, "tool"))
	reader = s.addBalancer(selector)
	s.expectFile("lb", "L1 m1", reader)
	return s, member, reader
}

func TestOutcomeWaitsForTheReadersHoweverAHostLeavesAList(t *testing.T) {
	member := &machine{env: "Prod", name: "m1"}
	onMember := func(name string, arguments object) request { return action("name:m1", name, arguments) }
	for name, tc := range map[string]struct {
		selector string
		request  request
	}{
		"label":            {"tier=member", setTier(member, "none")},
		"label in waves":   {"tier=member", setTier(member, "none").with("batch=1")},
		"label action":     {"tier=member", onMember("label", object{"labels": object{"tier": nil}})},
		"role":             {"role:member", updateRole("member", "tier=none")},
		"site":             {"role:member", site(updateRole("member", "tier=none"))},
		"uninstall":        {"app:tool", uninstall(member, "tool")},
		"uninstall action": {"app:tool", onMember("remove", object{"application": "tool"})},
		"move":             {"tier=member", moveHost(member, "Staging")},
		"move action":      {"tier=member", onMember("move", object{"environment": "Staging"})},
		"rename":           {"tier=member", request{"PUT", member.path(), object{"name": "m2"}}},
		"forget":           {"tier=member", forget(member)},
		"forget action":    {"tier=member", onMember("forget", object{"yes": true})},
		"destroy action":   {"tier=member", onMember("destroy", object{"yes": true})},
		"retire":           {"tier=member", onMember("retire", object{"yes": true, "skipCleanup": true})},
	} {
		t.Run(name, func(t *testing.T) {
			s, _, reader := newShopWithMember(t, tc.selector)
			s.setOffline(reader, true)
			id := s.start(tc.request)
			s.lead()
			if got := get[model.Outcome](s.cluster, org+"/outcome?rollout="+id); got.State == model.OutcomeSucceeded {
				t.Fatal("the outcome has succeeded before the list was updated")
			}

			s.settle()
			s.advance(24 * time.Hour)
			s.expectOutcome(id, model.OutcomeBlocked)

			s.reconnect(reader)
			s.expectOutcome(id, model.OutcomeSucceeded)
			if got := reader.files[fileOf("lb")]; strings.Contains(got, "m1") {
				t.Errorf("the reader still has %q", got)
			}
		})
	}
}

func TestOutcomeWaitsForAReaderThatHasMissedAnEarlierRemoval(t *testing.T) {
	member := &machine{env: "Prod", name: "m1"}
	for removalName, removal := range map[string]request{
		"label": setTier(member, "none"),
		"site":  site(updateRole("member", "tier=none")),
	} {
		for _, want := range []model.OutcomeState{model.OutcomeBlocked, model.OutcomeFailed} {
			t.Run(removalName+", "+string(want), func(t *testing.T) {
				s, _, reader := newShopWithMember(t, "role:member")
				if want == model.OutcomeBlocked {
					s.setOffline(reader, true)
				} else {
					reader.unwritable = fileOf("lb")
				}

				s.do(removal)

				// These are the scopes of a repeated edit of the host, and of the role.
				for _, scope := range []string{"q=name:m1", "of=role:member"} {
					if got := get[model.Outcome](s.cluster, org+"/outcome?"+scope); got.State != want {
						t.Errorf("the outcome for %s is %+v", scope, got)
					}
				}

				s.expectOutcome(s.do(forget(member)), want)
			})
		}
	}
}

func TestDeployerOfOneHostCannotUnlistItAndWaitsForHiddenReaders(t *testing.T) {
	s, member, reader := newShopWithMember(t, "tier=member")
	s.join("keeper", "deployers", member.path())
	restore := s.as("keeper")
	if got := s.try(forget(member)); got.status != http.StatusForbidden {
		t.Fatalf("got %d %.300s, want 403", got.status, got.body)
	}

	restore()
	s.setOffline(reader, true)
	id := s.do(forget(member))
	s.as("keeper")
	s.expectOutcome(id, model.OutcomeBlocked)
}

func TestOutcomeKeepsFailingWhileItsListCannotBeUpdated(t *testing.T) {
	s, member, _ := newShopWithMember(t, "tier=member")
	id := s.start(setTier(member, "none"))

	// The leader leaves this behind if the list's update is refused.
	s.update(func(tx *state.Tx) error {
		host, _ := state.Get[model.HostRow](tx, member.hostID)
		list, _ := state.Edit[model.SettingRow](tx, model.SettingKey(host.OrgID, "peers"))
		list.Problem = "it is too large"
		return state.Put(tx, list)
	})

	s.expectOutcome(id, model.OutcomeFailed)
	s.advance(24 * time.Hour)
	s.expectOutcome(id, model.OutcomeFailed)
}

func TestEditThatOnlyAltersAListWarnsThatNothingIsChecked(t *testing.T) {
	s, member, _ := newShopWithMember(t, "tier=member")
	s.expectWarning(setTier(member, "none").with("check=true"), "nothing is checked")
	s.expectWarning(setTier(member, "member").with("soak=1m"), "nothing is checked")

	if got := s.try(setTier(member, "web").with("check=true")).header.Get(spec.HeaderWarning); got != "" {
		t.Errorf("an edit that changes its host warns %q", got)
	}
}

func TestOutcomeIgnoresListsThatItsRolloutHasNotChanged(t *testing.T) {
	s, member, reader := newShopWithMember(t, "tier=member")
	old := s.do(setTier(s.p1, "member"))
	s.advance(2 * time.Hour)
	unrelated := s.do(set(prod, "v", "v2"))

	s.setOffline(reader, true)
	leaving := s.start(setTier(member, "none"))
	for _, want := range []model.OutcomeState{model.OutcomeRunning, model.OutcomeBlocked} {
		s.expectOutcome(leaving, want)
		s.expectOutcome(old, model.OutcomeSucceeded)
		s.expectOutcome(unrelated, model.OutcomeSucceeded)
		s.settle()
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
