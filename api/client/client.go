// Package client is the Go client of the REST API.
//
// Each route has a typed method, such as [Client.ListHosts], which is generated from the route table in api/spec. Query
// parameters are options, such as [WithQ]. A method that returns a slice returns all pages, unless it is given
// [WithLimit].
//
// An update replaces the fields that its body has, and a struct also sends its empty fields. So get the object, change
// it, and send it back, with [SaveTag] and [IfMatch] if others may write it too. To send only some fields, or to choose
// the route at run time, use [Client.Call].
//
// Errors of the server are of type *model.Error: see model.CodeOf. A write that must wait for approval or for its time
// returns a [*StoredError].
package client

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"mime/multipart"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// maxResponse is the largest response in bytes.
const maxResponse = 256 << 20

// Config is the address of the API and the credentials.
type Config struct {
	URL      string // URL of the API root, ending in /api
	User     string // with Password
	Password string
	AppKey   string // token of an application key; used instead of JWT and User
	JWT      string // token of a session; used instead of User
	Code     string // one-time code, sent with user and password
	// RetryFor is how long a write is retried while the cluster has no leader or the connection
	// breaks. An idempotency key ensures that it is done once. 0 means no retries. Reads are not retried.
	RetryFor time.Duration
	// DryRun makes all writes dry runs. They return a *PlanError with the plan.
	DryRun bool
	// Plan is the id of a dry run's plan. Each write that would do something else fails with model.Conflict. To bind one
	// write of many, use WithPlan.
	Plan string
	// Waves has the parameters batch, max_failures, canary, check, soak, at and emergency for all writes.
	Waves url.Values
	// Warn gets the warnings of a write. It may be nil, and may be called concurrently.
	Warn func(warnings []string)
	HTTP *http.Client // nil means a client with a timeout of a minute that does not follow redirects
}

// Client calls the API. It is safe for concurrent use.
type Client struct {
	cfg     Config
	base    string
	rollout *Rollout // nil unless the client was returned by TrackRollout

	planUsed *atomic.Bool // a write with Config.Plan has succeeded
}

type routeKey struct{ name, level string }

// New returns a client. The error is Invalid if the address or the credentials are wrong.
func New(cfg Config) (*Client, error) {
	u, err := url.Parse(cfg.URL)
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" {
		return nil, model.Errorf(model.Invalid, "the address of the API must look like http://host:8000/api, not %q", cfg.URL)
	}

	if u.User != nil {
		return nil, model.Errorf(model.Invalid,
			"the address of the API must not hold a user or password: give them separately")
	}

	if strings.Contains(cfg.User, ":") {
		return nil, model.Errorf(model.Invalid, "a user name cannot contain a colon")
	}

	if cfg.HTTP == nil {
		cfg.HTTP = &http.Client{
			Timeout:       time.Minute,
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		}
	}

	return &Client{cfg: cfg, base: strings.TrimRight(cfg.URL, "/"), planUsed: new(atomic.Bool)}, nil
}

var routes = sync.OnceValue(func() map[routeKey]spec.Route {
	all := map[routeKey]spec.Route{}
	for _, r := range spec.Routes() {
		all[routeKey{r.Name, r.Level}] = r
	}

	return all
})

// Op is a call of an operation in the route table.
type Op struct {
	Name   string            // name in the route table, like "hosts.show"
	Level  string            // if the route has several levels: "organization", "host", ...
	Params map[string]string // path parameters: "org", "env", "host", ...
	Query  url.Values
	Body   any // sent as JSON; nil for none; json.RawMessage is sent unchanged
	// IfMatch is the tag of the object from CallTagged. If the object has changed since, the error has code
	// model.Changed, and nothing is written. "" matches any version.
	IfMatch string
	Code    string // one-time code, for operations that need one; "" sends Config.Code
	Strict  bool   // refuse a body of which a part would have no effect, instead of warning
	// Password is the caller's own, which a session needs to change how an account logs in.
	Password string

	header http.Header // additional headers
}

// response is the body and the tag of a response.
type response struct {
	body   []byte
	header http.Header
}

// Trying returns a client like c whose writes are dry runs. It reports no warnings.
func (c *Client) Trying() *Client {
	out := *c
	out.cfg.DryRun = true
	out.cfg.Warn = nil
	out.rollout = nil
	return &out
}

// Direct returns a client like c whose writes are no dry runs, have no plan and no waves, and are not tracked.
func (c *Client) Direct() *Client {
	out := *c
	out.cfg.DryRun = false
	out.cfg.Plan = ""
	out.cfg.Waves = nil
	out.rollout = nil
	return &out
}

// URL returns the root of the API.
func (c *Client) URL() string { return strings.TrimRight(c.cfg.URL, "/") }

// Call calls an operation and decodes its response into out, unless out is nil. The error is a *model.Error of the
// server, or an *UnreachableError.
func (c *Client) Call(ctx context.Context, op Op, out any) error {
	_, err := c.CallTagged(ctx, op, out)
	return err
}

// CallTagged is like Call, and returns the response's tag (ETag), which a later write to the same path can send as
// IfMatch. It is "" if the response has none. Only reads without a query have a tag that fits.
func (c *Client) CallTagged(ctx context.Context, op Op, out any) (tag string, err error) {
	var body []byte
	if op.Body != nil {
		if body, err = json.Marshal(op.Body); err != nil {
			return "", fmt.Errorf("encoding the body of %s: %w", op.Name, err)
		}
	}

	a, err := c.send(ctx, op, body, "application/json")
	if err != nil || out == nil {
		return a.header.Get("ETag"), err
	}

	return a.header.Get("ETag"), op.decode(a.body, out)
}

// decode decodes a response.
func (op Op) decode(b []byte, out any) error {
	if p, ok := out.(*[]byte); ok {
		*p = b
		return nil
	}

	if len(bytes.TrimSpace(b)) == 0 {
		return nil
	}

	if err := json.Unmarshal(b, out); err != nil {
		return fmt.Errorf("the response to %s is not what was expected: %w", op.Name, err)
	}

	return nil
}

// Upload calls an operation whose body is a file.
func (c *Client) Upload(ctx context.Context, op Op, filename string, content []byte) error {
	body, contentType := uploadForm(filename, content)
	_, err := c.send(ctx, op, body, contentType)
	return err
}

// uploadForm returns a file in the contract's format: a form with one part named file.
func uploadForm(filename string, content []byte) (body []byte, contentType string) {
	var form bytes.Buffer
	w := multipart.NewWriter(&form)
	part, _ := w.CreateFormFile("file", filename) // writes to memory cannot fail
	_, _ = part.Write(content)
	_ = w.Close()
	return form.Bytes(), w.FormDataContentType()
}

// List calls an operation that returns a list, and returns its items.
func List[T any](ctx context.Context, c *Client, op Op) ([]T, error) {
	var l spec.List[T]
	err := c.Call(ctx, op, &l)
	return l.Items, err
}

// Stream calls an operation whose body or response may be too large for memory. It sends size bytes of body, unless
// that is nil, and writes the response to w. It has no timeout except that of ctx. After an error, w may have a part of
// the response. It returns the errors of Call.
func (c *Client) Stream(ctx context.Context, op Op, body io.Reader, size int64, w io.Writer) error {
	route, path, err := c.target(op)
	if err != nil {
		return err
	}

	endless := *c.cfg.HTTP
	endless.Timeout = 0
	resp, err := c.do(ctx, &endless, route.Method, path, body, size, "application/octet-stream", op)
	if err != nil {
		return err
	}
	defer resp.Body.Close() //nolint:errcheck // read only

	from := io.Reader(resp.Body)
	if c.cfg.DryRun && resp.Header.Get("Content-Type") == "application/json" { // small: a plan, or a document
		b, err := io.ReadAll(from)
		if err == nil {
			err = c.planError(b)
		}

		if err != nil {
			return err
		}

		from = bytes.NewReader(b)
	}

	if _, err := io.Copy(w, from); err != nil {
		return c.connectionError(ctx, resp.Request, err)
	}

	return nil
}

// Target returns the method of an operation, and its path below the root of the API, with the query. Error: Invalid.
func (op Op) Target() (method, path string, err error) {
	route, path, err := new(Client).target(op)
	return route.Method, path, err
}

// target returns the route of an operation and the path for the request.
func (c *Client) target(op Op) (spec.Route, string, error) {
	route, ok := routes()[routeKey{op.Name, op.Level}]
	if !ok {
		return route, "", model.Errorf(model.Invalid, "the API has no operation %s at level %q", op.Name, op.Level)
	}

	path := spec.Path(route.Pattern, op.Params)
	if i := strings.IndexByte(path, '{'); i >= 0 {
		return route, "", model.Errorf(model.Invalid, "%s needs a value for %s", op.Name, path[i:])
	}

	for name, value := range op.Params {
		if value == "" {
			return route, "", model.Errorf(model.Invalid, "%s: the name for {%s} is empty", op.Name, name)
		}
	}

	query := url.Values{}
	if route.Method != spec.GET {
		maps.Copy(query, c.cfg.Waves)
	} else if id := op.Params[pinnedHost]; id != "" {
		query.Set(pinnedHost, id)
	}

	if c.sendsPlan(route) && route.NoTransaction {
		return route, "", model.Errorf(model.Invalid,
			"%s is no transaction, so no plan can bind it: leave the plan out; nothing was done", op.Name)
	} else if c.sendsPlan(route) {
		query.Set(spec.ParamPlan, c.cfg.Plan)
	}

	maps.Copy(query, op.Query)
	if c.cfg.DryRun {
		query.Set("dry_run", "true")
	}

	if q := query.Encode(); q != "" {
		path += "?" + q
	}

	return route, path, nil
}

// send sends a request, with retries if it is a write.
func (c *Client) send(ctx context.Context, op Op, body []byte, contentType string) (response, error) {
	route, path, err := c.target(op)
	if err != nil {
		return response{}, err
	}

	once := func(key string) (response, error) { return c.once(ctx, route.Method, path, body, contentType, key, op) }
	var a response
	if c.cfg.RetryFor == 0 || route.Method == spec.GET || route.NoTransaction {
		a, err = once("")
	} else {
		a, err = c.retry(ctx, once)
	}

	if err == nil && c.sendsPlan(route) {
		c.planUsed.Store(true)
	}

	if err == nil {
		c.rollout.note(op.Params["org"], a.header.Get(spec.HeaderRollout), a.header.Get(spec.HeaderBatch) != "")
	}

	if warnings := a.header.Values(spec.HeaderWarning); len(warnings) > 0 && c.cfg.Warn != nil {
		c.cfg.Warn(warnings)
	}

	return a, err
}

// once sends one request and reads the response.
func (c *Client) once(
	ctx context.Context, method, path string, body []byte, contentType, key string, op Op,
) (response, error) {
	if key != "" {
		op.header = http.Header{spec.HeaderIdempotencyKey: {key}} // only streams, which are not retried, have other headers
	}

	resp, err := c.do(ctx, c.cfg.HTTP, method, path, bytes.NewReader(body), int64(len(body)), contentType, op)
	if err != nil {
		return response{}, err
	}
	defer resp.Body.Close() //nolint:errcheck // read only

	b, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse))
	if err != nil {
		return response{}, c.connectionError(ctx, resp.Request, err)
	}

	if resp.StatusCode == http.StatusAccepted && len(b) > 0 { // work of drivers is accepted without a body
		return response{}, storedError(b)
	}

	return response{b, resp.Header}, c.planError(b)
}

// do sends a request and returns a successful response. The caller must close its body.
func (c *Client) do(
	ctx context.Context,
	with *http.Client,
	method, path string,
	body io.Reader,
	size int64,
	contentType string,
	op Op,
) (*http.Response, error) {
	if size == 0 {
		body = nil
	}

	req, err := http.NewRequestWithContext(ctx, method, c.base+path, body)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "the address %s is invalid: %s", c.base+path, err)
	}

	req.ContentLength = size
	req.Header.Set("Content-Type", contentType)
	if op.IfMatch != "" {
		req.Header.Set("If-Match", op.IfMatch)
	}

	req.Header.Set("Prefer", spec.PreferAsync)
	if op.Strict {
		req.Header.Add("Prefer", spec.PreferStrict)
	}

	c.authorize(req, op.Code)
	if op.Password != "" {
		req.Header.Set(spec.HeaderPassword, url.PathEscape(op.Password))
	}

	for name, values := range op.header {
		req.Header[http.CanonicalHeaderKey(name)] = values
	}

	resp, err := with.Do(req)
	if err != nil {
		return nil, c.connectionError(ctx, req, err)
	}

	if resp.StatusCode/100 == 2 {
		return resp, nil
	}

	defer resp.Body.Close() //nolint:errcheck // read only

	b, err := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	if err != nil {
		return nil, c.connectionError(ctx, req, err)
	}

	if wantsTLS(resp, b) {
		return nil, &UnreachableError{c.base, errWantsTLS}
	}

	return nil, decodeError(resp, b)
}

// connectionError returns the error for a request without a complete response.
func (c *Client) connectionError(ctx context.Context, req *http.Request, err error) error {
	if ctx.Err() != nil {
		return fmt.Errorf("%s %s: %w", req.Method, req.URL.Path, context.Cause(ctx))
	}

	return &UnreachableError{c.base, err}
}

// authorize adds the credentials to a request.
func (c *Client) authorize(req *http.Request, code string) {
	switch {
	case c.cfg.AppKey != "":
		req.Header.Set(spec.HeaderAppKey, c.cfg.AppKey)
	case c.cfg.JWT != "":
		req.Header.Set(spec.HeaderJWT, c.cfg.JWT)
	case c.cfg.User != "":
		req.SetBasicAuth(c.cfg.User, c.cfg.Password)
	}

	if code == "" {
		code = c.cfg.Code
	}

	if code != "" {
		req.Header.Set(spec.HeaderTOTP, code)
	}
}

// decodeError returns the server's error from its response.
func decodeError(resp *http.Response, b []byte) error {
	var p spec.Problem
	e := &model.Error{Code: spec.CodeOf(resp.StatusCode), RetryAfter: retryAfter(resp.Header)}
	if json.Unmarshal(b, &p) != nil || len(p.Error) == 0 {
		hint := "is it the root of a Muster API? It ends in /api"
		if resp.StatusCode == http.StatusServiceUnavailable {
			hint = "a load balancer finds no ready node, so the nodes are down or have no leader; " +
				"ask them directly with muster cluster status --server NODE"
		}

		e.Messages = []string{fmt.Sprintf("%s responded with %s: %s", resp.Request.URL.Redacted(), resp.Status, hint)}
		return e
	}

	e.Messages = p.Error
	if p.Code != "" {
		e.Code = p.Code
	}

	return e
}

// IsUnreachable reports whether err is an *UnreachableError.
func IsUnreachable(err error) bool {
	var e *UnreachableError
	return errors.As(err, &e)
}
