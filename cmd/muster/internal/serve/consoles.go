package serve

import (
	"context"
	"encoding/json"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/dispatch/provision"
	"github.com/muster-hq/muster/dispatch/provision/console"
)

// consoleQuestion asks the leader for the output of a machine.
type consoleQuestion struct {
	Host  string `json:"consoleOf"` // id of the host
	After string `json:"after"`
}

// recordConsoles records the output of machines while this node leads.
func (d *duties) recordConsoles(ctx context.Context, _ *cluster.Lead, n *cluster.Node) error {
	recorder := console.New(n.Local, d.queries(n))
	d.consoles.Store(recorder)
	defer d.consoles.CompareAndSwap(recorder, nil)
	recorder.Run(ctx)
	return nil
}

// handleQuery implements cluster.Config.HandleQuery on the leader. Queries have no type tag, so it tells them apart by
// their JSON fields: a bootQuestion, a consoleQuestion, or else an agentQuestion.
func (d *duties) handleQuery(ctx context.Context, question []byte) ([]byte, error) {
	if q := (bootQuestion{}); json.Unmarshal(question, &q) == nil && q != (bootQuestion{}) {
		return q.handle(&d.boots)
	}

	var q consoleQuestion
	if json.Unmarshal(question, &q) != nil || q.Host == "" {
		if n := d.node.Load(); n != nil && n.IsCopy() { // the relay would wait for a dispatcher that never starts
			return nil, errCopy()
		}

		return d.relay.handleQuery(ctx, question)
	}

	out := spec.ConsoleOutput{Cursor: q.After}
	if recorder := d.consoles.Load(); recorder != nil { // a new leader may have none yet
		var err error
		if out.Text, out.Cursor, err = recorder.Read(q.Host, q.After); err != nil {
			return nil, err
		}
	}

	return json.Marshal(out)
}

// consoleAPI implements api.Consoles. Output comes from the leader; for screens each node asks the platform itself.
type consoleAPI struct {
	provision.DriverQueries
	n *cluster.Node
}

// Output implements api.Consoles.
func (c consoleAPI) Output(ctx context.Context, hostID, after string) (text, cursor string, err error) {
	out, err := askLeader[spec.ConsoleOutput](ctx, c.n, consoleQuestion{hostID, after})
	return out.Text, out.Cursor, err
}
