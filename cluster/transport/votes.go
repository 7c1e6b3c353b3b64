package transport

import (
	"context"
	"errors"
	"io"
	"syscall"

	"github.com/hashicorp/raft"
)

// Raft can't be told to stay out of elections, so the transport withholds the messages of elections in both directions
// while RaftOptions.Abstains returns true. To raft, that looks like a lost message, which is always safe.
var errAbstains = errors.New("the node takes no part in elections now")

func (t *RaftTransport) abstains() bool { return t.opt.Abstains != nil && t.opt.Abstains() }

// RequestVote asks a peer for its vote, unless this node abstains.
func (t *RaftTransport) RequestVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	if t.abstains() {
		return errAbstains
	}

	return retryIfStale(func() error { return t.NetworkTransport.RequestVote(id, target, args, resp) })
}

// RequestPreVote asks a peer whether it would vote for this node, unless this node abstains.
func (t *RaftTransport) RequestPreVote(
	id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	if t.abstains() {
		return errAbstains
	}

	return retryIfStale(func() error { return t.NetworkTransport.RequestPreVote(id, target, args, resp) })
}

// retryIfStale sends a request, and repeats it if the peer had closed the connection. Followers don't use their pooled
// connections between elections, so these can be from before the peer's last restart. Raft would wait for another
// election timeout instead.
func retryIfStale(send func() error) error {
	for range pooledConnections {
		err := send()
		if !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE) {
			return err
		}
	}

	return send()
}

// Consumer returns the requests of other nodes.
func (t *RaftTransport) Consumer() <-chan raft.RPC { return t.requests }

// filterRequests passes the requests of other nodes on to raft until ctx ends. It refuses the requests that belong to
// an election while this node abstains.
func (t *RaftTransport) filterRequests(ctx context.Context) {
	for {
		var request raft.RPC
		select {
		case request = <-t.NetworkTransport.Consumer():
		case <-ctx.Done():
			return
		}

		switch request.Command.(type) {
		case *raft.RequestVoteRequest, *raft.RequestPreVoteRequest, *raft.TimeoutNowRequest:
			if t.abstains() {
				request.Respond(nil, errAbstains)
				continue
			}
		}

		select {
		case t.requests <- request:
		case <-ctx.Done():
			return
		}
	}
}
