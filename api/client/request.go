package client

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"reflect"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// Option changes one call of a typed method. A query parameter that the route does not have is an Invalid error.
type Option func(*request)

// IfMatch makes a write fail with code model.Changed if the object no longer has the tag from SaveTag.
func IfMatch(tag string) Option { return func(r *request) { r.op.IfMatch = tag } }

// SaveTag stores the tag (ETag) of the response in tag. Only reads without query parameters have a tag that fits
// IfMatch.
func SaveTag(tag *string) Option { return func(r *request) { r.tag = tag } }

// Strict makes a write fail with code model.Invalid if a part of its body would have no effect. Without it, Config.Warn
// gets a warning.
func Strict() Option { return func(r *request) { r.op.Strict = true } }

// OneTimeCode sends a one-time code in place of Config.Code.
func OneTimeCode(code string) Option { return func(r *request) { r.op.Code = code } }

// OwnPassword sends the caller's password, which a session needs to change how an account logs in.
func OwnPassword(password string) Option { return func(r *request) { r.op.Password = password } }

func withQuery(name string, value any) Option {
	return func(r *request) {
		r.op.Query.Set(name, fmt.Sprint(value))
		if !r.route.HasParam(name) {
			r.err = model.Errorf(model.Invalid, "%s has no parameter %s", r.route.Func, name)
		}
	}
}

// request is a call of a typed method.
type request struct {
	c     *Client
	route spec.Route
	op    Op
	tag   *string // nil unless SaveTag was given
	err   error   // the first use of the request returns this error from preparing it

	body        []byte
	contentType string
	reader      io.Reader // replaces body if it may be too large for memory
	size        int64     // number of bytes in reader
}

// request prepares a call of a typed method. values holds the path parameters, followed by the required query
// parameters.
func (c *Client) request(name, level string, opts []Option, values ...any) *request {
	r := &request{c: c, route: routes()[routeKey{name, level}], contentType: spec.MediaJSON}
	r.op = Op{Name: name, Level: level, Params: map[string]string{}, Query: url.Values{}, header: http.Header{}}
	for _, p := range r.route.PathParams() {
		r.op.Params[p.Name] = fmt.Sprint(values[0])
		values = values[1:]
	}

	for _, p := range r.route.Query {
		if p.Required {
			r.op.Query.Set(p.Name, fmt.Sprint(values[0]))
			values = values[1:]
		}
	}

	for _, apply := range opts {
		apply(r)
	}

	return r
}

func (r *request) json(body any) *request {
	var err error
	if r.body, err = r.encode(body); err != nil {
		r.err = fmt.Errorf("encoding the body of %s: %w", r.op.Name, err)
	}

	return r
}

func (r *request) encode(body any) ([]byte, error) {
	data, err := json.Marshal(body)
	if err != nil || !r.route.IsUpdate() {
		return data, err
	}

	return withEmptyFields(data, r.route.Body.Type)
}

// withEmptyFields adds the empty fields of type t that omitempty dropped from body. Without them, an update could not
// clear a field.
func withEmptyFields(body []byte, t reflect.Type) ([]byte, error) {
	fields := spec.EmptyFields(t)
	if err := json.Unmarshal(body, &fields); err != nil {
		return nil, err
	}

	return json.Marshal(fields)
}

func (r *request) form(content []byte) *request {
	r.body, r.contentType = uploadForm("file", content)
	return r
}

func (r *request) stream(body io.Reader, size int64) *request {
	r.reader = body
	r.size = size
	return r
}

// copyTo sends the request without a timeout, and writes the response to w.
func (r *request) copyTo(ctx context.Context, w io.Writer) error {
	if r.err != nil {
		return r.err
	}

	if !r.route.Body.Stream {
		r.op.header.Set("Content-Type", r.contentType)
		r.stream(bytes.NewReader(r.body), int64(len(r.body)))
	}

	return r.c.Stream(ctx, r.op, r.reader, r.size, w)
}

// send sends the request, and returns the body of the response.
func (r *request) send(ctx context.Context) ([]byte, error) {
	if r.err != nil || r.route.Body.Stream {
		var b bytes.Buffer
		err := r.copyTo(ctx, &b)
		return b.Bytes(), err
	}

	resp, err := r.c.send(ctx, r.op, r.body, r.contentType)
	if err == nil && r.tag != nil {
		*r.tag = resp.header.Get("ETag")
	}

	return resp.body, err
}

func (r *request) run(ctx context.Context) error {
	_, err := r.send(ctx)
	return err
}

// result sends a request, and decodes the response.
func result[T any](ctx context.Context, r *request) (out T, err error) {
	b, err := r.send(ctx)
	if err != nil {
		return out, err
	}

	err = r.op.decode(b, &out)
	return out, err
}

// items returns the items of a list. It fetches all pages, unless the request has a limit.
func items[T any](ctx context.Context, r *request) (all []T, err error) {
	for {
		page, err := result[spec.List[T]](ctx, r)
		if err != nil {
			return nil, err
		}

		all = append(all, page.Items...)
		if page.Cursor == "" || r.op.Query.Has("limit") {
			return all, nil
		}

		r.op.Query.Set("cursor", page.Cursor)
	}
}
