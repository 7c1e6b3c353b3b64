package auditexport

import (
	"crypto/ed25519"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxFileBytes is how much of a file Verify reads. It is far more than a batch can have.
const maxFileBytes = 4 << 20

// Period is the time that the batches must cover.
type Period struct {
	// Since allows batches before it to be missing, for example because the bucket has expired them. If it is zero, every
	// chain must be complete from its first batch.
	Since time.Time
	// Until requires a batch from this time or later. Nothing else can reveal that the newest batches were removed.
	Until time.Time
}

// Chain summarizes the valid batches of one chain.
type Chain struct {
	ID      string    `json:"chain"`
	Batches int       `json:"batches"`
	Records uint64    `json:"records"`
	Lost    uint64    `json:"lost"` // records that the cluster dropped before it could export them
	Start   time.Time `json:"start"`
	End     time.Time `json:"end"`
	Last    string    `json:"last"` // name of the last batch
}

// Report is the result of Verify.
type Report struct {
	Chains   []Chain  // oldest first
	Problems []string // empty if the batches are intact and complete
}

// validBatch is a batch whose signature is right.
type validBatch struct {
	Header
	digest string
	lost   uint64
}

// verifier holds the state of one call to Verify.
type verifier struct {
	Report
	period Period
	chains map[string]map[uint64]validBatch // by chain and number
}

// Verify checks the files named *.jsonl in dir and its subdirectories. It reports batches that were edited, truncated,
// reordered or removed, and records that the cluster has lost. It returns an error only if it can't read a file.
func Verify(dir fs.FS, key ed25519.PublicKey, period Period) (Report, error) {
	v := verifier{period: period, chains: map[string]map[uint64]validBatch{}}
	err := fs.WalkDir(dir, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || !strings.HasSuffix(name, nameSuffix) {
			return err
		}

		data, err := readFile(dir, name)
		if err == nil {
			v.addFile(key, name, data)
		}

		return err
	})
	if err != nil {
		return Report{}, err
	}

	for _, id := range slices.Sorted(maps.Keys(v.chains)) {
		v.checkChain(id)
	}

	v.checkEnd()
	return v.Report, nil
}

func readFile(dir fs.FS, name string) ([]byte, error) {
	f, err := dir.Open(name)
	if err != nil {
		return nil, err
	}

	defer f.Close() //nolint:errcheck // read only

	return io.ReadAll(io.LimitReader(f, maxFileBytes))
}

func (v *verifier) problemf(format string, args ...any) {
	v.Problems = append(v.Problems, fmt.Sprintf(format, args...))
}

func (v *verifier) addFile(key ed25519.PublicKey, name string, data []byte) {
	header, lines, err := decodeBatch(key, data)
	if err != nil {
		v.problemf("%s: %v", name, err)
		return
	}

	if own := BatchName(header.Chain, header.Batch); path.Base(name) != own {
		v.problemf("%s: it has the content of %s, so files were renamed or reordered", name, own)
	}

	batch := validBatch{Header: header, digest: state.Digest(data)}
	for _, line := range lines {
		batch.lost += line.Lost
	}

	if v.chains[header.Chain] == nil {
		v.chains[header.Chain] = map[uint64]validBatch{}
	}

	if other, ok := v.chains[header.Chain][header.Batch]; ok && other.digest != batch.digest {
		v.problemf("%s: another file has a different batch with the same number", name)
	}

	v.chains[header.Chain][header.Batch] = batch
}

// checkChain checks the links between the batches of a chain, and adds the chain's summary.
func (v *verifier) checkChain(id string) {
	batches := v.chains[id]
	numbers := slices.Sorted(maps.Keys(batches))
	v.checkStart(batches[numbers[0]])

	chain := Chain{ID: id, Batches: len(numbers), Start: batches[numbers[0]].Time}
	for i, number := range numbers {
		batch := batches[number]
		chain.Records += batch.Count
		chain.Lost += batch.lost
		chain.End = batch.Time
		chain.Last = BatchName(id, number)
		if batch.lost > 0 && batch.Time.After(v.period.Since) {
			v.problemf("%s: the cluster dropped %d records before it could export them", chain.Last, batch.lost)
		}

		if i > 0 {
			v.checkLink(batches[numbers[i-1]], batch)
		}
	}

	v.Chains = append(v.Chains, chain)
}

// checkStart checks that nothing is missing before the first batch that a chain has in the directory.
func (v *verifier) checkStart(first validBatch) {
	if !first.Time.After(v.period.Since) {
		return
	}

	if first.Batch > 1 {
		v.problemf("chain %s: batches 1 to %d are missing or damaged", first.Chain, first.Batch-1)
		return
	}

	earlier := first.Follows
	if earlier != (model.AuditBatchRef{}) && v.chains[earlier.Chain][earlier.Batch].digest != earlier.Digest {
		v.problemf("chain %s: it continues %s, which is missing or damaged",
			first.Chain, BatchName(earlier.Chain, earlier.Batch))
	}
}

// checkLink checks that a batch directly follows another.
func (v *verifier) checkLink(previous, batch validBatch) {
	switch {
	case batch.Batch != previous.Batch+1:
		if batch.Time.After(v.period.Since) {
			v.problemf("chain %s: batches %d to %d are missing or damaged, with %d records",
				batch.Chain, previous.Batch+1, batch.Batch-1, batch.First-previous.First-previous.Count)
		}
	case batch.Previous != previous.digest || batch.First != previous.First+previous.Count:
		v.problemf("%s: it does not follow the previous batch, so one of them was replaced",
			BatchName(batch.Chain, batch.Batch))
	}
}

// checkEnd checks that the batches reach the end of the period.
func (v *verifier) checkEnd() {
	if len(v.Chains) == 0 {
		v.problemf("the directory has no valid batch")
		return
	}

	newest := slices.MaxFunc(v.Chains, func(a, b Chain) int { return a.End.Compare(b.End) })
	if newest.End.Before(v.period.Until) {
		v.problemf("the newest batch is from %s, so later batches are missing", newest.End.Format(time.RFC3339))
	}
}
