package plan

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// MissingSecrets returns the parameters of an installation's application that ask for a generated secret and have no
// setting yet.
func MissingSecrets(r revision.View, installation *model.InstallationRow) []model.Parameter {
	app, ok := state.Get[model.ApplicationRow](r, installation.AppID)
	if !ok {
		return nil
	}

	chain := sync.OnceValue(func() resolve.Chain { return resolve.ListedChain(r, lookup.OwnerOf(installation)) })
	return slicesx.Filter(app.Document.Parameters, func(p model.Parameter) bool {
		return p.Generate != 0 && resolve.ActiveSetting(r, chain(), p.Key) == nil
	})
}

// EmptyListText is part of the error of every template or parameter that has failed with an empty host list.
const EmptyListText = "has no members"

// noteEmptyList remembers a setting that is or contains an empty host list, unless see hides it. see may be nil.
func (re *Renderer) noteEmptyList(setting resolve.Effective, see resolve.See) {
	list := setting.EmptyList()
	if list == "" || (see != nil && !see.Owners(setting)) {
		return
	}

	if re.emptyLists == nil {
		re.emptyLists = map[string]string{}
	}

	re.emptyLists[setting.Key] = list
}

// blameEmptyList adds the likely cause to an error, if one of the variables that were read has an empty host list.
func (re *Renderer) blameEmptyList(read map[string]bool, err error) error {
	if err == nil {
		return nil
	}

	for _, key := range slices.Sorted(maps.Keys(re.emptyLists)) {
		if read[key] {
			return fmt.Errorf("%w (the host list %q %s)", err, re.emptyLists[key], EmptyListText)
		}
	}

	return err
}
