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
	"unicode/utf8"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// request is what the client sent.
type request struct {
	req     *http.Request
	id      string     // request id, in the response and in the log
	address netip.Addr // of the client, behind trusted proxies

	route    spec.Route
	endpoint endpoint
	params   map[string]string // path parameters, by their names in the route
	segs     []string          // decoded path segments below the root
	query    url.Values
	body     []byte        // checked for the endpoint's bodyKind
	unread   io.ReadCloser // the body as it arrives; only readBody uses it

	wait   time.Duration // how long a read waits for changes, or a write for its rollout
	began  time.Time
	conn   context.Context    // context of the connection; that of req ends with the request's timeout
	cancel context.CancelFunc // of the context of req
}

// maxPath is the largest escaped path in bytes. It fits a few names of 255 bytes and one file path, with each byte
// escaped.
const maxPath = 16 << 10

// find looks up the route for the path and method.
func (c *call) find() error {
	s := c.srv
	rest, ok := strings.CutPrefix(c.req.URL.EscapedPath(), s.cfg.Root)
	if !ok || (rest != "" && rest[0] != '/') {
		return model.Errorf(model.NotFound, "there is nothing at this path: the API is below %s", s.cfg.Root)
	}

	if len(rest) > maxPath {
		return &statusError{
			http.StatusRequestURITooLong,
			model.Errorf(model.Invalid, "the path has %d bytes, and the limit is %d", len(rest), maxPath),
		}
	}

	segs, err := spec.SplitPath(rest)
	if err != nil {
		return model.Errorf(model.Invalid, "the path is not percent-encoded correctly: %s", err)
	}

	for _, seg := range segs {
		if !utf8.ValidString(seg) {
			return model.Errorf(model.Invalid, "the path is not UTF-8: %q has a byte that starts no character", seg)
		}
	}

	method := c.req.Method
	if method == http.MethodHead {
		method = http.MethodGet
	}

	route, params, allowed, ok := s.matcher.Match(method, segs)
	if !ok {
		if len(allowed) > 0 {
			c.header.Set("Allow", strings.Join(allowed, ", "))
			return &statusError{
				http.StatusMethodNotAllowed,
				model.Errorf(model.Invalid, "the method %s is not allowed here: use %s", c.req.Method, strings.Join(allowed, ", ")),
			}
		}

		return model.Errorf(model.NotFound, "the API has nothing at %s", c.req.URL.Path)
	}

	c.route = route
	c.endpoint = s.endpoints[route.Name]
	c.params = params
	c.segs = segs
	if c.query, err = url.ParseQuery(c.req.URL.RawQuery); err != nil {
		return model.Errorf(model.Invalid, "the query is not percent-encoded correctly: %s", err)
	}

	return nil
}

// isRead reports whether a method only reads.
func isRead(method string) bool { return method == http.MethodGet || method == http.MethodHead }

func (r *request) isRead() bool { return isRead(r.req.Method) }

// stale reports whether the caller accepts this node's state, which may be old.
func (r *request) stale() bool { return r.isRead() && r.query.Get("consistency") == "stale" }

// flag reads a boolean parameter, ignoring case, since the published client sends True and False. Other values count as
// missing.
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

// setDeadlines reads the parameter wait and sets the request's deadlines, which include it.
func (c *call) setDeadlines() error {
	if word := c.query.Get("consistency"); c.isRead() && word != "" && word != "stale" && word != "linearizable" {
		return model.Errorf(model.Invalid, "consistency: give linearizable, which is the default, or stale, not %q", word)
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

// readWait reads the parameter wait. A read waits for changes after its index, a write for its rollout.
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
		return 0, model.Errorf(model.Invalid, "wait: give a time like 30s, up to %s, not %q", maxWait, text)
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

// position reads the parameter index; false if it is not given.
func (r *request) position() (position, bool, error) {
	if !r.query.Has("index") {
		return position{}, false, nil
	}

	text := r.query.Get("index")
	switch n := numbers(text); {
	case len(n) == 1:
		return position{index: n[0]}, true, nil
	case len(n) == 2 && n[0] > 0:
		return position{n[0], n[1]}, true, nil
	}

	return position{}, false, model.Errorf(model.Invalid,
		"index: give EPOCH-INDEX or INDEX, as %s and %s of a response say, not %q", spec.HeaderEpoch, spec.HeaderIndex, text)
}

// numbers parses numbers that are joined by "-"; nil if the text is anything else.
func numbers(text string) (all []uint64) {
	for part := range strings.SplitSeq(text, "-") {
		n, err := strconv.ParseUint(part, 10, 64)
		if err != nil {
			return nil
		}

		all = append(all, n)
	}

	return all
}
