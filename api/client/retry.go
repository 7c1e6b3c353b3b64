package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	mathrand "math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/sleep"
)

// The pauses between attempts, unless the server sends Retry-After.
const (
	firstPause = 100 * time.Millisecond
	maxPause   = 2 * time.Second
)

// isRetryable reports whether another attempt may succeed, because the cluster had no leader or the outcome is
// unknown. A failure to connect only counts if responded is set. On a first attempt it more likely means a wrong
// address.
func isRetryable(err error, responded bool) bool {
	var op *net.OpError
	return isTemporary(err) && (responded || !errors.As(err, &op) || op.Op != "dial")
}

// retry calls once until it succeeds, fails permanently, or Config.RetryFor has passed. All attempts use the same
// idempotency key, so the request takes effect at most once. The pause between attempts grows exponentially, and honors
// Retry-After. If it gives up after an attempt that may have taken effect, it returns that attempt's error, because a
// later "nothing was done" is only true of the later attempt.
func (c *Client) retry(ctx context.Context, once func(key string) (response, error)) (response, error) {
	key := rand.Text()
	start := time.Now()
	pause := firstPause
	var uncertain error
	for tried := false; ; tried = true {
		resp, err := once(key)

		// A failure to connect is not retried on the first attempt, because it then more likely means a wrong address.
		if err == nil || !isRetryable(err, tried) {
			return resp, err
		}

		if model.CodeOf(err) != model.Unavailable && isRetryable(err, false) {
			uncertain = err
		}

		wait := pause
		if e := new(model.Error); errors.As(err, &e) {
			wait = max(wait, e.RetryAfter)
		}

		if time.Since(start)+wait > c.cfg.RetryFor || !sleep.For(ctx, wait) {
			return resp, cmp.Or(uncertain, err)
		}

		pause = min(2*pause, maxPause)
	}
}

// maxModify is how long Modify tries.
const maxModify = time.Minute

// Modify performs a read-modify-write without losing concurrent changes. It reads the object with show, passes it to
// change, and sends the result with update. If someone else changed the object in between, it starts over for up to a
// minute, so change may be called many times. Both operations must have the same path.
func Modify[T any](ctx context.Context, c *Client, show, update Op, change func(old T) (body any, err error)) error {
	update.passesThrough = true
	for start := time.Now(); ; {
		var old T
		tag, err := c.CallTagged(ctx, show, &old)
		if err != nil {
			return err
		}

		update.IfMatch = tag
		if update.Body, err = change(old); err != nil {
			return err
		}

		if err = c.Call(ctx, update, nil); model.CodeOf(err) != model.Changed || time.Since(start) > maxModify {
			return err
		}

		time.Sleep(mathrand.N(firstPause)) // so that concurrent callers do not stay in step
	}
}

// retryAfter returns the time in Retry-After, 0 if it is missing.
func retryAfter(h http.Header) time.Duration {
	n, err := strconv.Atoi(h.Get("Retry-After"))
	if err != nil || n < 0 || n > 3600 {
		return 0
	}

	return time.Duration(n) * time.Second
}
