package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Update runs fn as an optimistic transaction and returns once it is committed; see state.Run. It works on any
// node, and fn may run many times. It returns errors of fn unchanged. Other errors have the code Unavailable
// (nothing was written) or Unknown (the write may have happened, or may still happen). If ctx has no deadline,
// the default one applies.
func (n *Node) Update(ctx context.Context, fn func(tx *state.Tx) error) error {
	_, err := n.UpdateIndex(ctx, fn)
	return err
}

// UpdateIndex is like Update, but also returns the commit's log index. If fn wrote nothing, it returns the index of the
// view that fn read.
func (n *Node) UpdateIndex(ctx context.Context, fn func(tx *state.Tx) error) (uint64, error) {
	ctx, cancel := n.deadline(ctx)
	defer cancel()

	var index uint64
	err := n.unlessStalled(ctx, func(ctx context.Context, p state.Proposer) (err error) {
		if !n.clock().isKnown() { // fn must see the leader's time
			if _, err := n.catchUp(ctx, 0); err != nil {
				return err
			}
		}

		index, err = state.RunIndex(ctx, n.store, p, state.TxOptions{}, fn)
		return err
	})

	return index, err
}

// proposer implements state.Proposer for a node.
type proposer Node

var _ state.Proposer = (*proposer)(nil)

// Now returns the leader's time as this node knows it.
func (p *proposer) Now() time.Time { return (*Node)(p).now() }

// Current waits until this node has applied all acknowledged writes, and at least index.
func (p *proposer) Current(ctx context.Context, index uint64) (time.Time, error) {
	return (*Node)(p).catchUp(ctx, index)
}

// Propose sends a commit to the leader and retries until its outcome is known.
func (p *proposer) Propose(ctx context.Context, c *state.Commit) (state.Result, error) {
	n := (*Node)(p)
	return n.proposeWithRetry(ctx, c, n.proposeOnce, nil)
}

// proposeWithRetry calls propose until the outcome of the commit is known or ctx ends. Retrying is safe because every
// attempt sends the same bytes, and the state machine recognizes a commit that it has already applied by its ID.
//
// isTermOver is nil for ordinary callers, who receive refusals such as a full queue as errors. The leader's background
// tasks pass a function that reports whether their term has ended. They keep retrying until then, and finally get
// state.ErrFenced.
func (n *Node) proposeWithRetry(
	ctx context.Context,
	c *state.Commit,
	propose func(context.Context, []byte) (state.Result, error),
	isTermOver func() bool,
) (state.Result, error) {
	data := c.Encode(make([]byte, 0, c.EncodedSize()))

	// Once an attempt may have reached the log, we can never again report that nothing was written.
	unknown := false
	for isTermOver == nil || !isTermOver() {
		res, err := propose(ctx, data)
		if err == nil {
			// The state machine's history no longer reaches back far enough to tell whether an earlier attempt was applied.
			if unknown && res.Outcome == state.TooOld {
				return res, model.Errorf(model.Unknown, "the outcome of the write is no longer known; check before trying again")
			}

			return res, nil
		}

		unknown = unknown || errors.Is(err, errUnknown)
		var refusal *model.Error
		if isTermOver == nil && !unknown && errors.As(err, &refusal) {
			return res, refusal
		}

		if e := n.backOff(ctx, err); e != nil {
			return res, n.timeoutError(e, unknown)
		}
	}

	return state.Result{}, state.ErrFenced
}

// proposeOnce makes one attempt, on this node if it leads, else on the leader.
func (n *Node) proposeOnce(ctx context.Context, data []byte) (state.Result, error) {
	if n.leading.Load() != nil {
		return n.commits.submit(ctx, data)
	}

	// Allow more time than for other requests, because the commit may be queued behind others.
	ctx, cancel := context.WithTimeout(ctx, 4*n.cfg.Timing.Attempt)
	defer cancel()

	b, err := n.callLeader(ctx, opCommit, data)
	if err != nil {
		return state.Result{}, err
	}

	res, err := decodeResult(b)
	if err != nil {
		return res, fmt.Errorf("%w: %w", errUnknown, err)
	}

	return res, nil
}

// handleCommit proposes a commit that another node has forwarded, and returns the encoded result. It decodes the commit
// first, because an invalid commit in the log would stop every node.
func (n *Node) handleCommit(ctx context.Context, data []byte) ([]byte, error) {
	_, err := state.DecodeCommit(data)
	switch {
	case errors.As(err, new(*state.SchemaError)):
		return nil, model.Errorf(model.Unavailable, "the leader is older than the cluster: %v", err)
	case err != nil:
		return nil, model.Errorf(model.Invalid, "the commit cannot be decoded: %v", err)
	}

	if n.leading.Load() == nil {
		return nil, errNotLeading
	}

	res, err := n.commits.submit(ctx, data)
	if err != nil {
		return nil, err
	}

	return encodeResult(res), nil
}

var errNotLeading = fmt.Errorf("%w: this node does not lead", errNotDone)

// timeoutError returns the error for a caller that has run out of time. Its code is Unknown if unknown is set, meaning
// that the write may have happened. Otherwise it is Unavailable, and the caller can safely retry.
func (n *Node) timeoutError(cause error, unknown bool) error {
	if unknown {
		return &model.Error{
			Code:     model.Unknown,
			Err:      cause,
			Messages: []string{"the outcome of the write is not known; check before trying again"},
		}
	}

	if errors.Is(cause, errExpired) {
		return &model.Error{
			Code:       model.Unavailable,
			Err:        cause,
			RetryAfter: retryAfter,
			Messages:   []string{"the write was queued until its deadline; nothing was done; try again"},
		}
	}

	return &model.Error{
		Code:       model.Unavailable,
		Err:        cause,
		RetryAfter: retryAfter,
		Messages:   []string{"the cluster has no leader that this node can reach; nothing was done; try again"},
	}
}

// backOff waits a moment before the next attempt. It returns an error if ctx has ended or the node stops.
func (n *Node) backOff(ctx context.Context, cause error) error {
	select {
	case <-time.After(10 * time.Millisecond):
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w (last: %w)", ctx.Err(), cause)
	case <-n.done:
		return fmt.Errorf("this node is shutting down (last: %w)", cause)
	}
}
