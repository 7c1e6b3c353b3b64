// Package journal is the agent's write-ahead log. It records which orders the agent accepted, which steps it ran, and
// which messages the orchestrator has not confirmed yet. Every record is on disk before the agent acts on it, so the
// agent can die at any moment and still know where it was. DESIGN.md describes the rules.
package journal

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
)

// FileName is the journal's name within the state directory.
const FileName = "journal"

// defaultCompactAt is the file size in bytes from which the journal is compacted.
const defaultCompactAt = 4 << 20

// maxFinishedOrders is how many finished and confirmed orders compaction keeps, to answer a late repeat.
const maxFinishedOrders = 16

// ErrBroken is returned by every call after a write that failed and could not be undone. The process must exit;
// opening the journal again reads what is on disk.
var ErrBroken = errors.New("the journal is no longer writable")

// ErrCorrupt is returned by Open if the journal is damaged other than by a torn end.
var ErrCorrupt = errors.New("the journal is damaged")

// ErrClosed is returned by every call after Close.
var ErrClosed = errors.New("the journal is closed")

// Options configures Open. The zero value works.
type Options struct {
	Log       *slog.Logger // nil: no log
	Disk      Disk         // nil: the real disk
	CompactAt int64        // file size in bytes from which the journal is compacted; 0: 4 MiB
}

// Journal is an open journal. Its methods may be called concurrently. If a method returns nil, its record is on
// disk (except for Receipt); if it returns an error, nothing has changed.
type Journal struct {
	mu        sync.Mutex
	log       *slog.Logger
	disk      Disk
	dir       string
	file      File
	size      int64 // without a torn end
	compactAt int64
	broken    error
	contents  *contents
}

// Open opens the journal in dir, or creates one, and replays it into memory. An incomplete last record, as a crash
// leaves it, is logged and removed. Any other damage is an error that wraps ErrCorrupt.
func Open(dir string, o Options) (*Journal, error) {
	j := &Journal{log: o.Log, disk: o.Disk, dir: dir, compactAt: o.CompactAt, contents: newContents()}
	j.log = cmp.Or(j.log, slog.New(slog.DiscardHandler))

	if j.disk == nil {
		j.disk = OS{}
	}

	if j.compactAt <= 0 {
		j.compactAt = defaultCompactAt
	}

	path := filepath.Join(dir, FileName)
	data, err := j.disk.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the journal: %w", err)
	}

	validBytes, err := replay(data, j.contents)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}

	if j.file, err = j.disk.OpenAppend(path); err != nil {
		return nil, fmt.Errorf("open the journal: %w", err)
	}

	j.size = int64(validBytes) // startFile cuts off the rest
	if err := j.startFile(path, len(data)); err != nil {
		_ = j.file.Close()
		return nil, err
	}

	return j, nil
}

// startFile prepares the opened file for appending. diskSize is its size on disk, and anything beyond j.size is an
// incomplete record, which is cut off. An empty file gets its first record, with the format version and a new journal
// id.
func (j *Journal) startFile(path string, diskSize int) error {
	if int64(diskSize) > j.size {
		j.log.Warn("removed the journal's last record, which was cut off", "file", path, "bytes", int64(diskSize)-j.size)
		if err := j.file.Truncate(j.size); err != nil {
			return fmt.Errorf("remove the torn end of the journal: %w", err)
		}

		if err := j.file.Sync(); err != nil {
			return fmt.Errorf("remove the torn end of the journal: %w", err)
		}
	}

	if j.size > 0 {
		return nil
	}

	first := record{Kind: kindBegin, Version: formatVersion, ID: rand.Text()}
	if err := j.write(first, true); err != nil {
		return err
	}

	if err := j.contents.apply(first); err != nil {
		return err
	}

	if err := j.disk.SyncDir(j.dir); err != nil {
		return fmt.Errorf("sync the journal's directory: %w", err)
	}

	return nil
}

// append writes r, applies it in memory, and compacts the file if it is large. The caller holds mu.
func (j *Journal) append(r record, sync bool) error {
	if err := j.write(r, sync); err != nil {
		return err
	}

	if err := j.contents.apply(r); err != nil {
		return fmt.Errorf("apply a record of the journal: %w", err) // a bug: callers validate before writing
	}

	if j.size >= j.compactAt {
		if err := j.compact(); err != nil {
			j.log.Warn("could not compact the journal; continuing with the old file", "error", err)
			j.compactAt = j.size + defaultCompactAt/4
		}
	}

	return nil
}

// write appends one record to the file, and waits for the disk if sync is set. If that fails, it truncates the file to
// its previous size, so that later records do not follow a partial one. If truncating fails too, the file's content is
// unknown, and this and all later calls return ErrBroken.
func (j *Journal) write(r record, sync bool) error {
	if j.broken != nil {
		return j.broken
	}

	line, err := encode(r)
	if err != nil {
		return err
	}

	err = writeTo(j.file, line, sync)
	if err == nil {
		j.size += int64(len(line))
		return nil
	}

	err = fmt.Errorf("write the journal: %w", err)
	undoErr := j.file.Truncate(j.size)
	if undoErr == nil {
		undoErr = j.file.Sync()
	}

	if undoErr != nil {
		j.broken = fmt.Errorf("%w: %w, and undoing the write failed: %w", ErrBroken, err, undoErr)
		return j.broken
	}

	return err
}

// writeTo writes data to f, and flushes it to disk if sync is set.
func writeTo(f File, data []byte, sync bool) error {
	if _, err := f.Write(data); err != nil || !sync {
		return err
	}

	return f.Sync()
}

// compact atomically replaces the file with one that has only the records needed to rebuild the current state. After an
// error, the old file stays in use. The caller holds mu.
func (j *Journal) compact() error {
	j.contents.forgetOld(maxFinishedOrders)
	var out []byte
	for _, r := range j.contents.records() {
		line, err := encode(r)
		if err != nil {
			return err
		}

		out = append(out, line...)
	}

	path := filepath.Join(j.dir, FileName)
	next := filepath.Join(j.dir, FileName+".new")
	f, err := j.disk.Create(next)
	if err != nil {
		return fmt.Errorf("create the new journal: %w", err)
	}

	if err := j.writeAndRename(f, out, next, path); err != nil {
		_ = f.Close()
		_ = j.disk.Remove(next)
		return fmt.Errorf("write the new journal: %w", err)
	}

	// The rename has taken effect, so switch files. If the directory cannot be synced, a power failure could bring the old
	// file back and lose later records, so no more may be written.
	_ = j.file.Close()
	j.file = f
	j.size = int64(len(out))
	j.compactAt = max(j.compactAt, 2*j.size) // or a large state would be compacted after every record
	if err := j.disk.SyncDir(j.dir); err != nil {
		j.broken = fmt.Errorf("%w: sync the journal's directory: %w", ErrBroken, err)
	}

	return nil
}

// writeAndRename gives f its new name only after data is on disk.
func (j *Journal) writeAndRename(f File, data []byte, from, to string) error {
	if err := writeTo(f, data, true); err != nil {
		return err
	}

	return j.disk.Rename(from, to)
}

// Close closes the file.
func (j *Journal) Close() error {
	j.mu.Lock()
	defer j.mu.Unlock()

	if errors.Is(j.broken, ErrClosed) {
		return nil
	}

	j.broken = ErrClosed
	if err := j.file.Close(); err != nil {
		return fmt.Errorf("close the journal: %w", err)
	}

	return nil
}

// Accept stores an order, whose signature the caller has verified, and raises the fence. An order
// that is already known is not changed. seen is the caller's clock, which Seen returns.
func (j *Journal) Accept(o wire.Order, seen Seen) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if _, known := j.contents.orders[o.ID]; known {
		return nil
	}

	return j.append(record{Kind: kindAccepted, Order: o.ID, Accepted: &o, Seen: &seen}, true)
}

// Cancel records that no further step of an order may start. It does nothing if the order is finished,
// canceled or unknown.
func (j *Journal) Cancel(orderID string) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.contents.checkOpen(orderID) != nil || j.contents.orders[orderID].body.Cancel {
		return nil
	}

	return j.append(record{Kind: kindCancel, Order: orderID}, true)
}

// Canceled reports whether an unfinished order was canceled.
func (j *Journal) Canceled(orderID string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.contents.checkOpen(orderID) == nil && j.contents.orders[orderID].body.Cancel
}

// Fence is the position of the highest order accepted so far. The agent drops unknown orders that are not above it,
// which stops replays and orders from a deposed leader.
type Fence struct {
	Epoch    uint64 `json:"epoch"`
	Term     uint64 `json:"term"`
	Sequence uint64 `json:"sequence"`
}

// Below reports whether f is lower than g.
func (f Fence) Below(g Fence) bool {
	if f.Epoch != g.Epoch {
		return f.Epoch < g.Epoch
	}

	if f.Term != g.Term {
		return f.Term < g.Term
	}

	return f.Sequence < g.Sequence
}

// Position returns the latest order or sync request that the journal has accepted.
func (j *Journal) Position() wire.Position {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.contents.position
}

// Fence returns the current fence, which never decreases.
func (j *Journal) Fence() Fence {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.contents.fence
}

// Known reports whether an order was accepted and has not been removed by compaction.
func (j *Journal) Known(order string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	_, ok := j.contents.orders[order]
	return ok
}

// Next returns the oldest unfinished order with its progress.
func (j *Journal) Next() (Progress, bool) {
	j.mu.Lock()
	defer j.mu.Unlock()

	var first *order
	for _, o := range j.contents.orders {
		if o.result == nil && (first == nil || o.arrival < first.arrival) {
			first = o
		}
	}

	if first == nil {
		return Progress{}, false
	}

	return first.progress(), true
}

// Unfinished returns the orders that have no result yet, in any order.
func (j *Journal) Unfinished() (orders []wire.Order) {
	j.mu.Lock()
	defer j.mu.Unlock()

	for _, o := range j.contents.orders {
		if o.result == nil {
			orders = append(orders, *o.body)
		}
	}

	return orders
}

// Begin records that a step is about to run. If the agent dies before the step's outcome is journaled, Next
// returns note with the order. A step may begin more than once; the newest note counts.
func (j *Journal) Begin(orderID string, step int, at time.Time, note json.RawMessage) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if err := j.contents.checkOpen(orderID); err != nil {
		return err
	}

	return j.append(record{Kind: kindBegun, Order: orderID, Begun: &Begun{Step: step, At: at.UnixNano(), Note: note}},
		true)
}

// BeginBatch records that the resources of several steps are about to change together.
func (j *Journal) BeginBatch(orderID string, steps []int) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if err := j.contents.checkOpen(orderID); err != nil {
		return err
	}

	return j.append(record{Kind: kindBatch, Order: orderID, Batch: slices.Clone(steps)}, true)
}

// Batch returns the steps of the batch to which a step of an unfinished order belongs, or nil.
func (j *Journal) Batch(orderID string, step int) []int {
	j.mu.Lock()
	defer j.mu.Unlock()

	o, ok := j.contents.orders[orderID]
	if !ok {
		return nil
	}

	for _, steps := range o.batches {
		if slices.Contains(steps, step) {
			return slices.Clone(steps)
		}
	}

	return nil
}

// RestartDebt sets or clears a pending service restart or notification as part of a step's outcome. See
// Journal.RestartDue.
type RestartDebt struct {
	Key string `json:"key"`
	Due bool   `json:"due"`
}

// EndStep records the outcome of a step. Steps that changed nothing need no record: they run again after a crash.
// RestartDue then returns true for the keys in notified.
func (j *Journal) EndStep(orderID string, r wire.StepResult, debt *RestartDebt, notified ...string) error {
	j.mu.Lock()
	defer j.mu.Unlock()

	if err := j.contents.checkOpen(orderID); err != nil {
		return err
	}

	if _, twice := j.contents.orders[orderID].ended[r.Step]; twice {
		return fmt.Errorf("step %d of order %s already has an outcome", r.Step, orderID)
	}

	return j.append(record{Kind: kindStep, Order: orderID, Step: &r, RestartDebt: debt, Notified: notified}, true)
}

// Finish records the result of an order and returns it with its sequence. It is outstanding until Receipt confirms it.
func (j *Journal) Finish(r wire.Result) (wire.Result, error) {
	j.mu.Lock()
	defer j.mu.Unlock()

	if err := j.contents.checkOpen(r.Order); err != nil {
		return r, err
	}

	r.Sequence = j.contents.sequence + 1
	return r, j.append(record{Kind: kindResult, Order: r.Order, Result: &r}, true)
}

// RestartDue reports whether a service still needs a restart because an earlier order changed its files but did
// not reach the service's step. It also reports whether a notification is due.
func (j *Journal) RestartDue(key string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.contents.restartsDue[key]
}

// RestartsDue returns the sorted keys for which RestartDue is true.
func (j *Journal) RestartsDue() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Sorted(maps.Keys(j.contents.restartsDue))
}

// DropRestart records that a restart or notification is no longer due, although no step has handled it.
func (j *Journal) DropRestart(key string) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.append(record{Kind: kindDropped, Key: key}, true)
}

// Alert stores an alert and returns it with its sequence. It is outstanding until Receipt confirms it or a
// newer alert of the same resource replaces it. LastAlert returns digest while the resource is not compliant.
func (j *Journal) Alert(a wire.Alert, digest string) (wire.Alert, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	a.Sequence = j.contents.sequence + 1
	return a, j.append(record{Kind: kindAlert, Alert: &a, Digest: digest}, true)
}

// LastAlert returns the digest of the last alert of a resource, or "" if the resource was compliant then or has
// had no alert in this epoch.
func (j *Journal) LastAlert(resourceType, resource string) string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.contents.alerts[Key(resourceType, resource)]
}

// Forget removes the alerts of a resource that is no longer watched.
func (j *Journal) Forget(resourceType, resource string) error {
	j.mu.Lock()
	defer j.mu.Unlock()

	k := Key(resourceType, resource)
	if _, reported := j.contents.alerts[k]; !reported && !j.contents.hasAlert(k) {
		return nil
	}

	return j.append(record{Kind: kindForget, Key: k}, true)
}

// Receipt records that messages are confirmed. Unknown sequences are ignored. It does not wait for the disk: if
// the record is lost, the messages are only sent again.
func (j *Journal) Receipt(sequences []uint64) error {
	j.mu.Lock()
	defer j.mu.Unlock()

	var mine []uint64
	for _, s := range sequences {
		if _, ok := j.contents.outstanding[s]; ok && !slices.Contains(mine, s) {
			mine = append(mine, s)
		}
	}

	if len(mine) == 0 {
		return nil
	}

	return j.append(record{Kind: kindReceipt, Sequences: mine}, false)
}

// Outstanding returns the unconfirmed messages, ordered by sequence.
func (j *Journal) Outstanding() []Message {
	j.mu.Lock()
	defer j.mu.Unlock()

	out := slices.Collect(maps.Values(j.contents.outstanding))
	slices.SortFunc(out, func(a, b Message) int { return cmp.Compare(a.Sequence(), b.Sequence()) })
	return out
}

// Result returns the result of a finished order, or nil.
func (j *Journal) Result(orderID string) *wire.Result {
	j.mu.Lock()
	defer j.mu.Unlock()
	if o := j.contents.orders[orderID]; o != nil {
		return o.result
	}

	return nil
}

// NextLogin returns a number that is at least floor and above every number it returned before, also before a
// restart.
func (j *Journal) NextLogin(floor uint64) (uint64, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	n := max(j.contents.logins+1, floor)
	return n, j.append(record{Kind: kindLogin, Logins: n}, true)
}

// Seen is a reading of the agent's clock: the cluster's time, and the machine's boot clock at the same moment.
type Seen struct {
	Epoch uint64        `json:"epoch,omitempty"` // of the cluster; Time never goes back within one
	Time  time.Time     `json:"time"`
	Boot  string        `json:"boot,omitempty"`  // id of the boot
	Since time.Duration `json:"since,omitempty"` // time since that boot
}

// Seen returns the clock that was stored last.
func (j *Journal) Seen() Seen {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.contents.seen
}

// Counts returns the numbers of unfinished orders and unconfirmed messages.
func (j *Journal) Counts() Counts {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.contents.counts()
}

// Inspect returns the counts of the journal in dir. It only reads, so an agent may be running.
func Inspect(dir string) (Counts, error) {
	st, err := readContents(dir)
	if err != nil {
		return Counts{}, err
	}

	return st.counts(), nil
}

// LastLogin returns the last result of NextLogin of the journal in dir. Like Inspect, it only reads.
func LastLogin(dir string) (uint64, error) {
	st, err := readContents(dir)
	if err != nil {
		return 0, err
	}

	return st.logins, nil
}

func readContents(dir string) (*contents, error) {
	data, err := os.ReadFile(filepath.Join(dir, FileName))
	if err != nil {
		return nil, fmt.Errorf("read the journal: %w", err)
	}

	st := newContents()
	if _, err := replay(data, st); err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(dir, FileName), err)
	}

	return st, nil
}
