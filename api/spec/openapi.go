package spec

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// jsonObject is a part of the OpenAPI document.
type jsonObject = map[string]any

// OpenAPI returns the route table as an OpenAPI 3.1 document. The schemas are made from the Go types. Routes that are not built
// only answer 501.
func OpenAPI() ([]byte, error) {
	s := &schemas{types: wireTypes(), done: jsonObject{}}
	paths := map[string]jsonObject{}
	for _, r := range Routes() {
		path := openPath(r.Pattern)
		if paths[path] == nil {
			paths[path] = jsonObject{}
		}
		method := strings.ToLower(r.Method)
		if paths[path][method] == nil { // a rename has the same path as the update, which comes first
			paths[path][method] = s.operation(r)
		}
	}
	s.ref("Problem")
	s.ref("Plan")
	doc := []struct {
		key   string
		value any
	}{
		{"openapi", "3.1.0"},
		{"info", jsonObject{"title": "Muster", "version": "1", "license": jsonObject{"name": "see LICENSE"},
			"description": "Organizations, environments, hosts, applications and their settings. Generated from the route table; the API contract describes the routes."}},
		{"servers", []jsonObject{{"url": "/api"}}},
		{"security", []jsonObject{{"basic": []string{}}, {"applicationKey": []string{}}, {"session": []string{}}}},
		{"components", jsonObject{"schemas": s.done, "responses": responses(), "parameters": commonParameters(), "securitySchemes": jsonObject{
			"basic":          jsonObject{"type": "http", "scheme": "basic"},
			"applicationKey": jsonObject{"type": "apiKey", "in": "header", "name": HeaderAppKey},
			"session":        jsonObject{"type": "apiKey", "in": "header", "name": HeaderJWT},
		}}},
	}
	var b bytes.Buffer
	b.WriteByte('{')
	for _, part := range doc {
		v, err := json.Marshal(part.value)
		if err != nil {
			return nil, fmt.Errorf("write the OpenAPI document: %w", err)
		}
		fmt.Fprintf(&b, "%q:%s,\n", part.key, v)
	}
	b.WriteString(`"paths":{`)
	for i, path := range sortedKeys(paths) {
		v, err := json.Marshal(paths[path])
		if err != nil {
			return nil, fmt.Errorf("write the OpenAPI document: %w", err)
		}
		if i > 0 {
			b.WriteByte(',')
		}
		fmt.Fprintf(&b, "\n%q:%s", path, v)
	}
	b.WriteString("\n}}\n")
	return b.Bytes(), nil
}

func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}

// openPath returns a pattern without double and final slashes, and without the dots of a parameter that takes the rest.
func openPath(pattern string) string {
	var segs []string
	for seg := range strings.SplitSeq(pattern, "/") {
		if seg != "" {
			segs = append(segs, strings.Replace(seg, "...}", "}", 1))
		}
	}
	return "/" + strings.Join(segs, "/")
}

// OpenPath returns the path of a route in the OpenAPI document.
func (r Route) OpenPath() string { return openPath(r.Pattern) }

func (s *schemas) operation(r Route) jsonObject {
	op := jsonObject{
		"operationId": strings.ReplaceAll(strings.Trim(r.Name+"."+r.Level, "."), " ", "-"), "tags": []string{r.Section},
		"summary": r.Name, "responses": s.answers(r), "parameters": parameters(r),
	}
	if text := notes(r); text != "" {
		op["description"] = text
	}
	if body := s.body(r); body != nil && r.Built() {
		op["requestBody"] = body
	}
	if r.Public() {
		op["security"] = []jsonObject{}
	}
	return op
}

// Public reports whether a route needs no credentials.
func (r Route) Public() bool {
	return strings.Contains(r.Answer, "needs no credentials")
}

func notes(r Route) string {
	var notes []string
	if !r.Built() {
		notes = append(notes, "Not built: answers 501.")
	}
	if r.Answer != "" && r.Answer != "ignored" {
		notes = append(notes, "Answer: "+r.Answer+".")
	}
	return strings.Join(notes, " ")
}

func refTo(kind, name string) jsonObject {
	return jsonObject{"$ref": "#/components/" + kind + "/" + name}
}

// parameters returns the parameters of the path, of the query, and of all such requests.
func parameters(r Route) []jsonObject {
	var all []jsonObject
	for _, m := range regexp.MustCompile(`\{(\w+)\}`).FindAllStringSubmatch(r.OpenPath(), -1) {
		all = append(all, jsonObject{"name": m[1], "in": "path", "required": true, "schema": jsonObject{"type": "string"}})
	}
	common := commonParameters()
	for _, name := range queryNames(r.Query) {
		if _, ok := common[name]; ok && (r.Method == GET || name != "wait") {
			continue
		}
		all = append(all, jsonObject{"name": name, "in": "query", "schema": jsonObject{"type": "string"}})
	}
	names := []string{"requestId"}
	switch {
	case r.Public():
	case r.Method == GET:
		names = append(names, "index", "wait", "consistency", "ifNoneMatch")
		if strings.HasPrefix(r.Answer, "list of ") || strings.HasPrefix(r.Answer, "EventList") {
			names = append(names, "limit", "cursor")
		}
	default:
		names = append(names, "dry_run", "ifMatch", "idempotencyKey")
		if r.Method == PUT {
			names = append(names, "ifNoneMatch")
		}
		if !slices.Contains(queryNames(r.Query), "wait") {
			names = append(names, "waitChanges")
		}
	}
	for _, name := range names {
		all = append(all, refTo("parameters", name))
	}
	return all
}

// queryNames returns the parameter names in the contract's description of a query.
func queryNames(words string) []string {
	words = strings.ReplaceAll(words, "trigger_* flags", "trigger_orchestration_handler, trigger_application_handler")
	if strings.HasPrefix(words, "as for the list") {
		words = "since, until, actor, kind, action, object, text, read, cursor"
	}
	words = regexp.MustCompile(`\([^)]*\)|=[A-Za-z/]+( or [A-Za-z]+)?|if given`).ReplaceAllString(words, "")
	var names []string
	for word := range strings.FieldsFuncSeq(words, func(r rune) bool { return r == ',' || r == ';' || r == ' ' }) {
		if !slices.Contains(names, word) {
			names = append(names, word)
		}
	}
	return names
}

func commonParameters() map[string]jsonObject {
	query := func(name, schema, text string) jsonObject {
		return jsonObject{"name": name, "in": "query", "description": text, "schema": jsonObject{"type": schema}}
	}
	header := func(name, text string) jsonObject {
		return jsonObject{"name": name, "in": "header", "description": text, "schema": jsonObject{"type": "string"}}
	}
	return map[string]jsonObject{
		"index":          query("index", "string", "EPOCH-INDEX: answer from a state that is at least as new"),
		"wait":           query("wait", "string", "with index: wait up to this long for a newer answer, like 30s"),
		"waitChanges":    query("wait", "string", "wait up to this long until the changes that the write causes are processed, like 30s; X-Muster-Changes has their progress"),
		"consistency":    query("consistency", "string", "linearizable, the default, or stale"),
		"limit":          query("limit", "integer", "1 to 1000: number of items, in the order of identifiers"),
		"cursor":         query("cursor", "string", "cursor in the previous answer"),
		"dry_run":        query("dry_run", "string", "true: only return the Plan of the write"),
		"requestId":      header(HeaderRequestID, "id of the request in the answer and in the log"),
		"ifNoneMatch":    header("If-None-Match", "ETags that the caller has, or * for any: if one is current, a read answers 304, and a PUT answers 412"),
		"ifMatch":        header("If-Match", "ETag of the last read; answers 412 if the object has changed"),
		"idempotencyKey": header(HeaderIdempotencyKey, "16 to 128 characters; the write is done once, even if it is sent again with this key"),
	}
}

// problems returns the statuses of errors.
func problems(r Route) []int {
	all := []int{400, 401, 403, 404, 414, 429, 500, 501, 503}
	if r.Method == GET {
		all = append(all, 410, 504) // some GETs write, too
	} else {
		all = append(all, 408, 409, 412, 413, 415, 422, 504)
	}
	if r.Public() {
		all = append(all, 409, 410, 413, 502)
	}
	return all
}

func responses() jsonObject {
	return jsonObject{"Problem": jsonObject{"description": "An error; its text says what to change.", "content": jsonObject{
		ContentTypeProblem: jsonObject{"schema": refTo("schemas", "Problem")}}}}
}

// answers returns the possible answers of a route.
func (s *schemas) answers(r Route) jsonObject {
	out := jsonObject{}
	if !r.Built() {
		for _, status := range []int{400, 401, 403, 404, 414, 429, 500, 501, 503, 413} {
			out[strconv.Itoa(status)] = refTo("responses", "Problem")
		}
		return out
	}
	for _, status := range problems(r) {
		out[strconv.Itoa(status)] = refTo("responses", "Problem")
	}
	status, content := s.success(r)
	answer := jsonObject{"description": strconv.Itoa(status)}
	if content != nil {
		answer["content"] = content
	}
	out[strconv.Itoa(status)] = answer
	switch {
	case r.Method == GET && status == 200:
		out["304"] = jsonObject{"description": "Not modified."}
	case r.Method != GET:
		plan := refTo("schemas", "Plan")
		if status == 200 && content != nil {
			if doc, ok := content["application/json"].(jsonObject); ok && doc["schema"] == nil {
				break // anything
			} else if ok {
				content["application/json"] = jsonObject{"schema": jsonObject{"anyOf": []any{doc["schema"], plan}}}
			} else {
				content["application/json"] = jsonObject{"schema": plan}
			}
		} else {
			out["200"] = jsonObject{"description": "The plan of a dry run, or success.", "content": jsonObject{"application/json": jsonObject{"schema": plan}}}
		}
	}
	return out
}

// body returns the body of a route, nil if it has none.
func (s *schemas) body(r Route) jsonObject {
	var content jsonObject
	word, _, _ := strings.Cut(r.Body, " ")
	switch {
	case r.Body == "" || r.Body == "empty" || r.Body == "{}":
		return nil
	case strings.HasPrefix(r.Body, "multipart"):
		content = jsonObject{"multipart/form-data": jsonObject{"schema": jsonObject{"type": "object", "properties": jsonObject{"file": jsonObject{"type": "string", "contentMediaType": kindBytes}}, "required": []string{"file"}}}}
	case strings.HasPrefix(r.Body, "a snapshot"):
		content = jsonObject{kindBytes: jsonObject{}}
	case strings.HasPrefix(r.Body, "list of {"):
		content = jsonObject{"application/json": jsonObject{"schema": jsonObject{"type": "array", "items": jsonObject{"type": "object"}}}}
	case s.types[word] != nil:
		content = jsonObject{"application/json": jsonObject{"schema": s.input(word)}}
	default:
		content = jsonObject{"application/json": jsonObject{"schema": jsonObject{"type": "object"}}}
	}
	return jsonObject{"content": content}
}

// The content types of answers that are not JSON.
const (
	kindBytes = "application/octet-stream"
	kindPlain = "text/plain"
)

// success returns a route's status of success, and its answer by content type; nil for no body.
func (s *schemas) success(r Route) (int, jsonObject) {
	words := r.Answer
	object := func(properties jsonObject, required ...string) jsonObject {
		return jsonObject{"application/json": jsonObject{"schema": jsonObject{"type": "object", "properties": properties, "required": append([]string{}, required...)}}}
	}
	text := jsonObject{"type": "string"}
	item, isList := strings.CutPrefix(words, "list of ")
	word, _, _ := strings.Cut(item, " ")
	word = strings.TrimRight(word, ";:,")
	switch {
	case r.Status == 204 || r.Status == 302:
		return r.Status, nil
	case isList:
		return r.Status, object(jsonObject{"count": jsonObject{"type": "integer", "minimum": 0}, "items": jsonObject{"type": "array", "items": s.ref(word)}, "cursor": text}, "count", "items")
	case strings.HasPrefix(words, "EventList"):
		return r.Status, jsonObject{"application/json": jsonObject{"schema": s.ref("EventList")}, "text/event-stream": jsonObject{}}
	case strings.HasPrefix(words, "JSON lines"):
		return r.Status, jsonObject{"application/x-ndjson": jsonObject{}}
	case strings.HasPrefix(words, "raw bytes"), strings.HasPrefix(words, "a snapshot"):
		return r.Status, jsonObject{kindBytes: jsonObject{}}
	case strings.HasPrefix(words, "raw text"):
		return r.Status, jsonObject{kindBytes: jsonObject{}, kindPlain: jsonObject{}}
	case strings.HasPrefix(words, "plain text"):
		return r.Status, jsonObject{kindPlain: jsonObject{"schema": text}}
	case strings.HasPrefix(words, `{"jwtToken"`):
		return r.Status, object(jsonObject{"jwtToken": text, "username": text})
	case strings.HasPrefix(words, `{"url"`):
		return r.Status, object(jsonObject{"url": text, "expires": text}, "url")
	case strings.HasPrefix(words, `{"items"`):
		return r.Status, object(jsonObject{"items": jsonObject{"type": "array"}}, "items")
	case s.types[word] != nil:
		return r.Status, jsonObject{"application/json": jsonObject{"schema": s.ref(word)}}
	case strings.HasPrefix(words, "a PNG"):
		return r.Status, jsonObject{"image/png": jsonObject{}}
	case strings.HasPrefix(words, "101"):
		return 101, nil
	case strings.HasPrefix(words, "a page"):
		return r.Status, jsonObject{"text/html": jsonObject{}}
	case strings.HasPrefix(words, "a script"):
		return r.Status, jsonObject{"text/javascript": jsonObject{}}
	case strings.HasPrefix(words, "a style sheet"):
		return r.Status, jsonObject{"text/css": jsonObject{}}
	case strings.HasPrefix(words, "ignored") || words == "":
		return r.Status, jsonObject{"application/json": jsonObject{}, kindPlain: jsonObject{}}
	}
	return r.Status, jsonObject{"application/json": jsonObject{"schema": jsonObject{"type": "object", "minProperties": 1}}}
}
