package model_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

func TestMistakesInAccountsAreNamed(t *testing.T) {
	t.Parallel()
	const ops = `"groups": [{"name": "ops", "members": ["ann"]}], `
	for fields, text := range map[string]string{
		`"users": [{"name": "ann", "expires": "31.12.2031"}]`:   "write a date such as",
		`"users": [{"name": "ann", "passwordMaxDays": -2}]`:     "passwordMaxDays is -2",
		`"users": [{"name": "root", "accountLocked": true}]`:    `set password to "!"`,
		ops + `"users": [{"name": "ann", "groups": []}]`:        "add the group to the user's groups",
		ops + `"users": [{"name": "ann", "loginGroup": "ops"}]`: "add the group to the user's groups",
		ops + `"users": [{"name": "bob", "groups": ["ops"]}]`:   "add the user there too",
		ops + `"users": [{"name": "ann", "ensure": "absent"}]`:  "remove the user from members",
		ops + `"users": [{"name": "ann", "groups": ["ops"]}]`:   "",
		ops + `"users": [{"name": "ann"}]`:                      "",
	} {
		doc, err := model.Decode[model.Application]([]byte(`{"format": 2, "name": "a", ` + fields + `}`))
		if err != nil {
			t.Fatal(err)
		}

		row := model.ApplicationRow{Document: doc}
		_, err = row.Expand(func(string, json.RawMessage) (json.RawMessage, error) { return nil, nil })
		if (err == nil) != (text == "") || (err != nil && !strings.Contains(err.Error(), text)) {
			t.Errorf("%s: %v, want %q", fields, err, text)
		}
	}
}
