package serve

import (
	"context"
	"net"
	"path/filepath"
	"slices"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/dispatch/session"
	"github.com/muster-hq/muster/dispatch/stream"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/dispatch/wire/framed"
	"github.com/muster-hq/muster/fsm/model"
)

// serveSessions starts the relay that connects users' SSH sessions to agents, and stores their recordings in the data
// directory. Sessions end when ctx does or when the server starts to shut down.
func (m *server) serveSessions(ctx context.Context, c *core, streams *stream.Switch) (*session.Relay, error) {
	n := c.cluster
	dir := filepath.Join(m.cfg.Data, "recordings")
	relay, err := session.New(session.Config{
		Store:    n,
		Log:      m.log.With("part", "sessions"),
		Node:     n.Name(),
		Dir:      dir,
		Limit:    int64(m.cfg.RecordingMiB) << 20,
		DialNode: n.DialRecordings,
		TurnAway: n.TurnsClientsAway,
		Members:  func() map[string]bool { return liveMembers(n) },
		DiskFull: func() bool {
			// The disk counts as full below 256 MiB or 5%, whichever is less.
			free, total, err := storage.DiskSpace(dir)
			return err == nil && free < min(256<<20, total/20)
		},
		DialAgent: func(ctx context.Context, agent *model.Agent, p wire.SessionParams) (net.Conn, error) {
			conn, err := streams.Open(ctx, agent, wire.StreamRequest{Purpose: wire.PurposeSSH, Params: []byte(model.ToJSON(p))})
			if err != nil {
				return nil, err
			}

			return abortingConn{conn}, nil
		},
	})
	if err == nil {
		c.wg.Go(func() { relay.Run(m.stopping(ctx), n.RecordingsListener()) })
	}

	return relay, err
}

// abortingConn is a stream that delivers nothing after Close, so that a session ends even if its machine does not
// read.
type abortingConn struct{ *framed.Conn }

// Close implements net.Conn.
func (c abortingConn) Close() error {
	c.Abort(net.ErrClosed)
	return nil
}

// liveMembers returns the names of all nodes, and whether each is alive. Without gossip all count as alive.
func liveMembers(n *cluster.Node) map[string]bool {
	all := map[string]bool{}
	alive := n.AliveNodes()
	for _, member := range n.Members() {
		all[member.Name] = alive == nil || slices.Contains(alive, member.Name)
	}

	return all
}
