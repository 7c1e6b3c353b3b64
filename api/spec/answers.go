package spec

// answers returns the routes for adopting, waiving and asking about drift.
func answers() []Section {
	return []Section{{Own, "Answers to drift", []Row{
		{PUT, "{H}/drift/_adopt", "host.drift.adopt", 200, "batch, max_failures, canary", "AdoptRequest", "Adoption"},
		{PUT, "{H}/drift/_waive", "host.drift.waive", 200, "", "HostAction with resource, reason, until or for, and any", "HostWaiver"},
		{PUT, "{H}/drift/_revoke", "host.drift.revoke", 200, "", "HostAction with resource", "HostWaiver"},
		{PUT, "{H}/drift/_ask", "host.drift.ask", 200, "", "HostAction with resource, to, message and remind", "HostQuestion"},
		{GET, "{O}/waivers/", "waivers.list", 200, "q", "", "list of HostWaiver"},
		{GET, "{O}/questions/", "questions.list", 200, "q, to, all", "", "list of HostQuestion"},
	}}}
}
