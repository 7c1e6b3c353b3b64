package client

import (
	"context"
	"net/url"
	"strconv"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/internal/sleep"
)

// FollowRun follows a run of an inventory command, and calls report with its progress until report returns false or an
// error. Each host's result is reported once, and includes the value if values is set. FollowRun retries while the
// server is unavailable. If ctx ends, it returns the context's cause.
func (c *Client) FollowRun(
	ctx context.Context,
	org, id string,
	values bool,
	report func(spec.RunProgress) (more bool, err error),
) error {
	op := Op{
		Name:   "inventory.runs.show",
		Params: map[string]string{"org": org, "run": id},
		Query:  url.Values{"values": {strconv.FormatBool(values)}},
	}

	// A failure to connect is only retried after the first attempt, because at first it more likely means a wrong address.
	for responded := false; ctx.Err() == nil; responded = true {
		pause := firstPause / 2
		switch resp, err := c.send(ctx, op, nil, "application/json"); {
		case err == nil:
			var progress spec.RunProgress
			if err := op.decode(resp.body, &progress); err != nil {
				return err
			}

			if more, err := report(progress); !more || err != nil {
				return err
			}

			// Make the next request skip these results, and block until there is something new.
			op.Query.Set("after", strconv.Itoa(progress.Next))
			op.Query.Set("index", resp.header.Get(spec.HeaderEpoch)+"-"+resp.header.Get(spec.HeaderIndex))
			op.Query.Set("wait", c.longPollTimeout().String())
		case ctx.Err() == nil && !isRetryable(err, responded):
			return err
		default:
			pause = maxPause / 2
		}

		sleep.For(ctx, pause)
	}

	return context.Cause(ctx)
}
