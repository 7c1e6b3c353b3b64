package site

import (
	"maps"
	"path"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
)

// isAfterRestore reports whether the cluster has been restored from a backup since the site was last applied in full.
func (c *Comparison) isAfterRestore() bool {
	return c.record.Name != "" && c.record.Epoch != c.org.State.Epoch()
}

// refuseLostSecrets sets c.Refusal if the first apply after a restore would generate secrets. The same commit may have
// generated them before, and the hosts then have the only copy.
func (c *Comparison) refuseLostSecrets(local *Tree) {
	if !c.isAfterRestore() || c.request.Force || c.Refusal != nil {
		return
	}

	if names := slices.Concat(c.newGeneratedSettings(), c.newGeneratedParameters(local)); len(names) > 0 {
		c.Refusal = model.Errorf(model.Conflict, "the cluster was restored, and this would generate secrets that hosts "+
			"may already have: %s; nothing was done: save their values from the hosts, as the runbook \"After a restore\" "+
			"describes, or pass --force to generate new ones", model.SomeNames(names))
	}
}

// newGeneratedSettings returns the paths of the settings for which the differences generate a value.
func (c *Comparison) newGeneratedSettings() (paths []string) {
	changed := c.changedSettings()
	for _, s := range c.secrets.declared {
		isWritten := c.ids[s.owner.home] == "" || changed[unit{s.owner.home, s.key}]
		if isWritten && c.secrets.restored[s.owner.home][s.key] == nil {
			paths = append(paths, path.Join(s.owner.home, "settings", s.key))
		}
	}

	return paths
}

// newGeneratedParameters returns the paths of the generated parameters that the differences may bring to a host.
func (c *Comparison) newGeneratedParameters(local *Tree) []string {
	isAssigned := map[TypedName]bool{}
	isRelabeled := false
	for _, d := range c.differences {
		changes := func(names ...string) bool {
			return slices.ContainsFunc(d.Fields, func(f Field) bool {
				return slices.Contains(names, f.Name) || slices.Contains(names, f.list)
			})
		}

		isRelabeled = isRelabeled || changes("labels")
		if d.Action == Create || changes("q", "applications", "parameters") {
			for _, name := range append(d.local.applicationNames(), TypedName{d.local.Type.Name, d.local.Name}) {
				isAssigned[name] = true
			}
		}
	}

	paths := set{}
	for _, o := range local.all().Objects {
		for key, parameter := range Items(o.Doc, "parameters") {
			if isGenerated(parameter) && (isRelabeled || isAssigned[TypedName{o.Type.Name, o.Name}]) {
				paths[path.Join(o.home, "parameters", key)] = true
			}
		}
	}

	return slices.Sorted(maps.Keys(paths))
}
