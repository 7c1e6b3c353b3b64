package spec

import "github.com/muster-hq/muster/fsm/model"

// fleet returns the routes that ask about all hosts of an organization.
func fleet() []Section {
	return []Section{
		{Own, "All hosts of an organization", []Row{
			{GET, "{O}/hosts/", "fleet.hosts.list", 200, "q, sort, group, offset, limit, cursor", "", "HostList"},
			{GET, "{O}/hosts/_suggest", "fleet.suggest", 200, "q", "", "list of Suggestion"},
			{GET, "{O}/hosts/_history", "fleet.history", 200, "since", "", "list of HostCounts"},
			{GET, "{O}/drift/", "fleet.drift.list", 200, "q, sort, group, resource, offset, limit, cursor", "", "DriftList"},
			{GET, "{O}/_search", "fleet.search", 200, "q, limit, cursor", "", "SearchResults"},
		}},
		{Own, "Saved selectors and label rules", typeRows("selector", "")},
	}
}

// HostList is a page of the hosts that a selector matches.
type HostList struct {
	Count     int                      `json:"count"`
	Items     []model.HostSummary      `json:"items"`
	Cursor    string                   `json:"cursor,omitempty"`
	Total     int                      `json:"total"`               // hosts on all pages
	All       int                      `json:"all"`                 // hosts that the caller may read
	BareWords bool                     `json:"bareWords,omitempty"` // an action with this selector must be confirmed
	Facets    map[string][]model.Facet `json:"facets"`
	Groups    []*model.HostCount       `json:"groups,omitempty"` // by the key in the parameter group
	Warnings  []string                 `json:"warnings,omitempty"`
}

// SearchResults is a page of the objects that a search found, the best first.
type SearchResults struct {
	Count  int                   `json:"count"`
	Items  []*model.SearchResult `json:"items"`
	Cursor string                `json:"cursor,omitempty"`
	Total  int                   `json:"total"`
}
