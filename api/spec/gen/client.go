package main

import (
	"fmt"
	"go/format"
	"io/fs"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/spec"
)

const clientHeader = `// Code generated from the route table by go generate ./api/spec. DO NOT EDIT.

package client

import (
	"context"
	"io"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)
`

// goClient generates the part of the Go client that has a method for each route, and an option for each query
// parameter.
func goClient(fs.FS) (files, error) {
	var b strings.Builder
	b.WriteString(clientHeader)
	types := map[string][]string{} // by the name of the parameter
	for _, r := range spec.Routes() {
		if r.Func == "" {
			continue
		}

		writeMethod(&b, r)
		for _, p := range r.Params() {
			if !p.Required && p.Name != "dry_run" { // Config.DryRun also recognizes the plan
				types[p.Name] = append(types[p.Name], p.Type.String())
			}
		}
	}

	for _, name := range slices.Sorted(maps.Keys(types)) {
		all := slices.Compact(slices.Sorted(slices.Values(types[name])))
		signature := "(value " + all[0] + ")"
		if len(all) > 1 {
			signature = "[T " + strings.Join(all, " | ") + "](value T)"
		}

		fmt.Fprintf(&b, "\n// %s sets the query parameter %s.\nfunc %[1]s%[3]s Option { return withQuery(%[2]q, value) }\n",
			optionName(name), name, signature)
	}

	source, err := format.Source([]byte(b.String()))
	if err != nil {
		return nil, fmt.Errorf("format the Go client: %w", err)
	}

	return files{"api/client/generated.go": string(source)}, nil
}

func optionName(param string) string {
	name := "With"
	for word := range strings.SplitSeq(param, "_") {
		name += strings.ToUpper(word[:1]) + word[1:]
	}

	return name
}

// writeMethod writes the method of a route. Its arguments are the path parameters, the required query parameters, and
// the body.
func writeMethod(b *strings.Builder, r spec.Route) {
	fmt.Fprintf(b, "\n// %s %s\n", r.Func, r.Doc)
	if r.Response.OrDone {
		b.WriteString("// If there is nothing to do, the change is done and has no tasks.\n")
	}

	fmt.Fprintf(b, "//\n//\t%s %s\n", r.Method, r.OpenPath())
	args := []string{"ctx context.Context"}
	values := []string{fmt.Sprintf("%q, %q, opts", r.Name, r.Level)}
	for _, p := range slices.Concat(r.PathParams(), r.Query) {
		name := strings.NewReplacer("type", "collection", "chan", "channel", "ctx", "id").Replace(p.Name)
		if p.Required {
			args = append(args, name+" "+p.Type.String())
			values = append(values, name)
			continue
		}

		if !strings.HasSuffix(b.String(), ".\n") {
			b.WriteString("//\n// Options:\n")
		}

		fmt.Fprintf(b, "//   - [%s]: %s\n", optionName(p.Name), p.Doc)
	}

	request := "c.request(" + strings.Join(values, ", ") + ")"
	switch {
	case r.Body.Type != nil:
		args = append(args, "body "+r.Body.Type.String())
		request += ".json(body)"
	case r.Body.Stream:
		args = append(args, "body io.Reader, size int64")
		request += ".stream(body, size)"
	case r.Body.Media == spec.MediaForm:
		args = append(args, "content []byte")
		request += ".form(content)"
	}

	results := "error"
	call := request + ".run(ctx)"
	switch c := r.Response; {
	case c.List:
		results = fmt.Sprintf("([]%s, error)", c.Type)
		call = fmt.Sprintf("items[%s](ctx, %s)", c.Type, request)
	case c.Type == reflect.TypeFor[spec.Done]():
	case c.Type != nil:
		results = fmt.Sprintf("(%s, error)", c.Type)
		call = fmt.Sprintf("result[%s](ctx, %s)", c.Type, request)
	case c.Stream:
		args = append(args, "w io.Writer")
		call = request + ".copyTo(ctx, w)"
	case c.Media != "":
		results = "([]byte, error)"
		call = "result[[]byte](ctx, " + request + ")"
	}

	fmt.Fprintf(b, "func (c *Client) %s(%s, opts ...Option) %s {\n\treturn %s\n}\n",
		r.Func, strings.Join(args, ", "), results, call)
}
