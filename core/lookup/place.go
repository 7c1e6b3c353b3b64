package lookup

import (
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Place is a row's position in the hierarchy of objects.
type Place struct {
	OrgID         string // "" for organizations themselves and for cluster-wide rows
	Path          string // relative to the organization, such as "environments/Dev/hosts/web1"
	EnvID, HostID string // the environment and host that the row is, or belongs to
}

// PlaceOf finds a row's place by following its parents. It looks for each parent in the readers in order, so passing
// the states after and before a transaction also locates rows that were deleted with their owner. If a parent is in
// none of them, it returns the partial place and false.
func PlaceOf(row state.Row, readers ...state.Reader) (p Place, ok bool) {
	for at := row; ; {
		switch at := at.(type) {
		case *model.EnvironmentRow:
			p.EnvID = at.ID
		case *model.HostRow:
			p.HostID = at.ID
		}

		p.Path = strings.TrimSuffix(lastPart(at, readers)+"/"+p.Path, "/")
		table, key := at.Parent()
		switch table {
		case string(model.LevelOrganization):
			p.OrgID = key
			return p, true
		case "":
			return p, true
		}

		if at, ok = rowAt(table, key, readers); !ok {
			return p, false
		}
	}
}

// Path returns a row's full path, such as organizations/o/environments/e, or "" if one of its parents does not exist.
func Path(r state.Reader, row state.Row) string {
	p, ok := PlaceOf(row, r)
	switch {
	case !ok:
		return ""
	case p.OrgID == "":
		return p.Path
	}

	return "organizations/" + OrganizationName(r, p.OrgID) + "/" + p.Path
}

func rowAt(table, key string, readers []state.Reader) (state.Row, bool) {
	for _, r := range readers {
		if row, ok := state.GetRow(r, table, key); ok {
			return row, true
		}
	}

	return nil, false
}

// lastPart returns what a row adds to its parent's path in the API and the audit log, such as "hosts/web1". The
// collection is usually the table's name with an s appended. readers are used to look up the name of the application in
// a InstallationRow, which is one application on one host.
func lastPart(row state.Row, readers []state.Reader) string {
	collection := row.Table() + "s/"
	switch row := row.(type) {
	case interface{ Base() *model.Object }:
		return collection + row.Base().Name
	case *model.OrganizationRow:
		return collection + row.Name
	case *model.UserRow:
		return collection + row.Username
	case *model.SettingRow:
		return collection + row.Name
	case *model.GroupRow:
		return collection + model.GroupLabel(row.Name)
	case *model.ShareRow:
		return collection + row.Secret.Key
	case *model.InvitationRow:
		return collection + row.Username
	// The API serves rollouts under "plans".
	case *model.RolloutRow:
		return "plans/" + row.ID
	case *model.RunRow:
		return collection + row.ID
	case *model.EnrollToken:
		return collection + row.ID
	case *model.InstallationRow:
		if app, ok := rowAt((*model.ApplicationRow)(nil).Table(), row.AppID, readers); ok {
			return lastPart(app, readers)
		}

		return "applications/" + row.AppID
	case *model.PlatformContextRow:
		return string(model.LevelPlatform)
	case *model.DistributionContextRow:
		return string(model.LevelDistribution)
	case *model.WaiverRow:
		return collection + row.Type + "/" + row.Name
	case *model.DriftRow:
		return row.Table() + strings.TrimSuffix("/"+row.Type+"/"+row.Name, "/")
	}

	return row.Table()
}
