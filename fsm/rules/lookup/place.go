package lookup

import (
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Place says where a row is.
type Place struct {
	OrgID         string // of its organization; "" for organizations and what belongs to the site
	Path          string // below the organization: "environments/Dev/hosts/web1"
	EnvID, HostID string // the environment and host that it is, or is in
}

// PlaceOf finds where a row is. What it belongs to is looked for in each reader in turn, so the place of a row is known
// when it was deleted with its owner. An owner that is in none of them is left out, and ok is false.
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

// Path is the address of a row without leading slash, from its organization on; "" when something that it belongs to is
// gone.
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

// lastPart is the part of a row's path that is its own. The collection of named objects is called as their table, with
// an s.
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
		return collection + row.Name
	case *model.InvitationRow:
		return collection + row.Username
	case *model.RolloutRow:
		return "plans/" + row.ID
	case *model.RunRow:
		return collection + row.ID
	case *model.EnrollToken:
		return collection + row.ID
	case *model.ContextRow:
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
	case *model.QuestionRow:
		return collection + row.Type + "/" + row.Name
	case *model.ComplianceRow:
		return row.Table() + strings.TrimSuffix("/"+row.Type+"/"+row.Name, "/")
	}

	return row.Table()
}
