package inventory

import (
	"maps"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of design documents.
const (
	maxDesigns    = 100 // design documents per organization
	maxViews      = 50  // views per design document
	maxDesignSize = 64 << 10
)

// PutDesign creates or replaces a design document: a named set of CouchDB-style views for querying the hosts'
// inventory, each with a JavaScript map function and an optional reduce function. It does not compile the functions,
// and writes nothing if the views are unchanged. It returns an Invalid error for a bad name, a missing map function or
// an exceeded limit.
func PutDesign(tx *state.Tx, orgID, name string, views map[string]model.View) error {
	if err := CheckName("design document", name); err != nil {
		return err
	}

	size := 0
	for view, v := range views {
		if err := CheckName("view", view); err != nil {
			return err
		}

		if strings.TrimSpace(v.Map) == "" {
			return model.Errorf(model.Invalid, "view %s/%s has no map function", name, view)
		}

		size += len(v.Map) + len(v.Reduce)
	}

	if len(views) == 0 || len(views) > maxViews || size > maxDesignSize {
		return model.Errorf(model.Invalid, "design document %s: specify 1 to %d views with up to %d KiB of JavaScript",
			name, maxViews, maxDesignSize>>10)
	}

	row := &model.DesignRow{Object: model.NewObject(orgID, orgID, name), Views: views}
	switch old, exists := state.Find[model.DesignRow](tx, model.ObjectNamed(orgID, name)); {
	case exists && maps.Equal(old.Views, views):
		return nil
	case exists:
		row.ID = old.ID
		row.Version = old.Version + 1
	case len(state.Keys[model.DesignRow](tx, model.ObjectsOf(orgID))) >= maxDesigns:
		return model.Errorf(model.Invalid, "an organization has at most %d design documents: delete one", maxDesigns)
	}

	return state.Put(tx, row)
}

// GetDesign returns a design document, or a NotFound error.
func GetDesign(r state.Reader, orgID, name string) (*model.DesignRow, error) {
	row, ok := state.Find[model.DesignRow](r, model.ObjectNamed(orgID, name))
	if !ok {
		return nil, model.Errorf(model.NotFound, "there is no design document %.64q: see muster inventory view list", name)
	}

	return row, nil
}
