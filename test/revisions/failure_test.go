package revisions

import (
	"maps"
	"net/http"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

func TestOneCauseOnTwoHostsCountsOnceAndNamesItsResource(t *testing.T) {
	s := newShop(t)
	s.addUser("reader", "readonly")
	s.do(setSecret(org, "w", "sesame-street"))

	// The two changes have different numbers and descriptions.
	s.do(site(set(s.p1.path(), "v", bad), setTemplate("motd", "M2")))
	id := s.do(set(s.p2.path(), "v", bad))

	const summary = "command reload-web of application web"
	for user, wantError := range map[string]string{"admin": "reload-web failed", "reader": ""} {
		restore := s.as(user)
		fleet := get[spec.HostList](s.cluster, org+"/hosts/?q=state:failed&group=reason&obfuscate=true")
		if len(fleet.Groups) != 1 || fleet.Groups[0].Count != 2 || fleet.Groups[0].Value != summary+" failed" {
			t.Fatalf("%s sees the causes %s", user, model.ToJSON(fleet.Groups))
		}

		for place, got := range map[string]*model.Failure{
			"group":   fleet.Groups[0].Failure,
			"list":    fleet.Items[1].Failure,
			"host":    get[model.Host](s.cluster, s.p1.path()+"?obfuscate=true").Failure,
			"rollout": s.rolloutHosts(id)[0].Failure,
		} {
			want := model.Failure{Summary: summary, Application: "web", Resource: "command reload-web", Error: wantError}
			if got != nil {
				want.Change = got.Change
			}

			if got == nil || *got != want {
				t.Errorf("%s sees the failure in the %s as %+v, want %+v", user, place, got, want)
			}
		}

		restore()
	}
}

func TestHostsAreCountedByRole(t *testing.T) {
	s := newShop(t)
	s.do(createRole("staging", "env:Staging"))
	counts := map[string]int{}
	for _, group := range get[spec.HostList](s.cluster, org+"/hosts/?group=role").Groups {
		counts[group.Selector] = group.Count
	}

	if want := map[string]int{"role:base": 4, "role:web": 4, "role:staging": 1}; !maps.Equal(counts, want) {
		t.Errorf("the counts are %v, want %v", counts, want)
	}
}

func TestPlanNamesFilesByPathAndApplication(t *testing.T) {
	s := newShop(t)
	plan := s.try(set(s.p1.path(), "v", "v2").with("dry_run=true")).body
	if !strings.Contains(plan, `"description":"Update file /etc/web","application":"web"`) {
		t.Errorf("the plan is %s", plan)
	}
}

func TestOnlyASecretReaderSeesTheUnmaskedDiff(t *testing.T) {
	s := newShop(t)
	s.do(setSecret(org, "w", "sesame-street"))
	s.tamper(s.p1, "web", "T1 v1 open-barley")
	s.tamper(s.p1, "motd", "sesame-street")

	path := installation(s.p1, "web") + "/files/conf/diff"
	if diff := get[spec.FileDiff](s.cluster, path).Diff; strings.Contains(diff, "sesame") {
		t.Errorf("by default, the diff is %s", diff)
	}

	if diff := get[spec.FileDiff](s.cluster, path+"?reveal=true").Diff; !strings.Contains(diff, "+T1 v1 open-barley") {
		t.Errorf("with reveal, the diff is %s", diff)
	}

	// motd reads no secret, but its copy on the machine contains one.
	got := s.send("GET", installation(s.p1, "motd")+"/files/conf/diff?reveal=true&obfuscate=true", nil)
	if got.status != http.StatusForbidden {
		t.Errorf("without access to secrets, the response is %d %s", got.status, got.body)
	}
}
