package api

import (
	"context"
	"io"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// request is what the client sent.
type request struct {
	req     *http.Request
	id      string     // identifies the request in the response and in the log
	address netip.Addr // the client's address, as reported by trusted proxies

	route    spec.Route
	endpoint endpoint
	params   map[string]string // path parameters, by their names in the route
	segments []string          // decoded path segments below the root
	query    url.Values
	isDryRun bool          // the query asks for a dry run
	body     []byte        // set by readBody, and valid for the endpoint's bodyKind
	unread   io.ReadCloser // the body as it arrives; only readBody uses it

	wait   time.Duration // how long a read waits for changes, or a change for its rollout
	start  time.Time
	conn   context.Context    // ends when the client disconnects; req's context also has the timeout
	cancel context.CancelFunc // cancels req's context
}

// isRead reports whether a method only reads.
func isRead(method string) bool { return method == http.MethodGet || method == http.MethodHead }

func (r *request) isRead() bool { return isRead(r.req.Method) }

// acceptsStale reports whether the caller accepts this node's state, which may be old.
func (r *request) acceptsStale() bool { return r.isRead() && r.query.Get("consistency") == "stale" }

// flag returns the value of a boolean query parameter, or missing if it is absent or invalid. Case is ignored, because
// the published client sends True and False.
func (r *request) flag(name string, missing bool) bool {
	switch strings.ToLower(r.query.Get(name)) {
	case "true", "1", "yes":
		return true
	case "false", "0", "no":
		return false
	}

	return missing
}

// Limits of the parameter wait.
const (
	defaultWait = 30 * time.Second
	maxWait     = 5 * time.Minute
)

// setDeadlines validates the query parameters consistency and wait, and sets the request's timeout, which is extended
// by the time to wait.
func setDeadlines(c *call) error {
	if word := c.query.Get("consistency"); c.isRead() && word != "" && word != "stale" && word != "linearizable" {
		return model.Errorf(model.Invalid, "consistency: specify linearizable, which is the default, or stale, not %q", word)
	}

	var err error
	if c.wait, err = c.readWait(); err != nil {
		return err
	}

	if c.wait > 0 { // randomized, so that clients that came at once do not all return at once
		c.wait += time.Duration(rand.Int64N(int64(c.wait/16) + 1))
	}

	c.setTimeout(c.srv.cfg.Timeout + c.wait)
	if c.wait > 0 {
		c.extendConnection(c.wait + c.srv.cfg.Timeout)
	}

	return nil
}

// readWait parses the query parameter wait. A read waits for changes after its index, and a change waits for its
// rollout.
func (r *request) readWait() (time.Duration, error) {
	if !r.query.Has("wait") || (!r.isRead() && r.endpoint.ownWait) {
		return 0, nil
	}

	text := r.query.Get("wait")
	switch word := strings.ToLower(text); {
	case word == "", word == "true" && !r.isRead():
		return defaultWait, nil
	case word == "false" && !r.isRead():
		return 0, nil
	}

	wait, err := time.ParseDuration(text)
	if err != nil || wait < 0 || wait > maxWait {
		return 0, model.Errorf(model.Invalid, "wait: specify a time like 30s, up to %s, not %q", maxWait, text)
	}

	return wait, nil
}

// extendConnection sets the connection's deadline to d from now.
func (c *call) extendConnection(d time.Duration) {
	rc := http.NewResponseController(c.writer)
	until := time.Now().Add(d)

	// An error means that the connection has no deadlines.
	_ = rc.SetReadDeadline(until)
	_ = rc.SetWriteDeadline(until)
}

// setTimeout sets the request's timeout.
func (r *request) setTimeout(d time.Duration) {
	r.end()
	ctx, cancel := context.WithTimeout(r.conn, d)
	r.req = r.req.WithContext(ctx)
	r.cancel = cancel
}

// currentContext follows a request's context, also when setTimeout cancels and replaces it. Use it only where Err is
// polled, because a channel from Done belongs to one deadline.
type currentContext struct{ r *request }

func (c currentContext) Deadline() (time.Time, bool) { return c.r.req.Context().Deadline() }
func (c currentContext) Done() <-chan struct{}       { return c.r.req.Context().Done() }
func (c currentContext) Err() error                  { return c.r.req.Context().Err() }
func (c currentContext) Value(key any) any           { return c.r.req.Context().Value(key) }

// end releases the request's timer.
func (r *request) end() {
	if r.cancel != nil {
		r.cancel()
	}
}

// position is an index of the state as clients write it: "epoch-index", or "index" in the current epoch.
type position struct {
	epoch uint64 // 0 is the current epoch
	index uint64
}

// parsePosition parses the query parameter index, and reports whether the query has it.
func parsePosition(query url.Values) (position, bool, error) {
	if !query.Has("index") {
		return position{}, false, nil
	}

	text := query.Get("index")
	switch n := parseNumbers(text); {
	case len(n) == 1:
		return position{index: n[0]}, true, nil
	case len(n) == 2 && n[0] > 0:
		return position{n[0], n[1]}, true, nil
	}

	return position{}, false, model.Errorf(model.Invalid,
		"index: specify EPOCH-INDEX or INDEX, as %s and %s of a response say, not %q",
		spec.HeaderEpoch, spec.HeaderIndex, text)
}

// parseNumbers parses numbers that are joined by "-"; nil if the text is anything else.
func parseNumbers(text string) (all []uint64) {
	for part := range strings.SplitSeq(text, "-") {
		n, err := strconv.ParseUint(part, 10, 64)
		if err != nil {
			return nil
		}

		all = append(all, n)
	}

	return all
}
