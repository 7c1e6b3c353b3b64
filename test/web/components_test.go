//go:build lab

package web

import "testing"

func TestComponentsAndTheirFunctions(t *testing.T) {
	t.Parallel()
	p := lab.Dev(t, "--ui-dir", repository+"/api/ui/static").Browser()
	p.Resize(1440, 1800)
	p.Go("/ui/parts.html")
	p.Fill("Number", "1.50")
	p.Fill("List", "1\n18446744073709551615\n")
	p.Fill("Shell", "/bin/sh")
	p.Fill("Unknown type", `{"a": 1.0}`)
	p.Fill("Several lines", "a\nb")
	p.See(`"port":1.50`, `"key":"********"`, `"unknown":1,"shell":"/bin/sh"`,
		`[1,18446744073709551615]`, `"other":{"a":1.0}`, `"motd":"a\nb"`)
	p.Axe()
	p.Screenshots("components")

	p.Eval(`Promise.all(["schema.js", "yaml.js", "setting.js", "parts/conflict.js"].map(probe.module)).then((all) => void Object.assign(window, ...all))`)
	const accounts = `{type: "array", items: formOf({name: {type: "string"}, pin: {type: "string", secret: true}})}`
	for _, c := range [][2]string{
		{`validate({type: "integer", maximum: 5}, "5")`, `[]`},
		{`validate({type: "integer"}, 1.5)`, `["Enter a whole number."]`},
		{`validate({type: "array", items: {type: "number"}}, [1, "x"])`, `["Item 2: Enter a number."]`},
		{`validate({...formOf({a: {}, b: true}), required: ["a"]}, {})`, `["This is required."]`},
		{`validate({type: "integer", secret: true}, MASK)`, `[]`},
		{`fieldKind({type: "array", items: {type: "string"}}, ["a\nb"])`, `json`},
		{`fieldKind({type: "string"}, {a: 1})`, `json`},
		{`withoutSecrets(` + accounts + `, [{name: "a", pin: "1"}, {name: "b", pin: MASK}])`,
			`[{"name":"a"},{"name":"b","pin":"********"}]`},
		{`withoutSecrets(` + accounts + `, {$unparsed: "pin"})`, `null`},
		{`withoutSecrets({...formOf({}), additionalProperties: {secret: true}}, {a: "1"})`, `null`},
		{`fromYAML(toYAML(parseExact('[3.10,"3.10","0644","true",9007199254740993,null]'))).value`,
			`[3.10,"3.10","0644","true",9007199254740993,null]`},
		{`/line 2/.test(fromYAML("a: 1\na: 2").error)`, `true`},
		{`fromYAML("a: 1\na: 2").line`, `2`},
		{`"error" in fromYAML("&a [*a]")`, `true`},
		{`merge("x\nb", "a\nb", "y\nb")`, `null`},
		{`merge({a: 2, b: 1}, {a: 1, b: 1}, {a: 1, b: 3})`, `{"a":2,"b":3}`},
		{`merge({a: 2}, {a: 1}, {a: 3})`, `null`},
		{`settingWords(fromForm("k", toForm({add: true, value: [1]}, {}), {}), {}).at(-1).add`, `true`},
		{`fromForm("k", {...toForm(undefined, {secret: true}, MASK), value: "v"}, {secret: true}).schema.secret`, `true`},
	} {
		if got := p.Eval(c[0]); got != c[1] {
			t.Errorf("%s = %s, want %s", c[0], got, c[1])
		}
	}
}
