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

// PinHost returns path parameters with which reads find the same host after it was renamed or moved. If the host does
// not exist, they are those given.
func (c *Client) PinHost(ctx context.Context, params map[string]string) (map[string]string, error) {
	var host struct {
		UUID string `json:"uuid"`
	}
	err := c.Call(ctx, Op{Name: "hosts.show", Params: params, Query: url.Values{"obfuscate": {"true"}}}, &host)
	if err != nil && model.CodeOf(err) != model.NotFound {
		return nil, err
	}

	params = maps.Clone(params)
	if host.UUID != "" {
		params[pinnedHost] = host.UUID
	}

	return params, nil
}

// LastChange returns the number of a host's newest change, -1 if there is none.
func (c *Client) LastChange(ctx context.Context, host map[string]string) (int, error) {
	all, err := List[model.ChangeView](ctx, c, Op{
		Name:   "host.changes.list",
		Params: host,
		Query:  url.Values{"show_processed": {"true"}, "last": {"1"}},
	})

	last := -1
	for _, ch := range all {
		last = max(last, ch.OrderNum)
	}

	return last, err
}

// blockFor is how long the server may wait for something new before it responds.
const blockFor = 30 * time.Second

// changesAfter returns a host's changes with a number above after once there is something newer than position at, or
// immediately if at is "". coming means that more changes are being planned. next is the position of this response.
func (c *Client) changesAfter(
	ctx context.Context, host map[string]string, after int, at string,
) (list []model.ChangeView, coming bool, next string, err error) {
	q := url.Values{"show_processed": {"true"}, "from": {strconv.Itoa(max(after+1, 0))}}
	if at != "" {
		wait := blockFor
		if limit := c.cfg.HTTP.Timeout; limit > 0 {
			wait = min(wait, limit/2)
		}

		q.Set("index", at)
		q.Set("wait", wait.String())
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

// WaitChanges waits until all changes of a host with a number above after are processed, and returns them. report,
// unless nil, is called with each response. If the server does not respond, or is unavailable, WaitChanges tries again
// after the interval, so that it survives the loss of a node. If ctx ends, it returns the last response and the cause.
func (c *Client) WaitChanges(
	ctx context.Context,
	host map[string]string,
	after int,
	interval time.Duration,
	report func([]model.ChangeView),
) ([]model.ChangeView, error) {
	tick := time.NewTicker(interval)
	defer tick.Stop()

	var last []model.ChangeView
	at := ""
	for {
		all, coming, next, err := c.changesAfter(ctx, host, after, at)
		code := model.CodeOf(err)
		news := false
		switch {
		case ctx.Err() != nil:
			return last, context.Cause(ctx)
		case code == model.Gone && at != "": // the position belongs to an earlier epoch
			at = ""
		case err != nil && !IsUnreachable(err) && code != model.Unavailable && code != model.Unknown:
			return last, err
		case err == nil:
			last = slices.DeleteFunc(all, func(ch model.ChangeView) bool { return ch.OrderNum <= after })
			if report != nil {
				report(last)
			}

			if !coming && !slices.ContainsFunc(last, model.ChangeView.Pending) {
				return last, nil
			}

			news = next != "" && next != at
			at = next
		}

		if news {
			continue
		}

		select {
		case <-ctx.Done():
			return last, context.Cause(ctx)
		case <-tick.C:
		}
	}
}
