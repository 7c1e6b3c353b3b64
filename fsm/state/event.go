package state

import (
	"cmp"
	"math"
	"sort"
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

// Event reports that a row was written. It names the object but does not contain it.
type Event struct {
	Version Version   // version of the write; it increases and serves as the cursor
	Time    time.Time // the leader's time of the log entry
	Org     string    // the organization's id, or ""
	Kind    string    // table and change: "host.created", "host.updated", "host.deleted"
	Object  string    // the row's key, or another name that its table chooses
	Actor   string    // who made the change; "" for the cluster itself
	Note    string    // see TableOptions.Note
	Path    string    // see WithPaths; "" if the commit had no space for it
}

// DefaultEventBytes is the default of Options.EventBytes.
const DefaultEventBytes = 8 << 20

// eventCost is the size of an event in bytes without its strings. It decides which events are deleted, so it must never
// change.
const eventCost = 96

// tableEvents is the table name in the change keys of events.
const tableEvents = "_events"

// setEvent attaches an event to the pending write of a row that was just put or deleted, replacing the event of an
// earlier write in the same transaction. The table's options decide whether there is an event and what it says. Their
// callbacks read untracked, so that describing a change cannot cause a conflict.
func (tx *Tx) setEvent(def *TableDef, key string, row any) {
	if def.event == nil {
		return
	}

	p := tx.pending(def.name, key)
	p.event = nil

	// A table with a fixed kind of event reports only puts. A nil p.rec is a deletion.
	if def.kind != "" && p.rec == nil {
		return
	}

	if org, object, ok := def.event(tx.Untracked(), row); ok {
		if object == key { // The key is the default, so omit it to keep the commit small.
			object = ""
		}

		p.event = &WriteEvent{Org: org, Object: object, Kind: def.kind}
		if def.path != nil {
			p.event.Path = def.path(row.(Row), tx.Untracked(), tx.base)
		}

		if def.note != nil && p.rec != nil {
			p.event.Note = def.note(tx.Untracked(), row)
		}
	}
}

// fitPaths clears the longest event paths until the rest fit into space bytes, so that paths never make a commit too
// large. It keeps the shortest because they belong to the objects that own the others.
func fitPaths(events []WriteEvent, space int) {
	paths := make([]*string, len(events))
	for i := range events {
		paths[i] = &events[i].Path
	}

	sort.SliceStable(paths, func(i, j int) bool { return len(*paths[i]) < len(*paths[j]) })
	for _, path := range paths {
		space -= len(*path) + 2
		if space < 0 {
			*path = ""
		}
	}
}

// ring holds the latest events. Only the goroutine that applies the log appends to it. Older views share the array up
// to their own end.
type ring struct {
	list  []Event
	bytes int     // size of all events
	limit int     // maximum size
	floor Version // version of the latest deleted event
}

func (e *Event) cost() int {
	return eventCost + len(e.Org) + len(e.Kind) + len(e.Object) + len(e.Actor) + len(e.Note) + len(e.Path)
}

// add appends an event and deletes the oldest ones beyond the limit.
func (r *ring) add(e Event) {
	r.list = append(r.list, e)
	for r.bytes += e.cost(); r.bytes > r.limit && len(r.list) > 1; r.list = r.list[1:] {
		r.floor = r.list[0].Version
		r.bytes -= r.list[0].cost()
	}
}

func (v Version) compare(w Version) int {
	switch {
	case v.Index < w.Index || (v.Index == w.Index && v.Pos < w.Pos):
		return -1
	case v == w:
		return 0
	}

	return 1
}

// Events returns up to max events after a version, oldest first, for which match returns true. A nil match accepts all.
// To continue, pass the result next as the version, which also skips the events that did not match. Events fails with
// model.Gone if events after the version have been deleted. It cannot detect a version of another epoch; the caller
// must.
func Events(v *View, after Version, max int, match func(*Event) bool) (evs []Event, next Version, err error) {
	r := &v.pub.ring
	if after.compare(r.floor) < 0 {
		return nil, Version{}, model.Errorf(model.Gone,
			"events after %s are no longer kept: read the objects again, then follow the events after the version of "+
				"that response", after)
	}

	i := sort.Search(len(r.list), func(i int) bool { return r.list[i].Version.compare(after) > 0 })
	for ; i < len(r.list) && len(evs) < max; i++ {
		e := &r.list[i]
		after = e.Version
		if match == nil || match(e) {
			evs = append(evs, *e)
		}
	}

	if end := EventsEnd(v); i == len(r.list) && after.compare(end) < 0 {
		after = end
	}

	return evs, after, nil
}

// EventsStart returns the version to pass to Events to get all events that are still stored.
func EventsStart(v *View) Version { return v.pub.ring.floor }

// EventsEnd returns the version to pass to Events to get only the events that are newer than the view.
func EventsEnd(v *View) Version { return Version{Index: v.pub.index, Pos: math.MaxUint32} }

// addEvents appends the events of an applied commit to the list of recent events. pos is the position of the commit's
// first write in its log entry. Each event is also recorded as a change, for its organization and globally, to wake the
// watchers that called AddEvents. Strings are copied so that they don't keep the decoded commit in memory.
func (b *Batch) addEvents(c *Commit, pos uint32) {
	for _, n := range c.Events {
		w := &c.Writes[n.Write]
		e := Event{
			Version: Version{Index: b.next.index, Pos: pos + uint32(n.Write)},
			Time:    time.Unix(0, b.next.time).UTC(),
			Org:     intern(n.Org),
			Kind:    intern(cmp.Or(n.Kind, w.Table+w.verb())),
			Object:  strings.Clone(n.Object),
			Actor:   intern(c.Actor),
			Note:    strings.Clone(n.Note),
			Path:    strings.Clone(n.Path),
		}

		// The commit omits the object if it is the row's key.
		if n.Object == "" {
			e.Object = strings.Clone(w.Key)
		}

		if e.Org != "" {
			b.recordChange(changeEvent, tableEvents, e.Org)
		}

		b.recordChange(changeEvent, tableEvents, "")
		b.next.ring.add(e)
	}
}

// verb returns the suffix of the event kind for this write, such as ".created".
func (w *Write) verb() string {
	switch {
	case w.Create:
		return ".created"
	case w.Delete:
		return ".deleted"
	}

	return ".updated"
}
