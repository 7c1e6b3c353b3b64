package cluster

import (
	"context"
	"errors"
	"strings"
)

// QueryMember calls Config.HandleMemberQuery on a member, which may be this node. It needs no leader, and does not retry. Query
// and response must be smaller than 1 MiB.
func (n *Node) QueryMember(ctx context.Context, m Member, query []byte) ([]byte, error) {
	ctx, cancel := n.deadline(ctx)
	defer cancel()
	if m.Name == n.cfg.Name {
		return n.answerMemberQuery(ctx, m.Name, query)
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

func (n *Node) answerMemberQuery(ctx context.Context, name string, query []byte) ([]byte, error) {
	switch {
	case name != n.cfg.Name:
		return nil, errOtherNode
	case n.cfg.HandleMemberQuery == nil:
		return nil, errors.New("it answers no queries")
	}
	return n.cfg.HandleMemberQuery(ctx, query)
}
