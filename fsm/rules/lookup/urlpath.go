package lookup

import (
	"net/url"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// URLPath returns the percent-encoded path below the root of the API at which a row is read. Its owners are looked for
// in each reader in turn. It returns "" if one is in none of them.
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

// urlPart returns what a row adds to the URL path of its owner.
func urlPart(row state.Row, readers []state.Reader) string {
	switch row := row.(type) {
	case *model.HostStateRow, *model.Presence, *model.MembershipRow:
		return ""
	case *model.Agent:
		return "/instance"
	case *model.NotAppliedRow:
		return "/sync"
	case *model.WaiverRow, *model.QuestionRow:
		return "/compliance/"
	case *model.BusRow:
		return "/cluster"
	case *model.StoredRequestRow:
		return "/requests/" + row.ID
	case *model.MachineWork:
		return "/machines/" + row.Key()
	case *model.Change:
		return "/changes/" + strconv.Itoa(row.OrderNum)
	case *model.ComplianceRow:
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

// EventPath returns the URL path of the object of an event. If the commit had no space for it, that is the present path
// of the object, or that of its organization after it was deleted.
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
