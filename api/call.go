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
		Messages: []string{"the outcome is not known yet: look before trying again"},
		Err:      err,
	}
}
