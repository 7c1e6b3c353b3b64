package revisions

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The tests in this file try to reach Prod through what a site records, and through the contents that it can name.

// declare returns the request that applies a site which has only some objects.
func declare(objects ...object) request {
	all := append([]object{{"type": "organization"}}, objects...)
	return request{"POST", org + "/_apply", object{"site": "other", "objects": all, "force": true}}
}

// A write that changes nothing needs no permission to deploy, but the site's next apply would clear its fields.
func TestEditOfAFieldDoesNotLetTheNextApplyClearIt(t *testing.T) {
	s := newTeam(t)
	members := []object{{"environment": "Prod", "host": "p1", "position": 7}} // the server stores it as position 0
	s.do(request{"POST", org + "/hostgroups/", object{"name": "fast", "hosts": members}})
	s.do(set(org+"/hostgroups/fast", "v", "fast"))
	s.forget()

	s.doAs("dana", declare(object{"type": "hostgroup", "name": "fast", "document": object{"hosts": members}}))
	s.do(declare())
	s.expectUntouched(s.prodHosts()...)
}

// Declaring what exists changes nothing, but the site's next apply would delete it.
func TestSiteCannotClaimWhatProdReadsInAnotherEnvironment(t *testing.T) {
	declareStaging := func(doc object, hosts ...object) request {
		return declare(append([]object{{"type": "environment", "name": "Staging", "document": doc}}, hosts...)...)
	}

	t.Run("target of a link", func(t *testing.T) {
		s := newTeam(t)
		s.linkToStaging()
		s.doAs("dana", declareStaging(object{"settings": []object{{"key": "source", "value": "linked"}}}))
		s.do(declareStaging(object{}))
		s.do(set(prod, "w", "w2"))
		s.expectFile("web", "T1 linked w2", s.p1)
	})

	t.Run("member of a host list", func(t *testing.T) {
		s := newTeam(t)
		balancer := s.addBalancer("env:Prod,Staging " + webSelector)
		host := object{"type": "host", "name": "Staging/s1", "document": object{"labels": object{"tier": "web"}}}
		s.doAs("dana", declareStaging(object{}, host))
		host["document"] = object{}
		s.do(declareStaging(object{}, host))
		s.expectFile("lb", "L1 p1 p2 p3 s1", balancer)
	})

	t.Run("nothing that Prod reads", func(t *testing.T) {
		s := newTeam(t)
		s.do(set(staging, "w", "w2"))
		s.addBalancer(webSelector)
		s.doAs("dana", declareStaging(object{"settings": []object{{"key": "w", "value": "w2"}}}))
		s.doAs("dana", declareStaging(object{}))
		s.expectFile("web", "T1 v1 w1", s.s1)
	})
}

func TestDeployerOfOneEnvironmentIsWarnedOfWhatTheSiteCannotClaim(t *testing.T) {
	s := newTeam(t)
	s.linkToStaging()

	doc := object{"settings": []object{{"key": "source", "value": "linked"}}}
	s.user = "dana"
	got := s.try(declare(object{"type": "environment", "name": "Staging", "document": doc}))
	said := fmt.Sprint(got)
	if !got.isSuccess() || !strings.Contains(said, "the site will own") || !strings.Contains(said, "settings/source") {
		t.Errorf("no warning about the setting: %s", said)
	}
}

func TestSiteOwnsAFieldThatItsAuthorHasFilled(t *testing.T) {
	s := newTeam(t)
	s.do(request{"POST", org + "/hostgroups/", object{"name": "fast"}})
	s.doAs("dana", declare(object{"type": "hostgroup", "name": "fast", "document": object{"description": "mine"}}))
	s.doAs("dana", declare())
	if got := get[model.Hostgroup](s.cluster, org+"/hostgroups/fast").Description; got != "" {
		t.Errorf("the description is still %q", got)
	}
}

func TestSiteRestoresALabelThatItsAuthorHasReplaced(t *testing.T) {
	s := newTeam(t)
	s.linkToStaging() // so that dana can't claim the host
	s.do(request{"PUT", s.s1.path(), object{"labels": object{"tier": "web", "rack": "a"}}})
	env := object{"type": "environment", "name": "Staging"}
	labels := object{"rack": "b", "debug": "yes"}
	s.doAs("dana", declare(env, object{"type": "host", "name": "Staging/s1", "document": object{"labels": labels}}))
	s.doAs("dana", declare(env))
	if got := fmt.Sprint(get[model.Host](s.cluster, s.s1.path()).Labels); got != "map[rack:a tier:web]" {
		t.Errorf("the labels are %s", got)
	}
}

func TestApprovalElsewhereDoesNotDeclareAHotfixMerged(t *testing.T) {
	s := newStagedShop(t)
	const sandbox = org + "/environments/Sandbox"
	s.do(request{"POST", org + "/environments/", object{"name": "Sandbox"}})
	s.join("eve", model.GroupAuthors, org)
	s.join("sam", model.GroupAuthors, org)
	s.join("sam", model.GroupOperators, org)
	s.join("sam", model.GroupDeployers, sandbox)

	commit := strings.Repeat("a", 40)
	fix := hotfix("Prod", setTemplate("web", "fixed"))
	fix.body.(object)["commit"] = commit
	s.do(fix)
	s.do(setTemplate("web", "T2"))

	merge := func(value string) request {
		r := site(set(sandbox, "v", value))
		r.body.(object)["merged"] = []string{commit}
		return r
	}

	s.approve("sam", s.propose("eve", merge("first")))
	s.expectConflict(promote(prod), "would replace hotfix")

	s.approve("admin", s.propose("eve", merge("second")))
	s.do(promote(prod))
	s.expectFile("web", "T2", s.prodHosts()...)
}

// Manifests are stored next to uploaded files, under their digests.
func TestAuthorCanNeitherReadNorRemoveTheManifestsOfProd(t *testing.T) {
	s := newTeam(t)
	s.do(site(setSecret(prod, "x", apiToken), setTemplate("web", "T2 ${x}")))
	counter, _ := state.Get[model.ChangeCounter](s.db.Local(), s.p1.hostID)
	digests := []string{counter.Target}
	for _, installed := range plan.LoadTarget(s.db.Local(), counter.OrgID, counter.Target) {
		digests = append(digests, installed.Manifest)
	}

	withFile := func(digest string) request {
		doc := object{"format": 2, "files": []object{{"name": "f", "path": "/f"}}}
		return declare(object{"type": "application", "name": "copy", "document": doc, "files": object{"files/f": digest}})
	}

	s.expectRefusal("dana", withFile(state.Digest([]byte("T2 "+apiToken))), http.StatusConflict, "lacks the content")
	for _, digest := range digests {
		content, _ := state.Content(s.db.Local(), counter.OrgID, digest)
		if strings.Contains(string(content), apiToken) {
			t.Errorf("a manifest contains a secret: %s", content)
		}

		s.expectRefusal("dana", withFile(digest), http.StatusConflict, "lacks the content")
		upload := withFile(digest)
		upload.body.(object)["contents"] = [][]byte{content}
		s.doAs("dana", upload)
		s.doAs("dana", declare())
	}

	// Only its manifest is left of the application.
	s.setOffline(s.p1, true)
	s.do(site(request{"DELETE", rolePath("web"), nil}, deleteApplication("web")))
	s.collectGarbage()
	s.reconnect(s.p1)
	s.expectRuns(s.p1, "uninstall-web", 1)
}
