package api

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// call is the state of one request, which the middleware and the endpoint's handler share. It has only what requests
// have in common. An endpoint that passes values between its own steps uses endpoint.newSteps.
type call struct {
	srv *Server

	request     // what the client sent
	outcome     // the response, and what the audit log needs to know about it
	writeState  // used only by requests that run a transaction
	*heldShares // the request's slots, which calls derived from this one share

	caller caller

	// view is the state in which the request was authenticated and authorized. It is nil once the endpoint runs.
	view *state.View
}

// newCall returns the call for a request from a client.
func (s *Server) newCall(r *http.Request) *call {
	c := &call{srv: s, heldShares: &heldShares{}}
	conn := context.WithValue(r.Context(), callKey{}, c)
	c.request = request{
		req:     r.WithContext(conn),
		unread:  r.Body,
		address: s.cfg.Login.Proxies.Client(r),
		start:   time.Now(),
		conn:    conn,
	}

	// Only readBody may read the body, after the request is authorized.
	c.req.Body = unadmittedBody{}
	return c
}

// explainTimeout is like withTimeoutCode, but names the time limit if the request's own work has used it up. The error
// would otherwise blame whatever the request waited for next, such as the cluster or a slot.
func explainTimeout(c *call, err error) error {
	err = withTimeoutCode(c, err)
	code := model.CodeOf(err)
	if (code != model.Unavailable && code != model.Unknown) || c.committed || !c.hasWorkedTooLong() {
		return err
	}

	e := model.Errorf(code, "the request needs more time than its limit of %g seconds: split it into requests for "+
		"fewer hosts or objects", c.srv.cfg.Timeout.Seconds())
	e.Err = context.DeadlineExceeded
	if code == model.Unknown {
		e.Messages = append(e.Messages, unknownOutcome)
	}

	return e
}

const unknownOutcome = "the outcome is not known yet: look before trying again"

// withTimeoutCode turns the error of an expired or canceled context into one that tells the client what to do. A read
// can simply be repeated, but a change may or may not have taken effect. Other errors are returned unchanged.
func withTimeoutCode(c *call, err error) error {
	isTimeout := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
	if _, hasCode := errors.AsType[*model.Error](err); !isTimeout || hasCode {
		return err
	}

	if c.isRead() {
		return &model.Error{
			Code:     model.Unavailable,
			Messages: []string{"the cluster did not answer in time: try again"},
			Err:      err,
		}
	}

	return &model.Error{
		Code:     model.Unknown,
		Messages: []string{unknownOutcome},
		Err:      err,
	}
}
