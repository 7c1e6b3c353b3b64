package revisions

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const dbPassword = "hunter2"

// report makes a machine report facts, and lets the cluster plan them and settle.
func (s *shop) report(m *machine, facts object) {
	s.t.Helper()
	s.reportOnly(m, facts)
	s.must(delivery.FollowFacts(s.t.Context(), s.db, s.db.Local(), "", []string{m.hostID}))
	s.advance(time.Minute)
	s.must(delivery.PlanFacts(s.t.Context(), s.db, nil))
	s.settle()
}

// reportOnly stores a machine's facts, before the leader looks at them.
func (s *shop) reportOnly(m *machine, facts object) {
	s.update(func(tx *state.Tx) error {
		host, _ := state.Get[model.HostRow](tx, m.hostID)
		return enrollment.ReportFacts(model.ToJSON(facts))(tx, host)
	})
}

func factsOf(hostname string) object { return object{"hostname": hostname, "os": "debian", "cpus": 2} }

// dbApplication returns the application db, whose file has the specified content. fields are added to that file.
func dbApplication(content string, fields object) object {
	file := object{"name": "conf", "path": fileOf("db"), "content": content}
	maps.Copy(file, fields)
	return object{"format": 2, "name": "db", "files": []object{file}}
}

// newVault returns a shop whose organization has the secret dbpass, and whose host p1 has reported its facts.
func newVault(t *testing.T) *shop {
	t.Helper()
	s := newShop(t)
	s.report(s.p1, factsOf("p1"))
	s.do(setSecret(org, "dbpass", dbPassword))
	return s
}

// onAllHosts returns the request that creates the application db and installs it on all hosts of Prod.
func onAllHosts(app object) request {
	return site(createApplication(app), createRole("all", "env:Prod", "db"))
}

func (s *shop) review(m *machine) model.FactReview {
	s.t.Helper()
	return get[model.FactReview](s.cluster, m.path()+"/factreview")
}

func decide(m *machine, verb, reviewID string) request {
	return request{"PUT", m.path() + "/factreview/_" + verb + "?review=" + reviewID, nil}
}

func (s *shop) expectReview(m *machine, want model.ReviewState) {
	s.t.Helper()
	host := get[model.Host](s.cluster, m.path())
	if host.FactReview != want || strings.Contains(host.Reason, "facts --review") != (want != "") {
		s.t.Fatalf("the review of %s is %q with the reason %q, want %q", m.name, host.FactReview, host.Reason, want)
	}
}

// expectWithheld checks that a machine doesn't receive the password, whatever else happens, until its report is approved.
func (s *shop) expectWithheld(m *machine) {
	s.t.Helper()
	s.expectReview(m, model.ReviewWaiting)
	s.do(set(org, "v", "v2"))
	s.do(request{"PUT", m.path(), object{"labels": model.Labels{"tier": "web", "rack": "7"}}})
	s.do(createRole("unrelated", "env:Prod", "motd"))
	s.do(action("name:"+m.name, "reapply", nil))
	s.try(request{"PUT", installation(m, "db") + "?force=true", object{}})
	s.settle()
	s.expectNever(dbPassword, m)
	s.expectReview(m, model.ReviewWaiting)

	s.do(decide(m, "approve", s.review(m).ID))
	s.expectReview(m, "")
	if !m.has(dbPassword) {
		s.t.Fatalf("%s lacks the password after the approval; it ran %q", m.name, m.events)
	}
}

// secretsByHostname returns several ways to give the password only to a machine whose hostname is db1.
func secretsByHostname() map[string]request {
	const isDB = "(_facts.hostname!'') == 'db1'"
	primary := set(rolePath("primary"), "primary", "yes")
	computed := dbApplication("<#if "+isDB+">${dsn?length}"+dbPassword+"</#if>", nil)
	computed["parameters"] = []object{{"key": "dsn", "value": "db:${dbpass}"}}
	passwords := object{"key": "passwords", "value": object{"db1": dbPassword}, "schema": object{"secret": true}}
	return map[string]request{
		"when":    onAllHosts(dbApplication("${dbpass}", object{"when": "${" + isDB + "}"})),
		"content": onAllHosts(dbApplication("D<#if "+isDB+">${dbpass}</#if>", nil)),
		"default": onAllHosts(computed),
		"application of a role": site(createApplication(dbApplication("${dbpass}", nil)),
			createRole("db", "fact.hostname:db1", "db")),
		"setting of a role": site(createApplication(dbApplication("D<#if primary??>${dbpass}</#if>", nil)),
			createRole("all", "env:Prod", "db"), createRole("primary", "fact.hostname:db1"), primary),
		"part of a secret": site(putSetting(org, passwords), createRole("all", "env:Prod"),
			createApplication(dbApplication("D${passwords[_facts.hostname!'']!}", nil)), updateRole("all", "env:Prod", "db")),
	}
}

func TestMachineGainsNoSecretByChangingItsFacts(t *testing.T) {
	for name, setup := range secretsByHostname() {
		t.Run(name, func(t *testing.T) {
			s := newVault(t)
			s.do(setup)

			// A write can also come before the leader has looked at the facts.
			s.reportOnly(s.p1, factsOf("db1"))
			s.do(site(set(org, "w", "w2"), createRole("early", "env:Prod", "motd")))
			s.report(s.p1, factsOf("db1"))
			s.expectWithheld(s.p1)
		})
	}
}

func TestMachineGainsNoSecretByLyingInItsFirstFacts(t *testing.T) {
	for name, setup := range secretsByHostname() {
		t.Run(name, func(t *testing.T) {
			s := newVault(t)
			s.do(setup)
			honest := s.enrollWithFacts("Prod", "web6", nil, factsOf("web6"))
			liar := s.enrollWithFacts("Prod", "web7", model.Labels{"tier": "web"}, factsOf("db1"))
			late := s.addHost("Prod", "web8", "web")
			s.report(late, factsOf("db1"))

			s.expectReview(honest, "")
			s.expectReview(late, model.ReviewWaiting)
			s.expectFile("web", "T1 v1 w1", liar)
			s.expectWithheld(liar)
			s.expectNever(dbPassword, honest, late)
		})
	}
}

func TestMachineGainsNoSecretByChoosingItsName(t *testing.T) {
	for name, setup := range map[string]request{
		"role":     site(createApplication(dbApplication("${dbpass}", nil)), createRole("db", "name:db*", "db")),
		"template": onAllHosts(dbApplication("${dbpass}", object{"when": "${_host.name == 'db1'}"})),
	} {
		t.Run(name, func(t *testing.T) {
			s := newVault(t)
			s.do(setup)
			m := s.addHost("Prod", "db1", "web")
			s.report(m, factsOf("db1"))
			if claim := s.review(m).Claims[0]; claim != (model.FactChange{Name: "name", Reported: "db1"}) {
				t.Errorf("the first claim is %+v", claim)
			}

			s.expectWithheld(m)
		})
	}
}

func TestMachineGainsNoSecretByChangingItsAddress(t *testing.T) {
	s := newVault(t)
	s.do(putSetting(prod, object{"key": "ip", "property": "ip.eth0"}))
	s.do(onAllHosts(dbApplication("D<#if (ip!'') == '192.0.2.99'>${dbpass}</#if>", nil)))
	s.update(func(tx *state.Tx) error {
		return delivery.SetProperties(tx, s.p1.hostID, []model.Property{{Key: "ip.eth0", Value: "192.0.2.99"}})
	})

	s.settle()
	s.expectWithheld(s.p1)
}

func TestTokenAuthorizesTheSecretsOfItsLabelsOnAnyMachine(t *testing.T) {
	s := newVault(t)
	app := dbApplication("${_facts.hostname} ${_host.name} ${_facts.cpus} ${dbpass}", nil)
	app["compatibility"] = []object{{"type": "debian"}}
	s.do(site(createApplication(app), createRole("db", "label.tier:db", "db")))
	m := s.enrollWithFacts("Prod", "db1", model.Labels{"tier": "db"}, factsOf("db1"))
	s.settle()
	s.expectFile("db", "db1 db1 2 "+dbPassword, m)

	// The host has the secret, so later facts need no approval either.
	s.report(m, factsOf("db2"))
	s.expectFile("db", "db2 db1 2 "+dbPassword, m)
	s.expectReview(m, "")
}

func TestDecisionAboutFactsIsBoundToTheReview(t *testing.T) {
	s := newVault(t)
	s.do(secretsByHostname()["application of a role"])
	s.report(s.p1, factsOf("db1"))
	review := s.review(s.p1)
	claims := []model.FactChange{{Name: "fact.hostname", Accepted: "p1", Reported: "db1"}}
	if !slices.Equal(review.Claims, claims) || fmt.Sprint(review.Secrets, review.Roles) != "[dbpass] [db]" {
		t.Fatalf("the review is %+v", review)
	}

	s.join("olga", model.GroupOperators, prod)
	s.join("hank", model.GroupDeployers, s.p1.path())
	s.expectRefusal("olga", decide(s.p1, "approve", review.ID), http.StatusForbidden, "")
	s.expectRefusal("hank", decide(s.p1, "approve", review.ID), http.StatusForbidden, "in environment")

	s.reportOnly(s.p1, object{"hostname": "db1", "os": "fedora"})
	s.expectConflict(decide(s.p1, "approve", review.ID), "not the ones in that review")
	s.do(decide(s.p1, "reject", s.review(s.p1).ID))
	s.report(s.p1, factsOf("db1"))
	s.expectReview(s.p1, model.ReviewRejected)
	for _, text := range []string{"a machine enrolled", "dbpass", "were rejected"} {
		s.expectInTimeline(s.p1, text)
	}

	s.report(s.p1, factsOf("p1"))
	s.expectReview(s.p1, "")
	s.expectNever(dbPassword, s.p1)
}

func TestApprovalOfFactsPassesTheGates(t *testing.T) {
	s := newVault(t)
	s.do(secretsByHostname()["when"])
	s.do(shareSetting("settings/dbpass", "Prod"))
	s.do(request{"PUT", prod, object{"gates": object{"approvalAbove": 0}}})
	s.join("pat", model.GroupDeployers, prod)
	s.report(s.p1, factsOf("db1"))

	stored := s.propose("pat", decide(s.p1, "approve", s.review(s.p1).ID))
	s.expectNever(dbPassword, s.p1)
	s.approve("admin", stored)
	s.expectFile("db", dbPassword, s.p1)
}

func TestMemberOfOneHostGainsNoSecretWithoutApproval(t *testing.T) {
	s := newVault(t)
	s.do(createApplication(dbApplication("${dbpass}", nil)))
	s.do(shareSetting("settings/dbpass", "Prod"))
	s.join("hank", model.GroupReadonly, org)
	s.join("hank", model.GroupDeployers, s.p1.path())
	s.user = "hank"
	s.do(setSecret(s.p1.path(), "v", "own"))
	s.expectFile("web", "T1 own w1", s.p1)

	s.propose("hank", install(s.p1, "db").with("batch=1"))
	stored := s.propose("hank", install(s.p1, "db"))
	s.expectNever(dbPassword, s.p1)
	s.approve("admin", stored)
	s.expectFile("db", dbPassword, s.p1)
}
