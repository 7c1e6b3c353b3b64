package api_test

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/docs/reference"
)

// contract checks requests and responses with the OpenAPI document.
type contract struct {
	paths      map[string]map[string]operation
	components map[string]component
	mu         sync.Mutex
	compiler   *jsonschema.Compiler
	schemas    map[string]*jsonschema.Schema
}

type component struct {
	Properties map[string]struct{ ReadOnly bool }
}

type operation struct {
	Responses   map[string]answered
	RequestBody *answered
}

type answered struct {
	Ref     string `json:"$ref"`
	Content map[string]struct{ Schema any }
}

const contractAt = "https://muster.invalid/openapi.json"

var readContract = sync.OnceValues(func() (*contract, error) {
	var doc struct {
		Paths      map[string]map[string]operation
		Components struct{ Schemas map[string]component }
	}

	if err := json.Unmarshal(reference.OpenAPI, &doc); err != nil {
		return nil, err
	}

	whole, err := jsonschema.UnmarshalJSON(bytes.NewReader(reference.OpenAPI))
	if err != nil {
		return nil, err
	}

	c := &contract{
		paths:      doc.Paths,
		components: doc.Components.Schemas,
		compiler:   jsonschema.NewCompiler(),
		schemas:    map[string]*jsonschema.Schema{},
	}

	c.compiler.DefaultDraft(jsonschema.Draft2020)
	return c, c.compiler.AddResource(contractAt, whole)
})

// schema returns the schema at a pointer into the document.
func (c *contract) schema(pointer string) (_ *jsonschema.Schema, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.schemas[pointer] == nil {
		c.schemas[pointer], err = c.compiler.Compile(contractAt + "#" + pointer)
	}

	return c.schemas[pointer], err
}

// judge validates JSON with the schema at a pointer into the document.
func (c *contract) judge(pointer string, text []byte) error {
	schema, err := c.schema(pointer)
	if err != nil {
		return err
	}

	v, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
	if err != nil {
		return err
	}

	return schema.Validate(v)
}

func pointer(parts ...string) string {
	var b strings.Builder
	for _, p := range parts {
		b.WriteString("/" + strings.ReplaceAll(strings.ReplaceAll(strings.ReplaceAll(p, "~", "~0"), "/", "~1"), "{", "%7B"))
	}

	return strings.ReplaceAll(b.String(), "}", "%7D")
}

// check returns how a request or its response differs from the document.
func (c *contract) check(method, path string, request []byte, a answer) error {
	segs, err := spec.SplitPath(path)
	if err != nil {
		return nil //nolint:nilerr // a malformed path has no route whose schema could be checked
	}

	if method == http.MethodHead || method == http.MethodOptions {
		return nil
	}

	route, _, ok := api.FindRoute(method, segs)
	if !ok || !route.Built() {
		if a.status < 400 {
			return fmt.Errorf("no built route responded with %d", a.status)
		}

		return c.judge("/components/schemas/Problem", []byte(a.body))
	}

	at := route.OpenPath()
	m := strings.ToLower(method)
	op, ok := c.paths[at][m]
	if !ok {
		return fmt.Errorf("%s %s is not in the document", method, at)
	}

	var plan struct{ DryRun bool }
	if a.status == http.StatusOK && (method != http.MethodGet || route.Writes) &&
		json.Unmarshal([]byte(a.body), &plan) == nil && plan.DryRun {
		return c.judge("/components/schemas/Plan", []byte(a.body))
	}

	if a.status == http.StatusAccepted && a.body != "" {
		return c.judge("/components/schemas/StoredRequest", []byte(a.body))
	}

	status := strconv.Itoa(a.status)
	response, ok := op.Responses[status]
	if !ok {
		return fmt.Errorf("the status %d is not documented", a.status)
	}

	kind, _, _ := mime.ParseMediaType(a.header.Get("Content-Type"))
	if response.Ref != "" {
		if kind != spec.ContentTypeProblem {
			return fmt.Errorf("an error of type %q", kind)
		}

		return c.judge("/components/schemas/Problem", []byte(a.body))
	}

	if op.RequestBody != nil && a.status < 300 && len(request) > 0 &&
		op.RequestBody.Content["application/json"].Schema != nil {
		if err := c.judge(pointer("paths", at, m, "requestBody", "content", "application/json", "schema"),
			request); err != nil {
			return fmt.Errorf("the body: %w", err)
		}
	}

	if a.body == "" {
		if a.status < 300 && route.Response.Type != nil {
			return fmt.Errorf("the response lacks its %v", route.Response)
		}

		return nil
	}

	content, ok := response.Content[kind]
	if !ok {
		return fmt.Errorf("the media type %q is not documented for %d", kind, a.status)
	}

	if content.Schema != nil && kind == "application/json" {
		if err := c.judge(pointer("paths", at, m, "responses", status, "content", kind, "schema"),
			[]byte(a.body)); err != nil {
			return fmt.Errorf("the response: %w", err)
		}
	}

	return nil
}

// The check that all tests make refuses what differs from the declared types and enums.
func TestContractRefusesUndeclaredResponses(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	c, err := readContract()
	if err != nil {
		t.Fatal(err)
	}

	path := spec.Path("/organizations/{org}/environments/{env}/hosts/{host}", host())
	good := s.raw("GET", path, "")
	for old, bad := range map[string]string{
		`"state":"`:        `"state":"NOT_`,
		`"name":`:          `"surprise":1,"name":`,
		`"description":""`: `"description":7`,
	} {
		changed := good
		changed.body = strings.Replace(good.body, old, bad, 1)
		if c.check("GET", path, nil, changed) == nil {
			t.Errorf("%s is accepted in %s", bad, good.body)
		}
	}
}

// headerInvalidBody marks a request whose body has wrong types on purpose. The server accepts them in fields that it
// ignores.
const headerInvalidBody = "X-Test-Invalid-Body"

// checked fails the test for each request or response that differs from the OpenAPI document.
func checked(t testing.TB, next http.Handler) http.Handler {
	c, err := readContract()
	if err != nil {
		t.Fatal(err)
	}

	var mu sync.Mutex
	done := false
	t.Cleanup(func() {
		mu.Lock()
		done = true
		mu.Unlock()
	})

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rec := &recorder{ResponseWriter: w, status: http.StatusOK}
		body := &tee{ReadCloser: r.Body}
		r = r.WithContext(r.Context()) // a copy: net/http needs the original body for "Expect: 100-continue"
		r.Body = body
		path, isAPI := strings.CutPrefix(r.URL.EscapedPath(), "/api")
		coded := r.Header.Get("Content-Encoding") != ""
		next.ServeHTTP(rec, r)
		if !isAPI || strings.HasPrefix(rec.Header().Get("Content-Type"), "text/event-stream") {
			return
		}

		sent := body.b.Bytes()
		if coded || r.Header.Get(headerInvalidBody) != "" {
			sent = nil
		}

		plain, err := rec.plain()
		if err == nil {
			err = c.check(r.Method, path, sent, answer{rec.status, rec.Header(), string(plain)})
		}

		mu.Lock()
		defer mu.Unlock()
		if err != nil && !done {
			t.Errorf("not as the OpenAPI document has it: %s %s: %d %.600s\nsent %.300s\n%v",
				r.Method, path, rec.status, plain, sent, err)
		}
	})
}

// recorder records a response.
type recorder struct {
	http.ResponseWriter
	status int
	b      bytes.Buffer
}

func (r *recorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }
func (r *recorder) WriteHeader(status int) {
	r.status = status
	r.ResponseWriter.WriteHeader(status)
}
func (r *recorder) Write(p []byte) (int, error) {
	r.b.Write(p)
	return r.ResponseWriter.Write(p)
}

func (r *recorder) Flush() {
	if f, ok := r.ResponseWriter.(http.Flusher); ok {
		f.Flush()
	}
}

func (r *recorder) plain() ([]byte, error) {
	switch r.Header().Get("Content-Encoding") {
	case "gzip":
		z, err := gzip.NewReader(&r.b)
		if err != nil {
			return nil, err
		}

		return io.ReadAll(z)
	case "zstd":
		z, err := zstd.NewReader(&r.b)
		if err != nil {
			return nil, err
		}
		defer z.Close()
		return io.ReadAll(z)
	}

	return r.b.Bytes(), nil
}

// tee records the part of a body that was read.
type tee struct {
	io.ReadCloser
	b bytes.Buffer
}

func (t *tee) Read(p []byte) (int, error) {
	n, err := t.ReadCloser.Read(p)
	t.b.Write(p[:n])
	return n, err
}
