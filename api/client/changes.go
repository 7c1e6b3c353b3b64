package client

import (
	"context"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// pinnedHost is the key of a host's id among path parameters.
const pinnedHost = "host_id"

// PinHost returns a copy of a host's path parameters that includes the host's ID, so that reads still find the host
// after it is renamed or moved. If the host does not exist, the copy is unchanged.
func (c *Client) PinHost(ctx context.Context, params map[string]string) (map[string]string, error) {
	host, err := c.GetHost(ctx, params["org"], params["env"], params["host"], WithObfuscate(true), Pinned(params))
	if err != nil && model.CodeOf(err) != model.NotFound {
		return nil, err
	}

	params = maps.Clone(params)
	if host.UUID != "" {
		params[pinnedHost] = host.UUID
	}

	return params, nil
}

// Pinned makes a read find the host by the ID that PinHost has added to its path parameters, if there is one.
func Pinned(host map[string]string) Option {
	if id := host[pinnedHost]; id != "" {
		return WithHostId(id)
	}

	return func(*request) {}
}

// LastChange returns the number of a host's newest change, -1 if there is none.
func (c *Client) LastChange(ctx context.Context, host map[string]string) (int, error) {
	all, err := c.ListChanges(ctx, host["org"], host["env"], host["host"],
		WithShowProcessed(true), WithLast(1), Pinned(host))

	last := -1
	for _, ch := range all.Items {
		last = max(last, ch.OrderNum)
	}

	return last, err
}

// blockFor is how long the server may wait for something new before it responds.
const blockFor = 30 * time.Second

// changesAfter returns the host's changes whose number is greater than after. at is the position ("EPOCH-INDEX") of an
// earlier response. If it is not empty, the server holds the request until it has something newer or a timeout passes.
// coming reports that more changes are still being planned, and next is the position of this response.
func (c *Client) changesAfter(
	ctx context.Context, host map[string]string, after int, at string,
) (list []model.ChangeView, coming bool, next string, err error) {
	q := url.Values{"show_processed": {"true"}, "from": {strconv.Itoa(max(after+1, 0))}}
	if at != "" {
		q.Set("index", at)
		q.Set("wait", c.longPollTimeout().String())
	}

	op := Op{Name: "host.changes.list", Params: host, Query: q}
	a, err := c.send(ctx, op, nil, "application/json")
	if err != nil {
		return nil, false, "", err
	}

	var l spec.ChangeList
	err = op.decode(a.body, &l)
	epoch := a.header.Get(spec.HeaderEpoch)
	index := a.header.Get(spec.HeaderIndex)
	if epoch != "" && index != "" {
		next = epoch + "-" + index
	}

	return l.Items, len(l.ToCome) > 0, next, err
}

// WaitChanges waits until the host has processed all changes whose number is greater than after, and returns them. If
// report is not nil, it is called with each intermediate result.
//
// If the server is unreachable or unavailable, WaitChanges retries after interval, so it survives the loss of a node.
// If ctx ends, it returns the last result and the context's cause.
//
// host has the path parameters of the host.
func (c *Client) WaitChanges(
	ctx context.Context,
	host map[string]string,
	after int,
	interval time.Duration,
	report func([]model.ChangeView),
) ([]model.ChangeView, error) {
	if report == nil {
		report = func([]model.ChangeView) {}
	}

	tick := time.NewTicker(interval)
	defer tick.Stop()

	var last []model.ChangeView
	position := ""
	for {
		all, moreComing, next, err := c.changesAfter(ctx, host, after, position)
		advanced := false
		switch {
		case ctx.Err() != nil:
			return last, context.Cause(ctx)
		case err == nil:
			last = slices.DeleteFunc(all, func(ch model.ChangeView) bool { return ch.OrderNum <= after })
			report(last)
			if !moreComing && !slices.ContainsFunc(last, model.ChangeView.Pending) {
				return last, nil
			}

			advanced = next != "" && next != position
			position = next
		case model.CodeOf(err) == model.Gone && position != "":
			// The cluster was restored, so the position belongs to an earlier epoch. Start over without one.
			position = ""
		case !isTemporary(err):
			return last, err
		}

		// With a new position the next request blocks on the server, so there is no need to pause here.
		if advanced {
			continue
		}

		select {
		case <-ctx.Done():
			return last, context.Cause(ctx)
		case <-tick.C:
		}
	}
}

// longPollTimeout returns how long the server may hold a blocking read. It stays well below the HTTP client's timeout.
func (c *Client) longPollTimeout() time.Duration {
	if limit := c.cfg.HTTP.Timeout; limit > 0 {
		return min(blockFor, limit/2)
	}

	return blockFor
}
