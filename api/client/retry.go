package client

import (
	"context"
	"crypto/rand"
	"errors"
	mathrand "math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

// The pauses between attempts, unless the server sends Retry-After.
const (
	firstPause = 100 * time.Millisecond
	maxPause   = 2 * time.Second
)

// worthRetrying reports whether another attempt may succeed: the server had no leader, or the result is unknown. After
// a refused connection it is only true if the server responded before.
func worthRetrying(err error, responded bool) bool {
	switch model.CodeOf(err) {
	case model.Unavailable, model.Unknown:
		return true
	}

	var op *net.OpError
	return IsUnreachable(err) && (responded || !errors.As(err, &op) || op.Op != "dial")
}

// retry repeats a write with the same key until it gets a response, or for c.cfg.RetryFor.
func (c *Client) retry(ctx context.Context, once func(key string) (response, error)) (response, error) {
	key := rand.Text()
	start := time.Now()
	pause := firstPause
	for tried := false; ; tried = true {
		a, err := once(key)
		if err == nil || !worthRetrying(err, tried) || ctx.Err() != nil {
			return a, err
		}

		wait := pause
		if e := new(model.Error); errors.As(err, &e) {
			wait = max(wait, e.RetryAfter)
		}

		if time.Since(start)+wait > c.cfg.RetryFor {
			return a, err
		}

		pause = min(2*pause, maxPause)
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return a, err
		}
	}
}

// maxModify is how long Modify tries.
const maxModify = time.Minute

// Modify changes an object without losing concurrent changes: it reads the object with show, and sends what change
// makes of it with update. If the object has changed in between, it starts again, so change may be called many times.
// Both operations must have the same path.
func Modify[T any](ctx context.Context, c *Client, show, update Op, change func(old T) (body any, err error)) error {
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
