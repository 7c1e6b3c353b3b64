package main

import (
	"bytes"
	"errors"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/resourcetype"
)

func TestExamplesPassSchemaAndValidation(t *testing.T) {
	comments, err := readComments(repository())
	if err != nil {
		t.Fatal(err)
	}

	for _, c := range comments.resourceTypes() {
		doc, _ := jsonschema.UnmarshalJSON(bytes.NewReader(c.Schema))
		compiler := jsonschema.NewCompiler()
		if err := compiler.AddResource("schema.json", doc); err != nil {
			t.Fatal(err)
		}

		schema := compiler.MustCompile("schema.json")
		example, _ := resourcetype.ParseObject(c.Example)
		app, err := model.Merge(model.Application{Name: "shop"}, c.Application())
		if err := errors.Join(err, app.Validate(), schema.Validate(example)); err != nil || len(app.Resources()) != 1 {
			t.Errorf("%s: %d resources, error %v", c.Name, len(app.Resources()), err)
		}

		example["name"] = []any{}
		if schema.Validate(example) == nil {
			t.Errorf("the schema of %s accepts %v", c.Name, example)
		}
	}
}
