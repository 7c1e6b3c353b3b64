package wire

// Position is the latest order or sync request that an agent has accepted. The agent returns it in its heartbeats. A
// cluster that doesn't know the position was started on an older copy of its data.
type Position struct {
	Epoch    uint64 `json:"epoch"`
	Sequence uint64 `json:"sequence,omitempty"` // 0 for a sync request
	Order    string `json:"order,omitempty"`    // ID; empty for a sync request
	// Proof shows the cluster that it has issued this position, because an agent could claim any.
	Proof string `json:"proof"`
}

// Before reports whether p is earlier than q.
func (p Position) Before(q Position) bool {
	if p.Epoch != q.Epoch {
		return p.Epoch < q.Epoch
	}

	return p.Sequence < q.Sequence
}

// Position returns the position of an agent that has accepted the order.
func (o Order) Position() Position {
	return Position{Epoch: o.Epoch, Sequence: o.Sequence, Order: o.ID, Proof: o.Proof}
}

// Position returns the position of an agent that has accepted the request.
func (r SyncRequest) Position() Position { return Position{Epoch: r.Epoch, Proof: r.Proof} }
