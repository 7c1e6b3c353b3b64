package serve

import (
	"log/slog"

	"github.com/muster-hq/muster/internal/limits"
)

// connectionLimits holds the limits on connections and logins that an operator can configure.
type connectionLimits struct{ Agents, Logins, API int }

func (c *connectionLimits) define(s *settings) {
	usual := limits.Default()
	s.number(&c.Agents, "agent-connections", usual.Connections, 2, 0,
		"maximum number of agent connections to this node's embedded hub; one organization gets at most half of them, "+
			"and all agents together at most half of the open file limit")
	s.number(&c.Logins, "agent-logins", int(usual.LoginsPerSecond), 1, 100_000,
		"maximum agent logins per second on this node; organizations take turns, and a busy node accepts fewer")
	s.number(&c.API, "api-connections", usual.APIConnections, 1, 0,
		"maximum REST API connections per client address; trusted proxies are limited only by the open file limit")
}

// A node stops if it cannot open a file of its state. So connections get fixed parts of the limit of open files: agents
// five eighths, the REST API a quarter, and the private port a sixty-fourth. The rest is for the state and for other
// nodes.

func apiConnections(openFiles int) int { return openFiles / 4 }

func adminConnections(openFiles int) int { return openFiles / 64 }

// hubLimits returns the hub's limits, reduced if necessary to fit a process that may open openFiles files.
func (c connectionLimits) hubLimits(openFiles int, log *slog.Logger) limits.Limits {
	l := limits.Default()
	l.LoginsPerSecond = float64(c.Logins)
	l.Connections = min(c.Agents, openFiles/2)
	l.SilentConnections = min(l.SilentConnections, openFiles/16) // and as many wait for a login slot
	if l.Connections < c.Agents {
		log.Info("the limit of open files allows fewer connections than --agent-connections",
			"connections", l.Connections, "open_files", openFiles)
	}

	return l
}
