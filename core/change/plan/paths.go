package plan

import (
	"regexp"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// PathOrigins reports, for each of model.PathKeys that is set for a host's distribution, who chose its value. Drivers
// use this to decide whether to trust the path. If a key is set under several spellings, the least trusted origin is
// returned. The result is nil if the host has no distribution.
func PathOrigins(latest state.Reader, host *model.HostRow) map[string]model.PathOrigin {
	r := revision.ViewOf(latest, host.ID)
	attachment, _, err := lookup.DistributionOf(r, host.OrgID, host.ID)
	if err != nil {
		return nil
	}

	chain := resolve.ListedChain(r, lookup.OwnerOf(attachment))
	m := machineData{distribution: level{Renderer: &Renderer{chain: chain}}}
	origins := map[string]model.PathOrigin{}
	for _, key := range model.PathKeys() {
		for _, name := range model.Spellings(key) {
			e, ok := chain.Get(r, name)
			if !ok || (name != key && m.rank(name) == 0) { // as in fillSpellings
				continue
			}

			origin := pathOrigin(resolve.ActiveSetting(r, chain, name), textOf(e.Value))
			if other, ok := origins[key]; !ok || origin < other {
				origins[key] = origin
			}
		}
	}

	return origins
}

// pathOrigin returns the origin of a value before it is rendered. row is nil for the default of a parameter.
func pathOrigin(row *model.SettingRow, value string) model.PathOrigin {
	// A template's variables can be set at any level. After a fixed directory they can only select a file in it, because
	// drivers reject "..".
	fixed := regexp.MustCompile(`^(file://)?/+\w[\w.-]*/|^[^$#<]*$`).MatchString(value)
	switch {
	case !fixed, row != nil && (row.Owner.Level != model.LevelDistribution || row.Kind() != model.SettingSimple):
		return model.PathFromElsewhere
	case row != nil && row.Approved:
		return model.PathFromAdministrator
	}

	return model.PathFromDistribution
}
