package inventory

import (
	"encoding/hex"
	"fmt"
	"iter"
	"math/bits"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A version is stored as a delta if the delta has at most smallDelta bytes, or if it exceeds neither an eighth of the
// value nor maxDelta.
const (
	smallDelta = 512
	maxDelta   = 8 << 10
)

// Versions yields the versions of a document that are kept, the newest first. It reads only as far as the caller goes.
func Versions(r state.Reader, hostID, command string) iter.Seq[model.DocumentVersion] {
	return func(yield func(model.DocumentVersion) bool) {
		d, ok := Get(r, hostID, command)
		if !ok {
			return
		}

		for number := d.Latest.Version; ; number-- {
			if v, ok := versionOf(r, d, number); !ok || !yield(v) {
				return
			}
		}
	}
}

// versionOf returns a version of a document, or false if it is not kept.
func versionOf(r state.Reader, d *model.DocumentRow, number int) (v model.DocumentVersion, ok bool) {
	if number == d.Latest.Version {
		return d.Latest, true
	}

	row, ok := state.Get[model.DocumentVersionRow](r, model.DocumentVersionKey(d.History, number))
	if !ok {
		return v, false
	}

	v = row.DocumentVersion
	if row.Base != "" {
		v.Digest = hex.EncodeToString(row.Sum)
	}

	return v, true
}

// oldestVersion returns the oldest version of a document that is kept.
func oldestVersion(r state.Reader, d *model.DocumentRow) model.DocumentVersion {
	if h, ok := state.Get[model.DocumentHistory](r, d.History); ok {
		if v, ok := versionOf(r, d, h.Oldest); ok {
			return v
		}
	}

	return d.Latest
}

// Content returns the JSON of one version of a host's document (the result of an inventory command), or nil if that
// version does not exist or is no longer kept. An older version may be stored as a delta against a full one. Content
// then reconstructs it, and returns an error if the result does not match its digest.
func Content(r state.Reader, hostID, command string, number int) ([]byte, error) {
	d, ok := Get(r, hostID, command)
	if !ok {
		return nil, nil
	}

	row := &model.DocumentVersionRow{DocumentVersion: d.Latest}
	if number != d.Latest.Version {
		if row, ok = state.Get[model.DocumentVersionRow](r, model.DocumentVersionKey(d.History, number)); !ok {
			return nil, nil
		}
	}

	// The version is stored whole.
	if row.Base == "" {
		content, _ := state.Content(r, d.OrgID, row.Digest)
		return content, nil
	}

	base, _ := state.Content(r, d.OrgID, row.Base)
	content, err := applyDelta(base, row.Delta)
	if err != nil {
		return nil, fmt.Errorf("read version %d of document %s: %w", number, d.Key(), err)
	}

	if state.Digest(content) != hex.EncodeToString(row.Sum) {
		return nil, fmt.Errorf("read version %d of document %s: the digest does not match", number, d.Key())
	}

	return content, nil
}

// archive adds v, the version of an inventory document that is being replaced, to the history h. It stores v as a delta
// against the history's base version if that delta is small. Otherwise v stays whole and becomes the new base, so
// reading a version never needs more than one delta. The caller writes h.
func archive(tx *state.Tx, h *model.DocumentHistory, v model.DocumentVersion) error {
	row := &model.DocumentVersionRow{DocumentVersion: v, OrgID: h.OrgID, History: h.ID, Replaced: tx.Now()}
	if h.Base != "" && h.Base != v.Digest {
		base, _ := state.Content(tx, h.OrgID, h.Base)
		value, found := state.Content(tx, h.OrgID, v.Digest)
		delta, err := makeDelta(base, value)
		if err != nil {
			return err
		}

		if found && len(delta) <= min(max(len(value)/8, smallDelta), maxDelta) {
			// Keep the checksum in binary form. A digest in the row would keep the full content from being garbage collected.
			row.Sum, _ = hex.DecodeString(v.Digest) // a stored digest is valid hex
			row.Digest = ""
			row.Base = h.Base
			row.Delta = delta
		}
	}

	if row.Base == "" {
		h.Base = v.Digest
	}

	// The history was empty, so v is now its oldest version.
	if h.Oldest == h.Latest {
		h.Replaced = row.Replaced
	}

	h.Latest = v.Version + 1
	h.Size += v.Size
	return state.Put(tx, row)
}

// makeDelta compresses a value with another one as dictionary.
func makeDelta(base, value []byte) ([]byte, error) {
	window := max(1<<bits.Len(uint(len(base)+len(value))), zstd.MinWindowSize)
	enc, err := zstd.NewWriter(nil, zstd.WithEncoderDictRaw(0, base),
		zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(window),
		zstd.WithEncoderConcurrency(1), zstd.WithLowerEncoderMem(true), zstd.WithEncoderCRC(false))
	if err != nil {
		return nil, fmt.Errorf("create the encoder of a difference: %w", err)
	}

	return enc.EncodeAll(value, nil), nil
}

// applyDelta is the reverse of makeDelta.
func applyDelta(base, delta []byte) ([]byte, error) {
	dec, err := zstd.NewReader(nil, zstd.WithDecoderDictRaw(0, base), zstd.WithDecoderConcurrency(1),
		zstd.WithDecoderMaxMemory(4*maxValue))
	if err != nil {
		return nil, fmt.Errorf("create the decoder of a difference: %w", err)
	}
	defer dec.Close()
	return dec.DecodeAll(delta, nil)
}

// exceeded reports whether the oldest version of a history is beyond the retention.
func (k Retention) exceeded(h *model.DocumentHistory, now time.Time) bool {
	return h.Oldest < h.Latest &&
		(h.Latest-h.Oldest >= k.Versions || h.Size > maxHistorySize || now.Sub(h.Replaced) > k.Age)
}

// trim deletes the oldest versions of the history h while due returns true, up to most versions. It returns the number
// it deleted. The caller writes h.
func trim(tx *state.Tx, h *model.DocumentHistory, most int, due func() bool) (deleted int) {
	for ; deleted < most && h.Oldest < h.Latest && due(); deleted++ {
		if row, ok := state.Get[model.DocumentVersionRow](tx, model.DocumentVersionKey(h.ID, h.Oldest)); ok {
			h.Size -= row.Size

			// Stop using a deleted version as the base, or new deltas would keep its content stored forever.
			if row.Digest == h.Base {
				h.Base = ""
			}

			state.Delete[model.DocumentVersionRow](tx, row.Key())
		}

		h.Oldest++
		if next, ok := state.Get[model.DocumentVersionRow](tx, model.DocumentVersionKey(h.ID, h.Oldest)); ok {
			h.Replaced = next.Replaced
		}
	}

	return deleted
}
