package serve

import (
	"log/slog"
	"testing"
)

func TestConnectionsLeaveOpenFilesToTheNode(t *testing.T) {
	t.Parallel()
	usual := defaultConfig("test").Connections
	log := slog.New(slog.DiscardHandler)
	for _, files := range []int{1024, 20_000, 65_536, 262_144} {
		l := usual.hubLimits(files, log)
		if used := l.Connections + 2*l.SilentConnections + apiConnections(files) +
			adminConnections(files); used > files*9/10 || l.Connections < min(usual.Agents, files/2) {
			t.Errorf("with %d files: %d connections, %d in all", files, l.Connections, used)
		}
	}

	if l := (connectionLimits{Agents: 10, Logins: 3}).hubLimits(1024, log); l.Connections != 10 || l.LoginsPerSecond != 3 {
		t.Errorf("the settings have no effect: %+v", l)
	}
}
