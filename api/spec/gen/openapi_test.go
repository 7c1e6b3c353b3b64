package main

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"github.com/muster-hq/muster/api/spec"
)

func openAPIDocument(t *testing.T) []byte {
	t.Helper()
	generated, err := openAPI(repository())
	if err != nil {
		t.Fatal(err)
	}

	return []byte(generated[openAPIFile])
}

// The document is one of OpenAPI 3.1, by the judgment of another.
func TestOpenAPIIsValid(t *testing.T) {
	doc, err := openapi3.NewLoader().LoadFromData(openAPIDocument(t))
	if err != nil {
		t.Fatal(err)
	}

	if err := doc.Validate(t.Context()); err != nil {
		t.Error(err)
	}
}

// document has the parts of the OpenAPI document that the tests read.
type document struct {
	Paths map[string]map[string]struct {
		OperationID, Description string
		Responses                map[string]any
		Parameters               []parameter
		Security                 *[]any
	}
	Components struct {
		Parameters map[string]parameter
		Schemas    map[string]schema
	}
}

type parameter struct {
	Ref               string `json:"$ref"`
	Name, Description string
}

type schema struct {
	Description string
	Enum        []any
	ReadOnly    bool
	Properties  map[string]schema
}

func readDocument(t *testing.T) (doc document) {
	t.Helper()
	if err := json.Unmarshal(openAPIDocument(t), &doc); err != nil {
		t.Fatal(err)
	}

	return doc
}

func TestOpenAPIHasExactlyTheBuiltRoutes(t *testing.T) {
	doc := readDocument(t)
	built := 0
	for _, r := range spec.Routes() {
		op, listed := doc.Paths[r.OpenPath()][strings.ToLower(r.Method)]
		if listed != r.Built() {
			t.Errorf("%s %s has status %d, and is listed: %t", r.Method, r.Pattern, r.Status, listed)
		}

		if !r.Built() {
			continue
		}

		built++
		if op.Responses[fmt.Sprint(r.Status)] == nil || len(op.Responses) < 5 || (op.Security != nil) != r.Public {
			t.Errorf("%s %s has the responses %v and the security %v", r.Method, r.Pattern, op.Responses, op.Security)
		}
	}

	if built < 300 || built == len(spec.Routes()) {
		t.Errorf("%d of %d routes are built", built, len(spec.Routes()))
	}
}

func TestOperationsAndParametersHaveDescriptions(t *testing.T) {
	doc := readDocument(t)
	ids := map[string]bool{}
	for path, ops := range doc.Paths {
		for method, op := range ops {
			if ids[op.OperationID] || !strings.HasSuffix(op.Description, ".") || strings.Contains(op.Description, "{") {
				t.Errorf("%s %s repeats the id %s, or has the description %q", method, path, op.OperationID, op.Description)
			}

			ids[op.OperationID] = true
			for _, p := range op.Parameters {
				if p.Ref != "" {
					p = doc.Components.Parameters[strings.TrimPrefix(p.Ref, "#/components/parameters/")]
				}

				if p.Name == "" || p.Description == "" {
					t.Errorf("%s %s: the parameter %q has no description", method, path, p.Name)
				}
			}
		}
	}
}

// A generated client has one type for the result of a write.
func TestOperationsHaveOneSuccessAndNoPlan(t *testing.T) {
	for path, ops := range readDocument(t).Paths {
		for method, op := range ops {
			if text := fmt.Sprint(op.Responses); strings.Contains(text, "schemas/Plan]") ||
				(op.Responses["200"] != nil && op.Responses["201"] != nil) {
				t.Errorf("%s %s has the responses %s", method, path, text)
			}
		}
	}
}

func TestSchemasAndPropertiesHaveDescriptions(t *testing.T) {
	for name, s := range readDocument(t).Components.Schemas {
		var missing []string
		for key, p := range s.Properties {
			if p.Description == "" {
				missing = append(missing, key)
			}
		}

		if s.Description == "" || len(missing) > 0 {
			t.Errorf("%s has the description %q; comment the fields %v, and run go generate ./api/spec",
				name, s.Description, missing)
		}
	}
}

func TestSchemasHaveEnumsAndReadOnlyFields(t *testing.T) {
	all := readDocument(t).Components.Schemas
	for _, c := range []struct {
		schema, property string
		value            any // one of the enum; nil if there is none
		readOnly         bool
	}{
		{"Host", "state", "READY", true}, {"HostInput", "state", "READY", true},
		{"Host", "uuid", nil, true}, {"Host", "name", nil, false},
		{"HostInput", "drift", "enforce", false}, {"Problem", "code", "not_found", false},
		{"Run", "state", "superseded", false},
	} {
		p, ok := all[c.schema].Properties[c.property]
		if !ok || p.ReadOnly != c.readOnly || (p.Enum != nil) != (c.value != nil) ||
			(c.value != nil && !slices.Contains(p.Enum, c.value)) {
			t.Errorf("%s.%s is %+v", c.schema, c.property, p)
		}
	}
}
