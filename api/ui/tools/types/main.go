// Command types prints the REST API's document types as TypeScript declarations. "make ui-check" uses them to
// type-check the web interface.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/docs/reference"
)

func main() {
	var doc struct {
		Components struct{ Schemas map[string]any }
	}
	if err := json.Unmarshal(reference.OpenAPI, &doc); err != nil {
		log.Fatal(err)
	}

	for _, name := range slices.Sorted(maps.Keys(doc.Components.Schemas)) {
		if strings.HasSuffix(name, "Input") { // the interface sends the documents that it has read
			continue
		}

		fmt.Printf("export type %s = %s;\n", name, typeOf(doc.Components.Schemas[name]))
	}
}

// typeOf returns the TypeScript type for a JSON Schema, or "any" if it has no simple equivalent. It makes all
// properties optional and ignores null, which every type allows.
func typeOf(value any) string {
	schema, _ := value.(map[string]any)
	if ref, ok := schema["$ref"].(string); ok {
		return path.Base(ref)
	}

	if properties, ok := schema["properties"].(map[string]any); ok {
		var fields []string
		for _, name := range slices.Sorted(maps.Keys(properties)) {
			fields = append(fields, fmt.Sprintf("%q?: %s", name, typeOf(properties[name])))
		}

		return "{ " + strings.Join(fields, "; ") + " }"
	}

	kind := schema["type"]
	if kinds, ok := kind.([]any); ok && len(kinds) == 2 && kinds[1] == "null" {
		kind = kinds[0]
	}

	switch kind {
	case "string", "boolean":
		return fmt.Sprint(kind)
	case "integer", "number":
		return "number"
	case "array":
		return typeOf(schema["items"]) + "[]"
	}

	return "any"
}
