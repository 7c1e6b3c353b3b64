package spec

import "github.com/muster-hq/muster/fsm/model"

// The parameters with which a write runs later, or passes the gates of environments.
const (
	ParamAt        = "at"
	ParamEmergency = "emergency"
)

// PreferAsync is the value of the header Prefer (RFC 7240) with which a write that must wait is stored, and gets the
// status 202. Without it, the write is refused.
const PreferAsync = "respond-async"

// SessionGrant says until when the caller may have sessions on a host.
type SessionGrant struct {
	Until string `json:"until"` // when sessions on the host end
}

// RequestStates returns the values by which stored requests are selected.
func RequestStates() []string {
	return []string{"open", "waiting", "scheduled", "done", "failed", "rejected", "withdrawn", "expired"}
}

func gateParams() []Param {
	return []Param{
		param[string](ParamAt, "Store the write, and run it at this time within 7 days, such as 2026-01-31T02:00:00Z or "+
			"sat 02:00 Europe/Brussels. It needs Prefer: respond-async."),
		param[string](ParamEmergency,
			"Pass the gates of environments for this reason. Only for administrators; it is audited and notified."),
	}
}

// storedRequests returns the routes for writes that wait.
func storedRequests() []Section {
	return []Section{{Own, "Requests that wait for approval or for their time", []Row{
		{
			Name:     "requests.list",
			Method:   GET,
			Path:     "{O}/requests/",
			Status:   200,
			Response: unpagedListOf[model.StoredRequest](),
			Query:    []Param{param[string]("state", "Only requests in this state.", RequestStates()...)},
			Func:     "ListStoredRequests",
			Doc:      "returns the writes that were stored to run later, the newest first.",
		},
		{
			Name:     "requests.show",
			Method:   GET,
			Path:     "{O}/requests/{request}",
			Status:   200,
			Response: jsonOf[model.StoredRequest](),
			Func:     "GetStoredRequest",
			Doc:      "returns a stored write, and its plan if the caller could make it.",
		},
		{
			Name:     "requests.approve",
			Method:   PUT,
			Path:     "{O}/requests/{request}/_approve",
			Status:   200,
			Response: jsonOf[model.StoredRequest](),
			Func:     "ApproveStoredRequest",
			Doc:      "approves the write of another person, and runs it if it is due. The state of the result says whether it has run.",
		},
		{
			Name:     "requests.reject",
			Method:   PUT,
			Path:     "{O}/requests/{request}/_reject",
			Status:   200,
			Response: jsonOf[model.StoredRequest](),
			Query:    []Param{param[string]("reason", "Why, for the person who made the request.")},
			Func:     "RejectStoredRequest",
			Doc:      "ends a stored write without running it.",
		},
		{
			Name:     "requests.withdraw",
			Method:   PUT,
			Path:     "{O}/requests/{request}/_withdraw",
			Status:   200,
			Response: jsonOf[model.StoredRequest](),
			Func:     "WithdrawStoredRequest",
			Doc:      "ends a stored write of the caller without running it.",
		},
		{
			Name:     "host.ssh.request",
			Method:   PUT,
			Path:     "{H}/ssh/_request",
			Status:   200,
			Response: jsonOf[SessionGrant](),
			Func:     "RequestSessions",
			Doc:      "asks for an hour of sessions on a host whose environment needs approval for them.",
		},
	}}}
}
