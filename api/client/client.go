// Package client is the Go client for Muster's REST API.
//
// Each route has a typed method, such as [Client.ListHosts], that is generated from the route table in api/spec. Query
// parameters are passed as options, such as [WithQ]. A method that returns a slice fetches all pages unless you pass
// [WithLimit].
//
// An update replaces every field in its body, and a typed method sends empty fields too. To change an object, get it,
// modify it, and send it back. Use [SaveTag] and [IfMatch] if others may change it concurrently. To send only some
// fields, or to choose the route at run time, use [Client.Call].
//
// Errors from the server have the type *model.Error; use model.CodeOf to inspect them. A request that must wait for
// approval or for a scheduled time returns a [*StoredError].
package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"mime/multipart"
	"net/http"
	"net/url"
	"strconv"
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
	AppKey   string // token of an API key; used instead of JWT and User
	JWT      string // token of a session; used instead of User
	Code     string // one-time code, sent with user and password
	// Reauthenticate is called when the server requires a more recent login. It receives the session's token, and returns
	// the token with which the request is repeated. It may be nil, and must not use this client.
	Reauthenticate func(ctx context.Context, jwt string) (string, error)
	// RetryFor is how long to retry a mutating request while the cluster has no leader or the connection fails. An
	// idempotency key ensures that it takes effect only once. Zero disables retries. Reads are never retried.
	RetryFor time.Duration
	// DryRun makes all writes dry runs. They return a *PlanError with the plan.
	DryRun bool
	// Plan is the ID of a plan from a dry run. A mutating request whose effect would differ from that plan fails with
	// model.Conflict. To apply a plan to only one request, use WithPlan.
	Plan string
	// Waves holds query parameters that are added to every mutating request: batch, max_failures, canary, check, soak, at
	// and emergency.
	Waves url.Values
	// Strict is like the option Strict for every request, except for Do and Modify, which pass documents through.
	Strict bool
	// CLIVersion is the version of Muster's command line. Other programs leave it empty.
	CLIVersion string
	// Warn gets the warnings of a response. It may be nil, and may be called concurrently.
	Warn func(warnings []string)
	// Emergency is called for each request that declares an emergency. It may be nil, and may be called concurrently.
	Emergency func()
	// Revision gets the number of the revision that a request has created. It may be nil, and may be called concurrently.
	Revision func(number int)
	// AwaitedBy gets the name of each environment that receives such a revision only by promotion. It may be nil, and may
	// be called concurrently.
	AwaitedBy func(environment string)
	HTTP      *http.Client // nil means a client with a timeout of a minute that does not follow redirects
}

// Client calls the API. It is safe for concurrent use.
type Client struct {
	cfg     Config
	base    string
	rollout *Rollout // nil unless the client was returned by TrackRollout
	review  Reviewer // nil unless the client was returned by Reviewed

	token    *sessionToken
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
			"the address of the API must not hold a user or password: specify them separately")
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

	return &Client{
		cfg:      cfg,
		base:     strings.TrimRight(cfg.URL, "/"),
		token:    &sessionToken{jwt: cfg.JWT},
		planUsed: new(atomic.Bool),
	}, nil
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
	// Password is the caller's own password. A session must send it to change an account's credentials.
	Password string

	header        http.Header // additional headers
	passesThrough bool        // Config.Strict does not apply
}

// response is a successful HTTP response whose body has been read.
type response struct {
	body   []byte
	header http.Header
}

// DryRun returns a copy of c that turns every mutating request into a dry run. The copy reports no warnings.
func (c *Client) DryRun() *Client {
	out := *c
	out.cfg.DryRun = true
	out.cfg.Warn = nil
	out.cfg.Emergency = nil
	out.rollout = nil
	out.review = nil
	return &out
}

// Direct returns a copy of c with dry runs, the plan, wave parameters, reviews and rollout tracking turned off.
func (c *Client) Direct() *Client {
	out := *c
	out.cfg.DryRun = false
	out.cfg.Plan = ""
	out.cfg.Waves = nil
	out.rollout = nil
	out.review = nil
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

// CallTagged is like Call, but also returns the response's ETag, or "" if there is none. A later request to the same
// path can send it as Op.IfMatch. That only works for the ETag of a read without query parameters.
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

// decode unmarshals a response body into out. If out is a *[]byte, it receives the raw body. Otherwise an empty body
// leaves out unchanged.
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

// Stream calls an operation whose request or response may be too large for memory. It sends size bytes from body, which
// may be nil, and copies the response to w. It is not retried, and only ctx limits its duration. It returns the same
// errors as Call, and w may then have received part of the response.
func (c *Client) Stream(ctx context.Context, op Op, body io.Reader, size int64, w io.Writer) error {
	route, path, err := c.target(op)
	if err != nil {
		return err
	}

	untimed := *c.cfg.HTTP
	untimed.Timeout = 0
	resp, err := c.do(ctx, &untimed, route.Method, path, body, size, "application/octet-stream", op)
	if err != nil {
		return err
	}

	defer resp.Body.Close() //nolint:errcheck // read only

	c.warn(resp.Header)
	source := io.Reader(resp.Body)
	if c.cfg.DryRun && resp.Header.Get("Content-Type") == "application/json" {
		// The response may be a plan, which must not be written to w. JSON responses are small enough to buffer.
		b, err := io.ReadAll(source)
		if err != nil {
			return err
		}

		if err := c.planError(b); err != nil {
			return err
		}

		source = bytes.NewReader(b)
	}

	if _, err := io.Copy(w, source); err != nil {
		return c.connectionError(ctx, resp.Request, err)
	}

	return nil
}

// Target returns the method of an operation, and its path below the root of the API, with the query. It returns an
// Invalid error for an unknown operation or a missing path parameter.
func (op Op) Target() (method, path string, err error) {
	route, path, err := new(Client).target(op)
	return route.Method, path, err
}

// target looks up op's route and builds the request path, relative to the API root. The query combines op.Query with
// the client's options for every write: how to batch hosts (Config.Waves), the id of a reviewed dry run (Config.Plan),
// and Config.DryRun. It returns an Invalid error if the route is unknown, a path parameter is missing or empty, or a
// plan is set for a route that cannot honor it.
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

	// Only writes take the wave options. Reads send the id from PinHost, which finds a host after it was renamed.
	query := url.Values{}
	if route.Method != spec.GET {
		maps.Copy(query, c.cfg.Waves)

		// A route that changes no host has no waves. It must still refuse a request that is meant to run later.
		maps.DeleteFunc(query, func(name string, _ []string) bool {
			return name != spec.ParamAt && name != spec.ParamEmergency && !route.HasParam(name)
		})

		if query.Has(spec.ParamEmergency) && c.cfg.Emergency != nil {
			c.cfg.Emergency()
		}
	} else if id := op.Params[pinnedHost]; id != "" {
		query.Set(pinnedHost, id)
	}

	if c.sendsPlan(route) {
		if route.NoTransaction {
			return route, "", model.Errorf(model.Invalid,
				"%s is not a transaction, so no plan can bind it: omit the plan; nothing was done", op.Name)
		}

		query.Set(spec.ParamPlan, c.cfg.Plan)
	}

	// The operation's own parameters override the client's, except that nothing can turn off a dry run.
	maps.Copy(query, op.Query)
	if c.cfg.DryRun {
		query.Set("dry_run", "true")
	}

	if q := query.Encode(); q != "" {
		path += "?" + q
	}

	return route, path, nil
}

// send performs op with an encoded body. It retries mutating requests if Config.RetryFor allows it and the route
// accepts an idempotency key. It also records the rollout that the request started, and passes warnings to Config.Warn.
func (c *Client) send(ctx context.Context, op Op, body []byte, contentType string) (response, error) {
	op, err := c.reviewed(ctx, op, body, contentType)
	if err != nil {
		return response{}, err
	}

	route, path, err := c.target(op)
	if err != nil {
		return response{}, err
	}

	once := func(key string) (response, error) { return c.once(ctx, route.Method, path, body, contentType, key, op) }
	var resp response
	if c.cfg.RetryFor == 0 || !route.TakesKey() {
		// A request that is not retried needs no idempotency key.
		resp, err = once("")
	} else {
		resp, err = c.retry(ctx, once)
	}

	if err == nil && c.sendsPlan(route) {
		c.planUsed.Store(true)
	}

	if ids := resp.header.Get(spec.HeaderRollout); err == nil && ids != "" {
		// Add does nothing unless the client tracks rollouts.
		c.rollout.Add(op.Params["org"], strings.Split(ids, ",")...)
	}

	c.reportRevision(resp.header)
	c.warn(resp.header)
	return resp, err
}

// reportRevision passes what the headers of a response say about a new revision to the functions in Config.
func (c *Client) reportRevision(header http.Header) {
	if number, _ := strconv.Atoi(header.Get(spec.HeaderRevision)); number > 0 && c.cfg.Revision != nil {
		c.cfg.Revision(number)
	}

	for value := range strings.SplitSeq(header.Get(spec.HeaderAwaitedBy), ",") {
		if name, err := url.PathUnescape(value); err == nil && name != "" && c.cfg.AwaitedBy != nil {
			c.cfg.AwaitedBy(name)
		}
	}
}

// warn passes the warnings in the headers of a response to Config.Warn.
func (c *Client) warn(header http.Header) {
	if warnings := header.Values(spec.HeaderWarning); len(warnings) > 0 && c.cfg.Warn != nil {
		c.cfg.Warn(warnings)
	}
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

	// Status 202 with a body means that the request was stored to run later. Without a body, it only means that a driver
	// works in the background.
	if resp.StatusCode == http.StatusAccepted && len(b) > 0 {
		return response{}, storedError(b)
	}

	return response{b, resp.Header}, c.planError(b)
}

// do is like roundTrip, but repeats the request if the server asks for a reauthentication.
func (c *Client) do(
	ctx context.Context,
	httpClient *http.Client,
	method, path string,
	body io.Reader,
	size int64,
	contentType string,
	op Op,
) (resp *http.Response, err error) {
	newBody, canRepeat := repeatable(body, size)
	if !canRepeat || c.cfg.Reauthenticate == nil {
		return c.roundTrip(ctx, httpClient, method, path, body, size, contentType, op)
	}

	err = c.withRecentLogin(ctx, func() (err error) {
		resp, err = c.roundTrip(ctx, httpClient, method, path, newBody(), size, contentType, op)
		return err
	})
	return resp, err
}

// roundTrip sends one authenticated request with httpClient, and returns the response if its status is 2xx. The
// caller must close the body. Any other status becomes a *model.Error, and a connection failure becomes an
// *UnreachableError.
func (c *Client) roundTrip(
	ctx context.Context,
	httpClient *http.Client,
	method, path string,
	body io.Reader,
	size int64,
	contentType string,
	op Op,
) (*http.Response, error) {
	// With a body and a length of 0, net/http would treat the length as unknown.
	if size == 0 {
		body = nil
	}

	req, err := http.NewRequestWithContext(ctx, method, c.base+path, body)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "the address %s is invalid: %s", c.base+path, err)
	}

	// With GetBody, net/http can resend the request if the server has closed an idle connection.
	if section, ok := body.(*io.SectionReader); ok {
		req.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(io.NewSectionReader(section.Outer())), nil }
	}

	req.ContentLength = size
	req.Header.Set("Content-Type", contentType)
	if op.IfMatch != "" {
		req.Header.Set("If-Match", op.IfMatch)
	}

	// Let the server store a request that must wait for approval or for its time, instead of rejecting it.
	req.Header.Set("Prefer", spec.PreferAsync)
	if op.Strict || (c.cfg.Strict && !op.passesThrough) {
		req.Header.Add("Prefer", spec.PreferStrict)
	}

	if c.cfg.CLIVersion != "" {
		req.Header.Set(spec.HeaderCLIVersion, c.cfg.CLIVersion)
	}

	c.authorize(req, op.Code)
	if op.Password != "" {
		req.Header.Set(spec.HeaderPassword, url.PathEscape(op.Password))
	}

	for name, values := range op.header {
		req.Header[http.CanonicalHeaderKey(name)] = values
	}

	resp, err := httpClient.Do(req)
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

	// The server is there, but the URL must start with https.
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
		jwt, _ := c.token.current()
		req.Header.Set(spec.HeaderJWT, jwt)
	case c.cfg.User != "":
		req.SetBasicAuth(c.cfg.User, c.cfg.Password)
	}

	code = cmp.Or(code, c.cfg.Code)

	if code != "" {
		req.Header.Set(spec.HeaderTOTP, code)
	}
}

// decodeError converts an error response to a *model.Error. A body that is not one of Muster's problem documents
// probably came from a proxy or another server, so the message then suggests what to check.
func decodeError(resp *http.Response, b []byte) error {
	var p spec.Problem
	e := &model.Error{Code: spec.CodeOf(resp.StatusCode), RetryAfter: retryAfter(resp.Header)}
	if json.Unmarshal(b, &p) != nil || len(p.Error) == 0 {
		hint := "is it the root of a Muster API? It ends in /api"
		switch e.Code {
		case model.Unavailable:
			hint = "a load balancer finds no ready node, so the nodes are down or have no leader; " +
				"ask them directly with muster cluster status --server NODE"
		case model.Unknown:
			hint = "a load balancer got no response from its node, so a change may have been made; check before trying again"
		}

		e.Messages = []string{fmt.Sprintf("%s responded with %s: %s", resp.Request.URL.Redacted(), resp.Status, hint)}
		return e
	}

	e.Messages = p.Error
	e.Paths = p.Paths
	e.Line = p.Line
	e.Kind = p.Kind
	e.Subject = p.Subject
	e.Code = cmp.Or(p.Code, e.Code)

	return e
}

// IsUnreachable reports whether err is an *UnreachableError.
func IsUnreachable(err error) bool {
	return errors.As(err, new(*UnreachableError))
}

// isTemporary reports whether err may go away when another node takes over: the server was unreachable or unavailable,
// or the outcome is unknown.
func isTemporary(err error) bool {
	code := model.CodeOf(err)
	return IsUnreachable(err) || code == model.Unavailable || code == model.Unknown
}

// Do sends a request to any path below the root of the API, and returns the body of the response. The path may have a
// query. Unlike Call, it never retries, and does not add the options of Config to the query.
func (c *Client) Do(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	return c.doPath(ctx, method, path, body, "application/json")
}

// DoUpload is like Do for a request whose body is a file.
func (c *Client) DoUpload(ctx context.Context, method, path, filename string, content []byte) ([]byte, error) {
	body, contentType := uploadForm(filename, content)
	return c.doPath(ctx, method, path, body, contentType)
}

func (c *Client) doPath(ctx context.Context, method, path string, body []byte, contentType string) ([]byte, error) {
	// The slash keeps the path from extending the server's name, which would send the credentials elsewhere.
	resp, err := c.once(ctx, method, "/"+strings.TrimLeft(path, "/"), body, contentType, "", Op{passesThrough: true})
	c.reportRevision(resp.header)
	c.warn(resp.header)
	return resp.body, err
}
