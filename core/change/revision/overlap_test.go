package revision_test

import (
	"testing"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
)

func TestDiffsOverlapThroughRowsNamesAndReferences(t *testing.T) {
	f := newFixture(t)
	f.Do(all(f.createRole("kept", "label.a:b"), f.createRole("deleted", "label.a:b"), f.createApp("spare")))
	labels := func(host, value string) coretest.Write {
		return f.UpdateHost(f.IDs[host], `{"labels": {"`+value+`": "yes"}}`)
	}

	f.hold(all(f.SetPort("2"), f.SetTemplate("new"), labels("h00", "one"), f.createApp("created"),
		f.createRole("created", "label.a:b"), f.deleteRole("deleted"), f.Install(f.IDs["h01"], "spare")))
	role := func(name string) model.Owner { return f.Owner(model.LevelRole, f.role(f.DB.Local(), name).ID) }
	link := model.Setting{
		Key:   "a",
		Link:  "organizations/Demo/environments/Default/hosts/h02/applications/created/settings/a",
		Value: coretest.Value("0"),
	}

	for name, c := range map[string]struct {
		write    coretest.Write
		overlaps bool
	}{
		"the same setting":                   {f.SetPort("3"), true},
		"another key":                        {f.PutSetting(f.env(), "root", "1"), false},
		"the same key of another owner":      {f.PutSetting(f.Owner(model.LevelEnvironment, f.prod), "port", "1"), false},
		"the same application":               {f.SetTemplate("newer"), true},
		"another label of the same host":     {labels("h00", "two"), true},
		"labels of another host":             {labels("h01", "one"), false},
		"a name that is freed":               {f.createRole("deleted", "*"), true},
		"a role with a new application":      {f.createRole("other", "*", "created"), true},
		"a role with an edited application":  {f.createRole("other", "*", "web"), false},
		"installing a new application":       {f.Install(f.IDs["h00"], "created"), true},
		"installing an existing application": {f.Install(f.IDs["h00"], "spare"), false},
		"a setting of a new role":            {f.PutSetting(role("created"), "a", "1"), true},
		"a setting of an existing role":      {f.PutSetting(role("kept"), "a", "1"), false},
		"a setting of a new installation":    {f.PutSetting(f.Context(f.IDs["h01"], "spare"), "a", "1"), true},
		"a link to a new application":        {put(f.env(), link), true},
	} {
		tx, diff := f.try(c.write)
		if got := len(revision.Overlapping(tx, model.MainTrack, diff)) > 0; diff.IsEmpty() || got != c.overlaps {
			t.Errorf("%s: changes %v, overlaps: %v", name, diff.Names(), got)
		}
	}
}

func TestDiffOmitsWhatIsNotVersioned(t *testing.T) {
	f := newFixture(t)
	f.Do(f.SetPort("1"))
	platform, _ := f.PlatformAndDistribution()
	for name, write := range map[string]coretest.Write{
		"the same value":          f.SetPort("1"),
		"an edit that is undone":  all(f.SetPort("2"), f.SetPort("1")),
		"a host's name":           f.UpdateHost(f.IDs["h00"], `{"name": "renamed"}`),
		"an environment's name":   f.renameEnvironment(f.Env, "Test"),
		"a setting of a platform": f.PutSetting(f.Owner(model.LevelPlatform, platform), "zone", `"z"`),
	} {
		if _, diff := f.try(write); !diff.IsEmpty() {
			t.Errorf("%s is versioned: %v", name, diff.Names())
		}
	}
}
