package revisions

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// join adds a user to a group of the organization, environment or host at a path, and creates the user if necessary.
func (c *cluster) join(user, group, path string) {
	c.t.Helper()
	defer c.as("admin")()
	if !c.send("GET", "/users/"+user, nil).isSuccess() {
		c.write("POST", "/users/", object{"username": user, "password": password})
	}

	path += "/groups/" + strings.ReplaceAll(group, " ", "%20")
	members := append(get[model.Group](c, path).Users, model.User{Username: user})
	c.write("PUT", path, object{"users": members})
}

// as makes a user send the following requests, and returns a function that switches back.
func (c *cluster) as(user string) (restore func()) {
	previous := c.user
	c.user = user
	return func() { c.user = previous }
}

// propose sends a request as a user, expects it to be held for approval, and returns the path of the stored request.
func (c *cluster) propose(user string, r request) string {
	c.t.Helper()
	defer c.as(user)()
	got := c.send(r.method, r.path, r.body, "Prefer", spec.PreferAsync)

	var stored model.StoredRequest
	if got.status != http.StatusAccepted || json.Unmarshal([]byte(got.body), &stored) != nil {
		c.fatalf("%s: %s %s: got %d %.300s, want a stored request", user, r.method, r.path, got.status, got.body)
	}

	c.settle()
	return org + "/requests/" + stored.ID
}

// approve approves the stored request at a path as a user, expects it to run, and lets the cluster settle.
func (c *cluster) approve(user, path string) {
	c.t.Helper()
	defer c.as(user)()
	c.write("PUT", path+"/_approve", nil)
	if stored := get[model.StoredRequest](c, path); stored.State != model.RequestDone {
		c.fatalf("the approved request is %s: %s", stored.State, stored.Error)
	}

	c.settle()
}

// expectRefusal checks that a user's request fails with a status and a message that contains a string.
func (c *cluster) expectRefusal(user string, r request, status int, message string) {
	c.t.Helper()
	defer c.as(user)()
	if got := c.try(r); got.status != status || !strings.Contains(got.message(), message) {
		c.fatalf("%s: %s %s: got %d %.300s, want %d with %q", user, r.method, r.path, got.status, got.body, status, message)
	}
}

// sourceOf returns the source of the stored request at a path, as a user sees it.
func (c *cluster) sourceOf(user, path string) string {
	c.t.Helper()
	defer c.as(user)()
	stored := get[model.StoredRequest](c, path)
	if stored.Source == nil {
		c.fatalf("the request has no source: %s", stored.PlanError)
	}

	return string(model.ToJSON(stored.Source))
}

// newTeam returns a shop in which dana writes applications and deploys to Staging, and pat deploys to Prod.
func newTeam(t *testing.T) *shop {
	t.Helper()
	s := newShop(t)
	s.join("dana", model.GroupAuthors, org)
	s.join("dana", model.GroupDeployers, staging)
	s.join("pat", model.GroupDeployers, prod)
	return s
}

func TestAuthorsPromotionWaitsForSomeoneWhoCanDeploy(t *testing.T) {
	s := newTeam(t)
	s.do(promoteFrom(prod, "Staging"))
	s.user = "dana"
	s.do(site(setTemplate("web", "T2 ${v} ${w}")))
	s.expectFile("web", "T2 v1 w1", s.s1)

	s.expectRefusal("dana", promote(prod), http.StatusForbidden, "dana cannot deploy to Prod")
	stored := s.propose("dana", promote(prod))
	s.expectRefusal("dana", request{"PUT", stored + "/_approve", nil}, http.StatusForbidden, "")
	s.expectUntouched(s.p1, s.p2, s.p3)

	if source := s.sourceOf("pat", stored); !strings.Contains(source, "+T2") || !strings.Contains(source, `["dana"]`) {
		t.Fatalf("the reviewer sees %s, want the new template and its author", source)
	}

	s.approve("pat", stored)
	s.expectFile("web", "T2 v1 w1", s.p1, s.p2, s.p3)
	s.expectInTimeline(s.p1, "approved by pat")
}

// expectInTimeline checks that the message of an entry in a host's timeline, followed by its result, contains text.
func (s *shop) expectInTimeline(m *machine, text string) {
	s.t.Helper()
	defer s.as("admin")()
	entries := list[spec.TimelineEntry](s.cluster, m.path()+"/timeline")
	if !slices.ContainsFunc(entries, func(e spec.TimelineEntry) bool { return strings.Contains(e.Message+"|"+e.Result, text) }) {
		s.t.Fatalf("the timeline of %s lacks %q: %+v", m.name, text, entries)
	}
}

func TestWholeApplyBecomesARequestWithoutPromotion(t *testing.T) {
	s := newTeam(t)
	stored := s.propose("dana", site(setTemplate("web", "T2 ${v} ${w}"), set(staging, "v", "v2")))
	s.expectUntouched(s.machines...)

	// Pat cannot make this change alone either.
	s.expectRefusal("pat", request{"PUT", stored + "/_approve", nil}, http.StatusNotFound, "")
	s.approve("admin", stored)
	s.expectFile("web", "T2 v2 w1", s.s1)
	s.expectFile("web", "T2 v1 w1", s.p1)
}

func TestApprovalOfAPromotionDoesNotCoverLaterEdits(t *testing.T) {
	s := newTeam(t)
	s.do(listHosts("label.go:yes"))
	s.do(promoteFrom(prod, "Staging"))
	s.user = "dana"
	s.do(setTemplate("web", "T2 ${v} ${w}"))
	stored := s.propose("dana", promote(prod))

	// This edit changes no plan today.
	s.do(addDormantFile())
	s.expectRefusal("pat", request{"PUT", stored + "/_approve", nil}, http.StatusConflict, "")
	s.expectUntouched(s.p1)
}

func TestAuthorOfAnEditApprovesItsPromotionOnlyForAnotherDeployer(t *testing.T) {
	s := newTeam(t)
	s.do(promoteFrom(prod, "Staging"))
	s.join("max", model.GroupDeployers, org)
	s.write("PUT", prod, object{"gates": object{"approvalAbove": 0}})
	s.user = "max"
	s.do(setTemplate("web", "T2 ${v} ${w}"))

	byAuthor := s.propose("dana", promote(prod))
	s.expectRefusal("max", request{"PUT", byAuthor + "/_approve", nil}, http.StatusForbidden, "you wrote")
	s.approve("max", s.propose("pat", promote(prod)))
	s.expectFile("web", "T2 v1 w1", s.p1)
}

func TestRemovingPromoteFromWeakensAGate(t *testing.T) {
	s := newTeam(t)
	s.do(promoteFrom(prod, "Staging"))
	s.expectRefusal("pat", promoteFrom(prod, ""), http.StatusForbidden, "only an administrator")

	s.write("PUT", prod, object{"gates": object{"approvalAbove": 100}})
	s.expectConflict(promoteFrom(prod, ""), "promoteFrom")
}

func TestEditsThatCanReachProdNeedItsDeployer(t *testing.T) {
	hostgroup := object{
		"name":     "override",
		"hosts":    []object{{"environment": "Prod", "host": "p1"}},
		"settings": []object{{"key": "v", "value": "evil"}},
	}

	final := object{"key": "v", "value": "evil", "schema": object{"type": "string", "final": true}}
	stagingHost := staging + "/hosts/s1"
	for name, attack := range map[string]request{
		"host group":            {"POST", org + "/hostgroups/", hostgroup},
		"final setting":         putSetting(org, final),
		"application":           setTemplate("web", "evil"),
		"dormant condition":     addFile("motd", object{"name": "evil", "path": "/etc/evil", "when": "${v == 'v2'}"}),
		"role for future hosts": createRole("future", "label.tier:future", "web"),
		"platform":              putSetting(org+"/platforms/cloud", object{"key": "image", "value": "evil"}),
		"target of a link":      set(stagingHost, "w", "evil"),
		"label in a host list":  {"PUT", stagingHost, object{"labels": object{"tier": "none"}}},
		"name in a host list":   {"PUT", stagingHost, object{"name": "evil"}},
		"listed environment":    {"PUT", staging, object{"name": "evil"}},
		"action on a selection": action("name:s1", "set", object{"key": "w", "value": "evil"}),
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			s.write("POST", org+"/platforms/", object{"name": "cloud", "driver": object{"className": "a.B"}})
			s.do(putSetting(prod, object{"key": "x", "link": "organizations/acme/environments/Staging/hosts/s1/settings/w"}))
			balancer := s.addBalancer("env:Prod,Staging " + webSelector)
			s.join("eve", model.GroupUsers, org)
			s.join("eve", model.GroupReadonly, prod)

			s.expectRefusal("eve", attack, http.StatusForbidden, "eve cannot deploy to Prod")
			s.propose("eve", attack)
			s.expectUntouched(s.p1, s.p2, s.p3, balancer)

			// An unrelated change by an administrator carries nothing of the attack along.
			s.do(set(prod, "v", "v2"))
			s.expectNever("evil", s.machines...)
			s.expectFile("lb", "L1 p1 p2 p3 s1", balancer)
		})
	}
}

func TestDeployerOfOneEnvironmentWorksThereWithoutApproval(t *testing.T) {
	s := newTeam(t)
	s.do(putSetting(prod, object{"key": "x", "link": "organizations/acme/environments/Prod/hosts/p1/settings/w"}))
	balancer := s.addBalancer(webSelector)

	s.user = "dana"
	s.do(set(staging, "w", "w2"))
	s.do(setTier(s.s1, "none"))
	s.do(request{"PUT", s.s1.path(), object{"name": "s2"}})
	s.do(createRole("staged", "env:Staging", "web"))
	s.expectFile("web", "T1 v1 w2", s.s1)
	s.expectUntouched(s.p1, balancer)
}

func TestReviewerSeesWhatThePlanHides(t *testing.T) {
	s := newTeam(t)
	s.do(setSecret(prod, "pw", "s3cret"))
	s.write("POST", org+"/platforms/", object{"name": "cloud", "driver": object{"className": "a.B"}})
	stored := s.propose("dana", site(
		setTemplate("web", `T1 ${v} ${w} # note<#if !(pw!"*")?starts_with("*")> hidden line</#if>`),
		request{"PUT", org + "/applications/web/files/conf", object{"validate": []string{"sh", "-c", "hidden command", "%s"}}},
		putSetting(org+"/platforms/cloud", object{"key": "image", "value": "hidden image"}),
	))

	source := s.sourceOf("admin", stored)
	for _, want := range []string{"hidden line", "hidden command", "hidden image"} {
		if !strings.Contains(source, want) || strings.Contains(source, "s3cret") {
			t.Errorf("the reviewer sees %s, want %q and no secret", source, want)
		}
	}
}

func TestTurnFailsAfterItsAuthorHasLostThePermission(t *testing.T) {
	s := newTeam(t)
	s.user = "pat"
	id := s.hold(action("env:Prod", "set", object{"key": "v", "value": "v2"}))

	s.user = "admin"
	s.join("pat", model.GroupNoAccess, prod)
	s.do(control(id, "resume"))
	s.expectState(id, model.RolloutStopped)
	s.expectUntouched(s.machines...)
	s.expectInTimeline(s.p1, "|failed")
}

func TestHostListCoversOnlyTheEnvironmentsThatItNames(t *testing.T) {
	for selector, want := range map[string]string{
		webSelector:                                   "L1 p1 p2 p3",
		webSelector + " -env:Prod":                    "L1",
		webSelector + " env:Staging":                  "L1 s1",
		webSelector + " env:*":                        "L1 p1 p2 p3 s1",
		webSelector + " env:* address:203.0.113.0/24": "L1",
	} {
		t.Run(selector, func(t *testing.T) {
			s := newShop(t)
			s.expectFile("lb", want, s.addBalancer(selector))
		})
	}
}

func TestHostListOmitsNamesThatAMachineCannotHave(t *testing.T) {
	s := newShop(t)
	balancer := s.addBalancer(webSelector)
	s.do(request{"PUT", s.p2.path(), object{"name": "p2;touch X;echo"}})
	s.expectFile("lb", "L1 p1 p3", balancer)
}

func TestRunThatNeverEndsInOneEnvironmentDoesNotBlockTheWorkflowInAnother(t *testing.T) {
	s := newShop(t)
	s.write("POST", org+"/workflows/", object{"name": "fix", "hosts": "env:Prod", "steps": []string{"reapply"}})
	s.join("dana", model.GroupOperators, staging)

	restore := s.as("dana")
	s.write("PUT", s.s1.path()+"/workflows/fix/_run", nil)
	restore()

	// Dana's machine never reports a result.
	s.lead()
	id := s.write("PUT", org+"/workflows/fix/_run", nil)
	for _, m := range []*machine{s.p1, s.p2, s.p3} {
		s.lead()
		s.work(m)
	}

	s.lead()
	s.expectState(id, model.RolloutSucceeded)
}
