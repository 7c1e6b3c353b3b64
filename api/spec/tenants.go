package spec

import "github.com/muster-hq/muster/fsm/model"

// MediaCSV is the media type of a table with a heading.
const MediaCSV = "text/csv"

// Appointment is the body that appoints an organization's administrator.
type Appointment struct {
	Username string `json:"username"` // an existing user whose account is enabled
}

// tenantSection returns the routes that suspend and rescue organizations, and report their usage and metrics.
func tenantSection() Section {
	days := unpagedListOf[model.Usage]()
	days.Media = MediaCSV
	period := func(more ...Param) []Param {
		return append(more,
			param[string]("from", "First day in UTC, such as 2026-01-01; by default 30 days before the last."),
			param[string]("to", "Last day in UTC; by default today."))
	}

	const asCSV = " It returns CSV to a client that accepts " + MediaCSV + "."
	return Section{Own, "Suspensions, usage and metrics", []Row{
		{
			Name:     "suspensions.set",
			Method:   PUT,
			Path:     "/suspensions/{name}",
			Status:   200,
			Body:     jsonOf[model.Suspension](),
			Response: jsonOf[model.Suspension](),
			Func:     "SuspendOrganization",
			Doc:      "suspends an organization, or replaces the reason.",
		},
		{
			Name:   "suspensions.delete",
			Method: DELETE,
			Path:   "/suspensions/{name}",
			Status: 204,
			Func:   "ResumeOrganization",
			Doc:    "ends the suspension of an organization.",
		},
		{
			Name:     "administrators.appoint",
			Method:   PUT,
			Path:     "/administrators/{name}",
			Status:   200,
			Body:     jsonOf[Appointment](),
			Response: jsonOf[Done](),
			Func:     "AppointAdministrator",
			Doc:      "makes a user the administrator of an organization that has none.",
		},
		{
			Name:     "usage.list",
			Method:   GET,
			Path:     "/usage/",
			Status:   200,
			Response: days,
			Query:    period(param[string]("organization", "Only the organizations with this name.")),
			Func:     "ListSiteUsage",
			Doc:      "returns the usage of all organizations for each day, including deleted ones." + asCSV,
		},
		{
			Name:     "organizations.usage.list",
			Method:   GET,
			Path:     "{O}/usage/",
			Status:   200,
			Response: days,
			Query:    period(),
			Func:     "ListUsage",
			Doc:      "returns the usage of an organization for each day, to its administrators." + asCSV,
		},
		{
			Name:     "metrics.show",
			Method:   GET,
			Path:     "{O}/metrics",
			Status:   200,
			Response: raw(MediaPlain),
			Func:     "GetMetrics",
			Doc:      "returns Prometheus metrics for the hosts, changes, rollouts and quota of an organization.",
		},
	}}
}
