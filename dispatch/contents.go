package dispatch

import (
	"context"
	"fmt"
	"iter"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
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

			for _, digest := range treeContents(r, c.OrgID, &t) {
				if !yield(digest) {
					return
				}
			}
		}
	}
}

// treeContents returns the digests of the files that a playbook's task needs, or nil for other tasks. Its content is
// the manifest of its tree.
func treeContents(r state.Reader, orgID string, t *model.Task) []string {
	if t.Type != resourcetype.Playbooks || t.Content == "" {
		return nil
	}

	entries, err := state.DecodedContent[[]model.TreeEntry](r, orgID, t.Content)
	if err != nil {
		return nil // the caller notices that the manifest is missing
	}

	return resourcetype.PlaybookContents(*entries)
}

// smallContents returns the catalogs and files of a change, without duplicates, so that they can be sent along with its
// order. It returns nil if their total size exceeds wire.MaxIncluded, in which case the agent fetches them separately.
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

// onFetch responds to an agent's request for the catalogs (lists of steps) and files that its open order needs. If the
// request cannot be served, the response tells the agent to end the order. A lost response is harmless, because the
// agent repeats its request.
func (d *Dispatcher) onFetch(ctx context.Context, l *link, data []byte) error {
	var fetch wire.Fetch
	agent, err := d.openAgentMessage(data, wire.KindFetch, &fetch)
	if err != nil {
		return err
	}

	view := d.cfg.Store.Local()
	if d.mayBecomeKnown(agent.ID, fetch.Order) {
		// The cluster was restored from a snapshot that lacks this order, and the agent has not yet reported which orders it
		// has. That report may bring the order back, so send nothing and let the agent ask again.
		return nil
	}

	response := wire.Contents{Agent: agent.ID, Order: fetch.Order}
	if !d.serveFetch(view, agent.ID, fetch, &response) {
		response.Closed = "the change was ended or deleted before this machine had its files; retry it"
	}

	body, err := d.seal(view, agent, wire.KindContents, response)
	if err != nil {
		return err
	}

	if err := l.publish(ctx, agent.ID, body); err != nil {
		d.log.Debug("contents not published; the agent will request them again", "agent", agent.ID, "error", err)
	}

	return nil
}

// serveFetch adds the requested data to response. It returns false unless the request names an open order of this agent
// and asks only for data that the order needs.
func (d *Dispatcher) serveFetch(r state.Reader, agentID string, fetch wire.Fetch, response *wire.Contents) bool {
	order, ok := state.Get[model.Order](r, fetch.Order)
	if !ok || order.AgentID != agentID || order.Done {
		return false
	}

	change, ok := state.Get[model.Change](r, order.ChangeID)
	if !ok {
		return false
	}

	return d.answerUpgrade(r, change, fetch.Missing, response) || answerFetch(r, change, fetch.Missing, response)
}

// answerFetch adds the data that an agent has requested to response, up to wire.MaxContents bytes. The agent asks by
// digest for the catalogs (lists of steps) and files of the change that it is carrying out. The last item may be cut
// short, and the agent then requests the rest.
//
// It returns false if a request has an invalid offset or names a digest that the change does not use, so an agent
// cannot read the files of other hosts.
func answerFetch(r state.Reader, change *model.Change, missing []wire.Missing, response *wire.Contents) bool {
	needed := map[string]bool{}
	for digest := range digestsOf(r, change) {
		needed[digest] = true
	}

	room := wire.MaxContents
	for _, request := range missing {
		if !needed[request.Digest] {
			return false
		}

		content, ok := state.Content(r, change.OrgID, request.Digest)
		if !ok || request.Offset < 0 || request.Offset > int64(len(content)) {
			return false
		}

		// Send as much as still fits. The agent asks for the rest, starting at the new offset.
		rest := content[request.Offset:]
		response.Contents = append(response.Contents, wire.Content{
			Digest: request.Digest,
			Offset: request.Offset,
			Size:   int64(len(content)),
			Data:   rest[:min(len(rest), room)],
		})

		// Count all that was read. An agent could otherwise keep the leader busy by asking for the ends of large files.
		room -= len(content)
		if room <= 0 {
			break
		}
	}

	return true
}
