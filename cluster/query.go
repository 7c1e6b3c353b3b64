package cluster

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/panics"
)

// KnownMembers is like Members, but adds the nodes that appear only in raft's configuration. After a restart without a
// leader, the state may not have any member rows yet.
func (n *Node) KnownMembers() []Member { return n.membersWith(n.servers()) }

func (n *Node) membersWith(servers []raft.Server) []Member {
	members := n.Members()
	for _, srv := range servers {
		if !slices.ContainsFunc(members, func(m Member) bool { return m.Name == nameOf(srv.ID) }) { // it has no row yet
			members = append(members, memberOf(srv))
		}
	}

	return members
}

// QueryMember calls Config.HandleMemberQuery on a member, which may be this node. It needs no leader, and does not
// retry. Query and response must be smaller than 1 MiB.
func (n *Node) QueryMember(ctx context.Context, m Member, query []byte) ([]byte, error) {
	ctx, cancel := n.deadline(ctx)
	defer cancel()

	if m.Name == n.cfg.Name {
		return n.handleMemberQuery(ctx, m.Name, query)
	}

	out, err := n.rpc.call(ctx, m.ClusterAddr, opMemberQuery, append([]byte(m.Name+" "), query...))
	if err != nil {
		text := err.Error()
		for _, outcome := range []error{errNotDone, errUnknown} {
			text = strings.TrimPrefix(text, outcome.Error()+": ")
		}

		return nil, errors.New(text)
	}

	return out, nil
}

func (n *Node) handleMemberQuery(ctx context.Context, name string, query []byte) ([]byte, error) {
	switch {
	case name != n.cfg.Name:
		return nil, errOtherNode
	case n.cfg.HandleMemberQuery == nil:
		return nil, errors.New("it answers no queries")
	}

	return n.answerQuery(ctx, n.cfg.HandleMemberQuery, query)
}

// answerQuery calls a handler from the configuration. The error for a panic has a code, so the query isn't repeated.
func (n *Node) answerQuery(
	ctx context.Context, handle func(context.Context, []byte) ([]byte, error), query []byte,
) (response []byte, err error) {
	if !n.cfg.Guard.Run(func() { response, err = handle(ctx, query) }) {
		return nil, model.Errorf(model.Conflict, "%v", panics.ErrRecovered)
	}

	return response, err
}
