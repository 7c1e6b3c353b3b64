//go:build lab

package web

import (
	"strings"
	"testing"
)

const (
	shopHost   = "{O}/hosts/Production/web-01"
	shopSecret = "s3cret-of-the-shop"
	shopFile   = "{O}/applications/web/files/site/content"
)

const shopTemplate = `# Managed by Muster
upstream shop {
<#list upstreams as upstream>
  server ${upstream};
</#list>
}

server {
  listen ${port?c} ssl;
  keepalive_timeout ${keepalive};
  error_log /var/log/nginx/shop.log ${log_level};
  root /srv/shop;
}
`

const shopApplication = `{"name": "web", "description": "nginx in front of the shop",
	"packages": [{"name": "nginx"}], "services": [{"name": "nginx", "enabled": true}],
	"directories": [{"name": "root", "path": "/srv/shop", "mode": "755"}],
	"files": [{"name": "site", "path": "/etc/nginx/conf.d/site.conf", "mode": "644"}, {"name": "key", "path": "/etc/ssl/shop.key", "mode": "600"}],
	"parameters": [
		{"name": "Port", "key": "port", "value": 80, "schema": {"type": "integer", "minimum": 1, "maximum": 65535}},
		{"name": "Keepalive", "key": "keepalive", "value": 65, "description": "Seconds until idle connections close", "schema": {"type": "integer"}},
		{"name": "Upstreams", "key": "upstreams", "value": [], "description": "Servers of the shop", "schema": {"type": "array", "items": {"type": "string"}}},
		{"name": "Log level", "key": "log_level", "value": "warn", "schema": {"type": "string", "enum": ["debug", "info", "warn", "error"]}},
		{"name": "TLS key", "key": "tls_key", "schema": {"type": "string", "secret": true}}],
	"handlers": [{"name": "restart", "on": ["port"], "do": [{"action": "update", "resource": "file://site"}, {"action": "restart", "resource": "service://nginx"}]}]}`

// newShop returns an organization with the application web on the running hosts web-01 and web-02, and settings on all
// levels.
func newShop(t *testing.T, name string) *Server {
	t.Helper()
	s := lab.Organization(t, name)
	s.Do("POST", "{O}/platforms/",
		`{"name": "lab", "driver": {"className": "com.guardis.cortex.server.driver.LibvirtDriver"}}`)
	s.Do("POST", "{O}/distributions/", `{"name": "debian"}`)
	s.Do("POST", "{O}/applications/", shopApplication)
	s.Upload(shopFile, shopTemplate)
	s.Upload("{O}/applications/web/files/key/content", "${tls_key}\n")
	s.Do("POST", "{O}/settings/", `{"key": "log_level", "value": "info"}`)
	s.Do("POST", "{O}/settings/", `{"key": "timezone", "value": "UTC"}`)
	s.Do("POST", "{E}/settings/", `{"key": "port", "value": 8443}`)
	s.Do("POST", "{E}/settings/", `{"key": "upstreams", "value": ["10.0.1.11", "10.0.1.12"]}`)
	s.Do("POST", "{E}/settings/", `{"key": "tls_key", "value": "`+shopSecret+`"}`)
	for _, host := range []string{"web-01", "web-02"} {
		s.Do("POST", "{E}/hosts/",
			`{"name": "`+host+`", "platform": "lab", "distribution": "debian", "applications": ["web"]}`)
	}

	s.Do("PUT", "{E}/hosts/web-01/settings/", `{"newOrUpdatedSettings": [{"key": "port", "value": 9443}]}`)
	s.Do("POST", "{E}/hosts/web-01/applications/web/settings/", `{"key": "log_level", "value": "debug"}`)
	s.Do("POST", "{E}/hosts/web-01/instance/", "{}")
	s.Do("POST", "{E}/hosts/web-02/instance/", "{}")
	s.WaitFor("{O}/hosts/?q=state:in-sync", `"total":2`)
	return s
}

// siteOn returns the path of the file site as it is on a machine.
func siteOn(host string) string {
	return "{E}/hosts/" + host + "/instance/files?path=/etc/nginx/conf.d/site.conf"
}

// submitDialog sends the form of the open dialog once its plan is shown.
func submitDialog(p *Page) {
	p.t.Helper()
	p.Click("css:dialog .primary")
	p.Wait(`!document.querySelector("dialog[open]")`)
}

func wantAbsent(t *testing.T, where, text, unwanted string) {
	t.Helper()
	if i := strings.Index(text, unwanted); i >= 0 {
		t.Errorf("%s contains %q: %.300s", where, unwanted, text[max(0, i-100):])
	}
}
