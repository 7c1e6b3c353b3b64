package main

import (
	"flag"
	"log/slog"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/agent/stream"
	"github.com/muster-hq/muster/dispatch/wire"
)

// streams returns the handler of each purpose of streams.
func (f *runFlags) streams(state *agent.State, log *slog.Logger) map[wire.Purpose]stream.Handler {
	return map[wire.Purpose]stream.Handler{
		wire.PurposeLibvirt: f.hypervisor.Serve,
		wire.PurposeSSH:     f.sessions(state, log),
	}
}

func (f *runFlags) defineHypervisor(fs *flag.FlagSet) {
	fs.Var(&f.hypervisor, "hypervisor", "`URI` of this machine's libvirt, like qemu:///system: "+
		"the server gets a platform for it, and uses it without an inbound port; this is root access (default: none)")
}
