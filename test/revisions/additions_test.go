package revisions

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/testenv"
)

func addValue(owner, key string, value any) request {
	return putSetting(owner, object{"key": key, "value": value, "add": true})
}

// siteList returns a value for the setting sites. Each item is written as NAME=TEXT.
func siteList(items ...string) []object {
	list := []object{}
	for _, item := range items {
		name, text, _ := strings.Cut(item, "=")
		list = append(list, object{"name": name, "text": text})
	}

	return list
}

func addSites(owner string, items ...string) request {
	return addValue(owner, "sites", siteList(items...))
}

func setWiki(m *machine, value string) request {
	return request{"PUT", m.path(), object{"labels": model.Labels{"tier": "web", "wiki": value}}}
}

// withProxy assigns the application proxy to a shop's hosts. Its main file lists the names of its sites, and each site
// has a file with its text. The role store adds a site on all hosts, and the role wiki adds one on p1 and s1. The handler
// fails if the text of the site store is bad.
func withProxy(s *shop) *shop {
	s.t.Helper()
	schema := object{"type": "array", "items": object{"type": "object", "required": []string{"name"}}}
	proxy := object{
		"format":     2,
		"name":       "proxy",
		"parameters": []object{{"key": "sites", "value": siteList("default=D"), "schema": schema}},
		"files": []object{
			{"name": "conf", "path": fileOf("proxy"), "content": "P<#list sites as site> ${site.name}</#list>"},
			{"name": "site", "each": "${sites}", "path": "/etc/${item.name}", "content": "${item.text}"},
		},
		"resources": []object{{"collection": "commands", "name": "reload-store", "attributes": object{"run": "true"}}},
		"handlers": []object{{
			"on": []string{"sites"},
			"do": []object{{"action": "execute", "resource": "resource://commands/reload-store"}},
		}},
	}

	s.do(site(createApplication(proxy), setValue(org, "sites", siteList()), setWiki(s.p1, "yes"), setWiki(s.s1, "yes"),
		createRole("wiki", "label.wiki:yes", "proxy"), addSites(rolePath("wiki"), "wiki=W1"),
		createRole("store", webSelector, "proxy"), addSites(rolePath("store"), "store=S1")))
	s.expectFile("proxy", "P store wiki", s.s1)
	s.forget()
	return s
}

func newStagedProxyShop(t *testing.T) *shop {
	t.Helper()
	s := withProxy(newShop(t))
	s.do(promoteFrom(prod, "Staging"))
	return s
}

func TestHostThatLeavesARoleLosesOnlyItsEntries(t *testing.T) {
	s := withProxy(newShop(t))
	s.do(setWiki(s.p1, "no"))
	s.expectFile("proxy", "P store", s.p1)
	s.expectFile("wiki", "", s.p1)
	s.expectUntouched(s.p2, s.s1)

	s.do(setWiki(s.p1, "yes"))
	s.expectFile("wiki", "W1", s.p1)
	s.expectFile("store", "S1", s.p1)
	s.expectNever(fileOf("store"), s.p1)
}

func TestAdditionsFollowPrecedenceAndRoleNames(t *testing.T) {
	s := withProxy(newShop(t))
	s.do(site(addSites(prod, "env=E"), addSites(s.p1.path(), "own=O", "store=S2"),
		addValue(rolePath("base"), "proxy:sites", siteList("app=A"))))
	s.expectFile("proxy", "P env store wiki app own", s.p1)
	s.expectFile("store", "S2", s.p1)

	entries := s.explain(installation(s.p1, "proxy"), "sites").Entries
	if len(entries) != 5 || entries[1] != (model.EntryOrigin{Entry: "store", From: s.p1.path()[1:] + "/settings/sites"}) {
		t.Errorf("the entries are %+v", entries)
	}

	s.do(request{"PUT", rolePath("wiki"), object{"name": "docs"}})
	s.expectFile("proxy", "P env wiki store app own", s.p1)

	s.expectWarning(setValue(rolePath("web"), "sites", siteList("start=B")), "the items of the environment")
	s.expectFile("proxy", "P start wiki store app own", s.p1)

	s.do(setPriority("docs", 1))
	s.expectFile("proxy", "P start store app wiki own", s.p1)

	final := object{"key": "sites", "value": siteList("only=F"), "schema": object{"final": true}}
	s.expectWarning(putSetting(org, final), `the organization sets "sites"`)
	s.expectFile("proxy", "P only", s.p1)
}

func TestAdditionStaysOneUntilARequestSaysOtherwise(t *testing.T) {
	s := withProxy(newShop(t))
	s.do(addSites(s.p2.path(), "a=1"))
	one := s.p2.path() + "/settings/sites"
	for name, r := range map[string]request{
		"single": {"PUT", one, object{"key": "sites", "value": siteList("single=1")}},
		"bulk":   setValue(s.p2.path(), "sites", siteList("bulk=1")),
		"action": action("name:p2", "set", object{"key": "sites", "value": siteList("action=1")}),
	} {
		s.do(r)
		s.expectFile("proxy", "P store "+name, s.p2)
	}

	s.do(addSites(s.p2.path(), "a=1"))
	s.expectWarning(request{"PUT", one, object{"add": false}},
		`Prod/p2 sets "sites", so it doesn't receive the items of role store`)
	s.expectFile("proxy", "P a", s.p2)
	if got := s.try(setValue(s.p2.path(), "sites", siteList())).header.Get(spec.HeaderWarning); got != "" {
		t.Errorf("the next edit warns again: %s", got)
	}
}

func TestAdditionsThatCannotBeCombinedAreRefused(t *testing.T) {
	s := withProxy(newShop(t))
	s.do(site(createRole("blog", "label.wiki:blog", "proxy"), addSites(rolePath("blog"), "store=B"), addSites(staging),
		setValue(rolePath("web"), "ports", []int{1}), setValue(rolePath("web"), "users", []int{1}),
		setTemplate("motd", "${(free![])?size}"), addValue(rolePath("wiki"), "free", []int{1})))
	s.write("POST", org+"/platforms/", object{"name": "cloud", "driver": object{"className": "x.CloudDriver"}})

	secret := object{"key": "k", "value": []string{"a"}, "add": true, "schema": object{"secret": true}}
	lists := putSetting(rolePath("base"), object{"key": "ports", "value": []int{2}}, object{"key": "users", "value": 2})
	for message, r := range map[string]request{
		"write !add [80]":                     addValue(org, "ports", 80),
		"it lacks name":                       addValue(prod, "sites", []object{{"text": reference("v")}}),
		"can't contain a secret":              putSetting(org, secret),
		"cannot read additions":               addValue(org+"/platforms/cloud", "zones", []int{1}),
		"leads to an addition":                linkSetting(org, "k", staging+"/settings/sites"),
		"pass --add=false":                    set(staging, "sites", "a"),
		"store and wiki add different items":  addSites(rolePath("wiki"), "store=W"),
		"Prod/p2 would have both: rename one": setWiki(s.p2, "blog"),
		"whose default isn't empty":           unset(org, "sites"),
		"but the organization sets a map":     setValue(org, "free", object{}),
		"sets it to a reference":              setValue(prod, "sites", reference("v")),
		"sets it to a host list":              putSetting(prod, object{"key": "sites", "hosts": "role:web"}),
		"write !add before both values":       lists,
		`They also disagree about "users"`:    lists,
	} {
		if got := s.try(r); got.isSuccess() || !strings.Contains(got.message(), message) {
			t.Errorf("got %d %.300s, want %q", got.status, got.body, message)
		}
	}

	s.do(site(set(org, "text", "T"), addValue(rolePath("base"), "sites", []object{{"name": "a", "text": reference("text")}})))
	s.expectConflict(unset(org, "text"), "still in use")
	if got := list[model.Host](s.cluster, prod+"/hosts/?q=setting.free:1"); len(got) != 0 {
		t.Errorf("%d hosts match a part of the value", len(got))
	}
}

func TestLinkFailsInsteadOfUsingItsDefaultOnceItsTargetIsComposed(t *testing.T) {
	for name, edit := range map[string]request{
		"addition":           addValue(staging, "ports", []int{2}),
		"reference":          setValue(staging, "ports", []any{reference("v")}),
		"role with addition": setTier(&machine{env: "Staging", name: "s1"}, "other"),
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			target := strings.TrimPrefix(s.s1.path(), "/") + "/settings/ports"
			s.do(site(setValue(org, "ports", []int{1}), createRole("other", "tier=other"),
				addValue(rolePath("other"), "ports", []int{3})))
			s.do(putSetting(s.p1.path(), object{"key": "linked", "link": target, "value": []int{}}))
			s.do(setTemplate("motd", "M<#list linked![] as port> ${port}</#list>"))
			s.expectFile("motd", "M 1", s.p1)

			got := s.outcomeAfter(edit)
			if got.State != model.OutcomeFailed || !strings.Contains(got.Reasons[0].Message, "replace the link") {
				t.Errorf("the outcome is %s: %v", got.State, got.Reasons)
			}

			s.expectFile("motd", "M 1", s.p1)
		})
	}
}

func TestAdditionsOfAHostShareALimit(t *testing.T) {
	s := newShop(t)
	owners := []string{org, staging, rolePath("base"), rolePath("web"), s.s1.path(), installation(s.s1, "motd")}
	for _, owner := range owners {
		s.start(addValue(owner, "big", []string{strings.Repeat("x", 220<<10)}))
	}

	s.expectConflict(setTemplate("motd", "${(big![])?size}"), "too large together")
}

func TestAdditionsArePromotedAndRevertedOneByOne(t *testing.T) {
	s := newStagedProxyShop(t)
	first := s.do(addSites(rolePath("wiki"), "wiki=W1", "docs=D"))
	s.do(addSites(rolePath("store"), "store=S1", "cart=C"))
	s.expectFile("proxy", "P store cart wiki docs", s.s1)
	s.expectUntouched(s.prodHosts()...)

	s.do(control(first, "revert"))
	s.expectFile("proxy", "P store cart wiki", s.s1)
	s.do(promote(prod))
	s.expectFile("proxy", "P store cart wiki", s.p1)
	s.expectNever("docs", s.p1)
}

func TestAdditionIsCheckedAgainstTheVersionsThatHostsStillHave(t *testing.T) {
	s := newStagedProxyShop(t)
	rename := s.hold(addSites(rolePath("wiki"), "docs=W1"))
	takeName := addSites(rolePath("store"), "wiki=S1")
	s.expectConflict(takeName, "until the open rollouts have reached it")

	s.do(control(rename, "resume"))
	s.do(takeName)
	s.expectConflict(hotfix("Prod", takeName), `different items named "wiki"`)
	s.expectConflict(hotfix("Prod", setValue(org, "sites", reference("v"))), "sets it to a reference")
	s.do(promote(prod))
	s.expectFile("proxy", "P wiki docs", s.p1)
}

func TestAdditionWithoutAValueRemovesNothing(t *testing.T) {
	s := withProxy(newShop(t))
	s.do(set(prod, "only_prod", "P"))
	s.expectProblem(addValue(rolePath("wiki"), "sites", []object{{"name": "docs", "text": reference("only_prod")}}),
		s.s1, `refers to "only_prod"`)
	s.expectFile("docs", "P", s.p1)
	s.expectFile("wiki", "W1", s.s1)
	s.expectFile("proxy", "P store wiki", s.s1)
}

func TestConflictThatACancelLeavesBehindRemovesNothing(t *testing.T) {
	s := withProxy(newShop(t))
	s.do(setWiki(s.s1, "no"))
	s.do(site(setValue(rolePath("wiki"), "sites", siteList("wiki=W1"))))
	rename := s.pauseAfter(s.p1, site(setValue(rolePath("wiki"), "sites", siteList("docs=W1")), set(org, "v", "v2")))
	s.do(addSites(rolePath("store"), "wiki=S2"))
	s.do(control(rename, "cancel"))

	s.expectProblem(apply(set(org, "w", "w2")), s.p1, `different items named "wiki"`)
	s.expectFile("proxy", "P docs wiki", s.p1)
	s.expectFile("docs", "W1", s.p1)

	s.do(apply(addSites(rolePath("store"), "store=S3")))
	s.expectFile("proxy", "P wiki store", s.p1)
}

func TestRoleThatAHostLosesThroughAFactKeepsItsEntries(t *testing.T) {
	s := withProxy(newShop(t))
	s.report(s.p2, object{"cpus": 2})
	s.do(site(createRole("small", "fact.cpus:2"), addValue(rolePath("small"), "admins", []string{"ann"}),
		setTemplate("motd", "M<#list admins![] as name> ${name}</#list>")))
	s.expectFile("motd", "M ann", s.p2)

	s.report(s.p2, object{"cpus": 4})
	s.do(createRole("unrelated", "*", "motd"))
	s.expectFile("motd", "M ann", s.p2)

	s.do(setWiki(s.p2, "no"))
	s.expectFile("motd", "M", s.p2)
}

func TestFailedAdditionDoesNotReachHostsWithOtherRoles(t *testing.T) {
	for name, spare := range map[string]func(*machine) request{
		"whole value": func(m *machine) request { return setValue(m.path(), "sites", siteList("store=S1")) },
		"one entry":   func(m *machine) request { return addSites(m.path(), "store=S1") },
	} {
		t.Run("rollout, "+name, func(t *testing.T) {
			s := withProxy(newShop(t))
			s.do(setWiki(s.s1, "no"))
			id := s.do(apply(addSites(rolePath("store"), "store="+bad)).with("canary=p1"))
			s.do(apply(spare(s.p1)))
			s.expectNever(bad, s.p2, s.p3, s.s1)
			s.expectStopped(id, "(application proxy: setting sites)")

			s.do(apply(addSites(rolePath("store"), "store=S2")))
			s.expectFile("store", "S2", s.p2, s.p3, s.s1)
		})

		t.Run("promotion, "+name, func(t *testing.T) {
			s := newStagedProxyShop(t)
			s.do(apply(spare(s.addHost("Staging", "s2", "web"))))
			s.do(apply(addSites(rolePath("store"), "store="+bad, "cart=C")))
			s.do(apply(spare(s.s1)))
			s.expectConflict(promote(prod), "has failed on Staging/s1")

			s.do(apply(addSites(rolePath("store"), "store=S2")))
			s.do(promote(prod))
			s.expectFile("store", "S2", s.prodHosts()...)
		})
	}
}

func TestAdditionConfirmsNoGuessOfASecret(t *testing.T) {
	s := newShop(t)
	s.do(site(setSecret(prod, "token", apiToken), addValue(prod, "tokens", []any{reference("token")}),
		putSetting(prod, object{"key": "vault", "value": []string{apiToken}, "schema": object{"secret": true}}),
		setTemplate("web", `${(tokens![])?join(" ")}`), setTemplate("motd", `<#list vault![] as v>${v}</#list>`)))
	s.expectFile("web", apiToken, s.p1)
	s.join("dana", model.GroupAuthors, org)

	wrong := strings.Repeat("x", len(apiToken))
	for key, status := range map[string]int{"tokens": http.StatusOK, "vault": http.StatusConflict} {
		planOf := func(guess string) string {
			defer s.as("dana")()
			got := s.try(addValue(rolePath("web"), key, []string{guess}).with("dry_run=true"))
			doc, _ := model.Decode[model.Plan]([]byte(got.body)) // a refusal has no plan
			if got.status != status || (got.isSuccess() && doc.Count == 0) {
				t.Fatalf("%s: got %d %s", key, got.status, got.body)
			}

			doc.ID = "" // it depends on the request
			return strings.ReplaceAll(string(model.ToJSON(doc)), guess, "GUESS")
		}

		if a, b := planOf(apiToken), planOf(wrong); a != b {
			t.Errorf("%s: the right guess yields\n%s\nand a wrong one\n%s", key, a, b)
		}
	}

	s.do(addValue(rolePath("web"), "tokens", []string{"public"}))
	s.expectFile("web", apiToken+" public", s.p1)
	for _, path := range []string{"/settings/tokens/explain", "/applications/web/origin-settings/tokens", "/changes/"} {
		s.expectHidden("dana", request{"GET", s.p1.path() + path, nil}, apiToken)
	}
}

func TestWithheldSecretInAnAdditionFailsTheApplication(t *testing.T) {
	s := newStagedProxyShop(t)
	s.do(setSecret(org, "stripe_key", stripeKey))
	s.addDana()
	s.doAs("dana", addValue(rolePath("store"), "sites", []object{{"name": "store", "text": reference("stripe_key")}}))
	s.expectFailureForSharing(s.s1)
	s.expectNever(stripeKey, s.s1)
	s.expectFile("store", "S1", s.s1)
}

func TestHostsWithEqualAdditionsShareAManifest(t *testing.T) {
	s := withProxy(newShop(t))
	hosts := []*machine{s.p1, s.s1}
	count := 5
	if testenv.Long(t) > 0 {
		count = 1000
	}

	for len(hosts) < count {
		hosts = append(hosts, s.enroll("Prod", fmt.Sprint("h", len(hosts)), model.Labels{"tier": "web", "wiki": "yes"}))
	}

	appID := get[struct{ UUID string }](s.cluster, org+"/applications/proxy").UUID
	manifestOf := func(m *machine) string {
		target, _ := plan.TargetOf(s.db.Local(), m.hostID)
		return target[slices.IndexFunc(target, func(entry plan.TargetEntry) bool { return entry.AppID == appID })].Manifest
	}

	for _, m := range hosts {
		if manifestOf(m) != manifestOf(s.p1) || manifestOf(m) == manifestOf(s.p2) {
			t.Fatalf("%s doesn't share its manifest with just the hosts that have its roles", m.name)
		}
	}
}
