package state

import (
	"cmp"
	"crypto/rand"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
)

// TxOptions say for whom a transaction runs.
type TxOptions struct {
	Actor string // who makes the change; see SetActor
	Term  uint64 // see Commit.Term
	// Now is the leader's time as far as this node knows it. It is ignored if the state has a later time.
	Now time.Time
}

// Tx is an optimistic transaction. It reads a view together with its own writes, and records what it reads. Only one
// goroutine may use it.
type Tx struct {
	txReader
	base     *View
	opts     TxOptions
	reads    map[Read]struct{}
	written  map[rowName][]string // by table and range: keys of pending rows that were in it at any time
	tables   map[string]bool      // tables that had a pending row at any time
	appends  []LogAppend
	cached   map[any]any // results of Cached
	cache    Cache       // see TxCache
	recent   Cache       // results of CachedBySize
	notes    []any
	dryRun   bool
	limit    int          // maximum size of the commit in bytes; 0 means MaxCommit
	contents []newContent // contents that PutContent added or protects

	contentBytes int // compressed size of contents
}

// pending is a row that the transaction changes.
type pending struct {
	rowName
	old    *record     // before the transaction; nil if absent
	rec    *record     // after it; nil if deleted
	event  *WriteEvent // nil for none
	domain string      // the domain whose key encrypts the row, or ""
}

// Begin starts a transaction on the current view of the store.
func (s *Store) Begin(o TxOptions) *Tx { return newTx(s.View().WithTime(o.Now), o) }

func newTx(v *View, o TxOptions) *Tx {
	tx := &Tx{base: v, opts: o, reads: map[Read]struct{}{}, written: map[rowName][]string{}, tables: map[string]bool{}}
	tx.txReader = txReader{tx: tx, writes: map[rowName]*pending{}, tracked: true}
	return tx
}

// Cached returns the result of calling make, which it calls only once for each key in a transaction. The result must
// depend on the key alone, as it is shared. With readers that belong to no transaction, Cached calls make every time.
//
// The transaction keeps all keys and results. If they can be large and differ for each host, use CachedBySize.
func Cached[K comparable, T any](r Reader, key K, make func() T) T {
	var tx *Tx
	if r != nil {
		tx = r.transaction()
	}

	if tx == nil {
		return make()
	}

	if had, ok := tx.cached[key].(T); ok {
		return had
	}

	if tx.cached == nil {
		tx.cached = map[any]any{}
	}

	v := make()
	tx.cached[key] = v
	return v
}

// CachedBySize is like Cached, but the transaction keeps only the most recently used MaxCacheBytes of results. compute
// also returns how many bytes the key and the result keep alive, and runs again if its result was dropped.
//
// The results have their own Cache, so that they don't displace the entries of TxCache, which take longer to compute.
func CachedBySize[K comparable, T any](r Reader, key K, compute func() (result T, bytes int)) T {
	cache := recentResults(r)
	if result, ok := cache.Get(key).(T); ok {
		return result
	}

	result, bytes := compute()
	cache.Put(key, result, bytes)
	return result
}

// recentResults returns the cache of CachedBySize, or nil if r belongs to no transaction.
func recentResults(r Reader) *Cache {
	if r == nil || r.transaction() == nil {
		return nil
	}

	return &r.transaction().recent
}

// dropResults forgets the results of Cached and CachedBySize, which may reflect writes that have been discarded.
func (tx *Tx) dropResults() {
	tx.cached = nil
	tx.recent = Cache{}
}

// Size returns the approximate size of the rows that the transaction has written, in bytes.
func (tx *Tx) Size() int {
	n := 0
	for _, p := range tx.writes {
		if p.rec != nil {
			n += len(p.rec.value) + len(p.rec.key) + 64
		}
	}

	return n
}

// AllowLarge raises the limit of the commit to MaxLargeCommit, for a rare write that cannot be split.
func (tx *Tx) AllowLarge() { tx.limit = MaxLargeCommit }

// Term returns the Raft term in which a background task of the leader runs the transaction, or 0.
func (tx *Tx) Term() uint64 { return tx.opts.Term }

// SetActor sets who makes the change, for events and audit records.
func (tx *Tx) SetActor(name string) { tx.opts.Actor = name }

// Actor returns who makes the change.
func (tx *Tx) Actor() string { return tx.opts.Actor }

// put adds rec, whose value is in plaintext, to the transaction's writes. If parentTable is not empty, the parent row
// must exist, and the commit conflicts with its deletion.
func (tx *Tx) put(rec *record, parentTable, parentKey string) error {
	if err := checkNames(rec.table, rec.key, rec.ranges); err != nil {
		return err
	}

	if parentTable != "" && !tx.exists(parentTable, parentKey) {
		return model.Errorf(model.NotFound, "%s %q, to which %s %q belongs, does not exist",
			parentTable, parentKey, rec.table, rec.key)
	}

	// The row keeps its stored version until the commit is applied.
	p := tx.pending(rec.table, rec.key)
	if p.old != nil {
		rec.version = p.old.version
	}

	rec.plaintext = true
	tx.set(p, rec)
	return nil
}

// pending returns the entry of a row in tx.writes. If there is none, it adds one for the stored row.
func (tx *Tx) pending(table, key string) *pending {
	name := rowName{table, key}
	p := tx.writes[name]
	if p == nil {
		old := tx.base.peek(table, key)
		p = &pending{rowName: name, old: old}
		tx.writes[name] = p
		tx.tables[table] = true
		tx.set(p, old)
	}

	return p
}

// set records the new value of a pending row.
func (tx *Tx) set(p *pending, rec *record) {
	if rec != nil {
		for _, rng := range rec.ranges {
			if !p.rec.in(rng) {
				in := rowName{p.table, rng}
				tx.written[in] = append(tx.written[in], p.key)
			}
		}
	}

	p.rec = rec
}

// sorted returns the pending rows that satisfy cond, sorted by table and key.
func (tx *Tx) sorted(cond func(*pending) bool) []*pending {
	var out []*pending
	for _, p := range tx.writes {
		if cond(p) {
			out = append(out, p)
		}
	}

	slices.SortFunc(out, func(a, b *pending) int {
		return cmp.Or(strings.Compare(a.table, b.table), strings.Compare(a.key, b.key))
	})
	return out
}

// changedIn returns the rows of a table that the transaction changes, sorted by key.
func (tx *Tx) changedIn(table string) []*pending {
	// The checks of a request ask about dozens of tables, and it writes only a few of them.
	if !tx.tables[table] {
		return nil
	}

	return tx.sorted(func(p *pending) bool { return p.table == table && p.changed() })
}

// changed reports whether the transaction changes the row.
func (p *pending) changed() bool { return p.old != p.rec }

// Commit runs the function that was passed to WithFinish, and returns a commit with a new ID, or nil if there is
// nothing to write. It fails with model.TooLarge beyond MaxCommit.
func (tx *Tx) Commit() (*Commit, error) {
	if tx.dryRun {
		return nil, errDryRun
	}

	if finish := tx.base.st.tables.finish; finish != nil {
		if err := finish(tx); err != nil {
			return nil, err
		}
	}

	return tx.assemble()
}

// assemble builds the commit from the transaction's writes, log appends and reads. It returns nil if there is nothing
// to write. If the commit is too large only because of new contents (file data), it returns a *contentsError, so that
// Run stores them separately and tries again. If it is too large even without them, it returns model.TooLarge.
func (tx *Tx) assemble() (*Commit, error) {
	c := &Commit{
		Base:   tx.base.Index(),
		Epoch:  tx.base.Epoch(),
		Term:   tx.opts.Term,
		Schema: tx.base.pub.schema,
		Actor:  tx.opts.Actor,
	}

	// This can create an organization's encryption keys, which is another write, so it comes first.
	keys, err := tx.sealingKeys()
	if err != nil {
		return nil, err
	}

	writesSize, contentsSize := tx.addWrites(c, keys)
	if len(c.Writes) == 0 && len(tx.appends) == 0 {
		return nil, nil
	}

	// 64 bytes allow for the commit's fixed fields.
	size := 64 + len(c.Actor) + writesSize
	c.Appends = tx.appends
	for i := range tx.appends {
		size += tx.appends[i].size()
	}

	size += tx.addReads(c)

	limit := cmp.Or(tx.limit, MaxCommit)
	if size-contentsSize > limit {
		return nil, model.Errorf(model.TooLarge, "this changes %d bytes at once, but the maximum is %d: split the change",
			size-contentsSize, limit)
	}

	if size > limit && !tx.dryRun {
		return nil, &contentsError{tx.contents, limit}
	}

	// The paths in events are optional, and get only the space that is left.
	fitPaths(c.Events, limit-size)
	_, _ = rand.Read(c.ID[:]) // never fails
	return c, nil
}

// addWrites adds the changed rows and their events to c, sorted by table and key, and encrypts each row with its
// domain's key. It returns their estimated encoded size without event paths, and how much of that size is due to
// contents.
func (tx *Tx) addWrites(c *Commit, keys map[string]*seal.DataKey) (size, contentsSize int) {
	for _, p := range tx.sorted((*pending).changed) {
		w := p.write()
		if k := keys[p.domain]; k != nil && !w.Delete {
			w.Value = k.Seal(w.Value, seal.Place{Table: w.Table, Key: w.Key})
		}

		n := len(w.Table) + len(w.Key) + len(w.Value) + 16 + stringsSize(w.Ranges)
		size += n
		if isContentTable(w.Table) || w.Table == tableUnreferenced {
			contentsSize += n
		}

		if p.event != nil {
			size += len(p.event.Org) + len(p.event.Object) + len(p.event.Note) + len(p.event.Kind) + 9
			p.event.Write = len(c.Writes)
			c.Events = append(c.Events, *p.event)
		}

		c.Writes = append(c.Writes, w)
	}

	return size, contentsSize
}

// addReads adds the sorted reads that must be verified to c, and returns their estimated encoded size.
func (tx *Tx) addReads(c *Commit) (size int) {
	// Reads of a pending row are not tracked, because its write is verified. If the row ends up unchanged, for example
	// because it was created and deleted again, there is no write, so it needs a read after all.
	for _, p := range tx.writes {
		if !p.changed() {
			tx.track(ReadRow, p.table, p.key)
		}
	}

	c.Reads = slices.Grow(c.Reads, len(tx.reads))
	for r := range tx.reads {
		p := tx.writes[rowName{r.Table, r.Name}]
		if p != nil && p.changed() && (r.Kind == ReadRow || r.Kind == ReadExists) {
			continue // A write is verified as a read of its row.
		}

		size += len(r.Table) + len(r.Name) + 5
		c.Reads = append(c.Reads, r)
	}

	slices.SortFunc(c.Reads, compareReads)
	return size
}

func (p *pending) write() Write {
	if p.rec == nil {
		return Write{Table: p.table, Key: p.key, Delete: true}
	}

	return Write{Table: p.table, Key: p.key, Ranges: p.rec.ranges, Value: p.rec.value, Create: p.old == nil}
}

// stringsSize returns the maximum encoded size of a list of strings, without its length.
func stringsSize(list []string) (n int) {
	for _, s := range list {
		n += len(s) + 3
	}

	return n
}

func compareReads(a, b Read) int {
	return cmp.Or(strings.Compare(a.Table, b.Table), strings.Compare(a.Name, b.Name), int(a.Kind)-int(b.Kind))
}

// Change is a row before and after a transaction. Do not change the values.
type Change struct {
	Table, Key string
	Old, New   []byte // decrypted; nil if there is no such row
	Row        Row    // after the transaction, or before a deletion; nil if it is not audited
	Audit      Audit
	Masked     []string // fields that audit records mask
}

// Changes returns the rows that the transaction has changed so far, with their decrypted old and new values, sorted by
// table and key. Audit records are built from the result, so each change also carries its table's audit options.
func (tx *Tx) Changes() []Change {
	var out []Change
	for _, p := range tx.sorted((*pending).changed) {
		c := Change{Table: p.table, Key: p.key, Audit: AuditNothing}
		def := tx.base.st.tables.defs[p.table]
		if p.old != nil {
			c.Old = mustOpenValue(tx, p.old)
		}

		if p.rec != nil {
			c.New = mustOpenValue(tx, p.rec)
		}

		if def != nil { // nil for the store's own tables
			c.Audit = def.audit
			c.Masked = def.masked
		}

		if c.Audit != AuditNothing {
			c.Row = def.read(tx, cmp.Or(p.rec, p.old))
		}

		out = append(out, c)
	}

	return out
}
