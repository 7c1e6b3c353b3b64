package client

import (
	"context"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// Task is a task of a change (contract section 3.3).
type Task struct {
	OrderNum    int              `json:"orderNum"`
	Description string           `json:"description"`
	Status      model.TaskStatus `json:"status"`
	Error       string           `json:"error"`
	Interrupted bool             `json:"interrupted,omitempty"`
	Output      string           `json:"output,omitempty"`
	Waiting     string           `json:"waiting,omitempty"` // while it is pending: why it is not done yet
}

// Change is a change of a host.
type Change struct {
	OrderNum    int    `json:"orderNum"`
	Key         string `json:"key"`
	Description string `json:"description"`
	Tasks       []Task `json:"tasks"`
	Waiting     string `json:"waiting"` // while it is open: why it is not done yet
}

// Pending reports whether a task is not done yet.
func (c Change) Pending() bool {
	return slices.ContainsFunc(c.Tasks, func(t Task) bool { return t.Status == model.TaskPending })
}

// Failed reports whether a task failed.
func (c Change) Failed() bool {
	return slices.ContainsFunc(c.Tasks, func(t Task) bool { return t.Status == model.TaskError })
}

// Changes returns a host's changes in ascending order.
func (c *Client) Changes(ctx context.Context, host map[string]string, processed bool) ([]Change, error) {
	q := url.Values{"show_processed": {"false"}}
	if processed {
		q.Set("show_processed", "true")
	}
	return List[Change](ctx, c, Op{Name: "host.changes.list", Params: host, Query: q})
}

// LastChange returns the number of a host's newest change, -1 if there is none.
func (c *Client) LastChange(ctx context.Context, host map[string]string) (int, error) {
	all, err := List[Change](ctx, c, Op{Name: "host.changes.list", Params: host, Query: url.Values{"show_processed": {"true"}, "last": {"1"}}})
	last := -1
	for _, ch := range all {
		last = max(last, ch.OrderNum)
	}
	return last, err
}

// blockFor is how long the server may wait for something new before it answers.
const blockFor = 30 * time.Second

// changesAfter returns a host's changes with a number above after once there is something newer than position at, or immediately if at
// is "". coming means that more changes are being planned. next is the position of this answer.
func (c *Client) changesAfter(ctx context.Context, host map[string]string, after int, at string) (list []Change, coming bool, next string, err error) {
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
	var l struct {
		spec.List[Change]
		ToCome []model.UpcomingChange `json:"toCome"`
	}
	err = op.decode(a.body, &l)
	if epoch, index := a.header.Get(spec.HeaderEpoch), a.header.Get(spec.HeaderIndex); epoch != "" && index != "" {
		next = epoch + "-" + index
	}
	return l.Items, len(l.ToCome) > 0, next, err
}

// WaitChanges waits until all changes of a host with a number above after are processed, and returns them. report, unless nil, is
// called with each answer. If the server does not answer, or is unavailable, WaitChanges tries again after the interval, so that
// it survives the loss of a node. If ctx ends, it returns the last answer and the cause.
func (c *Client) WaitChanges(ctx context.Context, host map[string]string, after int, interval time.Duration, report func([]Change)) ([]Change, error) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	var last []Change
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
			last = slices.DeleteFunc(all, func(ch Change) bool { return ch.OrderNum <= after })
			if report != nil {
				report(last)
			}
			if !coming && !slices.ContainsFunc(last, Change.Pending) {
				return last, nil
			}
			at, news = next, next != "" && next != at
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
