package agent

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/agent/stream"
	"github.com/muster-hq/muster/dispatch/wire"
)

// streams passes requests for streams to the handlers of their purposes.
type streams struct {
	handlers map[wire.Purpose]stream.Handler

	mu       sync.Mutex
	hubs     []string                      // HOST:PORT of the bus, the one in use first
	answered map[string]func() wire.Answer // by id of the stream, while its secret may work
}

// setHubs sets the addresses that are dialed unless a request has others.
func (s *streams) setHubs(addresses []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hubs = addresses
}

// answerStream handles a request to open a stream, a second connection to a node for an SSH session or for libvirt. The
// handler for the stream's purpose runs only once per stream id. A repeated request, as after a change of leader, waits
// for the first response and returns it.
func (a *Agent) answerStream(ctx context.Context, req *wire.StreamRequest) wire.Answer {
	if req == nil || req.Agent != a.identity.Agent {
		return wire.Answer{
			Code: wire.RefusedFailed,
			Text: "the stream is for another agent: the host now has a different machine",
		}
	}

	s := &a.streams
	handler := s.handlers[req.Purpose]
	if handler == nil {
		return wire.Answer{
			Code: wire.RefusedUnsupported,
			Text: fmt.Sprintf("this agent has no streams for %.40q", req.Purpose),
		}
	}

	call := stream.Call{Request: *req, Proxy: a.proxy}
	s.mu.Lock()
	if len(req.Addresses) == 0 {
		call.Request.Addresses = s.hubs
	}

	once := s.answered[req.ID]
	if once == nil {
		once = sync.OnceValue(func() wire.Answer { return a.streamAnswer(req, handler(ctx, call)) })
		s.answered[req.ID] = once

		// Forget the response once the stream's secret has long expired.
		time.AfterFunc(2*wire.StreamSecretLife, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			delete(s.answered, req.ID)
		})
	}

	s.mu.Unlock()
	return once() // outside the lock, because the handler dials
}

// streamAnswer converts the result of a handler to a response.
func (a *Agent) streamAnswer(req *wire.StreamRequest, err error) wire.Answer {
	if err == nil {
		a.log.Debug("opened a stream", "stream", req.ID, "purpose", req.Purpose)
		return wire.Answer{}
	}

	a.log.Warn("did not open a stream", "stream", req.ID, "purpose", req.Purpose, "error", err)
	answer := errorAnswer(errors.New(strings.ToValidUTF8(err.Error(), "?")))
	if refusal, ok := errors.AsType[*stream.Refusal](err); ok {
		answer.Code = refusal.Code
	}

	return answer
}
