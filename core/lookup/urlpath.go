package lookup

import (
	"net/url"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// URLPath returns the percent-encoded path, relative to the API's root, at which a row can be read. It looks for each
// of the row's parents in the readers in order, and returns "" if one is in none of them.
func URLPath(row state.Row, readers ...state.Reader) string {
	table, key := row.Parent()
	if work, ok := row.(*model.MachineWork); ok {
		table = string(model.LevelOrganization)
		key = work.OrgID
	}

	if table == "" {
		return urlPart(row, readers)
	}

	owner, ok := rowAt(table, key, readers)
	if !ok {
		return ""
	}

	above := URLPath(owner, readers...)
	if above == "" {
		return ""
	}

	return above + urlPart(row, readers)
}

// urlPart returns what a row adds to its parent's URL path. For a row without a route of its own, it returns the route
// that shows the row's data, or "" if the parent's document does.
func urlPart(row state.Row, readers []state.Reader) string {
	switch row := row.(type) {
	case *model.HostStateRow, *model.Presence, *model.MembershipRow, *model.ShareRow:
		return ""
	case *model.Agent:
		return "/instance"
	case *model.NotAppliedRow:
		return "/sync"
	case *model.WaiverRow:
		return "/compliance/"
	case *model.BusRow:
		return "/cluster"
	case *model.StoredRequestRow:
		return "/requests/" + row.ID
	case *model.MachineWork:
		return "/machines/" + row.Key()
	case *model.Change:
		return "/changes/" + strconv.Itoa(row.OrderNum)
	case *model.DriftRow:
		application := "/applications/" + url.PathEscape(row.Application)
		if app, ok := rowAt((*model.ApplicationRow)(nil).Table(), row.AppID, readers); ok {
			application = urlPart(app, readers)
		}

		return "/compliance" + application + "/" + url.PathEscape(row.Type) + "/" + url.PathEscape(row.Name)
	}

	collection, name, named := strings.Cut(lastPart(row, readers), "/")
	if !named {
		return "/" + collection
	}

	return "/" + collection + "/" + url.PathEscape(name)
}

// EventPath returns the URL path of an event's object. A commit may not have had room to store the path. In that case
// it returns the object's current path, or its organization's path if the object was deleted.
func EventPath(r state.Reader, e *state.Event) string {
	if e.Path != "" {
		return e.Path
	}

	table, _, _ := strings.Cut(e.Kind, ".")
	if row, ok := state.GetRow(r, table, e.Object); ok {
		return URLPath(row, r)
	}

	if org, ok := state.Get[model.OrganizationRow](r, e.Org); ok {
		return URLPath(org, r)
	}

	return "/organizations/"
}
