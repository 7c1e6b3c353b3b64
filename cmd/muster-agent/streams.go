package main

import (
	"github.com/muster-hq/muster/agent/stream"
	"github.com/muster-hq/muster/dispatch/wire"
)

// streams returns the handler of each purpose of streams.
func (f *runFlags) streams() map[wire.Purpose]stream.Handler {
	return map[wire.Purpose]stream.Handler{}
}
