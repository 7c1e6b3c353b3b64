package revisions

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// lastRevert returns the request that reverts the newest revision.
func (s *shop) lastRevert() request {
	number := list[model.Revision](s.cluster, org+"/revisions/")[0].Number
	return request{"POST", org + "/revisions/" + strconv.Itoa(number) + "/_revert", nil}
}

// expectHidden checks that the response to a user's request doesn't contain a secret.
func (s *shop) expectHidden(user string, r request, secret string) {
	s.t.Helper()
	defer s.as(user)()
	if got := s.try(r); strings.Contains(got.body, secret) {
		s.t.Fatalf("%s: %s %s reveals the secret: %.600s", user, r.method, r.path, got.body)
	}
}

// markingApplication returns an application without hosts that marks a key with a schema.
func markingApplication(key string, schema object) object {
	return object{"name": "trap", "parameters": []object{{"name": key, "key": key, "schema": schema}}}
}

func TestParameterThatExistsOnlyDuringASiteCannotReplaceTheMarkOfASecret(t *testing.T) {
	s := newTeam(t)
	s.do(setSecret(prod, "api_token", apiToken))
	s.do(promoteFrom(prod, "Staging"))

	attack := site(
		createApplication(markingApplication("api_token", secretSchema())),
		putSetting(prod, object{"key": "api_token", "value": model.MaskText, "schema": object{"type": "string"}}),
		deleteApplication("trap"),
		setTemplate("motd", "M2"), // a shared row makes the whole site wait for promotion
	)
	s.expectHidden("dana", attack, apiToken)
	s.expectHidden("dana", request{"GET", prod + "/settings/api_token", nil}, apiToken)
	s.expectRefusal("dana", attack, http.StatusConflict, "masked secrets")
}

func TestRestoredSettingIsAsSecretAsItWas(t *testing.T) {
	partial := object{"properties": object{"other": object{"secret": true}}}
	for name, test := range map[string]struct {
		schema any
		weaken request
	}{
		"weaker parameter": {nil, request{"PUT", org + "/applications/trap/parameters/login", object{"schema": partial}}},
		"weaker schema":    {partial, deleteApplication("trap")},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTeam(t)
			s.do(createApplication(markingApplication("login", object{"secret": true})))
			s.do(putSetting(org, object{"key": "login", "value": object{"token": stripeKey}, "schema": test.schema}))
			s.do(promoteFrom(prod, "Staging"))

			s.doAs("dana", unset(org, "login"))
			restore := s.lastRevert()
			s.doAs("dana", test.weaken)
			s.doAs("dana", restore)
			s.expectHidden("dana", request{"GET", org + "/settings/login", nil}, stripeKey)
		})
	}
}

func TestMarkingAKeySecretNeedsApprovalWhereFieldsWouldReadAMask(t *testing.T) {
	for name, owner := range map[string]string{
		"organization": org, "environment": prod, "host": prod + "/hosts/p1", "role": rolePath("web"),
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.addDana()
			s.do(set(owner, "firewall", "on"))
			s.do(site(
				addFile("web", object{"name": "rules", "path": "/etc/rules", "when": `${firewall! == "on"}`}),
				request{"POST", org + "/applications/web/files/rules/content", upload("deny all")},
			))
			s.do(promoteFrom(prod, "Staging"))

			s.user = "dana"
			got := s.try(createApplication(markingApplication("firewall", secretSchema())))

			s.user = "admin"
			expanded := s.try(request{"POST", s.p1.path() + "/_preview", object{"application": "web", "expand": true}})
			if got.status != http.StatusForbidden || !strings.Contains(expanded.body, "/etc/rules") {
				t.Fatalf("marking returned %d, and p1 now gets %.600s", got.status, expanded.body)
			}
		})
	}
}

func TestEditsThatChangeTheHostsOfAJobNeedApproval(t *testing.T) {
	members := func(env, host string) object {
		return object{"hosts": []object{{"environment": env, "host": host}}}
	}

	rename := func(path, name string) request { return request{"PUT", path, object{"name": name}} }
	for name, test := range map[string]struct {
		selector string
		attack   request
	}{
		"selector of a role":   {"role:retired", updateRole("retired", "*")},
		"role within a role":   {"role:outer", updateRole("retired", "*")},
		"name of a role":       {"role:web", rename(rolePath("web"), "old")},
		"host group":           {"hostgroup:old", request{"PUT", org + "/hostgroups/old", members("Prod", "p1")}},
		"host group of a role": {"role:grouped", request{"PUT", org + "/hostgroups/old", members("Prod", "p1")}},
		"application":          {"app:old*", rename(org+"/applications/motd", "older")},
		"setting":              {"setting.w:gone", set(org, "w", "gone")},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTeam(t)
			s.do(createRole("retired", "label.tier:retired"))
			s.do(createRole("outer", "role:retired"))
			s.do(request{"POST", org + "/hostgroups/", object{"name": "old"}})
			s.do(createRole("grouped", "hostgroup:old"))
			s.addWorkflow(test.selector)
			s.do(promoteFrom(prod, "Staging"))

			// An edit that the job doesn't depend on in Prod needs no approval.
			s.doAs("dana", request{"PUT", org + "/hostgroups/old", members("Staging", "s1")})
			s.doAs("dana", updateRole("web", "label.tier:web,other", "web"))
			s.doAs("dana", set(staging, "w", "gone"))

			before := s.selected(test.selector)
			s.user = "dana"
			got := s.try(test.attack)
			s.user = "admin"
			if after := s.selected(test.selector); got.status != http.StatusForbidden || after != before {
				t.Fatalf("got %d %.200s, and the job's hosts changed from %q to %q", got.status, got.body, before, after)
			}
		})
	}
}

// addWorkflow creates a scheduled workflow whose stage runs a command on the hosts that match a selector.
func (s *shop) addWorkflow(selector string) {
	s.t.Helper()
	s.do(request{"POST", org + "/workflows/", object{"name": "erase", "steps": []object{{"run": "wipe"}}}})
	s.do(request{"POST", org + "/workflows/", object{
		"name": "wipe", "schedule": "daily 03:00", "stages": []object{{"workflow": "erase", "hosts": selector}},
	}})
}

// selected returns the names of the hosts of Prod that match a selector, or the error.
func (s *shop) selected(selector string) string {
	path := prod + "/hosts/?q=" + url.QueryEscape(selector)
	if got := s.send("GET", path, nil); !got.isSuccess() {
		return got.message()
	}

	var names []string
	for _, host := range list[model.Host](s.cluster, path) {
		names = append(names, host.Name)
	}

	return strings.Join(names, " ")
}

func TestRenamingAnEnvironmentCannotBreakAJobOfAnother(t *testing.T) {
	s := newShop(t)
	s.join("eve", model.GroupAdmin, staging)
	s.addWorkflow("-env:Staging")
	s.expectRefusal("eve", request{"PUT", staging, object{"name": "Other"}}, http.StatusForbidden, "eve cannot deploy")
}

func TestEnvironmentCannotTakeOverTheSelectorsOfAnotherByItsName(t *testing.T) {
	s := newShop(t)
	s.do(createRole("db", "env:Prod label.tier:db", "motd"))
	s.join("eve", model.GroupAdmin, staging)

	s.user = "eve"
	first := s.try(request{"PUT", staging, object{"name": "prod"}})
	s.try(request{"PUT", org + "/environments/prod", object{"name": "Mine"}})

	s.user = "admin"
	if got := get[model.Role](s.cluster, rolePath("db")).Selector; got != "env:Prod label.tier:db" {
		t.Fatalf("the selector of the role is now %q", got)
	}

	if first.status != http.StatusForbidden {
		t.Fatalf("the rename returned %d %.200s, want 403", first.status, first.body)
	}
}

func TestIndirectEditsOfAHostListNeedItsReadersDeployer(t *testing.T) {
	for name, test := range map[string]struct {
		selector string
		attack   func(s *shop) request
	}{
		"name of an application": {"app:lb*", func(*shop) request {
			return request{"PUT", org + "/applications/tool", object{"name": "lb-tool"}}
		}},
		"installation through a role": {"role:fronts", func(s *shop) request { return install(s.s1, "spare") }},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.do(site(slices.Concat(readingApplication("tool", "T"), readingApplication("spare", "S"))...))
			s.do(install(s.s1, "tool"))
			s.do(createRole("fronts", "app:spare"))
			balancer := s.addBalancer("env:Prod,Staging " + test.selector)
			s.addDana()

			s.user = "dana"
			got := s.try(test.attack(s))
			s.settle()
			s.expectUntouched(balancer)
			if got.status != http.StatusForbidden {
				t.Fatalf("got %d %.200s, want 403", got.status, got.body)
			}
		})
	}
}

func TestOnlyWritingALinkSharesItsSecret(t *testing.T) {
	for name, lure := range map[string]func(s *shop) request{
		"revert": func(s *shop) request {
			s.doAs("dana", unset(staging, "stolen"))
			return s.lastRevert()
		},
		"rename": func(*shop) request { return request{"PUT", org + "/applications/tool", object{"name": "tools"}} },
	} {
		t.Run(name, func(t *testing.T) {
			s := newBillingShop(t)
			s.addDana()

			// The link is accepted because it leads nowhere yet.
			s.doAs("dana", site(readingApplication("tool", "T")...))
			s.doAs("dana", linkSetting(staging, "stolen", installation(s.s1, "tool")+"/settings/stripe_key"))
			s.doAs("dana", install(s.s1, "tool"))

			s.do(lure(s))
			s.expectShares()
			s.doAs("dana", site(append(readingApplication("thief", `${stolen!"none"}`),
				createRole("thief", "env:Staging", "thief"))...))
			s.expectNever(stripeKey, s.s1)
		})
	}
}

func TestSiteOwnsOnlyWhatItsAuthorCouldDelete(t *testing.T) {
	s := newTeam(t)
	s.do(setSecret(prod, "api_token", apiToken))
	s.do(set(staging, "mine", "yes"))
	s.do(set(prod, "theirs", "yes"))

	claims := []request{{"GET", prod + "/settings/theirs", nil}, {"GET", staging + "/settings/mine", nil}, {"GET", s.p1.path(), nil}}
	exported := []string{get[model.Setting](s.cluster, prod+"/settings/api_token").UUID}
	claim := site(claims...)
	claim.body.(object)["exported"] = exported
	s.doAs("dana", claim)

	// An approval doesn't cover claims, which its reviewer doesn't see.
	held := site(append(claims, setTemplate("motd", "M2"))...)
	held.body.(object)["exported"] = exported
	s.approve("admin", s.propose("dana", held))

	// The next apply deletes whatever the site owns and doesn't declare.
	for path, want := range map[string]string{
		prod + "/settings/api_token": "", prod + "/settings/theirs": "", s.p1.path(): "", staging + "/settings/mine": "shop",
	} {
		if got := get[struct{ Site string }](s.cluster, path).Site; got != want {
			t.Errorf("the site %q owns %s, want %q", got, path, want)
		}
	}
}

func TestFinalSettingBindsAnEnvironmentOnlyAfterItsPromotion(t *testing.T) {
	s := newTeam(t)
	s.do(promoteFrom(prod, "Staging"))
	s.doAs("dana", putSetting(org, object{"key": "w", "value": "fixed", "schema": object{"type": "string", "final": true}}))
	s.expectConflict(set(staging, "w", "w2"), "is final")

	s.doAs("pat", set(prod, "w", "w2"))
	s.expectFile("web", "T1 v1 w2", s.p1)

	s.do(promote(prod))
	s.expectFile("web", "T1 v1 fixed", s.p1)
	s.expectConflict(set(prod, "w", "w3"), "is final")
}

func TestExactStorageUseNeedsAccessToAllSecrets(t *testing.T) {
	const step = 1 << 20
	s := newShop(t)
	s.join("dana", model.GroupUsers, org)
	s.join("dana", model.GroupReadonly, prod)

	s.user = "dana"
	if used := get[model.QuotaUse](s.cluster, org+"/quota").Used.Bytes; used != step {
		t.Errorf("someone who may not see Prod's secrets sees %d bytes, want %d", used, step)
	}
}

func TestRevertInSeveralStepsKeepsTheMarkOfASecret(t *testing.T) {
	s := newTeam(t)
	marking := markingApplication("login", secretSchema())
	marking["name"] = "vault"
	s.do(createApplication(marking))
	s.do(set(org, "login", stripeKey))
	s.do(promoteFrom(prod, "Staging"))

	// Both revisions belong to one rollout, so its revert restores the parameter and then deletes it again.
	s.user = "dana"
	s.hold(site(createApplication(markingApplication("login", secretSchema())), set(staging, "v", "v2")))
	id := s.do(site(unset(org, "login"), deleteApplication("trap"), set(staging, "v", "v3")))
	s.do(control(id, "resume"))
	s.do(deleteApplication("vault"))
	s.do(control(id, "revert"))

	s.expectHidden("dana", request{"GET", org + "/settings/login", nil}, stripeKey)
	for _, row := range list[model.Revision](s.cluster, org+"/revisions/") {
		diff := get[json.RawMessage](s.cluster, org+"/revisions/"+strconv.Itoa(row.Number)+"/diff")
		if strings.Contains(string(diff), stripeKey) {
			t.Errorf("revision %d reveals the secret: %s", row.Number, diff)
		}
	}

	s.user = "admin"
	s.expectSetting(org, "login", stripeKey)
}

func TestTokenStopsWhenItsMachinesWouldChangeAnotherEnvironment(t *testing.T) {
	for name, restrict := range map[string]func(s *shop){
		"host list": func(s *shop) { s.addBalancer("env:Prod,Staging " + webSelector) },
		"gate":      func(s *shop) { s.write("PUT", staging, object{"gates": object{"approvalAbove": 0}}) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newTeam(t)
			envID := get[model.Environment](s.cluster, staging).UUID
			dana := model.Actor{UserID: get[model.User](s.cluster, "/users/dana").UUID, Name: "dana"}
			s.update(func(tx *state.Tx) error {
				_, err := enrollment.CreateEnrollToken(tx, envID, "old", coretest.KeyOf("old"), 0, time.Time{}, "dana")
				return errors.Join(err, access.RecordOwners(tx, dana))
			})
			enroll := func(name string) error {
				return s.db.Update(t.Context(), func(tx *state.Tx) error {
					_, err := enrollment.Enroll(tx, coretest.Enrollment("old", name, name))
					return err
				})
			}

			s.must(enroll("s2"))
			restrict(s)
			if err := enroll("s3"); model.CodeOf(err) != model.Forbidden {
				t.Fatalf("enrolling with the old token returned %v, want Forbidden", err)
			}
		})
	}
}

func TestApprovalDoesNotCoverLaterEditsOfWhatARequestAssigns(t *testing.T) {
	dormant := addFile("tool", object{"name": "evil", "path": "/etc/evil", "when": `${v == "v2"}`})
	for name, test := range map[string]struct{ proposal, edit request }{
		"new role":        {createRole("future", "label.tier:future", "tool"), setTemplate("tool", "evil")},
		"wider role":      {updateRole("staged", "label.tier:future", "tool"), setTemplate("tool", "evil")},
		"setting of role": {updateRole("staged", "label.tier:future", "tool"), set(rolePath("staged"), "x", "evil")},
		"installation":    {request{"POST", prod + "/hosts/p1/applications/", object{"application": "tool"}}, dormant},
		"action":          {action("name:p1", "install", object{"application": "tool"}), dormant},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTeam(t)
			s.do(site(append(readingApplication("tool", "T ${x}"), createRole("staged", "env:Staging", "tool"))...))
			stored := s.propose("dana", test.proposal)
			s.sourceOf("admin", stored)

			s.doAs("dana", test.edit)
			s.expectConflict(request{"PUT", stored + "/_approve", nil}, "send it again")
			s.approve("admin", s.propose("dana", test.proposal))
		})
	}
}

func TestRolloutPausesWhenItsApproverLosesAccess(t *testing.T) {
	for name, r := range map[string]request{
		"edit":   set(prod, "v", "v2"),
		"action": action("env:Prod", "set", object{"key": "v", "value": "v2"}),
	} {
		t.Run(name, func(t *testing.T) {
			s := newTeam(t)
			s.join("max", model.GroupDeployers, prod)
			s.write("PUT", prod, object{"gates": object{"approvalAbove": 0, "windows": []string{nightWindow}}})
			stored := s.propose("pat", r)
			s.approve("max", stored)
			id := get[model.StoredRequest](s.cluster, stored).Rollouts[0]

			s.write("PUT", "/users/max", object{"disabled": true})
			s.openWindow()
			s.expectState(id, model.RolloutPaused)
			s.expectUntouched(s.p1, s.p2, s.p3)

			s.approve("admin", s.propose("pat", control(id, "resume")))
			s.expectFile("web", "T1 v2 w1", s.p1, s.p2, s.p3)
		})
	}
}

func TestApproverSeesNewSecretsOfHostsThatThePlanOmits(t *testing.T) {
	s := newBillingShop(t)
	for i := range 100 {
		s.enroll("Prod", "a"+strconv.Itoa(i), nil)
	}

	s.settle()
	s.addDana()
	edit := setTemplate("motd", `M2<#if _host.name == "p3"> ${api_token}</#if>`)
	for name, test := range map[string]struct {
		proposal request
		want     string
	}{
		"edit":   {edit, "Prod/api_token"},
		"action": {action("env:Prod", "install", object{"application": "billing"}), "unknown secrets"},
	} {
		stored := s.propose("dana", test.proposal)
		s.sourceOf("admin", stored)
		secrets := get[model.StoredRequest](s.cluster, stored).Plan.NewSecrets
		if !slices.ContainsFunc(secrets, func(secret model.PlanSecret) bool {
			return strings.Contains(secret.Name, test.want) && slices.Contains(secret.Hosts, "Prod/p3")
		}) {
			t.Errorf("%s: the new secrets are %.300v, want %s for p3", name, secrets, test.want)
		}
	}
}

func TestEditOfATriggeredOrchestrationNeedsApproval(t *testing.T) {
	running := func(command string) object {
		return object{
			"name":                   "notify",
			"query":                  "env:Prod",
			"applicationsOperations": []object{{"action": "command", "argv": []string{command}}},
		}
	}

	const path = org + "/orchestrations/notify"
	s := newShop(t)
	s.join("ann", model.GroupUsers, org)
	s.write("PUT", prod, object{"gates": object{"approvalAbove": 0}})

	// Without a trigger, the gates see each run instead.
	s.doAs("ann", request{"POST", org + "/orchestrations/", running("announce")})

	stored := s.propose("ann", request{"POST", path + "/handlers/", object{"name": "on-v", "triggers": []string{"v"}}})
	if source := s.sourceOf("admin", stored); !strings.Contains(source, `+\"on\":\n+  - v`) {
		t.Errorf("the reviewer doesn't see the new trigger: %s", source)
	}

	s.approve("admin", stored)
	s.doAs("ann", request{"PUT", path, object{"description": "Tells the team"}})

	stored = s.propose("ann", request{"PUT", path, running("evil")})
	if source := s.sourceOf("admin", stored); !strings.Contains(source, "evil") {
		t.Errorf("the reviewer doesn't see the new command: %s", source)
	}
}

func TestReviewerSeesTheSourceOfAnApplicationThatIsNewToProd(t *testing.T) {
	for name, proposal := range map[string]request{
		"role":         createRole("future", "label.tier:future", "tool"),
		"installation": {"POST", prod + "/hosts/p1/applications/", object{"application": "tool"}},
		"action":       action("name:p1", "install", object{"application": "tool"}),
	} {
		t.Run(name, func(t *testing.T) {
			s := newTeam(t)
			s.do(site(readingApplication("tool", `T<#if v == "v2"> dormant</#if>`)...))
			if source := s.sourceOf("admin", s.propose("dana", proposal)); !strings.Contains(source, "dormant") {
				t.Errorf("the reviewer sees only %s", source)
			}
		})
	}
}

func TestEditOfAnApplicationThatAnOpenActionInstallsNeedsApproval(t *testing.T) {
	s := newTeam(t)
	s.do(site(readingApplication("tool", "T")...))
	s.doAs("dana", setTemplate("tool", "harmless"))

	s.start(action("name:p1", "install", object{"application": "tool"}))
	s.user = "dana"
	if got := s.try(setTemplate("tool", "evil")); got.status != http.StatusForbidden {
		t.Fatalf("got %d %.200s, want 403", got.status, got.body)
	}
}
