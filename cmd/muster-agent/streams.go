package main

import (
	"log/slog"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/agent/stream"
	"github.com/muster-hq/muster/dispatch/wire"
)

// streams returns the handler of each purpose of streams.
func (f *runFlags) streams(state *agent.State, log *slog.Logger) map[wire.Purpose]stream.Handler {
	return map[wire.Purpose]stream.Handler{wire.PurposeSSH: f.sessions(state, log)}
}
