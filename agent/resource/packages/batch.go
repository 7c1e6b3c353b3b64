package packages

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/internal/slicesx"
)

// batchProvider is a provider that supports transaction.others.
type batchProvider interface {
	// versionsOf is like provider.versions for several packages.
	versionsOf(ctx context.Context, names []string) (map[string][]string, error)
}

// batch is one transaction that installs several missing packages, or removes several packages.
type batch struct {
	manager
	index       batchProvider
	db          database // from which it was planned
	want        Want     // of the first member
	members     []member
	transaction transaction
}

// member is a package in a batch.
type member struct {
	resource.BatchItem
	position int // among the items
	want     Want
	from     status
	diff     resource.Diff
}

// PlanBatch implements resource.Batcher for apt and dnf. It may refresh the package index. The transaction passes the
// same checks as for a single package, but never lifts a hold.
func (c *Type) PlanBatch(ctx context.Context, items []resource.BatchItem) (resource.Batch, error) {
	m, w, err := c.want(items[0].ID, items[0].Want)
	index, ok := m.provider.(batchProvider)
	if err != nil || !ok {
		return resource.Batch{}, err
	}

	b := &batch{manager: m, index: index, want: w}
	if b.db, err = m.readWhenIdle(ctx); err != nil {
		return resource.Batch{}, err
	}

	// apt reports a broken package again in every transaction, which only a single package's change can tell apart.
	if broken := b.db.incomplete(); len(broken) > 0 {
		return resource.Batch{}, fmt.Errorf("%s is only partly installed", broken[0])
	}

	for i, item := range items {
		if !b.add(ctx, i, item) || len(b.members) == 0 {
			break
		}
	}

	if len(b.members) < 2 {
		return resource.Batch{}, nil
	}

	err = b.prepare(ctx)
	if isNotAvailable(err) {
		err = b.prepareWithNewIndex(ctx)
	}

	if err != nil {
		return resource.Batch{}, err
	}

	diffs := map[int]resource.Diff{}
	for _, p := range b.members {
		diffs[p.position] = p.diff
	}

	return resource.Batch{Members: diffs, Do: func(ctx context.Context) error { return c.runBatch(ctx, b) }}, nil
}

// readWhenIdle waits for other package managers, and reads the database.
func (m manager) readWhenIdle(ctx context.Context) (database, error) {
	if err := pkgmgr.Wait(ctx, m.sys, m.name, m.lockWait); err != nil {
		return database{}, err
	}

	return m.read(ctx)
}

// add makes an item a member if it needs the batch's kind of change. It returns false if the item needs anything else
// that later packages may depend on, or has an error that its own step has to report.
func (b *batch) add(ctx context.Context, position int, item resource.BatchItem) bool {
	if item.Stays {
		return true
	}

	w, err := parse(item.ID, b.name, item.Want)
	if err != nil {
		return false
	}

	diff, err := b.compare(ctx, item.ID, w)
	if err != nil || !needsTransaction(diff) {
		return err == nil && !diff.Has("hold")
	}

	pkg, err := b.status(ctx, b.db, item.ID)
	_, isStream := b.stream(item.ID)
	if err != nil || isStream || !b.accepts(pkg, w) {
		return false
	}

	b.members = append(b.members, member{BatchItem: item, position: position, want: w, from: pkg, diff: diff})
	return true
}

// accepts reports whether the batch's transaction can bring a package into a desired state.
func (b *batch) accepts(pkg status, w Want) bool {
	switch {
	case b.db.isHeld(pkg.name), slices.Contains(b.names(), pkg.name):
		return false
	case w.removes() || b.want.removes():
		return w.Ensure == b.want.Ensure
	}

	return !pkg.present() && w.Repository == b.want.Repository && reflect.DeepEqual(w.Recommends, b.want.Recommends)
}

func (b *batch) names() []string {
	return slicesx.Map(b.members, func(p member) string { return p.from.name })
}

// prepare sets the transaction. It returns an error if a simulation shows that it must be refused.
func (b *batch) prepare(ctx context.Context) (err error) {
	if b.want.removes() {
		b.transaction = b.removal()
	} else if b.transaction, err = b.installation(ctx); err != nil {
		return err
	}

	if !b.needsSimulation(b.want) {
		return nil
	}

	requested, declared, err := b.peers(ctx, b.db, "", b.want)
	if err != nil {
		return err
	}

	t := &b.transaction
	t.declared = declared
	if t.removed, err = b.simulate(ctx, *t); err != nil {
		return err
	}

	if i := slices.IndexFunc(t.removed, b.db.isHeld); i >= 0 {
		return heldError(b.name, t.removed[i])
	}

	return b.checkCollateral(ctx, b.db, *t, b.want, slices.Concat(requested, t.remove))
}

func (b *batch) prepareWithNewIndex(ctx context.Context) error {
	_ = b.refresh(ctx) // a source that cannot be updated matters only if no other source has the packages
	return b.prepare(ctx)
}

func (b *batch) removal() transaction {
	names := b.names()
	for _, p := range b.members {
		names = append(names, p.Also...)
	}

	purge := b.want.Ensure == Purged
	return transaction{remove: b.db.removable(sorted(names), purge), purge: purge}
}

// installation returns the transaction that installs the members. It ends the batch before a package that is not
// available, because an earlier member may add its repository.
func (b *batch) installation(ctx context.Context) (transaction, error) {
	available, err := b.index.versionsOf(ctx, b.names())
	if err != nil {
		return transaction{}, err
	}

	choose := func(p member) (transaction, error) {
		return b.chooseVersion(ctx, p.from, p.want.Version, available[p.from.name])
	}

	t, err := choose(b.members[0])
	if err != nil {
		return t, err
	}

	for _, p := range b.members[1:] {
		other, err := choose(p)
		if err != nil {
			break
		}

		t.others = append(t.others, other)
	}

	b.members = b.members[:1+len(t.others)]
	return t, nil //nolint:nilerr // the step of the package that is not available reports that
}

// runBatch implements resource.Batch.Do.
func (c *Type) runBatch(ctx context.Context, b *batch) error {
	unlock, err := c.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()

	// If someone else has changed packages in the meantime, the plan no longer holds.
	if db, err := b.readWhenIdle(ctx); err != nil || !reflect.DeepEqual(db, b.db) {
		return err
	}

	err = b.commit(ctx, b.transaction)
	if isNotAvailable(err) && b.prepareWithNewIndex(ctx) == nil {
		err = b.commit(ctx, b.transaction)
	}

	if err == nil || (ctx.Err() == nil && b.hasUnfinishedMember(ctx)) {
		return nil
	}

	// No member shows the failure: it was in a dependency, or in a script, which rpm doesn't remember.
	return fmt.Errorf("packages %s: %w", strings.Join(b.names(), ", "), err)
}

func (b *batch) hasUnfinishedMember(ctx context.Context) bool {
	return slices.ContainsFunc(b.members, func(p member) bool {
		diff, err := b.compare(ctx, p.ID, p.want)
		return err == nil && needsTransaction(diff)
	})
}
