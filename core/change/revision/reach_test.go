package revision_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
)

// expectReach checks the names of the environments and hosts that a write reaches. Hosts are omitted if their whole
// environment is reached.
func (f *fixture) expectReach(what string, write coretest.Write, want string) {
	f.T.Helper()
	tx, diff := f.try(write)
	reach := revision.ReachOf(tx, model.MainTrack, diff)
	var names []string
	for name, id := range map[string]string{"Default": f.Env, "Prod": f.prod} {
		if reach.Environments[id] {
			names = append(names, name)
		}
	}

	for name, id := range f.IDs {
		if reach.Hosts[id] && !reach.Environments[f.Env] {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	if got := strings.Join(names, " "); got != want {
		f.T.Errorf("%s reaches %q, want %q", what, got, want)
	}
}

func TestSettingReachesItsOwnerAndTheOwnersOfLinks(t *testing.T) {
	f := newFixture(t)
	host := f.Owner(model.LevelHost, f.IDs["h00"])
	f.expectReach("an organization's setting", f.PutSetting(f.Owner(model.LevelOrganization, f.Org), "a", "1"),
		"Default Prod")
	f.expectReach("a setting that no template reads", f.PutSetting(f.env(), "a", "1"), "Default")
	f.expectReach("a host's setting", f.PutSetting(host, "a", "1"), "h00")
	f.expectReach("an installation's setting", f.PutSetting(f.Context(f.IDs["h01"], "web"), "a", "1"), "h01")

	const link = "organizations/Demo/environments/Default/hosts/h00/settings/a"
	f.Do(put(f.Owner(model.LevelEnvironment, f.prod), model.Setting{Key: "b", Link: link, Value: coretest.Value("0")}))
	f.expectReach("a link's target", f.PutSetting(host, "a", "1"), "Prod h00")
}

func TestRoleReachesTheEnvironmentsThatItsSelectorsAllow(t *testing.T) {
	f := newFixture(t)
	f.expectReach("a role for future hosts", f.createRole("front", "env:prod label.a:b", "web"), "Prod")
	f.expectReach("a pattern", f.createRole("front", "env:P*", "web"), "Prod")
	f.expectReach("a negation", f.createRole("front", "-env:Prod", "web"), "Default")
	f.expectReach("a label that no host has", f.createRole("front", "label.a:b", "web"), "Default Prod")
	f.expectReach("an application", f.SetTemplate("new"), "h00 h01 h02")

	f.Do(f.createRole("front", "env:Prod", "web"))
	f.expectReach("a description", f.updateRole("front", `{"description": "new"}`), "")
	f.expectReach("a new selector", f.updateRole("front", `{"q": "env:Default"}`), "Default Prod")
	f.expectReach("a deletion", f.deleteRole("front"), "Prod")
	f.expectReach("the role's application", f.SetTemplate("new"), "Prod h00 h01 h02")
}

func TestReachIncludesVersionsThatAreOnlyInViews(t *testing.T) {
	f := newFixture(t)
	f.Do(f.createRole("front", "env:Prod", "web"))
	f.hold(all(f.SetPort("2"), f.deleteRole("front")))
	f.expectReach("the application of a role that is being deleted", f.SetTemplate("new"), "Prod h00 h01 h02")
}

func TestLabelReachesTheReadersOfHostLists(t *testing.T) {
	f := newFixture(t)
	prod := f.Owner(model.LevelEnvironment, f.prod)
	f.Do(put(prod, model.Setting{Key: "backends", Hosts: "env:* label.tier:web"}))
	f.Do(put(prod, model.Setting{Key: "peers", Hosts: "label.rack:a"}))
	f.Do(put(prod, model.Setting{Key: "local", Hosts: "env:Prod label.zone:a"}))
	label := func(key string) coretest.Write { return f.UpdateHost(f.IDs["h00"], `{"labels": {"`+key+`": "a"}}`) }
	f.expectReach("a label that a list reads", label("tier"), "Prod h00")
	f.expectReach("a label outside the reader's environment", label("rack"), "h00")
	f.expectReach("a label that no list reads", label("owner"), "h00")
	f.expectReach("a label outside the list's environment", label("zone"), "h00")
}
