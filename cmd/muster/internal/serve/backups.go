package serve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/atomicfile"
)

// backups periodically writes backups of the cluster to this node's disk. Every node writes its own, so neither the
// loss of a node nor a change of leader leaves a gap.
//
// Most backups are checkpoints: cheap directories that share their files with the live state through hard links.
// Damage to a shared file would ruin all of them, so one backup a day is a self-contained file.
type backups struct {
	dir          string
	interval     time.Duration // 0: no backups
	keep         int
	age          time.Duration // older backups are deleted, except the newest; 0: no limit
	probe        string        // a file of the node, to find out whether dir can have hard links to such files
	name         string        // of this node
	node         snapshotSaver
	space        func(dir string) (free, total int64, err error)
	size         func() int64 // returns the bytes of the state
	isReclaiming func() bool  // reports whether the disk with the state is short of space
	isPaused     func() bool  // reports whether the cluster is a copy, whose dir may have the original's backups
	log          *slog.Logger
	lacksSpace   bool // in the last call of runOnce
	last         atomic.Pointer[spec.Backup]
	local        func() *state.View // returns this node's state, which has the result of backups to S3
}

// snapshotSaver writes backups of the cluster.
type snapshotSaver interface {
	SaveSnapshot(ctx context.Context, w io.Writer) (state.SnapshotInfo, error)
	SaveCheckpoint(ctx context.Context, dir string) (state.SnapshotInfo, error)
}

// newBackups returns the backup schedule of node n, as configured by cfg. The initial status describes the newest
// backup that is already on disk. Call run to start writing backups.
func newBackups(cfg config, n *cluster.Node, log *slog.Logger) *backups {
	b := &backups{
		dir:          cfg.LocalBackupDir,
		interval:     cfg.LocalBackupEvery,
		keep:         cfg.LocalBackupKeep,
		age:          cfg.LocalBackupAge,
		name:         n.Name(),
		node:         n,
		space:        storage.DiskSpace,
		log:          log,
		local:        n.Local,
		isReclaiming: n.IsReclaiming,
		isPaused:     n.IsCopy,
		size:         func() int64 { return n.Stats().StateBytes },
	}

	// canLink tries to hard-link this file, to find out whether the backups share a file system with the state.
	b.probe = filepath.Join(cfg.clusterDir(), "lock")
	b.dir = cmp.Or(b.dir, filepath.Join(cfg.Data, "backups"))

	if old := b.list(); len(old) > 0 {
		newest := old[len(old)-1]
		b.last.Store(newest.status())
	}

	return b
}

const (
	backupSuffix     = ".backup"
	checkpointSuffix = ".checkpoint"
	fileInterval     = 24 * time.Hour
	backupTimeLayout = "20060102T150405.000Z"
)

// run writes backups at the configured interval until ctx ends. It returns immediately if backups are disabled.
func (b *backups) run(ctx context.Context) {
	if b.interval <= 0 {
		return
	}

	b.removeUnfinished()

	// Derive an offset from the node's name, so that the nodes don't all write at the same time.
	h := fnv.New64a()
	_, _ = h.Write([]byte(b.name)) // a hash never fails
	wait := time.Duration(h.Sum64() % uint64(b.interval/4+1))
	if old := b.list(); len(old) > 0 {
		// After a restart, continue the schedule from the newest backup.
		wait = max(wait/4, b.interval-time.Since(old[len(old)-1].at))
	}

	timer := time.NewTimer(min(wait, b.interval))
	defer timer.Stop()

	reclaim := time.Tick(reclaimInterval)
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
			next := b.interval
			if !b.isPaused() {
				next = b.runOnce(ctx)
			}

			timer.Reset(next)
		case <-reclaim:
			if err := b.reclaim(ctx); err != nil && ctx.Err() == nil {
				b.log.Warn("checkpoints with deleted data could not be replaced", "directory", b.dir, "error", err)
			}
		}
	}
}

// reclaimInterval is how often a node that is short of space looks for checkpoints that keep deleted data.
const reclaimInterval = 30 * time.Second

// minOversized is the size below which a checkpoint isn't worth replacing.
const minOversized = 1 << 20

// reclaim frees deleted data while the disk is short of space. Checkpoints keep the files of such data until they
// expire, so it replaces those that are much larger than the state with a new one. Checkpoints from before the state
// grew are kept, and so are all backup files.
func (b *backups) reclaim(ctx context.Context) error {
	if !b.isReclaiming() || b.isPaused() || !b.canLink() {
		return nil
	}

	hasRoom := b.checkSpace(false, true) == nil
	if !hasRoom || len(b.oversized(max(b.size(), minOversized))) == 0 {
		return nil
	}

	written, err := b.write(ctx, false)
	if err != nil {
		return err
	}

	b.last.Store(written)

	// The size of the state is only an estimate, and may be so low that the new checkpoint would be deleted too.
	for _, old := range b.oversized(max(b.size(), int64(written.Bytes))) {
		b.log.Warn("deleting a checkpoint that keeps deleted data, because the disk is short of space", "file", old.path)
		if err := b.remove(old); err != nil {
			return err
		}
	}

	return nil
}

// oversized returns the checkpoints that are more than a quarter larger than size.
func (b *backups) oversized(size int64) []snapshotFile {
	return slices.DeleteFunc(b.list(), func(f snapshotFile) bool {
		return !f.isCheckpoint() || int64(f.status().Bytes) <= size+size/4
	})
}

// runOnce writes one backup, deletes old ones, records the result for the status, and returns the delay until the
// next attempt, which is at most a minute after a failure. The backup is usually a checkpoint, which is a cheap
// directory of hard links to the live state. It is a self-contained file if one is due or hard links don't work.
func (b *backups) runOnce(ctx context.Context) (next time.Duration) {
	status := *cmp.Or(b.last.Load(), &spec.Backup{})
	_ = b.prune(time.Now()) // may make room if the settings have changed; errors are reported below
	canLink := b.canLink()
	asFile := !canLink || b.isFileDue(time.Now())
	spaceErr := b.checkSpace(asFile, canLink)

	// Log a full disk only once. The status keeps showing it.
	if spaceErr != nil && !b.lacksSpace {
		b.log.Error("local backups are paused", "directory", b.dir, "error", spaceErr)
	}

	b.lacksSpace = spaceErr != nil

	// If a file doesn't fit, fall back to a checkpoint, which needs far less space. Give up only if that isn't possible
	// either.
	if spaceErr != nil && (!canLink || b.checkSpace(false, canLink) != nil) {
		status.Error = spaceErr.Error()
		b.last.Store(&status)
		return min(b.interval, time.Minute)
	}

	written, err := b.write(ctx, asFile && spaceErr == nil)
	if ctx.Err() != nil && err != nil {
		return b.interval
	}

	if err != nil {
		status.Error = err.Error()
		b.log.Error("a local backup failed and will be retried", "directory", b.dir, "error", err)
		b.last.Store(&status)
		return min(b.interval, time.Minute)
	}

	if err = b.prune(time.Now()); err != nil {
		b.log.Error("old backups could not be removed", "directory", b.dir, "error", err)
	}

	if err = cmp.Or(spaceErr, err); err != nil {
		written.Error = err.Error()
	}

	b.last.Store(written)
	return b.interval
}

// isFileDue reports whether the next backup should be a self-contained file: there is none, or the newest is a day
// old, past the age limit, or dated in the future.
func (b *backups) isFileDue(now time.Time) bool {
	last := newestFile(b.list())
	return last.path == "" || now.Sub(last.at) >= min(fileInterval, cmp.Or(b.age, fileInterval)) || last.at.After(now)
}

// canLink reports whether the backup directory can have hard links to the state's files. If not, a checkpoint would
// be a full copy, with no advantage over a file.
func (b *backups) canLink() bool {
	link := filepath.Join(b.dir, b.tempPrefix()+"0")
	return errors.Join(os.MkdirAll(b.dir, 0o700), os.Link(b.probe, link), os.Remove(link)) == nil
}

// checkSpace returns an error if writing a backup would nearly fill the disk. asFile selects a self-contained file
// instead of a checkpoint (a directory of hard links). linked says that the backups share a disk with the state, in
// which case a file must also leave the free space below which the cluster refuses new data.
func (b *backups) checkSpace(asFile, linked bool) error {
	free, total, err := b.space(b.dir)
	if err != nil {
		return nil //nolint:nilerr // if the free space is unknown, try anyway
	}

	what := "a checkpoint"
	need := int64(0)
	reserve := int64(0)
	if asFile {
		what = "a backup file"
		need = b.size()
	}

	// Estimate a checkpoint's size from the newest existing one.
	for _, old := range b.list() {
		if size, ok := state.CheckpointBytes(old.path); ok && !asFile {
			need = size
		}
	}

	if asFile && linked {
		reserve = storage.Needed(need, total)
	}

	if !storage.NearlyFull(free-need, total) && free-need >= reserve {
		return nil
	}

	return fmt.Errorf("paused: the disk under %s has %d MiB free, which is too little for %s of %d MiB: "+
		"make room, or keep fewer (--local-backup-keep)",
		b.dir, free>>20, what, need>>20)
}

// write writes a file or a checkpoint.
func (b *backups) write(ctx context.Context, asFile bool) (*spec.Backup, error) {
	if err := os.MkdirAll(b.dir, 0o700); err != nil {
		return nil, err
	}

	write := b.writeCheckpoint
	if asFile {
		write = b.writeFile
	}

	written, index, err := write(ctx)
	if err != nil {
		return nil, err
	}

	done := written.status()
	b.log.Info("wrote a backup", "file", done.File, "bytes", done.Bytes, "index", index)
	return done, nil
}

// writeFile writes a backup as one file and verifies it.
func (b *backups) writeFile(ctx context.Context) (_ snapshotFile, index uint64, err error) {
	f, err := os.CreateTemp(b.dir, b.tempPrefix()+"*") // mode 0600
	if err != nil {
		return snapshotFile{}, 0, err
	}

	defer atomicfile.Discard(f)

	if _, err := b.node.SaveSnapshot(ctx, f); err != nil {
		return snapshotFile{}, 0, err
	}

	written, err := inspect(f.Name())
	if err != nil {
		return snapshotFile{}, 0, fmt.Errorf("verify the backup: %w", err)
	}

	to := b.next(backupSuffix)
	return to, written.Index, atomicfile.Commit(f, to.path)
}

func (b *backups) writeCheckpoint(ctx context.Context) (_ snapshotFile, index uint64, err error) {
	tmp, err := os.MkdirTemp(b.dir, b.tempPrefix()+"*")
	if err != nil {
		return snapshotFile{}, 0, err
	}

	defer os.RemoveAll(tmp) //nolint:errcheck // the next start deletes it

	dir := filepath.Join(tmp, "checkpoint")
	info, err := b.node.SaveCheckpoint(ctx, dir)
	if err != nil {
		return snapshotFile{}, 0, err
	}

	to := b.next(checkpointSuffix)
	return to, info.Index, errors.Join(os.Chmod(dir, 0o700), os.Rename(dir, to.path), atomicfile.SyncDir(b.dir))
}

// inspect reads a whole backup and verifies it.
func inspect(path string) (*state.SnapshotContents, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}

	defer f.Close() //nolint:errcheck // read only
	return state.Inspect(f, func(state.RawRow) error { return nil })
}

// next returns an unused path for a backup taken now, with the suffix end.
func (b *backups) next(end string) snapshotFile {
	for now := time.Now().UTC(); ; now = now.Add(time.Millisecond) {
		base := filepath.Join(b.dir, "muster-"+b.name+"-"+now.Format(backupTimeLayout))
		if !exists(base+backupSuffix) && !exists(base+checkpointSuffix) {
			return snapshotFile{base + end, now}
		}
	}
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// tempPrefix begins the name of a temporary file of this node; a number follows.
func (b *backups) tempPrefix() string { return ".muster-" + b.name + "-new-" }

// removeUnfinished deletes temporary files that a killed node left behind.
func (b *backups) removeUnfinished() {
	files, err := os.ReadDir(b.dir)
	if err != nil {
		return // there is no directory yet, or writing reports the error
	}

	for _, f := range files {
		number, ok := strings.CutPrefix(f.Name(), b.tempPrefix())
		if _, err := strconv.ParseUint(number, 10, 64); !ok || err != nil {
			continue
		}

		if err := os.RemoveAll(filepath.Join(b.dir, f.Name())); err != nil {
			b.log.Warn("an unfinished backup could not be deleted", "file", f.Name(), "error", err)
		}
	}
}

// snapshotFile is a backup on disk.
type snapshotFile struct {
	path string
	at   time.Time
}

func (f snapshotFile) isCheckpoint() bool { return strings.HasSuffix(f.path, checkpointSuffix) }

// status describes the backup. Its size is 0 if that cannot be read.
func (f snapshotFile) status() *spec.Backup {
	var size int64
	if f.isCheckpoint() {
		size, _ = storage.DirBytes(f.path)
	} else if st, err := os.Stat(f.path); err == nil {
		size = st.Size()
	}

	return &spec.Backup{File: f.path, Time: model.FormatTime(f.at), Bytes: uint64(size)}
}

// newestFile returns the newest backup in all that is a file instead of a checkpoint, or the zero value. all must be
// sorted oldest first.
func newestFile(all []snapshotFile) (newest snapshotFile) {
	for _, f := range all {
		if !f.isCheckpoint() {
			newest = f
		}
	}

	return newest
}

// list returns this node's backups, the oldest first. It ignores files with other names.
func (b *backups) list() []snapshotFile {
	files, err := os.ReadDir(b.dir)
	if err != nil {
		return nil
	}

	var out []snapshotFile
	for _, f := range files {
		rest, ok := strings.CutPrefix(f.Name(), "muster-"+b.name+"-")
		if !ok {
			continue
		}

		for _, end := range []string{backupSuffix, checkpointSuffix} {
			if at, err := time.Parse(backupTimeLayout+end, rest); err == nil {
				out = append(out, snapshotFile{filepath.Join(b.dir, f.Name()), at})
			}
		}
	}

	slices.SortFunc(out, func(x, y snapshotFile) int { return x.at.Compare(y.at) })
	return out
}

// prune deletes the backups that exceed b.keep or are older than b.age. It always keeps the newest backup and the
// newest self-contained file.
func (b *backups) prune(now time.Time) error {
	all := b.list()
	file := newestFile(all)
	var errs []error
	for i, old := range all[:max(len(all)-1, 0)] {
		expired := len(all)-i > max(b.keep, 1) || (b.age > 0 && now.Sub(old.at) > b.age)
		if expired && old != file {
			errs = append(errs, b.remove(old))
		}
	}

	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("removing old backups: %w", err)
	}

	return nil
}

// remove deletes a backup. A checkpoint is renamed first, so that it is never seen incomplete.
func (b *backups) remove(f snapshotFile) error {
	if !f.isCheckpoint() {
		return os.Remove(f.path)
	}

	unfinished := filepath.Join(b.dir, b.tempPrefix()+strconv.FormatInt(f.at.UnixMilli(), 10))
	return errors.Join(os.Rename(f.path, unfinished), os.RemoveAll(unfinished))
}

// backupTargets returns the state of each target of scheduled backups that is configured, also before the first one.
func (m *server) backupTargets() (all []spec.Backup) {
	b := m.backups.Load()
	if b == nil {
		return nil
	}

	if b.interval > 0 {
		local := *cmp.Or(b.last.Load(), &spec.Backup{})
		local.Target = "local"
		local.Location = b.dir
		local.EverySeconds = b.interval.Seconds()
		all = append(all, local)
	}

	if m.cfg.Backup.URL != "" {
		all = append(all, m.cfg.Backup.status(b.local()))
	}

	return all
}

// warnings returns the problems with this node's API certificate and scheduled backups.
func (m *server) warnings() []string {
	all := append(m.pair.warnings(), m.cfg.logs.warnings()...)
	if b := m.backups.Load(); b != nil {
		if last := b.last.Load(); last != nil && last.Error != "" {
			all = append(all, "local backups: "+last.Error)
		}
	}

	return all
}
