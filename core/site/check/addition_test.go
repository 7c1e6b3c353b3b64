package check

import (
	"fmt"
	"testing"
)

// sharedSite has the settings of the organization in line 2, of the roles in lines 5 and 6, and of a host in line 7.
const sharedSite = `site: s
settings: {%s}
environments: {Prod: {}}
roles:
  blog: {hosts: tier=web, applications: [web], settings: {%s}}
  shop: {hosts: tier=web, applications: [web], settings: {%s}}
hosts: {Prod/web1: {labels: {tier: web}, settings: {%s}}}
`

const sharedApplication = `parameters:
  - {key: x, value: []}
  - {key: ports, value: [22]}
  - {key: computed, value: "${ports}"}
  - {key: pair, value: [1, 2], schema: {type: array, minItems: 2, items: {type: integer}}}
  - {key: logins, value: {}, schema: {type: object, additionalProperties: {secret: true}}}
files: [{path: /a, mode: "600", content: "${x?size} ${ports?size} ${computed?size} ${pair?size} ${logins?size}"}]
`

func TestAdditionsAreCheckedWithTheirLines(t *testing.T) {
	for name, c := range map[string]struct{ org, blog, shop, host, want string }{
		"valid": {org: "ports: [], p: !generate 32", blog: "ports: !add [80]",
			shop: "ports: !add [80, 443], logins: !add {shop: !ref p}", host: "ports: !add [1]"},
		"valid only together": {org: "pair: [1, 2]", blog: "pair: !add [3]", shop: "pair: !add [4]"},
		"a scalar": {shop: "x: !add 80",
			want: `mistake muster.yaml:6: setting "x": !add requires a list or a map: write !add [80]`},
		"inside a value": {shop: "x: [!add [1]]", want: "mistake muster.yaml:6…before the whole value of a setting"},
		"another tag":    {shop: "x: !add [!hosts tier=web]", want: "mistake muster.yaml:6…write !ref KEY here"},
		"a list and a map": {org: "x: {a: 1}", shop: "x: !add [1]",
			want: `mistake muster.yaml:6: role shop adds a list to "x", but the organization sets a map: use the same type`},
		"one name in two roles": {blog: "x: !add [{name: www, a: 1}]", shop: "x: !add [{name: www, a: 2}]",
			want: `mistake muster.yaml:6: the roles blog and shop add different items named "www" to "x"…rename one`},
		"one name twice": {shop: "x: !add [{name: a}, {name: a}]", want: `mistake muster.yaml:6…two items named "a"`},
		"a reference as a name": {org: "p: a", shop: "x: !add [{name: !ref p}]",
			want: "mistake muster.yaml:6…whose name is a reference"},
		"a default": {shop: "ports: !add [80]", want: `mistake muster.yaml:6: role shop adds to "ports", whose default ` +
			"isn't empty: set the value to start from at a lower level, such as ports: []"},
		"a computed default": {shop: "computed: !add [80]", want: "mistake muster.yaml:6…whose default isn't empty"},
		"a secret's tag":     {shop: "x: !add [!env P]", want: "mistake muster.yaml:6…an addition can't contain a secret"},
		"a literal secret":   {shop: "logins: !add {a: b}", want: "mistake muster.yaml:6…an addition can't contain a secret"},
		"a secret to extend": {org: "x: !jsonfile x.json", shop: "x: !add [1]",
			want: "mistake muster.yaml:2…the value of the organization contains a secret"},
		"a host list to extend": {org: "x: !hosts tier=web", shop: "x: !add [1]",
			want: "mistake muster.yaml:6…the organization sets it to a host list"},
		"a reference to extend": {org: "p: [1], x: !ref p", shop: "x: !add [1]",
			want: "mistake muster.yaml:6…the organization sets it to a reference"},
		"a link to extend": {org: "p: [1], x: !setting {link: organizations/o/settings/p}", shop: "x: !add [1]",
			want: "mistake muster.yaml:6…the organization sets it to a link"},
		"an invalid item": {org: "pair: [1, 2]", blog: "pair: !add [a]", shop: "pair: !add [3]",
			want: "mistake muster.yaml:5…it is a string"},
		"an invalid referenced item": {org: "pair: [1, 2], p: a", blog: "pair: !add [!ref p]", shop: "pair: !add [3]",
			want: "mistake muster.yaml:5…it is a string"},
		"ordinary lists": {blog: "x: [1]", shop: "x: [2]",
			want: "mistake muster.yaml:6…write !add before both values to combine them (with a priority, the entries"},
		"ordinary lists with a host list": {org: "p: !hosts tier=web", blog: "x: [1, !ref p]", shop: "x: [2, !ref p]",
			want: "mistake muster.yaml:6…different values"},
		"hidden": {shop: "x: !add [1]", host: "x: [2]",
			want: `warning muster.yaml:7: Prod/web1 sets "x", so it doesn't receive the items of role shop`},
	} {
		t.Run(name, func(t *testing.T) {
			text := fmt.Sprintf(sharedSite, c.org, c.blog, c.shop, c.host)
			found := check(t, "muster.yaml", text, "applications/web.yaml", sharedApplication)
			if c.want == "" {
				expect(t, found)
			} else {
				expect(t, found, c.want)
			}
		})
	}
}

func TestValueThatAnotherRoleMayCompleteIsNotAMistake(t *testing.T) {
	const site = `site: s
applications:
  web:
    parameters: [{key: pair, schema: {type: array, minItems: 2}}]
    files: [{path: /a, content: "${pair?size}"}]
roles:
  web: {hosts: tier=web, applications: [web], settings: {pair: !add [1]}}
`
	expect(t, check(t, "muster.yaml", site), "mistake muster.yaml:7…at least 2")
	expect(t, check(t, "muster.yaml", site+"  shop: {hosts: shop=yes, settings: {pair: !add [2]}}\n"))
}
