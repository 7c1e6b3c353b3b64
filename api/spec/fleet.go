package spec

import "github.com/muster-hq/muster/fsm/model"

// fleet returns the routes that query all hosts of an organization, such as summaries, drift and search.
func fleet() []Section {
	return []Section{
		{Own, "All hosts of an organization", []Row{
			{
				Name:     "fleet.hosts.list",
				Method:   GET,
				Path:     "{O}/hosts/",
				Status:   200,
				Response: jsonOf[HostList](),
				Query:    fleetParams(),
				Func:     "SelectHosts",
				Doc:      "returns summaries of the hosts that a selector matches, in all environments.",
			},
			{
				Name:     "fleet.suggest",
				Method:   GET,
				Path:     "{O}/hosts/_suggest",
				Status:   200,
				Response: unpagedListOf[model.Suggestion](),
				Query:    []Param{param[string]("q", "The selector so far.")},
				Func:     "SuggestSelector",
				Doc:      "returns the words that could complete a selector.",
			},
			{
				Name:     "fleet.history",
				Method:   GET,
				Path:     "{O}/hosts/_history",
				Status:   200,
				Response: unpagedListOf[model.HostCounts](),
				Query:    []Param{param[string]("since", "Start of the period: an age such as 24h or 7d, or a time.")},
				Func:     "ListHostCounts",
				Doc:      "returns how many hosts had each status over time.",
			},
			{
				Name:     "fleet.prometheus",
				Method:   GET,
				Path:     "{O}/hosts/_prometheus",
				Status:   200,
				Response: jsonOf[[]PrometheusTarget](),
				Query: []Param{
					param[string]("q", "Selector of the hosts."),
					param[int]("port", "Port of the targets; 9100 by default."),
				},
				Func: "ListPrometheusTargets",
				Doc:  "returns the hosts that a selector matches and that have an address, for Prometheus's http_sd.",
			},
			{
				Name:     "fleet.ansible",
				Method:   GET,
				Path:     "{O}/hosts/_ansible",
				Status:   200,
				Response: jsonOf[AnsibleInventory](),
				Query:    []Param{param[string]("q", "Selector of the hosts.")},
				Func:     "GetAnsibleInventory",
				Doc:      "returns the hosts that a selector matches as an Ansible inventory.",
			},
			{
				Name:     "fleet.drift.list",
				Method:   GET,
				Path:     "{O}/drift/",
				Status:   200,
				Response: jsonOf[model.DriftList](),
				Query:    fleetParams(param[string]("resource", "Only the drift of this resource.")),
				Func:     "SelectDrift",
				Doc:      "returns the drift of the hosts that a selector matches, in groups.",
			},
			{
				Name:     "fleet.search",
				Method:   GET,
				Path:     "{O}/_search",
				Status:   200,
				Response: jsonOf[SearchResults](),
				Query:    pageParams(param[string]("q", "Words to search for.")),
				Func:     "Search",
				Doc:      "returns the objects of an organization that match a search, best match first.",
			},
		}},
		{Own, "Roles", typeRows("role", objects{create: []Param{libraryParam()}, update: []Param{libraryParam()}})},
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
	Facets    map[string][]model.Facet `json:"facets"`              // how often each value of a key occurs
	Groups    []*model.HostCount       `json:"groups,omitempty"`    // by the key in the parameter group
	Warnings  []string                 `json:"warnings,omitempty"`  // about the selector
}

// SearchResults is a page of the objects that a search found, best match first.
type SearchResults struct {
	Count  int                   `json:"count"`
	Items  []*model.SearchResult `json:"items"`
	Cursor string                `json:"cursor,omitempty"`
	Total  int                   `json:"total"` // results on all pages
}
