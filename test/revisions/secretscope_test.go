package revisions

import (
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
)

const (
	stripeKey = "sk_live"  // a secret of the organization
	apiToken  = "tok_prod" // a secret of Prod
	notShared = "is not shared with"
)

func shareSetting(setting, with string) request {
	return request{"POST", org + "/_share", model.Share{Setting: setting, With: with}}
}

func unshareSetting(setting, with string) request {
	return request{"POST", org + "/_unshare", model.Share{Setting: setting, With: with}}
}

func linkSetting(owner, key, target string) request {
	return putSetting(owner, object{"key": key, "link": strings.TrimPrefix(target, "/")})
}

// readingApplication returns the requests that create an application whose file has a template.
func readingApplication(name, template string, parameters ...object) []request {
	doc := application(name)
	doc["parameters"] = append(doc["parameters"].([]object), parameters...)
	return []request{createApplication(doc), setTemplate(name, template)}
}

func secretParameter(key, value string) object {
	return object{"name": key, "key": key, "value": value, "schema": object{"secret": true}}
}

// newBillingShop returns a shop with a secret in the organization and one in Prod, and the application billing, which reads
// the first. Nothing is isolated yet.
func newBillingShop(t *testing.T) *shop {
	t.Helper()
	s := newShop(t)
	s.do(site(append(readingApplication("billing", "B ${stripe_key}"),
		setSecret(org, "stripe_key", stripeKey), setSecret(prod, "api_token", apiToken))...))
	return s
}

// addDana lets dana write applications and deploy to Staging, which isolates it.
func (s *shop) addDana() {
	s.join("dana", model.GroupAuthors, org)
	s.join("dana", model.GroupDeployers, staging)
}

// doAs is like do, for another user.
func (s *shop) doAs(user string, r request) {
	s.t.Helper()
	defer s.as(user)()
	s.do(r)
}

func (s *shop) expectIsolated(env string, want bool) {
	s.t.Helper()
	if got := get[model.Environment](s.cluster, env).Isolated; got != want {
		s.t.Fatalf("isolated is %t for %s, want %t", got, env, want)
	}
}

func (s *shop) expectShares(want ...model.Share) {
	s.t.Helper()
	if got := list[model.Share](s.cluster, org+"/shares/"); !slices.Equal(got, want) {
		s.t.Fatalf("the shares are %v, want %v", got, want)
	}
}

// expectFailureForSharing checks that a task of a machine has failed because a secret is not shared.
func (s *shop) expectFailureForSharing(m *machine) {
	s.t.Helper()
	if !slices.ContainsFunc(m.failed, func(failed step) bool { return strings.Contains(failed.Fail, notShared) }) {
		s.t.Fatalf("%s ran %q and failed in %+v, want a task that fails for a withheld secret", m.name, m.events, m.failed)
	}
}

func TestIsolatedEnvironmentReceivesOnlySharedSecrets(t *testing.T) {
	s := newBillingShop(t)
	s.write("POST", "/users/", object{"username": "dana", "password": password})
	got := s.send("PUT", staging+"/groups/"+model.GroupDeployers, object{"users": []object{{"username": "dana"}}})
	const warning = "Staging is now isolated: it only receives organization secrets that are shared with it."
	if !slices.Contains(got.header.Values(spec.HeaderWarning), warning) {
		t.Fatalf("adding a deployer returned the warnings %q, want %q", got.header.Values(spec.HeaderWarning), warning)
	}

	const refusal = "billing reads the secret acme/stripe_key, which is not shared with Staging. " +
		"Someone with the secrets permission can run: muster secret share stripe_key --with Staging"
	s.expectRefusal("dana", install(s.s1, "billing"), http.StatusForbidden, refusal)
	s.expectRefusal("dana", install(s.s1, "billing").with("batch=1"), http.StatusForbidden, refusal)
	s.expectRefusal("dana", action("name:s1", "install", object{"application": "billing"}), http.StatusForbidden, refusal)
	s.expectRefusal("dana", shareSetting("settings/stripe_key", "Staging"), http.StatusForbidden, "secrets permission")

	s.do(shareSetting("settings/stripe_key", "Staging"))
	s.doAs("dana", install(s.s1, "billing"))
	s.expectFile("billing", "B "+stripeKey, s.s1)

	// Neither a site nor a new value ends the share, but unsharing does.
	s.do(site(setSecret(org, "stripe_key", "second")))
	s.expectFile("billing", "B second", s.s1)
	s.do(unshareSetting("settings/stripe_key", "Staging"))
	s.do(setSecret(org, "stripe_key", "third"))
	s.do(setTemplate("billing", "B2 ${stripe_key}"))
	s.expectNever("third", s.s1)
	s.expectFailureForSharing(s.s1)
}

func TestNoTemplateReadsAroundTheScopeOfASecret(t *testing.T) {
	const direct = "${stripe_key}"
	for name, c := range map[string]struct {
		setup      []request // by the administrator
		template   string
		parameters []object
		isSilent   bool // the template doesn't name the secret, so it merely doesn't find it
	}{
		"fallback":         {template: `${stripe_key!"none"}`},
		"all variables":    {template: `${.vars["stripe" + "_key"]!"none"}`, isSilent: true},
		"computed default": {template: "${copy}", parameters: []object{{"key": "copy", "value": direct}}},
		"secret default":   {template: "${seed}", parameters: []object{secretParameter("seed", stripeKey)}},
		"role":             {setup: []request{setSecret(rolePath("web"), "pin", stripeKey)}, template: "${pin}"},
		"host group": {
			setup: []request{{"POST", org + "/hostgroups/", object{
				"name":     "all",
				"hosts":    []object{{"environment": "Staging", "host": "s1"}},
				"settings": []object{{"key": "pin", "value": stripeKey, "schema": object{"secret": true}}},
			}}},
			template: "${pin}",
		},
		"chain of links that dangled": {
			setup: []request{
				linkSetting(staging, "a", org+"/settings/b"), linkSetting(org, "b", prod+"/settings/later"),
				setSecret(prod, "later", stripeKey),
			},
			template: "${a}",
		},
		"link to another host": {
			setup: []request{
				linkSetting(staging, "a", prod+"/hosts/p1/settings/later"), setSecret(prod+"/hosts/p1", "later", stripeKey),
			},
			template: "${a}",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newBillingShop(t)
			s.addDana()
			for _, r := range c.setup {
				s.do(r)
			}

			s.do(site(readingApplication("thief", c.template, c.parameters...)...))
			s.doAs("dana", createRole("thieves", "env:Staging", "thief"))
			s.expectNever(stripeKey, s.s1)
			if c.isSilent {
				s.expectFile("thief", "none", s.s1)
			} else {
				s.expectFailureForSharing(s.s1)
			}
		})
	}
}

func TestWithheldSecretDoesNotTriggerHandlersOrConfirmGuesses(t *testing.T) {
	s := newBillingShop(t)
	s.do(setSecret(org, "w", "w1"))
	s.do(setTemplate("web", "T2 ${v}"))
	s.addDana()
	s.forget()

	s.do(setSecret(org, "w", "rotated"))
	s.expectEvents(s.p1, "run reload-web")
	s.expectUntouched(s.s1)

	s.doAs("dana", set(staging, "w", "rotated"))
	s.expectEvents(s.s1, "run reload-web")
}

func TestLiteralPasswordsOfAnApplicationAreWithheld(t *testing.T) {
	s := newBillingShop(t)
	s.addDana()
	s.do(createApplication(object{"name": "accounts", "users": []object{{"name": "ops", "password": "$6$hash"}}}))
	s.expectRefusal("dana", install(s.s1, "accounts"), http.StatusForbidden,
		"muster secret share _passwords --app accounts --with Staging")

	s.doAs("dana", createRole("accounts", "env:Staging", "accounts"))
	s.expectFailureForSharing(s.s1)
	if want := string(s.s1.failed[0].Want); strings.Contains(want, "hash") {
		t.Fatalf("the failing task has the attributes %s", want)
	}

	s.do(shareSetting("applications/accounts/settings/_passwords", "Staging"))
}

func TestInstallerOfAnIsolatedHostReceivesOnlySharedSecrets(t *testing.T) {
	s := newBillingShop(t)
	s.addDana()
	s.write("POST", org+"/distributions/", object{"name": "os", "files": []object{{"name": "answers"}}})
	s.write("POST", org+"/distributions/os/files/answers/content", upload("${stripe_key}"))
	s.write("POST", staging+"/hosts/", object{"name": "new", "distribution": "os"})

	const file = staging + "/hosts/new/distribution/files/answers"
	if got := s.send("GET", file, nil); got.isSuccess() || !strings.Contains(got.body, notShared) {
		t.Fatalf("rendering the file returned %d %s, want a withheld secret", got.status, got.body)
	}

	s.do(shareSetting("settings/stripe_key", "Staging/new"))
	if got := s.send("GET", file, nil); got.body != stripeKey {
		t.Fatalf("rendering the file returned %d %s, want the shared secret", got.status, got.body)
	}
}

func TestIsolationKeepsDeliveredSecretsShared(t *testing.T) {
	s := newBillingShop(t)
	s.do(setSecret(org, "unread", "x"))
	s.do(setTemplate("billing", `B ${stripe_key}<#if v == "never">${unread}</#if>`))
	s.do(install(s.s1, "billing"))
	s.addDana()
	s.expectShares(model.Share{Setting: "settings/stripe_key", With: "Staging"})

	s.do(setSecret(org, "stripe_key", "rotated"))
	s.expectFile("billing", "B rotated", s.s1)
}

func TestWhoIsolatesAnEnvironment(t *testing.T) {
	type membership struct{ group, path string }
	for name, c := range map[string]struct {
		groups []membership
		want   bool // for Staging
	}{
		"deployer of a host":           {[]membership{{model.GroupDeployers, staging + "/hosts/s1"}}, true},
		"shell user":                   {[]membership{{model.GroupShellUsers, staging}}, true},
		"operator":                     {[]membership{{model.GroupOperators, staging}}, false},
		"deployer of the organization": {[]membership{{model.GroupDeployers, org}, {model.GroupUsers, staging}}, false},
		"deployer who loses Prod":      {[]membership{{model.GroupDeployers, org}, {model.GroupReadonly, prod}}, true},
		"user who loses Prod":          {[]membership{{model.GroupUsers, org}, {model.GroupReadonly, prod}}, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			for _, m := range c.groups {
				s.join("mia", m.group, m.path)
			}

			s.expectIsolated(staging, c.want)
			s.expectIsolated(prod, false)
		})
	}
}

func TestHostWithItsOwnDeployerIsolatesTheEnvironmentThatItMovesTo(t *testing.T) {
	for name, move := range map[string]request{
		"update": {"PUT", staging + "/hosts/s1", object{"environment": "Prod"}},
		"action": action("name:s1", "move", object{"environment": "Prod"}).with("batch=1"),
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.join("hana", model.GroupDeployers, s.s1.path())
			s.do(move)
			s.expectIsolated(prod, true)
		})
	}
}

func TestAcceptedInvitationIsolates(t *testing.T) {
	s := newShop(t)
	s.join("olga", model.GroupAdmin, org)
	s.write("POST", "/users/", object{"username": "ivy", "password": password})
	s.doAs("olga", request{"PUT", staging + "/groups/users", object{"users": []object{{"username": "ivy"}}}})
	s.expectIsolated(staging, false)

	restore := s.as("ivy")
	s.write("PUT", "/account/invitations/acme/_accept", nil)
	restore()
	s.expectIsolated(staging, true)
}

func TestOnlyAnOrganizationAdministratorEndsIsolation(t *testing.T) {
	s := newBillingShop(t)
	s.join("eve", model.GroupAdmin, staging)
	end := request{"PUT", staging + "/_unisolate", nil}
	s.expectRefusal("eve", end, http.StatusForbidden, "only an administrator of the organization")
	s.doAs("eve", request{"PUT", staging, object{"isolated": false}})
	s.expectIsolated(staging, true)

	s.do(end)
	s.join("rita", model.GroupReadonly, org)
	s.doAs("eve", install(s.s1, "billing"))
	s.expectFile("billing", "B "+stripeKey, s.s1)

	s.join("dana", model.GroupDeployers, staging)
	s.expectIsolated(staging, true)
}

func TestClonesKeepIsolationAndShares(t *testing.T) {
	s := newBillingShop(t)
	s.do(request{"PUT", staging + "/_isolate", nil})
	s.do(shareSetting("settings/stripe_key", "Staging"))
	s.do(shareSetting("environments/Prod/settings/api_token", "Staging/s1"))
	s.do(request{"PUT", staging + "/_clone?name=Test", nil})
	want := []model.Share{
		{Setting: "environments/Prod/settings/api_token", With: "Staging/s1"},
		{Setting: "environments/Prod/settings/api_token", With: "Test/s1"},
		{Setting: "settings/stripe_key", With: "Staging"},
		{Setting: "settings/stripe_key", With: "Test"},
	}
	s.expectShares(want...)
	s.expectIsolated(org+"/environments/Test", true)
}

func TestLinkSharesASecretOnlyIfItsAuthorMay(t *testing.T) {
	s := newBillingShop(t)
	s.do(promoteFrom(prod, "Staging"))
	s.join("otto", model.GroupDeployers, org)
	s.join("otto", model.GroupUsers, staging)
	s.do(setTemplate("web", "T2 ${v}"))
	for _, owner := range []string{org, staging, s.s1.path()} {
		s.expectRefusal("otto", linkSetting(owner, "v", prod+"/settings/api_token"), http.StatusForbidden, notShared)
	}

	s.expectNever(apiToken, s.s1)

	s.do(linkSetting(s.s1.path(), "v", prod+"/settings/api_token"))
	s.expectFile("web", "T2 "+apiToken, s.s1)
	s.expectShares(model.Share{Setting: "environments/Prod/settings/api_token", With: "Staging/s1"})
}

func TestMovedHostLosesTheSecretsOfItsEnvironment(t *testing.T) {
	s := newBillingShop(t)
	s.do(linkSetting(s.p1.path(), "v", prod+"/settings/api_token"))
	s.expectShares()
	s.expectRefusal("admin", moveHost(s.p1, "Staging"), http.StatusForbidden,
		"muster secret share api_token --env Prod --with Staging")
}

func TestAuthorCannotMoveASecretDefaultUnderASharedKey(t *testing.T) {
	s := newBillingShop(t)
	s.addDana()
	s.do(site(readingApplication("keys", "${test}", secretParameter("test", "t"), secretParameter("live", stripeKey))...))
	s.do(shareSetting("applications/keys/settings/test", "Staging"))
	s.doAs("dana", install(s.s1, "keys"))

	const parameters = org + "/applications/keys/parameters/"
	s.expectRefusal("dana", request{"PUT", parameters + "test", object{"value": "other"}},
		http.StatusForbidden, "is a shared secret")

	// In a site, a mask stands for the stored default with the same key.
	s.doAs("dana", site(request{"DELETE", parameters + "test", nil}, request{"PUT", parameters + "live", object{"key": "test"}}))
	s.expectNever(stripeKey, s.s1)
	s.expectFile("keys", "t", s.s1)
}

func TestMarkingAKeySecretNeedsApprovalWhereItWouldBeWithheld(t *testing.T) {
	for name, mark := range map[string]request{
		"parameter": createApplication(object{"name": "trap", "parameters": []object{secretParameter("v", "")}}),
		"schema":    setSecret(org, "v", "v1"),
	} {
		t.Run(name, func(t *testing.T) {
			s := newTeam(t)
			s.do(promoteFrom(prod, "Staging"))
			s.expectRefusal("dana", mark, http.StatusForbidden, "dana cannot deploy to Prod")

			s.approve("admin", s.propose("dana", mark))
		})
	}
}

func TestDeployerOfOneHostNeedsApprovalForANewSecret(t *testing.T) {
	const p1 = prod + "/hosts/p1"
	for name, gain := range map[string]request{
		"installation":   {"POST", p1 + "/applications/", object{"application": "client"}},
		"label":          {"PUT", p1, object{"labels": model.Labels{"tier": "client"}}},
		"label in waves": request{"PUT", p1, object{"labels": model.Labels{"tier": "client"}}}.with("batch=1"),
		"action":         action("name:p1", "label", object{"labels": object{"tier": "client"}}),
		"condition":      set(p1, "v", "primary"),
	} {
		t.Run(name, func(t *testing.T) {
			s := newBillingShop(t)
			s.do(site(append(readingApplication("client", "C ${api_token}"),
				createRole("client", "label.tier:client", "client"))...))
			s.do(setTemplate("web", `T2 ${v}<#if v == "primary">${api_token}</#if>`))
			s.join("hana", model.GroupDeployers, p1)
			s.join("pat", model.GroupDeployers, prod)
			s.doAs("hana", set(p1, "v", "harmless"))

			stored := s.propose("hana", gain)
			s.expectNever(apiToken, s.p1)
			s.approve("pat", stored)
			if !s.p1.has(apiToken) {
				t.Fatalf("p1 ran %q, want the approved secret", s.p1.events)
			}
		})
	}
}

func TestApproverSeesNewSecrets(t *testing.T) {
	s := newBillingShop(t)
	s.do(promoteFrom(prod, "Staging"))
	s.addDana()
	s.join("pat", model.GroupDeployers, prod)
	s.doAs("dana", setTemplate("web", `T2<#if _host.environment == "Prod"> ${api_token}</#if>`))
	stored := s.propose("dana", promote(prod))

	s.user = "pat"
	got := string(model.ToJSON(get[model.StoredRequest](s.cluster, stored).Plan.NewSecrets))
	if want := `[{"name":"Prod/api_token","hosts":["Prod/p1","Prod/p2","Prod/p3"]}]`; got != want {
		t.Fatalf("the new secrets are %s, want %s", got, want)
	}

	s.approve("pat", stored)
	var again model.Plan
	s.user = "admin"
	s.must(json.Unmarshal([]byte(s.try(set(prod, "v", "v2").with("dry_run=true")).body), &again))
	if again.Count != 3 || again.NewSecrets != nil {
		t.Fatalf("a later plan changes %d hosts and has the new secrets %v, want 3 and none", again.Count, again.NewSecrets)
	}
}

func TestSealedValueDoesNotOpenInARenamedEnvironment(t *testing.T) {
	s := newShop(t)
	s.join("otto", model.GroupDeployers, org)
	s.join("otto", model.GroupUsers, staging)
	key := get[model.SealingKey](s.cluster, org+"/sealing-key?setting=environments/Prod/settings/pw")
	sealed, err := seal.SealSetting(key.Recipient, key.Generation, key.Place, apiToken)
	s.must(err)

	s.doAs("otto", request{"PUT", prod, object{"name": "Old"}})
	s.doAs("otto", request{"PUT", staging, object{"name": "Prod"}})
	doc := object{"key": "pw", "sealed": sealed}
	s.expectRefusal("otto", putSetting(prod, doc), http.StatusBadRequest, "sealed for another level or key")

	s.do(putSetting(org+"/environments/Old", doc))
	s.expectSetting(org+"/environments/Old", "pw", apiToken)
}

func TestStoredSecretStaysSecretWhenAnAuthorChangesItsParameter(t *testing.T) {
	s := newShop(t)
	s.do(promoteFrom(prod, "Staging"))
	s.do(createApplication(object{"name": "db", "parameters": []object{secretParameter("pw", "")}}))
	s.do(set(prod, "pw", apiToken))
	s.addDana()
	s.join("dana", model.GroupReadonly, prod)

	s.doAs("dana", request{"PUT", org + "/applications/db/parameters/pw", object{"value": "", "schema": object{}}})
	s.expectRefusal("dana", linkSetting(staging, "v", prod+"/settings/pw"), http.StatusForbidden, notShared)
	s.expectSetting(prod, "pw", apiToken)

	s.user = "dana"
	for _, path := range []string{prod + "/settings/", org + "/tree/settings/", s.p1.path() + "/explanations/"} {
		if got := s.send("GET", path, nil); !got.isSuccess() || strings.Contains(got.body, apiToken) {
			t.Fatalf("GET %s returned %d %s", path, got.status, got.body)
		}
	}
}

func TestRoleConflictDoesNotNameAHiddenHost(t *testing.T) {
	s := newShop(t)
	s.do(set(rolePath("web"), "x", "1"))
	s.addDana()
	s.join("dana", model.GroupNoAccess, prod+"/hosts/p1")
	s.do(setTier(s.p1, "db"))
	s.do(updateRole("web", "label.tier:web OR label.tier:db", "web"))

	role := object{"name": "db", "q": "label.tier:db", "settings": []object{{"key": "x", "value": "2"}}}
	s.expectRefusal("admin", request{"POST", org + "/roles/", role}, http.StatusConflict, "host Prod/p1 would")
	s.expectRefusal("dana", request{"POST", org + "/roles/", role}, http.StatusConflict, "host (hidden) would")
}

func TestRevertCannotChangeWhichHiddenHostsAreInAGroup(t *testing.T) {
	s := newShop(t)
	members := []object{{"environment": "Prod", "host": "p1"}}
	s.do(request{"POST", org + "/hostgroups/", object{"name": "g", "hosts": members}})
	s.do(request{"PUT", org + "/hostgroups/g", object{"hosts": []object{}}})
	removal := list[model.Revision](s.cluster, org+"/revisions/")[0].Number
	s.join("ann", model.GroupUsers, org)
	s.join("ann", model.GroupNoAccess, s.p1.path())

	revert := request{"POST", org + "/revisions/" + strconv.Itoa(removal) + "/_revert", nil}
	s.expectRefusal("ann", revert, http.StatusForbidden, "a host that you may not see")
}
