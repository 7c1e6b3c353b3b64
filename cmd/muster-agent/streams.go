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
	fs.Var(&f.hypervisor, "hypervisor", "`URI` of this machine's libvirt, such as qemu:///system, to offer it to the "+
		"server as a platform without opening a port; this grants root access (default: none)")
}
