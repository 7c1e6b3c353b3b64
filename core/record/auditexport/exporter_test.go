package auditexport_test

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/muster-hq/muster/core/record/auditexport"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// rig is a cluster that exports to a bucket in memory.
type rig struct {
	t      testing.TB
	db     *statetest.DB
	now    time.Time
	bucket fstest.MapFS

	maxUnsent int
	refusal   error  // returned by uploads
	uploaded  func() // called after each upload
}

func newRig(t testing.TB) *rig {
	r := &rig{t: t, now: time.Now(), bucket: fstest.MapFS{}, maxUnsent: auditexport.MaxUnsent, uploaded: func() {}}
	r.db = statetest.New(t,
		state.Define(state.TableOptions[model.AuditExportRow]{}), state.Define(state.TableOptions[model.AuditCursorRow]{}))
	r.db.SetClock(func() time.Time { return r.now })
	return r
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// record appends n records with the messages "PREFIX 0", "PREFIX 1" and so on.
func (r *rig) record(orgID, prefix string, n int) {
	const perCommit = 500
	for first := 0; first < n; first += perCommit {
		r.must(r.db.Update(context.Background(), func(tx *state.Tx) error {
			for i := first; i < min(n, first+perCommit); i++ {
				rec := model.AuditRecord{Actor: "ann", Request: rand.Text(), Message: fmt.Sprint(prefix, " ", i)}
				r.must(notify.AppendAudit(tx, orgID, rec))
			}

			return nil
		}))
	}
}

// newLeader returns an exporter that knows only the replicated state.
func (r *rig) newLeader() *auditexport.Exporter {
	return &auditexport.Exporter{
		Store:     r.db,
		Log:       slog.New(slog.DiscardHandler),
		URL:       "https://s3.example.org/audit",
		MaxUnsent: r.maxUnsent,
		Upload: func(_ context.Context, name string, batch []byte) error {
			if r.refusal != nil {
				return r.refusal
			}

			if old, ok := r.bucket[name]; ok && !bytes.Equal(old.Data, batch) {
				r.t.Errorf("%s was overwritten with other content", name)
			}

			r.bucket[name] = &fstest.MapFile{Data: batch}
			r.uploaded()
			return nil
		},
	}
}

// export runs a new leader until it has nothing more to send.
func (r *rig) export() {
	r.t.Helper()
	leader := r.newLeader()
	for more := true; more; {
		var err error
		more, err = leader.Step(context.Background())
		r.must(err)
	}
}

func (r *rig) row() *model.AuditExportRow {
	row, _ := state.Get[model.AuditExportRow](r.db.Local(), model.AuditExportKey)
	return row
}

func (r *rig) key() ed25519.PublicKey {
	key, err := auditexport.ParsePublicKey([]byte(auditexport.PublicKey(r.row())))
	r.must(err)
	return key
}

func (r *rig) names() []string { return slices.Sorted(maps.Keys(r.bucket)) }

// problems verifies a bucket.
func (r *rig) problems(bucket fstest.MapFS, period auditexport.Period) string {
	report, err := auditexport.Verify(bucket, r.key(), period)
	r.must(err)
	return strings.Join(report.Problems, "\n")
}

// exported counts the records in the bucket whose message starts with prefix.
func (r *rig) exported(prefix string) (n int) {
	for _, file := range r.bucket {
		for text := range bytes.Lines(file.Data) {
			var line struct{ Record model.AuditRecord }
			r.must(json.Unmarshal(text, &line))
			if strings.HasPrefix(line.Record.Message, prefix) {
				n++
			}
		}
	}

	return n
}

// compact applies a very small retention to the logs.
func (r *rig) compact(isExported bool) {
	ctx := context.Background()
	_, err := state.CompressLogs(ctx, r.db, r.db.Local())
	r.must(err)

	limits := notify.LogLimits{AuditBytes: 4 << 10, AuditAge: 1000 * time.Hour, Exported: isExported}
	_, err = new(state.LogCompactor).Compact(ctx, r.db, r.db.Local(), limits.RetentionOf(r.db.Local()))
	r.must(err)
}

func TestVerifyDetectsTampering(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	start := r.now
	for range 4 {
		r.now = r.now.Add(time.Minute)
		r.record("A", "change", 3)
		r.export()
	}

	period := auditexport.Period{Until: r.now}
	if problems := r.problems(r.bucket, period); problems != "" || len(r.bucket) != 4 {
		t.Fatalf("%d untouched batches have problems: %s", len(r.bucket), problems)
	}

	names := r.names()
	second := strings.SplitAfter(string(r.bucket[names[1]].Data), "\n") // header, three records, signature
	rewrite := func(lines ...string) func(fstest.MapFS) {
		return func(b fstest.MapFS) { b[names[1]] = &fstest.MapFile{Data: []byte(strings.Join(lines, ""))} }
	}

	other := newRig(t)
	other.export()
	for _, c := range []struct {
		name, want string
		tamper     func(fstest.MapFS)
	}{
		{"edited record", "signature is wrong", rewrite(strings.Replace(strings.Join(second, ""), "ann", "bob", 1))},
		{"missing record", "record 5 is missing", rewrite(second[0], second[1], second[3], second[4])},
		{"missing last record", "2 records instead of 3", rewrite(second[0], second[1], second[2], second[4])},
		{"reordered records", "out of order", rewrite(second[0], second[2], second[1], second[3], second[4])},
		{"truncated batch", "truncated", rewrite(second[:3]...)},
		{"empty batch", "truncated", rewrite()},
		{"appended record", "extended", rewrite(append(slices.Clone(second), second[1])...)},
		{"missing batch", "batches 2 to 2 are missing", func(b fstest.MapFS) { delete(b, names[1]) }},
		{"missing first batch", "batches 1 to 1 are missing", func(b fstest.MapFS) { delete(b, names[0]) }},
		{"missing last batch", "later batches are missing", func(b fstest.MapFS) { delete(b, names[3]) }},
		{"swapped batches", "reordered", func(b fstest.MapFS) { b[names[1]], b[names[2]] = b[names[2]], b[names[1]] }},
		{"batch of another key", "another key", func(b fstest.MapFS) { maps.Copy(b, other.bucket) }},
		{"no batches", "no valid batch", func(b fstest.MapFS) { clear(b) }},
	} {
		bucket := maps.Clone(r.bucket)
		c.tamper(bucket)
		if problems := r.problems(bucket, period); !strings.Contains(problems, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, problems, c.want)
		}
	}

	delete(r.bucket, names[0])
	if problems := r.problems(r.bucket, auditexport.Period{Since: start.Add(2 * time.Minute)}); problems != "" {
		t.Errorf("a batch that expired before the period is a problem: %s", problems)
	}
}

func TestLeaderThatDiesAfterUploadLeavesNoGapOrFork(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for range 3 {
		r.record("A", "change", 2)
		ctx, kill := context.WithCancel(t.Context())
		r.uploaded = kill
		if _, err := r.newLeader().Step(ctx); !errors.Is(err, context.Canceled) {
			t.Fatalf("the killed leader has confirmed its batch: %v", err)
		}

		// The next leader sees more records and a later time.
		r.now = r.now.Add(time.Second)
		r.record("", "change", 2)
		r.export()
	}

	if problems := r.problems(r.bucket, auditexport.Period{}); problems != "" || r.exported("change") != 12 {
		t.Errorf("%d of 12 records were exported: %s", r.exported("change"), problems)
	}
}

func TestIdleClusterSendsAnEmptyBatchEveryHour(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for _, want := range []int{1, 1, 2, 2, 3} {
		r.export()
		if len(r.bucket) != want {
			t.Fatalf("got %d batches, want %d", len(r.bucket), want)
		}

		r.now = r.now.Add(31 * time.Minute)
	}
}

func TestRestoreStartsANewChainAndOverwritesNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.record("A", "before", 1)
	r.export()
	snapshot := r.db.Save(t)
	r.record("A", "undone", 1)
	r.export()

	r.now = r.now.Add(time.Minute)
	r.db.Restore(t, snapshot)
	r.record("A", "after", 1)
	r.export()

	report, err := auditexport.Verify(r.bucket, r.key(), auditexport.Period{})
	r.must(err)
	if len(report.Chains) != 2 || len(report.Problems) > 0 || r.exported("undone")+r.exported("after") != 2 {
		t.Fatalf("after a restore: %+v", report)
	}

	for _, name := range r.names()[:2] {
		delete(r.bucket, name)
	}

	if problems := r.problems(r.bucket, auditexport.Period{}); !strings.Contains(problems, "it continues") {
		t.Errorf("the removal of the first chain gives %q", problems)
	}
}

func TestUnsentRecordsOutlastTheRetention(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.refusal = errors.New("the bucket is down")
	r.export()
	r.record("A", "change", 2000)
	r.compact(true)
	if r.row().Error != "the bucket is down" {
		t.Errorf("the error is %q", r.row().Error)
	}

	r.refusal = nil
	r.export()
	if problems := r.problems(r.bucket, auditexport.Period{}); problems != "" || r.exported("change") != 2000 {
		t.Errorf("%d of 2000 records were exported: %s", r.exported("change"), problems)
	}

	r.compact(true)
	if chunks := state.LogChunksFrom(r.db.Local(), model.AuditLogOf("A"), 0); len(chunks) > 1 || r.row().Error != "" {
		t.Errorf("after the export, %d chunks remain and the error is %q", len(chunks), r.row().Error)
	}
}

func TestLargestBacklogLosesRecordsBeyondTheLimit(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.maxUnsent = 30 << 10
	r.refusal = errors.New("the bucket is down")
	r.export()
	r.record("A", "quiet", 300)
	r.record("B", "flood", 4000)
	r.compact(true)
	r.export()
	lost := int(r.row().Lost)
	if lost == 0 {
		t.Fatal("no loss was recorded during the outage")
	}

	r.compact(true)
	r.refusal = nil
	r.export()
	notice := fmt.Sprint(lost, " audit records were not exported")
	if r.exported("quiet") != 300 || r.exported("flood") != 4000-lost || r.exported(notice) != 1 {
		t.Errorf("with %d lost, exported %d quiet and %d flood", lost, r.exported("quiet"), r.exported("flood"))
	}

	if problems := r.problems(r.bucket, auditexport.Period{}); !strings.Contains(problems, fmt.Sprint("dropped ", lost)) {
		t.Errorf("the loss of %d records gives %q", lost, problems)
	}
}

func TestRecordsThatExpireCountAsLostOnlyAfterTheFirstExport(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for _, wantLoss := range []bool{false, true} {
		r.record("A", "change", 1000)
		r.compact(false)
		r.now = r.now.Add(time.Minute)
		r.export()
		problems := r.problems(r.bucket, auditexport.Period{})
		if (r.row().Lost > 0) != wantLoss || (problems != "") != wantLoss {
			t.Errorf("%d records are lost, want a loss: %t; problems: %s", r.row().Lost, wantLoss, problems)
		}
	}
}

// FuzzVerify checks that no other content passes for a signed batch.
func FuzzVerify(f *testing.F) {
	r := newRig(f)
	r.record("A", "change", 2)
	r.export()
	name := r.names()[0]
	signed := r.bucket[name].Data
	key := r.key()
	f.Add(signed)
	f.Add(signed[:len(signed)-1])
	f.Add([]byte("{\"signature\":null}\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		_, _ = auditexport.ParsePublicKey(data)
		report, err := auditexport.Verify(fstest.MapFS{name: {Data: data}}, key, auditexport.Period{})
		if err != nil || (len(report.Problems) == 0) != bytes.Equal(data, signed) {
			t.Errorf("%+v, %v", report, err)
		}
	})
}
