package e2e

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/test/site"
)

func TestPlanWithoutSecretsShowsNoFileOfAHost(t *testing.T) {
	t.Parallel()
	r := startSite(t, site.Config{Nodes: 1})
	r.putFile("root-web1/root/notes", "hunter2\n")
	r.putFile("root-web1/root/app.ini", "color=hunter3\n")
	r.startWithPlugins("web1", t.TempDir())
	r.awaitMuster(0, "host list agent:online", "web1")
	r.putFile("site/muster.yaml", `site: s
roles: {all: {hosts: "*", applications: [a]}}
applications:
  a:
    files: [{path: /root/notes, content: x}]
    ini: [{path: /root/app.ini, key: color, value: x}]
`)

	plan := "plan " + r.dir + "/site"
	r.expectMuster(0, 0, plan, "hunter2", "hunter3")
	out := r.expectMuster(0, 0, plan+" --no-secrets", "/root/notes", "this plan reads no files on hosts")
	if strings.Contains(out, "hunter") {
		t.Errorf("the plan shows the host's files:\n%s", out)
	}

	if strings.Contains(out, "permission") {
		t.Errorf("the plan tells an administrator that a permission is missing:\n%s", out)
	}
}
