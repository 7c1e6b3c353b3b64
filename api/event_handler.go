package api

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of event lists and streams.
const (
	defaultEvents = 100
	maxEvents     = 1000
	streamIdle    = 15 * time.Second // time between messages that keep an idle connection open
)

// allEvents is the value of eventCursor.seen for a cursor that is past all events of its commit.
const allEvents = math.MaxUint32

// eventCursor is a position in the sequence of events. The events of one commit are numbered as the caller sees them,
// so that hidden events leave no gap.
type eventCursor struct {
	epoch, index, seen uint64 // seen is the number of events of the index before the cursor, or allEvents
}

// String returns "epoch-index" after all events of an index, else "epoch-index-number".
func (c eventCursor) String() string {
	if c.seen == allEvents {
		return fmt.Sprintf("%d-%d", c.epoch, c.index)
	}

	return fmt.Sprintf("%d-%d-%d", c.epoch, c.index, c.seen)
}

// parseEventCursor parses what String returns.
func parseEventCursor(text string) (eventCursor, error) {
	switch n := parseNumbers(text); {
	case len(n) == 2 && n[0] > 0:
		return eventCursor{n[0], n[1], allEvents}, nil
	case len(n) == 3 && n[0] > 0 && n[2] <= allEvents:
		return eventCursor{n[0], n[1], n[2]}, nil
	}

	return eventCursor{}, model.Errorf(model.Invalid,
		"after: specify the cursor of an event or of a response, like 1700000000000-42-1, or now, not %q", text)
}

func eventEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"events.list":               {clusterAdmin: true, secrets: noSecrets, ownWait: true, run: listEvents},
		"organizations.events.list": {need: model.PermView, secrets: noSecrets, ownWait: true, run: listEvents},
	}
}

// wantsStream reports whether the client accepts a stream of events.
func (r *request) wantsStream() bool {
	return strings.Contains(r.req.Header.Get("Accept"), "text/event-stream")
}

// eventReader reads events for one request.
type eventReader struct {
	c      *call
	cursor eventCursor
	limit  int
	start  time.Time
	first  time.Time // time of the first view; keeping the view itself would hold deleted rows in memory
}

// now returns this node's current state, with the leader's time estimated from this node's clock.
func (f *eventReader) now() *state.View {
	return f.c.srv.cfg.Store.Local().WithTime(f.first.Add(time.Since(f.start)))
}

// listEvents responds with the events after a cursor: as a stream of server-sent events if the client accepts one, and
// otherwise as a list.
//
// An event says that an object was created, changed or deleted. The query parameter "after" has the cursor. listEvents
// returns an Unavailable error if this node does not catch up with the cursor in time.
func listEvents(c *call, view *state.View, _ scope) (any, error) {
	reader := &eventReader{c: c, limit: defaultEvents, start: time.Now(), first: view.Now()}

	var err error
	if text := c.query.Get("limit"); text != "" {
		if reader.limit, err = strconv.Atoi(text); err != nil || reader.limit < 1 || reader.limit > maxEvents {
			return nil, model.Errorf(model.Invalid, "limit: specify a number from 1 to %d, not %q", maxEvents, text)
		}
	}

	if reader.cursor, err = firstEventCursor(c, view); err != nil {
		return nil, err
	}

	// The cursor may come from a node that is ahead of this one.
	if reader.cursor.epoch == view.Epoch() && reader.cursor.index > view.Index() {
		if view, err = view.Await(c.req.Context(), reader.cursor.index); err != nil {
			return nil, &model.Error{
				Code:     model.Unavailable,
				Err:      err,
				Messages: []string{"this node has not reached the cursor yet: try again"},
			}
		}
	}

	if c.wantsStream() {
		return reader.stream(view)
	}

	return reader.list(view)
}

// firstEventCursor returns the position after which a request starts to read events. By default, a stream starts now,
// and a list starts with the oldest stored event.
func firstEventCursor(c *call, view *state.View) (eventCursor, error) {
	after := c.query.Get("after")

	// Browsers send this header when they reconnect to a stream.
	if last := c.req.Header.Get("Last-Event-ID"); last != "" && c.wantsStream() {
		after = last
	}

	switch {
	case after == "now" || (after == "" && c.wantsStream()):
		return eventCursor{view.Epoch(), view.Index(), allEvents}, nil
	case after == "":
		return eventCursor{view.Epoch(), state.EventsStart(view).Index, allEvents}, nil
	}

	return parseEventCursor(after)
}

// cursorGone returns the error for a cursor that cannot be continued, with a new cursor to start from.
func (f *eventReader) cursorGone(view *state.View, why string) error {
	f.c.setStateHeaders(view.Epoch(), view.Index())
	return model.Errorf(model.Gone, "after: %s: read what you need again, then follow events with after=%s",
		why, eventCursor{view.Epoch(), view.Index(), allEvents})
}

// read returns the next events that the caller may see, and advances the cursor. It checks credentials and permissions
// in the same view, and adds everything that it read to ws, so that a stream wakes up both for new events and for lost
// access. It returns Gone if the cursor is from another epoch or its events have been deleted.
//
// The epoch changes when the cluster is restored, which makes earlier positions meaningless.
func (f *eventReader) read(view *state.View, ws *state.WatchSet) ([]spec.Event, error) {
	watched := view.Watched(ws)
	at, err := f.c.reauthorize(watched)
	if err != nil {
		return nil, err
	}

	if err := at.checkMayReadEvents(); err != nil {
		return nil, err
	}

	f.c.setStateHeaders(view.Epoch(), view.Index())
	if f.cursor.epoch != view.Epoch() {
		return nil, f.cursorGone(view,
			fmt.Sprintf("the cursor belongs to epoch %d, but the cluster was restored or recovered and is in epoch %d",
				f.cursor.epoch, view.Epoch()))
	}

	// Without an organization in the path, match stays nil and a cluster administrator receives all events.
	var match func(*state.Event) bool
	if at.org != nil {
		match = func(e *state.Event) bool { return e.Org == at.org.ID }
		ws.AddEvents(view, at.org.ID)
	} else {
		ws.AddEvents(view)
	}

	// A cursor within a commit counts only visible events, so reread that whole commit and skip the ones already seen.
	after := state.Version{Index: f.cursor.index, Pos: allEvents}
	skip := 0
	if f.cursor.seen != allEvents {
		after.Index = max(f.cursor.index, 1) - 1
		skip = int(f.cursor.seen)
	}

	// Read extra events to make up for the skipped ones. skip comes from the client, so it is capped.
	maxRead := f.limit + min(skip, maxEvents*16)
	events, _, err := state.Events(view, after, maxRead, match)
	if model.CodeOf(err) == model.Gone {
		return nil, f.cursorGone(view, "events after "+f.cursor.String()+" are no longer kept")
	}

	if err != nil {
		return nil, err
	}

	return f.number(view, events, uint64(skip), len(events) < maxRead), nil
}

// number converts events for the response, assigns their cursors, and advances the reader's cursor. It drops the first
// skip events of the cursor's commit, which the client has seen. isComplete reports that there are no more events, so
// the cursor can move to the end of the view.
func (f *eventReader) number(view *state.View, events []state.Event, skip uint64, isComplete bool) []spec.Event {
	docs := []spec.Event{}
	position := eventCursor{epoch: f.cursor.epoch}
	for i := range events {
		e := &events[i]

		// An index identifies a commit, and the events of each commit are numbered from 1.
		if e.Version.Index != position.index {
			position.index = e.Version.Index
			position.seen = 0
		}

		position.seen++
		if position.index == f.cursor.index && position.seen <= skip {
			continue
		}

		docs = append(docs, spec.Event{
			Cursor:       position.String(),
			Time:         model.FormatTime(e.Time),
			Organization: orgName(view, e.Org),
			Kind:         e.Kind,
			Object:       e.Object,
			Actor:        e.Actor,
			Path:         lookup.EventPath(view, e),
			Waiting:      waitingOf(view, e),
			EventNote:    model.ParseEventNote(e.Note),
		})
	}

	switch {
	case isComplete:
		f.cursor = eventCursor{f.cursor.epoch, max(view.Index(), f.cursor.index), allEvents}
	case position.index > 0:
		f.cursor = position
	}

	return docs
}

// waitingOf returns why the object of an event is currently waiting, if it is an open change or a host whose agent
// connected or disconnected. Otherwise it returns "".
func waitingOf(r state.Reader, e *state.Event) string {
	switch table, _, _ := strings.Cut(e.Kind, "."); table {
	case (*model.Change)(nil).Table():
		if c, ok := state.Get[model.Change](r, e.Object); ok && !c.Done {
			return agents.ChangeWaitReason(r, agents.FirstOpen(r, c.HostID), c)
		}
	case (*model.Presence)(nil).Table():
		if _, ok := state.Get[model.MachineRow](r, e.Object); ok {
			return agents.HostWaitReason(r, e.Object)
		}
	}

	return ""
}

// orgName returns the name of an organization, or its id after it was deleted.
func orgName(r state.Reader, id string) string {
	if o, err := lookup.OrganizationByID(r, id); err == nil {
		return o.Name
	}

	return id
}

// checkMayReadEvents refuses callers who may not see the whole organization, because events name objects anywhere in
// it.
func (at scope) checkMayReadEvents() error {
	switch {
	case at.org == nil, (at.grants.Everywhere() & at.grants.OnDeleted()).Has(model.PermView):
		return nil
	case !at.permissions.Has(model.PermView):
		return at.errNeeds(model.PermView)
	}

	return model.Errorf(model.Forbidden, "some of this organization is hidden from you, and its events concern all "+
		"of it: ask an administrator of the organization")
}

// list returns the next events. If there are none and the caller asked to wait, it waits for one.
func (f *eventReader) list(view *state.View) (any, error) {
	ctx, cancel := f.c.waitContext(view, f.c.wait)
	defer cancel()
	for {
		ws := state.NewWatchSet()
		docs, err := f.read(view, ws)
		if err != nil {
			return nil, err
		}

		if len(docs) > 0 || ctx.Err() != nil {
			return spec.EventList{Count: len(docs), Items: docs, Cursor: f.cursor.String()}, nil
		}

		_ = ws.Wait(ctx) // after a timeout, the events are read once more
		if err := f.c.req.Context().Err(); err != nil {
			return nil, err
		}

		view = f.now()
	}
}

// stream sends server-sent events until the client disconnects, the server stops, or the caller loses access. Once the
// status has been sent, an error is reported as a final event of type "error".
func (f *eventReader) stream(view *state.View) (any, error) {
	c := f.c
	f.limit = maxEvents
	ws := state.NewWatchSet()

	// Read once before sending the headers, so that an error can still have its own HTTP status.
	docs, err := f.read(view, ws)
	if err != nil {
		return nil, err
	}

	// A stream outlasts the request's timeout, so use the connection's context.
	ctx, stop := context.WithCancel(c.conn)
	defer stop()

	defer c.srv.whenClientsMustLeave(stop)()

	// Even a caller that accepts stale reads would receive nothing but keepalives here.
	if c.srv.turnsClientsAway() {
		return nil, model.Errorf(model.Unavailable, "this node has lost contact with its cluster: use another node")
	}

	c.req = c.req.WithContext(ctx)
	c.header.Set("Content-Type", "text/event-stream")
	c.header.Set("X-Accel-Buffering", "no") // tells proxies not to buffer events
	c.writer.WriteHeader(http.StatusOK)
	for f.send(docs) == nil { // fails if the client has disconnected, or does not read
		idle, cancel := c.waitContext(f.now(), streamIdle)
		_ = ws.Wait(idle) // for events, or until the next comment is due
		cancel()
		if ctx.Err() != nil {
			break
		}

		ws = state.NewWatchSet()
		if docs, err = f.read(f.now(), ws); err != nil {
			// A problem has only strings and numbers, so encoding it cannot fail.
			data, _ := json.Marshal(problem(err, c.id))
			_, _ = fmt.Fprintf(c.writer, "event: error\ndata: %s\n\n", data)
			_ = http.NewResponseController(c.writer).Flush() // the client may be gone
			break
		}
	}

	// The response is already written, so the middleware must not send another.
	return reply{sent: true}, nil
}

// send writes events followed by the current cursor, so that a client which received no events can also resume from
// there.
func (f *eventReader) send(docs []spec.Event) error {
	f.c.extendConnection(2 * streamIdle)
	var b strings.Builder
	for _, e := range docs {
		fmt.Fprintf(&b, "id: %s\nevent: %s\ndata: %s\n\n", e.Cursor, e.Kind, model.ToJSON(e))
	}

	fmt.Fprintf(&b, "id: %s\n: so far\n\n", f.cursor)
	if _, err := f.c.writer.Write([]byte(b.String())); err != nil {
		return err
	}

	return http.NewResponseController(f.c.writer).Flush()
}
