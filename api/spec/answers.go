package spec

// answers returns the routes for adopting, waiving and asking about drift.
func answers() []Section {
	return []Section{{Own, "Answers to drift", []Row{
		{PUT, "{H}/compliance/_adopt", "host.compliance.adopt", 200, "batch, max_failures, canary", "AdoptRequest", "Adoption"},
		{PUT, "{H}/compliance/_waive", "host.compliance.waive", 200, "", "HostAction with resource, reason, until or for, and any", "HostWaiver"},
		{PUT, "{H}/compliance/_revoke", "host.compliance.revoke", 200, "", "HostAction with resource", "HostWaiver"},
		{PUT, "{H}/compliance/_ask", "host.compliance.ask", 200, "", "HostAction with resource, to, message and remind", "HostQuestion"},
		{GET, "{O}/waivers/", "waivers.list", 200, "q", "", "list of HostWaiver"},
		{GET, "{O}/questions/", "questions.list", 200, "q, to, all", "", "list of HostQuestion"},
	}}}
}
