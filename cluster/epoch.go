package cluster

import (
	"crypto/hmac"
	"crypto/sha256"

	"github.com/muster-hq/muster/fsm"
	"github.com/muster-hq/muster/fsm/state"
)

// epochRequest asks watchLeadership to start a new epoch.
type epochRequest struct {
	lead  *Lead
	after uint64
}

// RequestEpoch starts a new epoch with the current rows, for a duty that has found that the cluster has lost writes.
// The new epoch is later than after. RequestEpoch doesn't wait: this leadership ends, and the duties start again in
// the new epoch. A request can be lost, so repeat it while the reason persists.
func (l *Lead) RequestEpoch(after uint64) {
	select {
	case l.node.epochRequests <- epochRequest{lead: l, after: after}:
	default:
	}
}

// startEpoch commits the entry that starts an epoch later than after. It runs between two leaderships.
//
// Unlike a restore, it keeps the log. A member that still has the lost writes needs that log to notice the fork.
func (n *Node) startEpoch(after uint64) {
	epoch := max(uint64(n.leaderNow().UnixMilli()), after+1)
	if err := n.command(fsm.Entry{Kind: fsm.KindEpoch, Epoch: epoch}); err != nil {
		n.log.Warn("a new epoch could not be started yet", "error", err)
		return
	}

	n.log.Warn("the cluster has lost writes, and continues in a new epoch, as after a restore", "epoch", n.store.Epoch())
}

// Authenticate returns a message authentication code for a string. Its key never changes and never leaves the cluster,
// so even an older copy of the state can verify that the text came from this cluster.
func Authenticate(r state.Reader, text string) ([]byte, error) {
	authority, err := getSealed[busAuthority](r, siteKey)
	if err != nil {
		return nil, err
	}

	mac := hmac.New(sha256.New, authority.Seed)
	mac.Write([]byte(text))
	return mac.Sum(nil), nil
}
