package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// TokenOptions limit the use of a join token.
type TokenOptions struct {
	Life time.Duration // by the leader's clock
	Uses int           // how many nodes may join with it; 0: any number
}

// JoinToken is a join token without its secret.
type JoinToken struct {
	ID      string    `json:"id"`
	Created time.Time `json:"created,omitzero"`
	Expires time.Time `json:"expires"`
	Revoked time.Time `json:"revoked,omitzero"`
	Uses    int       `json:"uses"` // 0: any number
	Used    int       `json:"used"`
}

// CreateJoinToken creates a token for any number of nodes.
func (n *Node) CreateJoinToken(ctx context.Context, ttl time.Duration) (string, error) {
	text, _, err := n.NewJoinToken(ctx, TokenOptions{Life: ttl})
	return text, err
}

// tokenRetention is how long an expired or revoked token is kept, so that the error for its use can say why.
const tokenRetention = 24 * time.Hour

// NewJoinToken creates a token with which new nodes can join the cluster, and returns its text and its public
// description. The text contains a secret, the fingerprint of the cluster's CA, and the members' addresses. It can't be
// retrieved later, because the state stores only a digest of the secret. NewJoinToken also deletes tokens that ended
// more than tokenRetention ago.
func (n *Node) NewJoinToken(ctx context.Context, opts TokenOptions) (string, JoinToken, error) {
	if opts.Life <= 0 {
		return "", JoinToken{}, model.Errorf(model.Invalid, "a join token must live longer than %s", opts.Life)
	}

	if opts.Uses < 0 {
		return "", JoinToken{}, model.Errorf(model.Invalid,
			"a join token cannot have %d uses: specify 1 or more, or 0 for any number", opts.Uses)
	}

	raw := make([]byte, 8+32)
	_, _ = rand.Read(raw) // never fails
	t := token{ID: hex.EncodeToString(raw[:8]), Secret: raw[8:]}
	digest := sha256.Sum256(t.Secret)
	var row joinToken
	err := n.Update(ctx, func(tx *state.Tx) error {
		// The transaction may run more than once.
		t.Addrs = nil

		// A new cluster may not have recorded its CA yet.
		t.CA = cmp.Or(authorityOf(tx).Active, n.Fingerprint())
		for _, m := range state.List[Member](tx, allMembers) {
			t.Addrs = append(t.Addrs, m.ClusterAddr)
		}

		for _, old := range state.List[joinToken](tx, allTokens) {
			if end := old.endTime(); !tx.Now().Before(end.Add(tokenRetention)) {
				state.Delete[joinToken](tx, old.ID)
			}
		}

		row = joinToken{
			Digest:    digest[:],
			JoinToken: JoinToken{ID: t.ID, Created: tx.Now(), Expires: tx.Now().Add(opts.Life), Uses: opts.Uses},
		}

		return state.Put(tx, &row)
	})
	if err != nil {
		return "", JoinToken{}, err
	}

	// A new cluster may not have any member rows yet.
	if len(t.Addrs) == 0 {
		t.Addrs = []string{n.self.Cluster}
	}

	return t.encode(), row.JoinToken, nil
}

// JoinTokens returns the join tokens, newest first, including those that expired or were revoked in the last
// day.
func (n *Node) JoinTokens(ctx context.Context) ([]JoinToken, error) {
	v, err := n.View(ctx)
	if err != nil {
		return nil, err
	}

	out := slicesx.Map(state.List[joinToken](v, allTokens), func(t *joinToken) JoinToken { return t.JoinToken })
	slices.SortFunc(out, func(a, b JoinToken) int {
		return cmp.Or(b.Created.Compare(a.Created), strings.Compare(a.ID, b.ID))
	})

	return out, nil
}

// RevokeJoinToken revokes a token. Nodes that have joined with it stay.
func (n *Node) RevokeJoinToken(ctx context.Context, id string) error {
	return n.Update(ctx, func(tx *state.Tx) error {
		t, ok := state.Get[joinToken](tx, id)
		if !ok {
			return model.Errorf(model.NotFound, "there is no join token %s: see muster cluster token list", id)
		}

		if !t.Revoked.IsZero() {
			return nil
		}

		next := *t
		next.Revoked = tx.Now()
		return state.Put(tx, &next)
	})
}

// revokeJoinTokens revokes all tokens that are still valid.
func revokeJoinTokens(tx *state.Tx) error {
	for _, t := range state.List[joinToken](tx, allTokens) {
		next := *t
		if t.Revoked.IsZero() && tx.Now().Before(t.Expires) {
			next.Revoked = tx.Now()
			if err := state.Put(tx, &next); err != nil {
				return err
			}
		}
	}

	return nil
}

// endTime returns when the token was revoked, or when it expires.
func (t *joinToken) endTime() time.Time {
	if !t.Revoked.IsZero() && t.Revoked.Before(t.Expires) {
		return t.Revoked
	}

	return t.Expires
}

// useToken checks the token in a join request and counts one use of it. It returns Unauthenticated if the token is
// unknown, revoked, expired or used up. A node that has proven the join secret needs no token.
func useToken(tx *state.Tx, req joinRequest) error {
	if req.proven {
		return nil
	}

	const advice = "make a new one with `muster cluster token create` on a member"
	t, ok := state.Get[joinToken](tx, req.Token)
	digest := sha256.Sum256(req.Secret)
	switch {
	// An unknown ID and a wrong secret get the same error, so that IDs can't be probed.
	case !ok || subtle.ConstantTimeCompare(digest[:], t.Digest) != 1:
		return model.Errorf(model.Unauthenticated, "this join token is unknown to the cluster: %s", advice)
	case !t.Revoked.IsZero():
		return model.Errorf(model.Unauthenticated, "the join token %s was revoked at %s: %s",
			t.ID, t.Revoked.Format(time.RFC3339), advice)
	case !tx.Now().Before(t.Expires):
		return model.Errorf(model.Unauthenticated, "the join token expired at %s: %s",
			t.Expires.Format(time.RFC3339), advice)
	}

	// A node that repeats its request has already been counted.
	if m, ok := state.Get[Member](tx, req.Member.Name); ok && m.Instance == req.Member.Instance {
		return nil
	}

	if t.Uses > 0 && t.Used >= t.Uses {
		return model.Errorf(model.Unauthenticated, "the join token %s is used up: %d of %d nodes have joined with it: %s",
			t.ID, t.Used, t.Uses, advice)
	}

	next := *t
	next.Used++
	return state.Put(tx, &next)
}
