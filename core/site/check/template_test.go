package check

import (
	"strings"
	"testing"
)

func TestSyntaxOfShellsAndPuppetIsReported(t *testing.T) {
	t.Parallel()
	for content, want := range map[string][]string{
		`rm -rf "/srv/${1}"`:                  {"warning web.yaml:2…${1} becomes the number 1"},
		`listen <%= @port %>;`:                {"warning web.yaml:2…<%= @port %> is ERB"},
		`<%- if $tls { -%>`:                   {"warning web.yaml:2…is ERB or EPP"},
		`<%= ENV["HOME"] %> $1 ${listen + 1}`: nil,
		`<#noparse>${1}</#noparse><#noparse><%= @port %></#noparse>`: nil,
	} {
		expect(t, checkRole(t, "files: [{path: /a, content: '"+content+"'}]", ""), want...)
	}
}

func TestItemInAScriptIsReported(t *testing.T) {
	t.Parallel()
	const file = `files: [{path: "/${item}", each: [a], content: x, notify: `
	expect(t, checkRole(t, file+`"run rm -r /c/${item}"}]`, ""), "mistake web.yaml:2…would find item empty")
	expect(t, checkRole(t, file+"run c}]\ncommands: [{name: c, run: 'rm -r /c/${item}'}]", ""),
		"warning web.yaml:3…would find item empty")
	expect(t, checkRole(t, file+`"run for item in a b; do echo ${item}; done"}]`, ""))
	expect(t, checkRole(t, file+`"restart w@${item}"}]`+"\nservices: [w@a]", ""))
	expect(t, checkRole(t, file+`"restart w@${item}"}]`, "", "applications/w.yaml", "services: [w@a]"))
}

func TestSchemaAppliesToAValueWithAHostList(t *testing.T) {
	t.Parallel()
	for schema, want := range map[string][]string{
		"from: {items: {type: string}}": {"mistake muster.yaml:7…at /0/from/0"},
		"port: {maximum: 9}":            {"mistake muster.yaml:7…at /0/port"},

		// Only the real hosts can decide these.
		"from: {minItems: 3}": nil,
		"from: {items: {anyOf: [{type: string}, {properties: {address: {pattern: '^10'}}}]}}": nil,
	} {
		app := "parameters: [{key: rules, value: [], schema: {type: array, items: {properties: {" + schema + "}}}}]"
		expect(t, checkRole(t, app, `peers: !hosts "role:all", rules: [{port: 80, from: !ref peers}]`), want...)
	}
}

func TestAdviceForATemplateInASettingSuitsTheLibrary(t *testing.T) {
	t.Parallel()
	for value, advice := range map[string]string{
		"${_facts.address}": "write !setting {property: ip.INTERFACE}",
		"${_host.name}":     "copy node-exporter from the library",
	} {
		found := check(t, "muster.yaml", "site: s\nlibrary: [node-exporter]\n"+
			"settings: {node_exporter_address: '"+value+"'}\n")
		if !strings.Contains(strings.Join(found, "\n"), advice) {
			t.Errorf("%s: %q lacks %q", value, found, advice)
		}
	}
}
