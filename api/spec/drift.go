package spec

import "github.com/muster-hq/muster/fsm/model"

// driftResponses returns the routes for responding to drift: adopting it into the desired state, or tolerating it for
// a while (a waiver).
func driftResponses() []Section {
	return []Section{{Own, "Answers to drift", []Row{
		{
			Name:     "host.drift.adopt",
			Method:   PUT,
			Path:     "{H}/drift/_adopt",
			Status:   200,
			Body:     jsonOf[model.AdoptRequest](),
			Response: jsonOf[model.Adoption](),
			Query:    waveParams(),
			Func:     "AdoptDrift",
			Doc:      "changes the desired state to match a drifted resource. A dry run returns the proposal to send.",
		},
		{
			Name:     "host.drift.waive",
			Method:   PUT,
			Path:     "{H}/drift/_waive",
			Status:   200,
			Body:     jsonOf[model.HostAction](),
			Response: jsonOf[model.HostWaiver](),
			Func:     "WaiveDrift",
			Doc:      "accepts the drift of a resource temporarily. It uses the fields resource, reason, any, and until or for.",
		},
		{
			Name:     "host.drift.revoke",
			Method:   PUT,
			Path:     "{H}/drift/_revoke",
			Status:   200,
			Body:     jsonOf[model.HostAction](),
			Response: jsonOf[model.HostWaiver](),
			Func:     "RevokeWaiver",
			Doc:      "ends the waiver for a resource. It only uses the field resource.",
		},
		{
			Name:     "waivers.list",
			Method:   GET,
			Path:     "{O}/waivers/",
			Status:   200,
			Response: listOf[model.HostWaiver](),
			Query:    []Param{selectorParam()},
			Func:     "ListWaivers",
			Doc:      "returns the waivers of an organization's hosts.",
		},
	}}}
}
