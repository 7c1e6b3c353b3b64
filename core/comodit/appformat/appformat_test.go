package appformat

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

func TestFieldsAreRefusedIfTheFormatLacksThemOrTheyHaveNoEffect(t *testing.T) {
	t.Parallel()
	const file, needs = `"files": [{"name": "f", "path": "/f", `, `: ComodIT's format doesn't support this`
	const command = `"resources": [{"collection": "commands", "name": "c", "attributes": {"run": "echo ${HOME:-/}"`
	for doc, want := range map[string]string{
		`"services": [{"name": "s", "health": "true"}]`:                         "services[0].health" + needs,
		`"format": 2, "services": [{"name": "s", "startTimeout": 601}]`:         "startTimeout must be 1 to 600",
		`"format": 2, "services": [{"name": "s", "health": "a\u0000"}]`:         "health has a NUL character",
		file + `"ensure": "absent"}]`:                                           "files[0].ensure" + needs,
		file + `"keepContent": true}]`:                                          "files[0].keepContent" + needs,
		file + `"validate": ["a", "%s"]}]`:                                      "files[0].validate" + needs,
		file + `"place": "before-files"}]`:                                      "files[0].place" + needs,
		`"directories": [{"name": "d", "path": "/d", "ensure": "absent"}]`:      "directories[0].ensure" + needs,
		`"directories": [{"name": "d", "path": "/d", "place": "before-files"}]`: "directories[0].place" + needs,
		`"users": [{"name": "u", "ensure": "absent"}]`:                          "users[0].ensure" + needs,
		`"users": [{"name": "u", "passwordWarnDays": 0}]`:                       "users[0].passwordWarnDays" + needs,
		`"groups": [{"name": "g", "members": []}]`:                              "groups[0].members" + needs,
		`"trees": [{"name": "t", "path": "/t", "when": false}]`:                 "trees[0].when" + needs,
		`"warnings": [{"text": "a"}]`:                                           "warnings" + needs,
		`"followedBy": [{"application": "b"}]`:                                  "followedBy" + needs,
		`"format": 3`:                                                           "format is 3",
		`"groups": [{"name": "g", "ensure": "absent"}]`:                         "groups[0].ensure" + needs,
		`"services": [{"name": "s", "running": false}]`:                         "services[0].running" + needs,
		`"packages": [{"name": "p", "ensure": "latest"}]`:                       "packages[0].ensure" + needs,
		`"packages": [{"name": "p", "recommends": false}]`:                      "packages[0].recommends" + needs,
		`"packages": [{"name": "p", "repository": "epel"}]`:                     "packages[0].repository" + needs,
		`"handlers": [{"on": ["file://f"]}]`:                                    "handlers[0].on" + needs,
		`"format": 2, ` + file + `"ensure": "gone"}]`:                           "use present or absent",
		`"format": 2, ` + file + `"place": "first"}]`:                           "use before-packages",
		`"format": 2, ` + file + `"validate": ["nginx", "-t"]}]`:                "needs an argument with %s",
		`"format": 2, ` + command + `}}]`:                                       "would never run",
		`"format": 2, ` + command + `, "check": "true", "timeout": 0}}]`:        "timeout must be",

		`"format": 2, "packages": [{"name": "p", "repository": "a,--nogpgcheck"}]`:     "cannot be the repository",
		`"format": 2, "packages": [{"name": "p", "ensure": "latest", "version": "1"}]`: "remove one of them",

		`"format": 2, ` + file +
			`"mode": "600"}], "handlers": [{"on": ["file://f"], "do": [{"action": "update", "resource": "file://f"}]}]`: "update has no effect",
		command + `}}], "handlers": [{"on": ["_install"], "do": [{"action": "execute", "resource": "resource://commands/c"}]}]`: "",
	} {
		a, err := Decode([]byte(`{"name": "a", ` + doc + `}`))
		if err == nil {
			err = a.Validate()
		}

		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: got %v, want %q", doc, err, want)
		}
	}
}

// A client that could choose the behavior could turn a stored password into a template, which is not masked.
func TestSubmittedBehaviorIsIgnored(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]model.Behavior{
		`{"behavior": {"usersFirst": true}}`:           comodITBehavior(),
		`{"format": 2, "behavior": {"literal": true}}`: {},
	} {
		if doc, err := Decode([]byte(text)); err != nil || doc.Behavior != want {
			t.Errorf("%s has the behavior %+v and the error %v", text, doc.Behavior, err)
		}
	}
}
