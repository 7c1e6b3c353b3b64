package notify_test

import (
	"crypto/rand"
	"fmt"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestFloodOfOneActorDisplacesNoRecordsOfOthers(t *testing.T) {
	t.Parallel()
	for name, flooder := range map[string]func(n int) model.AuditRecord{
		"a user": func(int) model.AuditRecord { return model.AuditRecord{Actor: "eve", Kind: model.ActorUser} },
		"many keys": func(n int) model.AuditRecord {
			return model.AuditRecord{Actor: fmt.Sprint("key ", n%200), Kind: model.ActorKey}
		},
	} {
		w := coretest.New(t)
		keep := notify.LogLimits{AuditBytes: 40 << 10, AuditAge: time.Hour}
		for round := range 20 {
			w.Do(func(tx *state.Tx) error {
				w.Must(notify.AuditRead(tx, "", model.AuditRecord{Actor: "ann", Kind: model.ActorUser, Object: fmt.Sprint(round)}))
				for n := range 400 {
					rec := flooder(n)
					rec.Request = rand.Text()
					w.Must(notify.AuditRead(tx, "", rec))
				}

				return nil
			})

			_, err := state.CompressLogs(t.Context(), w.DB, w.DB.Local())
			w.Must(err)
			w.Must(coretest.Err(new(state.LogCompactor).Compact(t.Context(), w.DB,
				w.DB.Local(), keep.RetentionOf(w.DB.Local()))))
		}

		ann := 0
		others := 0
		state.ReadLog(w.DB.Local(), model.AuditSite, state.LogRange{}, func(l state.LogRecord) bool {
			rec, err := model.DecodeAudit(l.Data)
			w.Must(err)
			if rec.Actor != "ann" {
				others++
			} else if rec.Object == fmt.Sprint(ann) && l.Seq == uint64(ann*401) {
				ann++
			}

			return true
		})

		if ann != 20 || others < 1000 || others > 3000 {
			t.Errorf("%s: 20 records of ann and 8000 others became %d and %d", name, ann, others)
		}
	}
}
