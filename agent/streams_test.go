package agent

import (
	"context"
	"log/slog"
	"slices"
	"testing"

	"github.com/muster-hq/muster/agent/stream"
	"github.com/muster-hq/muster/dispatch/wire"
)

func TestRequestForAStreamReachesItsHandlerOnce(t *testing.T) {
	var calls []stream.Call
	a := &Agent{log: slog.New(slog.DiscardHandler), identity: Identity{Agent: "me"}, proxy: "http://proxy:3128"}
	a.streams.answered = map[string]func() wire.Answer{}
	a.streams.handlers = map[wire.Purpose]stream.Handler{
		wire.PurposeLibvirt: func(_ context.Context, call stream.Call) error {
			calls = append(calls, call)
			return &stream.Refusal{Code: wire.RefusedForbidden, Text: "no"}
		},
	}

	a.streams.setHubs([]string{"hub:5671"})
	for _, c := range []struct {
		agent   string
		purpose wire.Purpose
		want    string
	}{
		{"other", wire.PurposeLibvirt, wire.RefusedFailed}, {"me", "shell", wire.RefusedUnsupported},
		{"me", wire.PurposeLibvirt, wire.RefusedForbidden}, {"me", wire.PurposeLibvirt, wire.RefusedForbidden},
	} {
		if got := a.answerStream(t.Context(), &wire.StreamRequest{Agent: c.agent, Purpose: c.purpose}); got.Code != c.want {
			t.Errorf("%+v: %+v", c, got)
		}
	}

	if len(calls) != 1 || calls[0].Proxy != a.proxy || !slices.Equal(calls[0].Request.Addresses, []string{"hub:5671"}) {
		t.Errorf("the handler got %+v", calls)
	}
}
