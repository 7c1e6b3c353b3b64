package plan_test

import (
	"slices"
	"testing"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/coretest"
)

func TestEffectDoesNotDependOnTheDescription(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(`{"format": 2, "name": "web",
		"packages": [{"name": "nginx"}, {"name": "curl", "ensure": "latest"}, {"name": "ftp", "ensure": "absent"}],
		"users": [{"name": "ann"}, {"name": "bob", "ensure": "absent"}],
		"resources": [{"collection": "commands", "name": "seed", "attributes": {"check": "true", "run": "true"}}],
		"services": [{"name": "nginx", "enabled": true}, {"name": "cron", "enabled": true, "running": false}]}`)
	host := w.Host("h1")
	w.Do(w.Install(host, "web"))

	var effects []string
	for _, change := range w.Open(host) {
		for _, task := range change.Tasks {
			task.Description = "Other words"
			effects = append(effects, plan.DescribeEffect(&task))
		}
	}

	slices.Sort(effects)
	want := []string{
		"configured user ann", "enabled and started nginx", "enabled but stopped cron", "installed nginx",
		"installed or upgraded package curl", "ran command seed", "removed package ftp", "removed user bob",
	}
	if !slices.Equal(effects, want) {
		t.Errorf("got %q, want %q", effects, want)
	}
}
