package api

import (
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Observer receives a report of each request, for metrics. It must not block, and must be safe for concurrent use.
type Observer interface {
	// Answered is called once for each request, after its response was sent.
	Answered(r Answered)
}

// Answered describes a request and its response. Its strings come from fixed lists, never from the client.
type Answered struct {
	Group       string // first word of the route's name; "none" if no route has the path
	Status      int
	Read        bool          // the method only reads
	Waited      bool          // it waited for changes or was a stream, so Took is not the server's speed
	Took        time.Duration // until the response was sent
	Limit       string        // the limit that refused it, or ""
	Unsupported bool          // the route is not built
	Abandoned   bool          // the client disconnected before the response
}

// observeRequest reports a finished request to the Observer, if there is one. The report has nothing that the client
// chose, so the number of distinct metric labels stays bounded.
func observeRequest(c *call, status int, err error) {
	observer := c.srv.cfg.Observer
	if observer == nil {
		return
	}

	r := Answered{
		Group:       "none",
		Status:      status,
		Read:        c.isRead(),
		Took:        time.Since(c.start),
		Unsupported: status == http.StatusNotImplemented,
		Waited:      c.wait > 0 || c.endpoint.webSocket || c.endpoint.ownWait || c.route.Response.Stream || c.wantsStream(),
		Abandoned:   err != nil && c.conn.Err() != nil,
	}

	// A route name such as "hosts.list" belongs to the group "hosts".
	if c.route.Name != "" {
		r.Group, _, _ = strings.Cut(c.route.Name, ".")
	}

	if e, ok := errors.AsType[*limitError](err); ok {
		r.Limit = e.limit
	}

	observer.Answered(r)
}

// organizationName returns the name of the organization that the request is about, or "".
func organizationName(c *call) string {
	if name, ok := c.params["org"]; ok || c.chargedOrgID == "" {
		return model.CutText(name, maxLoggedPath/4)
	}

	if org, ok := state.Get[model.OrganizationRow](c.srv.cfg.Store.Local(), c.chargedOrgID); ok { // of a one-time address
		return org.Name
	}

	return ""
}

// traceID returns the trace id of a traceparent header of W3C Trace Context, or "" if the header is not valid.
func traceID(header string) string {
	const length = 55 // VERSION-TRACE-PARENT-FLAGS; versions after 00 may have more fields
	if len(header) < length || (len(header) > length && (header[:2] == "00" || header[length] != '-')) {
		return ""
	}

	fields := strings.Split(header[:length], "-")
	if len(fields) != 4 {
		return ""
	}

	for i, digits := range []int{2, 32, 16, 2} {
		if len(fields[i]) != digits || strings.Trim(fields[i], "0123456789abcdef") != "" {
			return ""
		}
	}

	if fields[0] == "ff" || strings.Trim(fields[1], "0") == "" || strings.Trim(fields[2], "0") == "" {
		return ""
	}

	return fields[1]
}
