//go:build load

package api_test

import (
	"encoding/json"
	"strings"
	"testing"
)

// TestEndlessTemplates renders endless or huge files on each route that renders. Each ends with an error that names the
// line, while other requests are answered.
func TestEndlessTemplates(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.play([]exchange{{"POST", web1 + "/applications/", `{"application": "web"}`, 201, ""}})
	content := inAcme + "/applications/web/files/site.conf/content"
	for name, template := range map[string]string{
		"a loop":         "a\n<#list 1..2000000000 as x><#list 1..2000000000 as y></#list></#list>",
		"output":         "a\n<#list 1..2000000000 as x>xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx</#list>",
		"a string":       "a\n${'x'?left_pad(2000000000)}",
		"a doubling":     "a\n<#assign s = 'x'><#list 1..64 as i><#assign s = s + s></#list>",
		"a list":         "a\n${(1..2000000000)?reverse?size}",
		"recursion":      "<#macro m><@m/></#macro>\n<@m/>",
		"two recursions": "<#function f><#return g()></#function><#function g><#return f()></#function>\n${f()}",
		"interpreted":    "a\n<#assign t = r'<@t?interpret/>'><@t?interpret/>",
		"evaluated":      "a\n<#assign t = 't?eval'>${t?eval?eval?eval}<#list 1..1e9 as x>${'1'?eval}</#list>",
		"an expression":  "a\n${'a' + " + strings.Repeat("(", 300) + "1" + strings.Repeat(")", 300) + "}",
	} {
		before := s.db.Local().Index()
		doc, err := json.Marshal(map[string]string{"template": template})
		if err != nil {
			t.Fatal(err)
		}

		if a := s.raw("POST", web1+"/_preview", string(doc)); a.status != 400 || !strings.Contains(a.errors(t), "line ") {
			t.Errorf("%s, previewed: %d %.300s", name, a.status, a.body)
		}

		if now := s.db.Local().Index(); now != before {
			t.Errorf("%s: a preview moved the state", name)
		}

		if name != "a loop" && name != "a string" && name != "an expression" {
			continue // the renderer is the same, and rendering up to the limits takes long
		}

		upload, kind := form("file", template)
		a := s.raw("POST", content, upload, "Content-Type", kind)
		if a.status == 400 { // refused when it is stored
			if !strings.Contains(a.errors(t), "line ") || s.db.Local().Index() != before {
				t.Errorf("%s, stored: %d %.300s", name, a.status, a.body)
			}

			continue
		}

		if a := s.raw("GET", web1+"/applications/web/files/site.conf", ""); a.status < 400 || a.status >= 500 ||
			!strings.Contains(a.errors(t), "line ") {
			t.Errorf("%s, rendered for a host: %d %.300s", name, a.status, a.body)
		}
	}

	upload, kind := form("file", "fine")
	s.raw("POST", content, upload, "Content-Type", kind)
	if a := s.raw("GET", web1+"/applications/web/files/site.conf", ""); a.body != "fine" {
		t.Errorf("afterwards: %d %s", a.status, a.body)
	}
}
