package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// jsonObject is a part of the OpenAPI document.
type jsonObject = map[string]any

const openAPIFile = "docs/reference/openapi.json"

// openAPI generates the OpenAPI document, which describes all implemented routes. Its schemas are derived from the Go
// types and their comments.
func openAPI(repository fs.FS) (files, error) {
	described, err := readDescriptions(repository)
	if err != nil {
		return nil, err
	}

	builder := &schemas{described: described, types: map[string]reflect.Type{}, done: jsonObject{}}
	paths := map[string]jsonObject{}
	common := headerParameters()
	for _, r := range spec.Routes() {
		if !r.Built() {
			continue
		}

		path := r.OpenPath()
		method := strings.ToLower(r.Method)
		if paths[path] == nil {
			paths[path] = jsonObject{}
		}

		if paths[path][method] == nil { // a rename has the same path as the update, which comes first
			paths[path][method] = builder.operation(r, common)
		}
	}

	problem := jsonObject{
		"description": "An error; its message says what to change.",
		"content": jsonObject{
			spec.ContentTypeProblem: jsonObject{"schema": builder.of(reflect.TypeFor[spec.Problem](), false)}},
	}

	// Register the schema of Plan. No route returns it by default, but the description of dry_run refers to it.
	builder.of(reflect.TypeFor[model.Plan](), false)
	doc := []struct {
		key   string
		value any
	}{
		{"openapi", "3.1.0"},
		{"info", jsonObject{
			"title":   "Muster",
			"version": "1",
			"license": jsonObject{"name": "see LICENSE"},
			"description": "Organizations, environments, hosts, applications and their settings. " +
				"Generated from the route table; the API contract describes the routes.",
		}},
		{"servers", []jsonObject{{"url": "/api"}}},
		{"security", []jsonObject{
			{"basic": []string{}},
			{"bearer": []string{}},
			{"applicationKey": []string{}},
			{"session": []string{}},
		}},
		{"components", jsonObject{
			"schemas":    builder.done,
			"responses":  jsonObject{"Problem": problem},
			"parameters": common,
			"securitySchemes": jsonObject{
				"basic":          jsonObject{"type": "http", "scheme": "basic"},
				"bearer":         jsonObject{"type": "http", "scheme": "bearer", "description": "The token of an API key."},
				"applicationKey": jsonObject{"type": "apiKey", "in": "header", "name": spec.HeaderAppKey},
				"session":        jsonObject{"type": "apiKey", "in": "header", "name": spec.HeaderJWT},
			},
		}},
	}

	// Assemble the JSON by hand, with one section or path per line, so that the checked-in copy has readable diffs.
	var b bytes.Buffer
	b.WriteByte('{')
	for _, part := range doc {
		encoded, err := json.Marshal(part.value)
		if err != nil {
			return nil, fmt.Errorf("write the OpenAPI document: %w", err)
		}

		fmt.Fprintf(&b, "%q:%s,\n", part.key, encoded)
	}

	b.WriteString(`"paths":{`)
	for i, path := range slices.Sorted(maps.Keys(paths)) {
		encoded, err := json.Marshal(paths[path])
		if err != nil {
			return nil, fmt.Errorf("write the OpenAPI document: %w", err)
		}

		if i > 0 {
			b.WriteByte(',')
		}

		fmt.Fprintf(&b, "\n%q:%s", path, encoded)
	}

	b.WriteString("\n}}\n")
	return files{openAPIFile: b.String()}, nil
}

// operation returns the operation of a route. It adds the route's parameters to common.
func (s *schemas) operation(r spec.Route, common map[string]jsonObject) jsonObject {
	op := jsonObject{
		"operationId": strings.Trim(r.Name+"."+r.Level, "."),
		"tags":        []string{r.Section},
		"summary":     cmp.Or(r.Func, r.Name),
		"description": description(r),
		"responses":   s.responses(r),
		"parameters":  parameters(r, common),
	}

	if body := s.content(r.Body, true); len(body) > 0 {
		op["requestBody"] = jsonObject{"content": body}
	}

	if r.Public {
		op["security"] = []jsonObject{}
	}

	return op
}

func refTo(kind, name string) jsonObject {
	return jsonObject{"$ref": "#/components/" + kind + "/" + name}
}

// parameters returns a route's path, query and header parameters for the OpenAPI document. Parameters that many routes
// share are added to common and returned as references.
func parameters(r spec.Route, common map[string]jsonObject) []jsonObject {
	var all []jsonObject
	for _, p := range r.PathParams() {
		all = append(all, parameterObject(p, "path"))
	}

	for _, p := range r.Params() {
		key := p.Name
		object := parameterObject(p, "query")

		// The route's own parameters are written in place.
		if r.HasQuery(p.Name) {
			all = append(all, object)
			continue
		}

		// "wait" means something different for reads, so the two need separate shared definitions.
		if p.Name == "wait" && r.Method != spec.GET {
			key = "waitChanges"
		}

		common[key] = object
		all = append(all, refTo("parameters", key))
	}

	headers := []string{"requestId"}
	if !r.Public && (r.Method == spec.GET || r.Method == spec.PUT) {
		headers = append(headers, "ifNoneMatch")
	}

	if r.Method != spec.GET && !r.NoTransaction {
		headers = append(headers, "ifMatch", "idempotencyKey")
	}

	for _, key := range headers {
		all = append(all, refTo("parameters", key))
	}

	return all
}

// parameterObject returns a parameter as an object of the document. in is path, query or header.
func parameterObject(p spec.Param, in string) jsonObject {
	schema := jsonObject{"type": spec.KindOf(p.Type)}
	if p.Type == reflect.TypeFor[time.Duration]() {
		schema = jsonObject{"type": "string", "examples": []string{"30s"}}
	}

	if p.Values != nil {
		schema["enum"] = p.Values
	}

	out := jsonObject{"name": p.Name, "in": in, "description": p.Doc, "schema": schema}
	if p.Required {
		out["required"] = true
	}

	return out
}

func headerParameters() map[string]jsonObject {
	header := func(name, doc string) jsonObject {
		return parameterObject(spec.Param{Name: name, Type: reflect.TypeFor[string](), Doc: doc}, "header")
	}

	return map[string]jsonObject{
		"requestId": header(spec.HeaderRequestID, "ID of the request in the response and in the log."),
		"ifNoneMatch": header("If-None-Match",
			"ETags that the caller has, or * for any. If one matches, a read returns 304 and an update returns 412."),
		"ifMatch": header("If-Match", "ETag of the last read. The request fails with status 412 if the object has changed."),
		"idempotencyKey": header(spec.HeaderIdempotencyKey,
			"16 to 128 characters. The request takes effect only once, even if it is sent again with this key."),
	}
}

// problems returns the error statuses that a route can respond with. Even an implemented route returns 501 if the
// server runs without a component that the route needs.
func problems(r spec.Route) []int {
	all := []int{400, 401, 403, 404, 414, 429, 500, 501, 503}
	if r.Method == spec.GET {
		all = append(all, 409, 410, 413, 504) // some GETs write, or ask a machine
	} else {
		all = append(all, 408, 409, 412, 413, 415, 422, 504)
	}

	if r.Status == http.StatusSwitchingProtocols {
		all = append(all, 426)
	}

	if r.Public {
		all = append(all, 409, 410, 413, 502)
	}

	return all
}

// responses returns the possible responses of a route, by status. It omits the plan of a dry run and the response for a
// stored request. OpenAPI cannot tie a response to a parameter, so listing them would force generated clients to check
// for them after every call.
func (s *schemas) responses(r spec.Route) jsonObject {
	out := jsonObject{}
	for _, status := range problems(r) {
		out[strconv.Itoa(status)] = refTo("responses", "Problem")
	}

	respond := func(status int, doc string, content map[string]jsonObject) {
		response := jsonObject{"description": doc}
		if len(content) > 0 {
			response["content"] = content
		}

		out[strconv.Itoa(status)] = response
	}

	if r.Method == spec.GET && r.Status == http.StatusOK {
		respond(http.StatusNotModified, "Not modified.", nil)
	}

	respond(r.Status, http.StatusText(r.Status)+".", s.content(r.Response, false))
	return out
}

// content returns the OpenAPI content map, keyed by media type, for a request body (if input is set) or a response. The
// map is empty if there is no body.
func (s *schemas) content(c spec.Content, input bool) map[string]jsonObject {
	out := map[string]jsonObject{}
	switch c.Media {
	case "":
	case spec.MediaForm:
		file := jsonObject{"type": "string", "contentMediaType": spec.MediaBytes, "description": "Content of the file."}
		out[c.Media] = jsonObject{"schema": jsonObject{
			"type":       "object",
			"properties": jsonObject{"file": file},
			"required":   []string{"file"},
		}}
	default:
		out[c.Media] = jsonObject{}
	}

	if c.Type == nil {
		return out
	}

	schema := s.of(c.Type, input)
	switch {
	case c.List:
		// The schema of the generic List has a property "items", an array whose element schema is replaced here.
		item := schema
		schema = s.object(reflect.TypeFor[spec.List[any]](), input)
		schema["properties"].(jsonObject)["items"].(jsonObject)["items"] = item
	case c.OrDone:
		schema = jsonObject{"anyOf": []any{schema, s.of(reflect.TypeFor[spec.Done](), input)}}
	}

	out[spec.MediaJSON] = jsonObject{"schema": schema}
	return out
}
