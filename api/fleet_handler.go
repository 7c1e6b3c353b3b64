package api

import (
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Sizes of pages, in items.
const (
	maxFleetPage      = 10000
	defaultSearchPage = 20
)

func fleetEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"fleet.hosts.list": reading(model.PermVisit, marksSecrets, listFleet),
		"fleet.drift.list": reading(model.PermVisit, marksSecrets, listFleetDrift),
		"fleet.prometheus": reading(model.PermVisit, marksSecrets, listPrometheusTargets),
		"fleet.ansible":    reading(model.PermVisit, marksSecrets, showAnsibleInventory),
		"fleet.search":     reading(model.PermVisit, noSecrets, searchObjects),
		"fleet.history":    reading(model.PermVisit, noSecrets, listHostCounts),
		"fleet.suggest": reading(model.PermVisit, noSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			return unpagedList(c.fleet(r, at).Suggest(c.query.Get("q"), c.fleetAccess(r, at))), nil
		}),
	}
}

// unpaged is a short list that cannot be paginated, because its items have no identifiers.
type unpaged[T any] spec.List[T]

func unpagedList[T any](items []T) unpaged[T] {
	return unpaged[T]{Count: len(items), Items: append([]T{}, items...)}
}

// parsePageRequest returns the page that the parameters sort, offset, limit and cursor ask for.
func parsePageRequest(c *call, r state.Reader, limit int) (req fleet.PageRequest, err error) {
	req.Sort = c.query.Get("sort")
	if req.Limit, req.After, err = parsePageBounds(c, r.Epoch(), limit, maxFleetPage); err != nil {
		return req, err
	}

	if text := c.query.Get("offset"); text != "" && req.After == "" { // a cursor is already past the offset
		if req.Offset, err = strconv.Atoi(text); err != nil || req.Offset < 0 {
			return req, model.Errorf(model.Invalid, "offset: specify the number of items to skip, not %.40q", text)
		}
	}

	return req, nil
}

// nextCursor returns the cursor for a position, or "" without one.
func nextCursor(c *call, r state.Reader, position string) string {
	if position == "" {
		return ""
	}

	return encodeListCursor(c, r.Epoch(), position)
}

// listFleet returns one page of summaries of the hosts that match the selector in the query parameter q, across all
// environments. The response also has facets, which count the hosts by properties such as status, and the groups that
// the query parameter "group" asks for. Both count the whole selection and not only the page.
func listFleet(c *call, r state.Reader, at scope) (any, error) {
	req, err := parsePageRequest(c, r, defaultPage)
	if err != nil {
		return nil, err
	}

	// fleetAccess restricts the selection to the hosts that the caller may read.
	visible := c.fleetAccess(r, at)
	visible.Output = at.sees(r, c.maskSecrets)
	selection, err := c.fleet(r, at).Select(c.query.Get("q"), visible)
	if err != nil {
		return nil, err
	}

	facets := selection.Facets()
	hosts, next, err := selection.Page(req)
	if err != nil {
		return nil, err
	}

	response := spec.HostList{
		Count:     len(hosts),
		Items:     make([]model.HostSummary, len(hosts)),
		Cursor:    nextCursor(c, r, next),
		Total:     len(selection.Hosts),
		All:       selection.All,
		BareWords: selection.NeedsConfirmation,
		Facets:    facets,
		Warnings:  selection.Warnings,
	}

	for i, h := range hosts {
		response.Items[i] = h.SummaryFor(visible.Output)
	}

	if key := c.query.Get("group"); key != "" {
		response.Groups, err = selection.GroupBy(key)
	}

	return response, err
}

func listFleetDrift(c *call, r state.Reader, at scope) (any, error) {
	req, err := parsePageRequest(c, r, defaultPage)
	if err != nil {
		return nil, err
	}

	selection, err := c.fleet(r, at).Select(c.query.Get("q"), c.fleetAccess(r, at))
	if err != nil {
		return nil, err
	}

	response, err := selection.Drift(c.query.Get("group"), c.query.Get("resource"), req)
	response.Cursor = nextCursor(c, r, response.Cursor)
	return response, err
}

func searchObjects(c *call, r state.Reader, at scope) (any, error) {
	req, err := parsePageRequest(c, r, defaultSearchPage)
	if err != nil {
		return nil, err
	}

	results, total, next, err := c.fleet(r, at).Search(c.query.Get("q"), c.fleetAccess(r, at), req)
	return spec.SearchResults{Count: len(results), Items: results, Total: total, Cursor: nextCursor(c, r, next)}, err
}

func listHostCounts(c *call, r state.Reader, at scope) (any, error) {
	text := c.query.Get("since")
	since, err := model.ParseTime("since", text)
	if age, ageErr := time.ParseDuration(text); ageErr == nil && age >= 0 {
		since = r.Now().Add(-age)
	} else if days, daysErr := strconv.ParseUint(strings.TrimSuffix(text, "d"), 10, 16); daysErr == nil &&
		strings.HasSuffix(text, "d") {
		since = r.Now().AddDate(0, 0, -int(days))
	} else if err != nil {
		return nil, model.Errorf(model.Invalid,
			"since: specify an age like 24h or 7d, or a time like 2026-03-01T12:00:00Z, not %.40q", text)
	}

	return unpagedList(c.fleet(r, at).History(since, c.fleetAccess(r, at))), nil
}
