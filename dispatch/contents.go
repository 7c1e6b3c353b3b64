package dispatch

import (
	"context"
	"fmt"
	"iter"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// digestsOf returns the digests of all contents that a change needs: its catalogs, then the files in them.
func digestsOf(r state.Reader, c *model.Change) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, catalog := range c.Catalogs {
			if !yield(catalog.Digest) {
				return
			}
		}

		for _, t := range lookup.WithTasks(r, c).Tasks {
			if t.Content != "" && !yield(t.Content) {
				return
			}
		}
	}
}

// smallContents returns the contents of a change to be sent with its order, or nil if they are larger than
// wire.MaxIncluded together.
func smallContents(r state.Reader, c *model.Change) ([]wire.Content, error) {
	var out []wire.Content
	size := 0
	seen := map[string]bool{}
	for digest := range digestsOf(r, c) {
		if seen[digest] {
			continue
		}

		seen[digest] = true
		content, ok := state.Content(r, c.OrgID, digest)
		if !ok {
			return nil, fmt.Errorf("content %s is not in the state", digest)
		}

		size += len(content)
		if size > wire.MaxIncluded {
			return nil, nil
		}

		out = append(out, wire.WholeContent(content))
	}

	return out, nil
}

// onFetch answers an agent's request for the contents of its open order. It sends no contents of other orders.
func (d *Dispatcher) onFetch(ctx context.Context, l *link, data []byte) error {
	var f wire.Fetch
	a, err := d.openAgentMessage(data, wire.KindFetch, &f)
	if err != nil {
		return err
	}

	view := d.cfg.Store.Local()
	if d.mayBecomeKnown(a.ID, f.Order) {
		return nil // the agent asks again
	}

	answer := wire.Contents{Agent: a.ID, Order: f.Order}
	o, ok := state.Get[model.Order](view, f.Order)
	if ok = ok && o.AgentID == a.ID && !o.Done; ok {
		c, known := state.Get[model.Change](view, o.ChangeID)
		if ok = known; ok {
			ok = d.answerUpgrade(view, c, f.Missing, &answer) || answerFetch(view, c, f.Missing, &answer)
		}
	}

	if !ok {
		answer.Closed = "the change was ended or deleted before this machine had its files; retry it"
	}

	body, err := seal(view, a, wire.KindContents, answer)
	if err != nil {
		return err
	}

	if err := l.publish(ctx, a.ID, body); err != nil {
		d.log.Debug("contents not published; the agent will request them again", "agent", a.ID, "error", err)
	}

	return nil
}

// answerFetch adds as many of the missing contents as fit into one message. It returns false if the change does not
// need one of them.
func answerFetch(r state.Reader, c *model.Change, missing []wire.Missing, answer *wire.Contents) bool {
	needed := map[string]bool{}
	for digest := range digestsOf(r, c) {
		needed[digest] = true
	}

	room := wire.MaxContents
	for _, m := range missing {
		if !needed[m.Digest] {
			return false
		}

		content, ok := state.Content(r, c.OrgID, m.Digest)
		if !ok || m.Offset < 0 || m.Offset > int64(len(content)) {
			return false
		}

		part := content[m.Offset:]
		if len(part) > room {
			part = part[:room]
			if room == 0 {
				break
			}
		}

		room -= len(part)
		answer.Contents = append(answer.Contents, wire.Content{
			Digest: m.Digest,
			Offset: m.Offset,
			Size:   int64(len(content)),
			Data:   part,
		})
	}

	return true
}
