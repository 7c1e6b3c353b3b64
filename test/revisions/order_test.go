package revisions

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

// expectOrder checks that events that start with some prefixes have happened in that order since the last call of
// forget. Each prefix stands for its first match.
func (s *shop) expectOrder(prefixes ...string) {
	s.t.Helper()
	last := -1
	for _, prefix := range prefixes {
		i := slices.IndexFunc(s.timeline, func(event string) bool { return strings.HasPrefix(event, prefix) })
		if i <= last {
			s.t.Fatalf("%q is missing or too early in:\n%s", prefix, strings.Join(s.timeline, "\n"))
		}

		last = i
	}
}

// expectReason checks that both a host's page and its row in a rollout say what it waits for.
func (s *shop) expectReason(id string, m *machine, reason string) {
	s.t.Helper()
	hosts := s.rolloutHosts(id)
	i := slices.IndexFunc(hosts, func(h model.RolloutHost) bool { return h.Host == m.name })
	if i < 0 || !strings.Contains(hosts[i].Reason, reason) {
		s.t.Fatalf("the hosts of the rollout are %+v, want %s to wait with %q", hosts, m.name, reason)
	}

	s.expectHostWaiting(m, reason)
}

func (s *shop) expectHostWaiting(m *machine, reason string) {
	s.t.Helper()
	changes := list[model.ChangeView](s.cluster, m.path()+"/changes/")
	if len(changes) == 0 || !strings.Contains(changes[0].Waiting, reason) {
		s.t.Fatalf("the changes of %s are %+v, want one that waits with %q", m.name, changes, reason)
	}
}

// newMove returns a shop whose balancer lists the role web in Prod, and the host n1 to which the role can move.
func newMove(t *testing.T) (s *shop, lb, n1 *machine) {
	s = newShop(t)
	lb = s.addBalancer("role:web env:Prod")
	n1 = s.addHost("Prod", "z1", "new")
	s.forget()
	return s, lb, n1
}

func moveWeb() request { return updateRole("web", "label.tier:new", "web") }

// Scenario 17.
func TestRoleMovesInTheOrderInstallListUnlistRemove(t *testing.T) {
	for _, waves := range []string{"", "batch=1", "canary=p2"} {
		t.Run(waves, func(t *testing.T) {
			s, lb, z1 := newMove(t)
			id := s.start(moveWeb().with(waves))
			for range 20 {
				s.changeLeader()
				s.lead()
				s.workAll()
				s.stepLister()
				s.workAll()
			}

			s.expectState(id, model.RolloutSucceeded)
			s.expectFile("web", "T1 v1 w1", z1)
			s.expectFile("web", "", s.p1, s.p2, s.p3)
			s.expectFile("lb", "L1 z1", lb)
			s.expectOrder("z1: run install-web", "lb1: write /etc/lb L1 p1 p2 p3 z1")
			s.expectUnlistedBeforeRemoval(s.p1, s.p2, s.p3)
		})
	}
}

// expectUnlistedBeforeRemoval checks that the balancer no longer had machines when they began to remove web.
func (s *shop) expectUnlistedBeforeRemoval(machines ...*machine) {
	s.t.Helper()
	for _, m := range machines {
		listed := m.name
		for _, event := range s.timeline {
			if content, ok := strings.CutPrefix(event, "lb1: write /etc/lb"); ok {
				listed = content
			}

			if event == m.name+": run uninstall-web" && strings.Contains(listed, m.name) {
				s.t.Fatalf("%s was still listed when it removed web:\n%s", m.name, strings.Join(s.timeline, "\n"))
			}
		}

		s.expectOrder(m.name + ": run uninstall-web")
	}
}

// Scenario 17.
func TestFailedInstallationRemovesNothing(t *testing.T) {
	s, lb, z1 := newMove(t)
	s.do(set(z1.path(), "v", bad))
	id := s.do(moveWeb().with("batch=1&max_failures=5"))
	s.expectState(id, model.RolloutStopped)
	s.expectUntouched(lb, s.p1, s.p2, s.p3)

	s.do(set(z1.path(), "v", "good"))
	s.do(control(id, "resume"))
	s.expectFile("lb", "L1 z1", lb)
	s.expectUnlistedBeforeRemoval(s.p1, s.p2, s.p3)
}

func TestMoveWaitsForAnOfflineSuccessorUntilItIsResumed(t *testing.T) {
	s, lb, z1 := newMove(t)
	s.setOffline(z1, true)
	id := s.do(moveWeb())
	s.expectUntouched(lb, s.p1, s.p2, s.p3)
	if got := s.rollout(id); got.Released || !strings.Contains(got.Reason, "wait for the role web") {
		t.Fatalf("the rollout is %+v, want it to wait for the role", got)
	}

	s.do(control(id, "resume"))
	s.expectFile("web", "", s.p1, s.p2, s.p3)
}

func TestHostsThatSwapRolesDoNotWaitForEachOther(t *testing.T) {
	s := newShop(t)
	lb := s.addBalancer("env:Staging")
	id := s.do(site(setTier(s.p1, "lb"), setTier(lb, "web")))
	s.expectState(id, model.RolloutSucceeded)
	s.expectFile("web", "T1 v1 w1", lb)
	s.expectFile("lb", "L1 s1", s.p1)
}

func TestHostLeavesItsListBeforeALabelRemovesItsRole(t *testing.T) {
	s, lb, _ := newMove(t)
	id := s.start(setTier(s.p1, "none"))
	s.lead()
	s.stepLister()
	s.lead()
	s.work(s.p1)
	s.expectUntouched(s.p1)
	s.expectReason(id, s.p1, "read its host lists")

	s.settle()
	s.expectFile("lb", "L1 p2 p3", lb)
	s.expectUnlistedBeforeRemoval(s.p1)
}

func TestOfflineHostLeavesItsListWithoutATurn(t *testing.T) {
	s, lb, _ := newMove(t)
	s.setOffline(s.p1, true)
	s.do(setTier(s.p1, "none"))
	s.expectFile("lb", "L1 p2 p3", lb)
}

func TestCancelReturnsALeavingHostToItsList(t *testing.T) {
	s, lb, _ := newMove(t)
	id := s.start(setTier(s.p1, "none"))
	s.lead()
	s.stepLister()
	s.work(lb)
	s.expectFile("lb", "L1 p2 p3", lb)

	s.do(control(id, "cancel"))
	s.expectFile("lb", "L1 p1 p2 p3", lb)
	s.expectUntouched(s.p1)
}

func TestRemovalStopsIfTheBalancerFailsToApplyItsList(t *testing.T) {
	s, _, _ := newMove(t)
	s.do(setTemplate("lb", balancerTemplate("L1")+"<#if peers?size < 3> bad</#if>"))
	s.forget()
	id := s.do(setTier(s.p1, "none"))
	s.expectState(id, model.RolloutStopped)
	s.expectUntouched(s.p1)

	s.do(control(id, "resume"))
	s.expectFile("web", "", s.p1)
}

func TestApplyRetriesARolloutThatHoldsTheBalancerBeforeItRemovesAHost(t *testing.T) {
	s := newShop(t)
	lb := s.addBalancer(webSelector)
	s.setOffline(lb, true)
	s.setOffline(s.p2, true)
	stopped := s.do(apply(set(org, "v", "v2"), setTemplate("motd", "M2")).with("batch=1"))
	s.p2.unwritable = fileOf("web")
	s.reconnect(s.p2)
	s.reconnect(lb)
	s.expectState(stopped, model.RolloutStopped)

	s.p2.unwritable = ""
	id := s.do(apply(setTier(s.p1, "none")))
	s.expectState(id, model.RolloutSucceeded)
	s.expectFile("lb", "L1 p2 p3", lb)
}

func TestNewHostEntersItsListOnlyAfterItsInstallation(t *testing.T) {
	s, lb, _ := newMove(t)
	s.do(set(prod, "v", bad))
	s.addHost("Prod", "p4", "web")
	s.expectFile("lb", "L1 p1 p2 p3", lb)

	s.do(set(prod, "v", "good"))
	s.expectFile("lb", "L1 p1 p2 p3 p4", lb)
}

func TestPeersAreListedBeforeTheirInstallation(t *testing.T) {
	s := newShop(t)
	s.addHost("Prod", "e1", "lb")
	s.addHost("Prod", "e2", "lb")
	s.do(site(
		createApplication(application("lb")), setTemplate("lb", "first ${peers[0].name}"),
		createRole("lb", "label.tier:lb", "lb"), listHosts("role:lb"),
	))
	s.expectFile("lb", "first e1", s.machine("e1"), s.machine("e2"))
}

// stack returns the site with a database, and with the role app that comes after it. The application app reads the
// list of databases, and has a migration for the schema x.
func stack() request {
	return site(
		createApplication(withMigration(application("app"), "x")), setTemplate("app", "A1 ${v} ${dbs[0].name}"),
		createApplication(application("db")), setTemplate("db", "D1 ${w}"),
		createRole("app", "label.tier:app", "app"), setAfter("app", "db"), createRole("db", "label.tier:db", "db"),
		putSetting(prod, object{"key": "dbs", "hosts": "role:db env:Prod"}),
		putSetting(staging, object{"key": "dbs", "hosts": "role:db env:Staging"}),
		set(org, "x", "x1"),
	)
}

// newStack returns a shop with the hosts a1, a2 and z1, which have the site stack. The database z1 is last by name.
func newStack(t *testing.T) (s *shop, a1, a2, z1 *machine) {
	s = newShop(t)
	a1 = s.addHost("Prod", "a1", "app")
	a2 = s.addHost("Prod", "a2", "app")
	z1 = s.addHost("Prod", "z1", "db")
	s.expectState(s.do(stack()), model.RolloutSucceeded)
	s.expectOrder("z1: run install-db", "a1: install app", "a1: migrate x1", "a2: install app")
	s.expectMigrations("a1: migrate x1")
	s.expectFile("app", "A1 v1 z1", a1, a2)
	s.forget()
	return s, a1, a2, z1
}

// expectMigrations checks all runs of the command migrate since the last call of forget.
func (s *shop) expectMigrations(want ...string) {
	s.t.Helper()
	got := slices.DeleteFunc(slices.Clone(s.timeline), func(e string) bool { return !strings.Contains(e, ": migrate") })
	if !slices.Equal(got, want) {
		s.t.Fatalf("the migrations are %q, want %q", got, want)
	}
}

// Scenario 18.
func TestDatabaseFinishesBeforeTheApplicationStarts(t *testing.T) {
	for _, waves := range []string{"", "batch=1", "canary=a2"} {
		t.Run(waves, func(t *testing.T) {
			s, a1, a2, z1 := newStack(t)
			id := s.start(site(set(prod, "v", "v2"), set(prod, "w", "w2")).with(waves))
			for range 4 {
				s.changeLeader()
				s.lead()
				for _, m := range []*machine{a1, a2, s.p1, s.p2, s.p3} {
					s.work(m)
				}
			}

			s.expectUntouched(a1, a2)
			s.expectReason(id, a1, " db")
			s.settle()
			s.expectState(id, model.RolloutSucceeded)
			s.expectFile("db", "D1 w2", z1)
			s.expectFile("app", "A1 v2 z1", a1, a2)
		})
	}
}

func TestFailedDatabaseStopsARolloutThatToleratesFailures(t *testing.T) {
	s, a1, a2, _ := newStack(t)
	id := s.do(site(setTemplate("db", bad), setTemplate("app", "A2")).with("max_failures=5&batch=5"))
	s.expectState(id, model.RolloutStopped)
	s.expectUntouched(a1, a2)
}

func TestRetryEndsWhenTheDatabaseFailsAgain(t *testing.T) {
	s, a1, a2, _ := newStack(t)
	id := s.do(site(setTemplate("db", bad), setTemplate("app", bad)).with("batch=1"))
	s.do(control(id, "resume"))
	s.forget()
	s.do(control(id, "retry"))
	s.expectState(id, model.RolloutStopped)
	s.expectUntouched(a1, a2)
}

func TestCorrectionReachesTheDatabaseBeforeTheFailedHostIsRetried(t *testing.T) {
	s, _, _, _ := newStack(t)
	s.expectState(s.do(site(setTemplate("db", "D2"), setTemplate("app", bad)).with("batch=1")), model.RolloutStopped)
	s.forget()
	s.expectState(s.do(site(setTemplate("db", "D3"), setTemplate("app", "A3"))), model.RolloutSucceeded)
	s.expectOrder("z1: write /etc/db D3", "a1: write /etc/app A3", "a2: write /etc/app A3")
}

func TestDatabaseDoesNotReceiveAFailedValueBeforeTheFailedHostIsRetried(t *testing.T) {
	s, _, _, z1 := newStack(t)
	s.do(site(setTemplate("db", "D2"), setTemplate("app", bad)).with("batch=1"))
	s.forget()
	s.expectState(s.do(site(setTemplate("db", "D3"), install(z1, "app"))), model.RolloutStopped)
	s.expectUntouched(z1)

	s.expectState(s.do(site(setTemplate("app", "A3"))), model.RolloutSucceeded)
	s.expectFile("app", "A3", z1)
}

func TestRepairWithdrawsACanceledRevisionThatMakesItsHostWaitForARole(t *testing.T) {
	s := newShop(t)
	s.do(site(createApplication(application("app")), setTemplate("app", "A1 ${x}"),
		createRole("db", "label.tier:db", "motd"), createRole("app", "label.tier:app", "app")))

	afterDB := updateRole("app", "label.tier:app", "app")
	afterDB.body.(object)["after"] = []string{"db"}
	id := s.pauseAfter(s.p1, site(afterDB, set(prod, "v", "v2")))
	s.do(control(id, "cancel"))
	s.do(setTier(s.p1, "app"))
	s.expectHostWaiting(s.p1, "has installed the role db")

	s.expectFinishedBy(apply())
	s.expectFile("app", "A1 x0", s.p1)
}

func TestOrderAppliesWithinEachEnvironment(t *testing.T) {
	s, _, _, z1 := newStack(t)
	s.addHost("Staging", "sz", "db")
	sa := s.addHost("Staging", "sa", "app")
	s.setOffline(z1, true)
	s.forget()
	s.do(site(setTemplate("db", "D2"), setTemplate("app", "A2")))
	s.expectFile("app", "A2", sa)
	s.expectUntouched(s.machine("a1"))
}

func TestNewHostWaitsUntilAHostOfItsAfterRoleHasSucceeded(t *testing.T) {
	s, _, _, _ := newStack(t)
	sa := s.addHost("Staging", "sa", "app")
	s.expectNever("app", sa)
	s.expectHostWaiting(sa, "has installed the role db")

	// It holds up no rollout in the meantime.
	if got := s.rollout(s.do(setTemplate("motd", "M2").with("batch=1"))); !got.Released {
		t.Fatalf("the rollout is %+v, want it to be released", got)
	}

	s.do(set(staging, "w", bad))
	s.addHost("Staging", "sz", "db")
	s.changeLeader()
	s.expectNever("app", sa)

	s.do(set(staging, "w", "good"))
	s.expectFile("app", "A1 v1 sz", sa)
	s.expectFile("motd", "M2", sa)
	s.expectMigrations("sa: migrate x1")
}

func TestHostWithBothRolesInstallsThemInOrder(t *testing.T) {
	s := newShop(t)
	s.do(site(
		createApplication(application("app")), createApplication(application("db")),
		setTemplate("app", "A1"), setTemplate("db", "D1"),
		createRole("app", "label.tier:both", "app"), createRole("db", "label.tier:both", "db"), setAfter("app", "db"),
	))
	s.addHost("Prod", "b1", "both")
	s.expectOrder("b1: install db", "b1: install app")
}

func TestAfterIsValidatedAndFollowsARename(t *testing.T) {
	s, _, _, _ := newStack(t)
	s.do(createRole("empty", "*"))
	for message, r := range map[string]request{
		`"dbb", which would not exist`:       setAfter("app", "dbb"),
		`"db", which would not exist`:        {"DELETE", rolePath("db"), nil},
		"(app after db after app)":           setAfter("db", "app"),
		"(app after db after web after app)": site(setAfter("db", "web"), setAfter("web", "app")),
		"(web after web)":                    setAfter("web", "web"),
		"listed twice":                       setAfter("web", "db", "db"),
		"would assign no applications":       setAfter("web", "empty"),
		"after would have no effect":         setAfter("empty", "web"),
	} {
		if got := s.try(r); got.status != http.StatusBadRequest || !strings.Contains(got.message(), message) {
			t.Errorf("got %d %s, want 400 with %q", got.status, got.message(), message)
		}
	}

	s.do(setAfter("web", "base"))
	s.do(request{"PUT", rolePath("base"), object{"name": "all"}})
	if got := get[model.Role](s.cluster, rolePath("web")).After; !slices.Equal(got, []string{"all"}) {
		t.Errorf("web comes after %q, want all", got)
	}

	s.expectUntouched(s.machines...)
}

// Scenario 18.
func TestMigrationRunsOnceAcrossALeaderChange(t *testing.T) {
	s, a1, a2, _ := newStack(t)
	id := s.start(site(set(org, "x", "x2"), setTemplate("app", "A2")))
	for range 3 {
		s.lead()
		s.changeLeader()
		s.work(a2)
	}

	s.expectUntouched(a2)
	s.expectReason(id, a2, "waits for a1 to run the command migrate")
	s.settle()
	s.expectState(id, model.RolloutSucceeded)
	s.expectFile("app", "A2", a1, a2)
	s.expectMigrations("a1: migrate x2")
}

func TestMigrationRunsOnceForHostsThatEnrollTogether(t *testing.T) {
	s, _, _, _ := newStack(t)
	s.addHost("Staging", "sz", "db")
	first := s.enroll("Staging", "sa", model.Labels{"tier": "app"})
	second := s.enroll("Staging", "sb", model.Labels{"tier": "app"})
	s.lead()
	for _, m := range []*machine{first, second} {
		s.work(m) // motd
		s.dispatch(m)
	}

	s.expectHostWaiting(second, "waits for sa to run the command migrate")
	s.settle()
	s.expectMigrations("sa: migrate x1")
	s.expectFile("app", "A1 v1 sz", first, second)
}

func TestMigrationIsNotRepeatedByARevertOrAReapply(t *testing.T) {
	s, _, _, _ := newStack(t)
	s.do(control(s.do(set(org, "x", "x2")), "revert"))
	s.do(set(org, "x", "x2"))
	s.do(action("label.tier:app", "reapply", nil))
	s.addHost("Prod", "a3", "app")
	s.expectMigrations("a1: migrate x2")
}

func TestPlanSaysWhetherAMigrationWillRun(t *testing.T) {
	s, _, _, _ := newStack(t)
	s.do(set(org, "x", "x2"))
	for value, want := range map[string]string{"x1": "it has already run", "x3": "it will run on one host"} {
		got := s.try(set(org, "x", value).with("dry_run=true"))
		if !strings.Contains(got.body, want) || strings.Contains(got.body, `"unchanged"`) {
			t.Errorf("the plan for %s is %s, want %q and no effect", value, got.body, want)
		}
	}
}

func TestFailedMigrationStopsTheRolloutAndRunsAgainOnRetry(t *testing.T) {
	s, _, a2, _ := newStack(t)
	id := s.do(site(set(org, "x", bad), setTemplate("app", "A2")))
	s.expectState(id, model.RolloutStopped)
	s.do(control(id, "retry"))
	s.expectUntouched(a2)

	// An edit of something else in the application must not make the failure disappear.
	s.expectState(s.do(setTemplate("app", "A3")), model.RolloutStopped)
	s.expectState(s.do(set(org, "x", "x3")), model.RolloutSucceeded)
	s.expectMigrations("a1: migrate bad", "a1: migrate bad", "a1: migrate bad", "a1: migrate x3")
}

func TestUnknownOutcomeOfAMigrationStopsTheRollout(t *testing.T) {
	for query, want := range map[string][]string{
		"":                      {"a1: migrate x2", "a1: migrate x2"},
		"skip_interrupted=true": {"a1: migrate x2"},
	} {
		t.Run(query, func(t *testing.T) {
			s, a1, a2, _ := newStack(t)
			a1.interrupts = true
			id := s.do(site(set(org, "x", "x2"), setTemplate("app", "A2")).with("max_failures=5&batch=5"))
			a1.interrupts = false
			if got := s.rollout(id); got.State != model.RolloutStopped || !strings.Contains(got.Reason, "is unknown") {
				t.Fatalf("the rollout is %+v, want it to stop for the unknown outcome", got)
			}

			s.expectUntouched(a2)

			// Not even a resume lets another host run it.
			number := s.rolloutHosts(id)[0].Changes[0]
			s.do(control(id, "resume"))
			s.expectMigrations("a1: migrate x2")

			s.do(request{"PUT", fmt.Sprint(a1.path(), "/changes/", number, "/_retry"), nil}.with(query))
			s.do(control(id, "retry"))
			s.expectMigrations(want...)
			s.expectFile("app", "A2", a1, a2)
		})
	}
}

func TestOnceIsRefusedWithACheckOrAHandler(t *testing.T) {
	s := newShop(t)
	for message, edit := range map[string]func(app, attributes object){
		"remove the check":     func(_, attributes object) { attributes["check"] = "true" },
		"cannot be a template": func(_, attributes object) { attributes["once"] = "${v}" },
		"remove it from the handler": func(app, _ object) {
			do := []object{{"action": "execute", "resource": "resource://commands/migrate"}}
			app["handlers"] = append(app["handlers"].([]object), object{"on": []string{"v"}, "do": do})
		},
	} {
		app := withMigration(application("app"), "x")
		commands := app["resources"].([]object)
		edit(app, commands[len(commands)-1]["attributes"].(object))
		if got := s.try(createApplication(app)); got.isSuccess() || !strings.Contains(got.message(), message) {
			t.Errorf("got %d %.300s, want a refusal with %q", got.status, got.body, message)
		}
	}
}

func TestPromotionKeepsTheOrderAndMigratesOncePerEnvironment(t *testing.T) {
	s, _, _, _ := newStack(t)
	s.addHost("Staging", "sz", "db")
	s.addHost("Staging", "sa", "app")
	s.do(promoteFrom(prod, "Staging"))
	s.forget()

	s.do(site(set(org, "x", "x2"), setTemplate("db", "D2"), setTemplate("app", "A2")))
	s.expectMigrations("sa: migrate x2")
	s.do(promote(prod))
	s.expectMigrations("sa: migrate x2", "a1: migrate x2")
	s.expectOrder("sz: write /etc/db D2", "sa: migrate", "z1: write /etc/db D2", "a1: migrate", "a2: write /etc/app A2")
}

func TestRemovingAfterFreesAWaitingCanary(t *testing.T) {
	s, _, _, _ := newStack(t)
	s.do(setTemplate("app", "A2"))
	sa := s.addHost("Staging", "sa", "app")
	s.expectHostWaiting(sa, "has installed the role db")

	s.expectState(s.do(site(setAfter("app"), setTemplate("app", "A3")).with("canary=sa")), model.RolloutSucceeded)
	s.expectFile("app", "A3", sa)
}

func TestRemovingAfterFreesAHostThatWaitsInAnotherRollout(t *testing.T) {
	s, _, _, _ := newStack(t)
	s.do(setTemplate("app", "A2"))
	sa := s.addHost("Staging", "sa", "app")
	late := s.do(set(org, "v", "v2").with("batch=1"))
	s.do(setTemplate("motd", "M2").with("batch=1"))

	s.expectState(s.do(site(setAfter("app"), setTemplate("app", "A3")).with("batch=1")), model.RolloutSucceeded)
	s.expectState(late, model.RolloutSucceeded)
	s.expectFile("app", "A3", sa)
}

func TestRenamedHostLeavesItsListBeforeItsRoleIsRemoved(t *testing.T) {
	s, lb, _ := newMove(t)
	s.start(request{"PUT", s.p1.path(), object{"name": "www"}})
	s.p1.name = "www"
	s.start(setTier(s.p1, "none"))
	s.lead()
	s.workAll()
	s.expectFile("lb", "L1 p1 p2 p3", lb)
	s.expectFile("web", "T1 v1 w1", s.p1)

	s.settle()
	s.expectFile("web", "", s.p1)
	s.expectFile("lb", "L1 p2 p3", lb)
}

func TestRemovalDoesNotWaitForABalancerInAnotherIsolatedEnvironment(t *testing.T) {
	for name, isIsolated := range map[string]bool{"isolated": true, "not isolated": false} {
		t.Run(name, func(t *testing.T) {
			s, _, _ := newMove(t)
			s.addHost("Staging", "lb2", "lb")
			s.do(setTemplate("lb", balancerTemplate("L1")+`<#if peers?size < 3 && _host.name == "lb2"> bad</#if>`))
			if isIsolated {
				s.join("dana", model.GroupDeployers, staging)
			}

			s.forget()
			id := s.do(setTier(s.p1, "none"))
			if isIsolated {
				s.expectFile("web", "", s.p1)
			} else {
				s.expectState(id, model.RolloutStopped)
				s.expectUntouched(s.p1)
			}
		})
	}
}

func TestSkippedCanaryGetsAStandInAlthoughAnotherRoleWentFirst(t *testing.T) {
	s := newShop(t)
	s.addCache(s.addHost("Prod", "z1", "none"))
	s.do(site(setAfter("web", "cache")))
	id := s.start(set(prod, "v", "v2").with("canary=p1&batch=9"))
	s.do(control(id, "pause"))
	s.do(set(s.p1.path(), "v", "own"))
	s.do(control(id, "resume"))
	s.expectLastWaves(id, "z1", "p2", "p3")
}
