package check

import (
	"fmt"
	"testing"
)

func TestReferencesAndSettingsForOneApplicationAreChecked(t *testing.T) {
	t.Parallel()
	const app = "{defaults: {workers: 1}, files: [{path: /%s, content: '${workers + 1} ${%s}'}]}"
	found := check(t, "muster.yaml", `site: s
environments:
  Dev: {}
  Prod:
    settings: {only_prod: 1}
settings:
  db_password: !generate 32
  first: !ref second
  second: [!ref first]
  text: "${db_password}"
  outside: !ref elsewhere
  workers: 64
roles:
  all: {hosts: "*", settings: {ntp: a}}
  web:
    hosts: tier=web
    priority: 1
    settings: {ntp: b}
    applications:
      one: {settings: {size: !ref only_prod}}
      two: {settings: {password: !ref db_password}}
`, "applications/one.yaml", fmt.Sprintf(app, "one", "size"),
		"applications/two.yaml", fmt.Sprintf(app, "two", "password} ${text} ${outside} ${ntp"))
	expect(t, found,
		`mistake one.yaml:1…refers to "only_prod"`,
		"mistake muster.yaml:8…first -> second -> first",
		"mistake muster.yaml:9…second -> first -> second",
		"warning muster.yaml:10…write !ref db_password",
		`warning muster.yaml:11…refers to "elsewhere"`,
		`warning muster.yaml:12…one and two both declare "workers"`)
}

func TestSecretInsideAListNeedsAReference(t *testing.T) {
	t.Parallel()
	found := check(t, "muster.yaml", "site: s\nsettings:\n  users: [{password: !env A}]\n  a: !generate many\n")
	expect(t, found, "mistake muster.yaml:3…write !ref KEY here", "mistake muster.yaml:4…number of characters")
}
