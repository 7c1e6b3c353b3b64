package console_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/dispatch/provision/console"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// rig is a recorder on a fake clock with a fake driver. Its machines are being created, and have the secret "s3cret".
type rig struct {
	drivers.Driver
	*console.Recorder
	t        *testing.T
	db       *statetest.DB
	machines []*model.MachineRow
	prints   chan string // "" breaks the connection
	open     atomic.Int32
}

func (r *rig) CallFor(state.Reader, *model.MachineRow) (drivers.Driver, drivers.Call, error) {
	return r, drivers.Call{}, nil
}

func (r *rig) Output(ctx context.Context, _ drivers.Call, w io.Writer) error {
	r.open.Add(1)
	defer r.open.Add(-1)
	for {
		select {
		case text := <-r.prints:
			if text == "" {
				return errors.New("connection lost")
			}

			fmt.Fprint(w, text)
		case <-ctx.Done():
			return nil
		}
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}

	return value
}

func withRig(t *testing.T, machines int, test func(t *testing.T, r *rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{t: t, db: statetest.New(t, orchestrate.Tables()...), prints: make(chan string)}
		var env *model.EnvironmentRow
		r.update(func(tx *state.Tx) error {
			org := must(orchestrate.CreateOrganization(tx, model.Organization{Name: "acme"}, "", true))
			secret := model.Setting{Key: "pw", Value: json.RawMessage(`"s3cret"`), Schema: json.RawMessage(`{"secret":true}`)}
			env = must(orchestrate.CreateEnvironment(tx, org.ID, model.Environment{
				Name:     "Dev",
				Settings: []model.Setting{secret},
			}))

			return nil
		})

		for n := range machines {
			r.update(func(tx *state.Tx) error {
				doc := must(model.Decode[model.Host](fmt.Appendf(nil, `{"name": "vm%d", "platform": "Demo Platform"}`, n)))
				host := must(orchestrate.CreateHost(tx, env.OrgID, env.ID, doc))
				i := &model.MachineRow{
					ID:     model.NewID(),
					OrgID:  env.OrgID,
					HostID: host.ID,
					Handle: "h",
					State:  model.MachineStarting,
				}

				r.machines = append(r.machines[:n], i)
				return errors.Join(state.Put(tx, i), state.Put(tx, &model.MachineWork{
					MachineID: i.ID,
					OrgID:     i.OrgID,
					HostID:    i.HostID,
				}))
			})
		}

		r.Recorder = console.New(r.db.Local, r)
		go r.Run(t.Context())
		test(t, r)
	})
}

func (r *rig) update(write func(tx *state.Tx) error) {
	r.t.Helper()
	if err := r.db.Update(r.t.Context(), write); err != nil {
		r.t.Fatal(err)
	}
}

// read returns the output of the first machine a second later.
func (r *rig) read(after string) (text, cursor string) {
	r.t.Helper()
	<-time.After(time.Second)
	text, cursor, err := r.Read(r.machines[0].HostID, after)
	if err != nil {
		r.t.Fatal(err)
	}

	return text, cursor
}

func (r *rig) expectOpen(after time.Duration, want int32) {
	r.t.Helper()
	<-time.After(after)
	if got := r.open.Load(); got != want {
		r.t.Errorf("%d consoles are open, expected %d", got, want)
	}
}

func TestOutputAppearsWithinASecondWithSplitSecretsMasked(t *testing.T) {
	withRig(t, 1, func(t *testing.T, r *rig) {
		var got, cursor string
		for _, c := range [][2]string{
			{"\x1b[1mboot\x1b]0;title\a\r\npassword s3", "boot\n"},
			{"cret muster-enr", ""},
			{"oll-1.abc\r\nlogin: ", "password ******** ********\nlogin: "},
			{"", ""},
			{"again\n", "again\n"},
		} {
			r.prints <- c[0]
			got, cursor = r.read(cursor)
			if got != c[1] {
				t.Errorf("after %q: %q, expected %q", c[0], got, c[1])
			}
		}
	})
}

func TestOnlyTheEndOfAFloodIsKept(t *testing.T) {
	withRig(t, 1, func(t *testing.T, r *rig) {
		_, old := r.read("")
		r.prints <- strings.Repeat("€€€€€\n", 20000)
		r.prints <- "the end\n"
		for _, cursor := range []string{old, old + "99999999", "other-5", "-"} {
			got, _ := r.read(cursor)
			if len(got) > 256<<10 || len(got) < 255<<10 || !utf8.ValidString(got) || !strings.HasSuffix(got, "the end\n") {
				t.Errorf("cursor %s: %d bytes", cursor, len(got))
			}
		}

		if !strings.HasSuffix(r.Tail(r.machines[0].ID), "the end\n") {
			t.Error("the tail lacks the last line")
		}
	})
}

func TestConsoleIsOpenOnlyWhileItIsNeeded(t *testing.T) {
	withRig(t, 1, func(t *testing.T, r *rig) {
		i := r.machines[0]
		r.prints <- "boot\n"
		r.expectOpen(time.Hour, 1)
		r.update(func(tx *state.Tx) error {
			return state.Put(tx, &model.MachineWork{
				MachineID: i.ID,
				OrgID:     i.OrgID,
				HostID:    i.HostID,
				Failed:    true,
				Console:   "no disk\n",
			})
		})

		r.expectOpen(3*time.Minute, 0)
		if got, _ := r.read(""); got != "boot\n\n--- saved when provisioning failed ---\nno disk\n" {
			t.Errorf("read %q", got)
		}

		r.expectOpen(time.Second, 1)
		r.update(func(tx *state.Tx) error {
			state.Delete[model.MachineRow](tx, i.HostID)
			return nil
		})

		r.expectOpen(time.Second, 0)
	})
}

func TestOrganizationHasALimitedNumberOfOpenConsoles(t *testing.T) {
	withRig(t, 130, func(t *testing.T, r *rig) {
		r.expectOpen(time.Second, 64)
		for _, i := range r.machines {
			if _, _, err := r.Read(i.HostID, ""); err != nil {
				t.Fatal(err)
			}
		}

		r.expectOpen(time.Second, 128)
	})
}
