package dispatch_test

import (
	"bytes"
	"crypto/rand"
	"slices"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// TestLargeFilesAreSentOnRequest fetches the contents of an order in parts, and tries to get the contents of another
// organization.
func TestLargeFilesAreSentOnRequest(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := r.newAgent()
	a.enroll(r.newToken(0), "web1")
	s, ds := a.connect()
	large := make([]byte, 2500<<10)
	_, _ = rand.Read(large)
	row, _ := state.Get[model.Agent](r.db.Local(), a.id)
	r.update(func(tx *state.Tx) error {
		d := plan.Draft{Description: "large", Contents: map[int][]byte{0: large}}
		d.Tasks = []model.Task{{
			Description: "write",
			Type:        "files",
			Resource:    "/x",
			Verb:        plan.VerbApply,
		}}

		_, err := delivery.QueueChange(tx, row.HostID, d)
		return err
	})

	o, _ := a.nextOrder(ds)
	if len(o.Contents) != 0 || o.Steps() != 1 {
		t.Fatalf("%d contents and %d steps in the order", len(o.Contents), o.Steps())
	}

	fetch := func(m wire.Missing) wire.Contents { return a.fetch(s, ds, o.ID, m) }
	catalog := fetch(wire.Missing{Digest: o.Catalogs[0].Digest})
	if len(catalog.Contents) != 1 || !bytes.Contains(catalog.Contents[0].Data, []byte(wire.Digest(large))) {
		t.Fatalf("the catalog: %+v", catalog)
	}

	var got []byte
	for len(got) < len(large) {
		c := fetch(wire.Missing{Digest: wire.Digest(large), Offset: int64(len(got))})
		if len(c.Contents) != 1 || c.Contents[0].Size != int64(len(large)) || len(c.Contents[0].Data) == 0 {
			t.Fatalf("after %d bytes: %d contents, closed %q", len(got), len(c.Contents), c.Closed)
		}

		got = append(got, c.Contents[0].Data...)
	}

	if !bytes.Equal(got, large) {
		t.Error("the parts are not the file")
	}

	// Each entry costs the leader a read of the whole file, however little of it is sent.
	ends := slices.Repeat([]wire.Missing{{Digest: wire.Digest(large), Offset: int64(len(large))}}, 100)
	if c := a.fetch(s, ds, o.ID, ends...); len(c.Contents) != 1 {
		t.Errorf("one request has made the leader read the file %d times", len(c.Contents))
	}

	neighbor := r.newAgent()
	neighbor.enroll(r.newToken(1), "web2")
	for name, thief := range map[string]*FakeAgent{"host": neighbor, "organization": r.enrollForeigner()} {
		session, deliveries := thief.connect()
		c := thief.fetch(session, deliveries, o.ID, wire.Missing{Digest: wire.Digest(large)})
		if len(c.Contents) != 0 || c.Closed == "" {
			t.Errorf("another %s gets %d contents of the order", name, len(c.Contents))
		}
	}

	var secret string
	r.update(func(tx *state.Tx) (err error) {
		secret, err = state.PutContent(tx, r.org, []byte("another host's file"))
		return err
	})

	if c := fetch(wire.Missing{Digest: secret}); len(c.Contents) != 0 || c.Closed == "" {
		t.Errorf("content that the order does not need: %+v", c)
	}
}

// fetch requests contents of an order, and returns the response.
func (a *FakeAgent) fetch(s *bus.Session, ds <-chan bus.Delivery, order string, missing ...wire.Missing) wire.Contents {
	a.r.t.Helper()
	a.send(s, wire.KindFetch, bus.TopicReply, wire.Fetch{Agent: a.id, Order: order, Missing: missing})
	for {
		var c wire.Contents
		if a.open(a.nextMessage(ds).Body, wire.KindContents, &c) == nil {
			return c
		}
	}
}
