package api

import (
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxDeletedHosts limits the list of deleted hosts.
const maxDeletedHosts = 10_000

// reportEndpoints returns the endpoints that report on the history of hosts. They check permissions for each host.
func reportEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"reports.patches.list":      reading(model.PermVisit, noSecrets, listPatches),
		"reports.deletedhosts.list": reading(model.PermVisit, noSecrets, listDeletedHosts),
	}
}

// mayReadHistory reports whether the caller may see a record, judging by where its host was at the time.
func (at scope) mayReadHistory(rec *model.HistoryRecord) bool {
	return at.grants.At(rec.EnvID, rec.HostID).Has(model.PermView)
}

// environmentMatcher returns a function that reports whether a record's host was in the environment that had a name at
// the time, or has that name now.
func environmentMatcher(r state.Reader, at scope, name string) func(*model.HistoryRecord) bool {
	id := ""
	if env, err := lookup.ByName[model.EnvironmentRow](r, at.org.ID, name); err == nil {
		id = env.ID
	}

	return func(rec *model.HistoryRecord) bool { return rec.Environment == name || rec.EnvID == id }
}

// reportPeriod returns the period in the query, and waits for a CPU slot to read the organization's history.
func reportPeriod(c *call, r state.Reader, at scope) (period state.LogRange, err error) {
	if period.Since, err = timeParameter(c, r, "since"); err != nil {
		return period, err
	}

	if period.Until, err = timeParameter(c, r, "until"); err != nil {
		return period, err
	}

	if !period.Until.IsZero() && !period.Since.Before(period.Until) {
		return period, model.Errorf(model.Invalid, "the period is empty: specify an until that is later than since")
	}

	state.Admit(r, at.org.ID)
	return period, nil
}

func listPatches(c *call, r state.Reader, at scope) (any, error) {
	period, err := reportPeriod(c, r, at)
	if err != nil {
		return nil, err
	}

	environment := c.query.Get("environment")
	isInEnvironment := environmentMatcher(r, at, environment)
	rows, err := notify.PatchReport(c.req.Context(), r, notify.PatchQuery{
		OrgID: at.org.ID,
		Since: period.Since,
		Until: period.Until,
		Includes: func(rec *model.HistoryRecord) bool {
			return at.mayReadHistory(rec) && (environment == "" || isInEnvironment(rec))
		},
	})

	return unpagedList(rows), err
}

func listDeletedHosts(c *call, r state.Reader, at scope) (any, error) {
	period, err := reportPeriod(c, r, at)
	if err != nil {
		return nil, err
	}

	var hosts []model.DeletedHost
	notify.ReadHistory(r, model.DeletedHostLogOf(at.org.ID), period, notify.AnyHost, func(rec *model.HistoryRecord) bool {
		if at.mayReadHistory(rec) {
			hosts = append(hosts, model.DeletedHost{
				UUID:        rec.HostID,
				Environment: rec.Environment,
				Host:        rec.Host,
				Deleted:     model.FormatTime(rec.Time),
				Actor:       rec.Actor,
			})
		}

		return len(hosts) < maxDeletedHosts
	})

	return unpagedList(hosts), nil
}

// addDeletedHostScope sets at to the deleted host that the request identifies by host_id or by the names in its path,
// and reports whether there is one that the caller may see. If several had those names, it takes the last.
// The scope's environment and host have only their IDs and names.
func addDeletedHostScope(c *call, r state.Reader, at *scope) (found bool) {
	byID := c.query.Has("host_id")
	id := c.query.Get("host_id")
	isInEnvironment := environmentMatcher(r, *at, c.params["env"])
	isWanted := func(hostID string) bool { return !byID || hostID == id }

	state.Admit(r, at.org.ID)
	log := model.DeletedHostLogOf(at.org.ID)
	notify.ReadHistory(r, log, state.LogRange{}, isWanted, func(rec *model.HistoryRecord) bool {
		hasNames := rec.Host == c.params["host"] && isInEnvironment(rec)
		found = (byID || hasNames) && at.mayReadHistory(rec)
		if !found {
			return true
		}

		at.env = &model.EnvironmentRow{Object: model.Object{ID: rec.EnvID, OrgID: at.org.ID, Name: rec.Environment}}
		at.host = &model.HostRow{Object: model.Object{ID: rec.HostID, OrgID: at.org.ID, OwnerID: rec.EnvID, Name: rec.Host}}
		at.permissions = at.grants.OnHost(at.host)
		at.owner = lookup.OwnerOf(at.host)
		return false
	})

	return found
}
