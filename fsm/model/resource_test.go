package model_test

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/resourcetype"
)

func TestEveryDeclaredAttributeReachesTheTask(t *testing.T) {
	t.Parallel()
	samples := map[string]any{"string": "a", "bool": true, "*bool": false, "*int": 7, "[]string": []string{"a"}}
	const base = `{"name": "n", "path": "/p", "enabled": true, "location": "https://example.org/ stable main"}`
	for list, attributes := range map[string]any{
		"users": resourcetype.User{}, "groups": resourcetype.Group{}, "directories": resourcetype.Directory{},
		"repositories": resourcetype.Repository{}, "packages": resourcetype.Package{}, "services": resourcetype.Service{},
	} {
		taskOf := func(item any) string {
			doc, err := model.Decode[model.Application](model.ToJSON(map[string]any{list: []any{item}}))
			if err != nil {
				t.Fatal(err)
			}

			_, want := doc.Resources()[0].Apply()
			return string(model.ToJSON(want))
		}

		for field := range reflect.TypeOf(attributes).Fields() {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			item, _ := resourcetype.ParseObject([]byte(base))
			item[name] = samples[field.Type.String()]
			if task := taskOf(item); task == taskOf(json.RawMessage(base)) {
				t.Errorf("%s: %s has no effect on the task %s", list, name, task)
			}
		}
	}
}

func TestFilesOfPlatformsRefuseTheFieldsOfApplications(t *testing.T) {
	t.Parallel()
	for field, isRefused := range map[string]bool{
		`"when": false`: true, `"content": ""`: true, `"keepContent": "${keep}"`: true, `"validate": []`: false,
	} {
		doc, err := model.Decode[model.Platform]([]byte(`{"name": "p", "files": [{"name": "f", ` + field + `}]}`))
		if err != nil {
			t.Fatal(err)
		}

		err = (&model.PlatformRow{Document: doc}).Check()
		if isRefused != (err != nil && strings.Contains(err.Error(), "only the files of applications")) {
			t.Errorf("%s: the error is %v", field, err)
		}
	}
}
