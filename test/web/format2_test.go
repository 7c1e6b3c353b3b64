//go:build lab

package web

import (
	"strings"
	"testing"
)

const proxyApplication = `{"format": 2, "name": "proxy", "description": "Sites in front of the shop",
	"parameters": [
		{"key": "sites", "value": [{"name": "shop", "port": 8080}, {"name": "blog", "port": 8081}]},
		{"key": "tools", "value": ["curl"]}, {"key": "start", "value": true}, {"key": "base", "value": 900},
		{"key": "uid", "value": "${base + 1}", "schema": {"type": "integer"}},
		{"key": "token", "value": "default-secret", "schema": {"type": "string", "secret": true}}],
	"packages": [{"name": "${item}", "each": ["nginx"]}, {"name": "${item}", "each": "${tools}"}],
	"users": [{"name": "proxy", "uid": "${uid}", "password": "$6$hash-of-proxy"}, {"name": "games", "ensure": "absent"}],
	"services": [{"name": "nginx", "enabled": "${start}"}],
	"files": [
		{"name": "site", "each": "${sites}", "when": "${item.port > 0}", "path": "/etc/nginx/conf.d/${item.name}.conf",
			"content": "server {\n  listen ${item.port};\n  # ${token}\n}\n"},
		{"name": "sample", "path": "/etc/nginx/sites-enabled/default", "ensure": "absent"}],
	"resources": [{"collection": "commands", "name": "warm", "attributes": {"run": "true"}}],
	"handlers": [{"on": ["file://site"], "when": "${start}",
		"do": [{"action": "reload", "resource": "service://nginx"}, {"action": "execute", "resource": "resource://commands/warm"}]}]}`

// newProxy returns an organization with an application of format 2 on the host web-01, and the host spare without it.
func newProxy(t *testing.T, name string) *Server {
	t.Helper()
	s := lab.Organization(t, name)
	s.Do("POST", "{O}/applications/", proxyApplication)
	s.Do("POST", "{E}/hosts/", `{"name": "web-01", "applications": ["proxy"]}`)
	s.Do("POST", "{E}/hosts/",
		`{"name": "spare", "settings": [{"key": "sites", "value": [{"name": "wiki", "port": 81}]}]}`)
	return s
}

func TestFormat2IsEditedAsOneDocumentBesideItsResult(t *testing.T) {
	t.Parallel()
	s := newProxy(t, "Document")
	p := s.Open("{O}/applications/proxy/definition")
	p.Resize(1440, 2400) // the editor has only the visible lines in the page
	p.See("Result on web-01", "name: site[blog]", "listen 8081;", "listen ${item.port};", "commands:")
	wantAbsent(t, "the page", p.Text(), "default-secret")
	text := p.Eval(
		`[...probe.field("Definition").querySelectorAll(".cm-line")].map((line) => line.textContent).join("\n")`)
	p.Fill("Host of the result", "spare")
	p.See("/etc/nginx/conf.d/wiki.conf")

	for _, mistake := range []struct{ from, to, message string }{
		{"ensure: absent", "ensrue: absent", `"ensure"`},
		{"each: ${sites}", "each: ${base}", "gives a number"},
		{"listen ${item.port};", "listen ${item.prot};", "prot"},
	} {
		p.Fill("Definition", strings.Replace(text, mistake.from, mistake.to, 1))
		p.Wait(call(`probe.field("Definition").querySelector(".cm-line:has(.cm-lintRange-error)")?.textContent.includes`,
			mistake.to))
		p.See(mistake.message)
	}

	p.Resize(1440, 900)
	p.Axe()
	p.Screenshot("application-document-error")

	p.Fill("Definition", strings.Replace(text, "listen ${item.port};", "listen ${item.port} ssl;", 1))
	p.Resize(1440, 2400)
	p.See("listen 81 ssl;")
	before := s.Do("GET", "{O}/applications/proxy?contents=true", nil)
	wantAbsent(t, "the application", before, " ssl;")
	p.Click("Save and apply")
	s.WaitFor("{O}/applications/proxy/files/site/content", " ssl;")
	p.Gone("Draft")
	s.WaitFor("{O}/applications/proxy?reveal=true", "default-secret")
	s.WaitFor("{O}/applications/proxy?reveal=true", "$6$hash-of-proxy")
	p.Resize(1440, 900)
	p.Fill("Host of the result", "")
	p.See("Result on web-01")
	p.Eval("document.activeElement.blur()")
	p.Screenshots("application-document")
}

func TestFormsAndHostShowAndKeepTheFieldsOfFormat2(t *testing.T) {
	t.Parallel()
	s := newProxy(t, "Forms")
	const app = "{O}/applications/proxy"
	edit := func(p *Page, name, field, value string) {
		t.Helper()
		p.Click("Actions for " + name)
		p.Click("Edit")
		p.Fill(field, value)
		p.Screenshot("format2-form-" + field)
		submitDialog(p)
	}

	p := s.Open(app)
	p.See("for each ${sites}, if ${item.port > 0}", "==> /etc/nginx/conf.d/blog.conf <== server { listen 8081;")
	p.Screenshot("format2-files")
	edit(p, "site", "Only if", "")
	p.Gone("if ${item.port")
	p.Click("sample")
	p.See("Hosts must not have this file")

	p.Click("Resources")
	p.See("nginx ${start}", "games absent")
	p.Screenshot("format2-resources")
	edit(p, "${item}", "For each", "${tools + ['git']}") // the last of two with this name
	edit(p, "proxy", "Shell", "/bin/sh")
	edit(p, "nginx", "State", `"${!start}"`)
	p.Click("Handlers")
	p.See("When file site changes: reload nginx, execute commands/warm if ${start}")
	edit(p, "this row", "Name", "reload")
	p.Screenshot("format2-handlers")
	p.Click("Parameters")
	edit(p, "uid", "Description", "Number of the user")
	for _, kept := range []string{
		`"each":["nginx"]`, `['git']`, `"uid":"${uid}"`, `"enabled":"${!start}"`, `"when":"${start}"`,
		`"on":["file://site"]`, `"value":"${base + 1}"`, `"each":"${sites}"`, "$6$hash-of-proxy",
	} {
		s.WaitFor(app+"?reveal=true", kept)
	}

	p.Visit("{O}/hosts/Production/web-01/applications")
	p.See("Packages nginx, curl, git", "/etc/nginx/conf.d/blog.conf", "Commands warm",
		"Absent /etc/nginx/sites-enabled/default, games")
	s.Do("POST", "{E}/settings/", `{"key": "tools", "value": ["htop"]}`)
	p.See("Packages nginx, htop, git")
}
