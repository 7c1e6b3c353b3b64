package state

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

// Attempt runs fn once in a new transaction. It returns the commit to propose, or nil if fn wrote nothing. It returns
// errors of fn unchanged, and an error if a stored row cannot be read or fn panics.
func (s *Store) Attempt(o TxOptions, fn func(*Tx) error) (c *Commit, err error) {
	defer s.guard.Load().Catch(&err)
	defer CatchUnreadable(&err)

	tx := s.Begin(o)
	if err := fn(tx); err != nil {
		return nil, err
	}

	return tx.Commit()
}

// Proposer sends the commits of Run to the raft log.
type Proposer interface {
	// Propose sends a commit and waits for its outcome. It may send the commit again while the outcome is unknown, but
	// then returns an error instead of TooOld, because the commit may have been applied. An error ends Run.
	Propose(ctx context.Context, c *Commit) (Result, error)
	// Current waits until the store holds everything that was acknowledged before the call, and at least index. It
	// returns the leader's time.
	Current(ctx context.Context, index uint64) (time.Time, error)
	// Now returns this node's estimate of the leader's time, without a request.
	Now() time.Time
}

// Run runs fn as an optimistic transaction until it is applied or fails. It starts on the local view, which may be
// stale: verification proves that what fn read was current. If fn fails or writes nothing, there is no such proof, so
// Run repeats it once on a view that is known to be current. So fn may run many times. Run returns errors of fn
// unchanged.
//
// After a conflict, the transaction waits for the lock of the conflicting key on this node before it runs again. Other
// transactions that touch the key wait behind it.
func Run(ctx context.Context, s *Store, p Proposer, o TxOptions, fn func(*Tx) error) error {
	_, err := RunIndex(ctx, s, p, o, fn)
	return err
}

// RunIndex is like Run, but also returns the raft index at which the transaction was applied, or the index of the view
// if it wrote nothing.
func RunIndex(ctx context.Context, s *Store, p Proposer, o TxOptions, fn func(*Tx) error) (uint64, error) {
	r := run{s: s, p: p, o: o, fn: fn}
	r.o.Now = p.Now()
	index := uint64(0)
	defer func() { // also if fn panics, as others wait for the lock
		if r.lockedKey != "" {
			s.locks.unlock(r.lockedKey, max(index, r.minIndex))
		}
	}()

	var err error
	index, err = r.loop(ctx)
	return index, err
}

// run is the state of one call of Run.
type run struct {
	s         *Store
	p         Proposer
	o         TxOptions
	fn        func(*Tx) error
	current   bool   // the store holds everything that was acknowledged before the run started
	minIndex  uint64 // the next attempt needs a view of at least this index
	lockedKey string // the key whose lock the run holds, or ""
	stored    int    // how often contents were stored first
}

// loop runs the transaction until it is applied or fails, and returns the raft index for RunIndex. Each iteration runs
// fn once on the local view and then either proposes the commit or removes the obstacle that prevents it.
func (r *run) loop(ctx context.Context) (uint64, error) {
	for {
		var viewIndex uint64
		c, err := r.s.Attempt(r.o, func(tx *Tx) error {
			viewIndex = tx.Index()
			return r.fn(tx)
		})

		var tooMany *contentsError
		switch {
		// New file contents make the commit too large. Store them separately, and run fn again.
		case errors.As(err, &tooMany):
			err = r.storeContents(ctx, tooMany)
		case errors.Is(err, errNoClusterKey):
			err = r.awaitClusterKey(ctx)
		case err != nil || c == nil:
			// Without a commit, nothing verifies what fn read. Trust its result only if the view was current.
			if r.current {
				return viewIndex, err
			}

			err = r.awaitCurrent(ctx)
		default:
			// After a conflict, err is nil and the loop runs fn again on a newer view.
			var res Result
			res, err = r.propose(ctx, c)
			if res.Outcome == Applied {
				return res.Index, nil
			}
		}

		if err != nil {
			return 0, err
		}
	}
}

// awaitCurrent waits until the store holds everything that was acknowledged before the run started.
func (r *run) awaitCurrent(ctx context.Context) error {
	now, err := r.p.Current(ctx, r.minIndex)
	if err != nil {
		return err
	}

	r.o.Now = now
	r.current = true
	return nil
}

// propose tries to get c applied, and returns its result if it was. A zero Result without an error means that the
// transaction must run again, and that propose has already waited for the lock and the state that the next attempt
// needs.
func (r *run) propose(ctx context.Context, c *Commit) (Result, error) {
	// If other transactions are queued for a key that c touches, c would probably conflict. Wait behind them.
	if key := r.contendedKey(c); key != "" {
		return Result{}, r.lock(ctx, key)
	}

	res, err := r.p.Propose(ctx, c)
	if err != nil {
		return Result{}, err
	}

	switch res.Outcome {
	case Applied:
		return res, nil
	case Conflict, TooOld:
		return Result{}, r.prepareRetry(ctx, res)
	case Fenced:
		return Result{}, ErrFenced
	default:
		return Result{}, fmt.Errorf("commit %s was refused: %s", c.ID, res.Outcome)
	}
}

// maxStored limits how often a run may store contents in separate commits and try again. Once is normally enough,
// because each attempt adds the same contents unless concurrent writes change its input. Contents with new IDs or
// generated secrets differ in every attempt, so they must fit into the commit itself.
const maxStored = 10

// storeContents stores contents that do not fit into one commit with the transaction.
func (r *run) storeContents(ctx context.Context, tooMany *contentsError) error {
	r.stored++
	if r.stored > maxStored {
		return model.Errorf(model.TooLarge,
			"with its history and files, this changes more than the maximum of %d bytes at once: split the change",
			tooMany.limit)
	}

	if r.lockedKey != "" { // the other commits may need it
		r.s.locks.unlock(r.lockedKey, r.minIndex)
		r.lockedKey = ""
	}

	if err := storeContents(ctx, (*contentRun)(r), tooMany.contents); err != nil {
		return err
	}

	return r.catchUp(ctx)
}

// contentRun is the Updater through which a run stores contents in separate commits.
type contentRun run

// Update implements Updater.
func (r *contentRun) Update(ctx context.Context, fn func(tx *Tx) error) error {
	index, err := RunIndex(ctx, r.s, r.p, r.o, fn)
	r.minIndex = max(r.minIndex, index)
	return err
}

// awaitClusterKey waits until a new cluster has its first key, without which nothing can be encrypted.
func (r *run) awaitClusterKey(ctx context.Context) error {
	ws := NewWatchSet()
	if ClusterKeysOf(r.s.View().Watched(ws)).Active == "" && ws.Wait(ctx) != nil {
		return errNoClusterKey
	}

	r.o.Now = r.p.Now()
	return nil
}

// contendedKey returns the key whose lock the run should wait for before it proposes c, or "".
func (r *run) contendedKey(c *Commit) string {
	if r.lockedKey != "" {
		return ""
	}

	return r.s.locks.contended(c)
}

// prepareRetry waits until the transaction can run again after a refusal. The log entry that refused it is newer than
// the run, so a store that holds this entry is current, and the leader need not be asked.
func (r *run) prepareRetry(ctx context.Context, res Result) error {
	r.minIndex = max(r.minIndex, res.Index)
	if res.ConflictKey != "" && res.ConflictKey != r.lockedKey {
		if r.lockedKey != "" {
			r.s.locks.unlock(r.lockedKey, r.minIndex)
			r.lockedKey = ""
		}

		if err := r.lock(ctx, res.ConflictKey); err != nil {
			return err
		}
	} else if err := r.catchUp(ctx); err != nil {
		return err
	}

	r.current = true
	return nil
}

// lock waits for the lock of a key, and for the state that its previous holder left.
func (r *run) lock(ctx context.Context, key string) error {
	index, err := r.s.locks.lock(ctx, key)
	if err != nil {
		return tooBusy(err)
	}

	r.lockedKey = key
	r.minIndex = max(r.minIndex, index)
	return r.catchUp(ctx)
}

func (r *run) catchUp(ctx context.Context) error {
	if err := r.s.WaitIndex(ctx, r.minIndex); err != nil {
		return tooBusy(err)
	}

	if err := ctx.Err(); err != nil {
		return tooBusy(err)
	}

	r.o.Now = r.p.Now()
	return nil
}

func tooBusy(err error) error {
	return &model.Error{
		Code:     model.Unavailable,
		Err:      err,
		Messages: []string{"the data kept changing until the deadline; nothing was done; try again"},
	}
}

// ErrFenced is returned if a background task of a former leader proposes a commit after a later term was opened.
var ErrFenced = errors.New("a later term is open: this node no longer leads")
