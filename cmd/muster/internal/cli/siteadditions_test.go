package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const additionsFile = `site: shop
organization: acme
settings:
  greeting: hello
  port: 82
  names: [ops]
  db_password: !generate 32
environments:
  Dev: {}
roles:
  blog:
    hosts: env:Dev
    settings:
      names: !add [blog]
      logins: !add {blog: !ref db_password}
  shop:
    hosts: env:Dev
    applications: [store]
    settings:
      names: !add [shop, !ref greeting]
      logins: !add {shop: !ref db_password}
`

const namesFile = `parameters: [{key: logins, value: {}, schema: {additionalProperties: {type: string, secret: true}}}]
files: [{path: /store, mode: "600", content: "${names?join(' ')} ${logins.blog?length} ${logins.shop?length} ${port}"}]
`

func TestSiteWithAdditionsIsAppliedExportedAndEdited(t *testing.T) {
	e, site := shop(t, 1)
	sent := []string{"ops blog shop hello 32 32 82", "hello v1 82"}
	expectNames := func(want string) {
		t.Helper()
		site.Settle()
		sent = append(sent, want+" 32 32 82")
		site.ExpectFiles("h00", sent...)
	}

	e.writeSite("muster.yaml", additionsFile, "applications/store.yaml", namesFile)
	e.ok("validate --strict " + e.folder)
	e.ok("apply " + e.folder + " --detach")
	site.Settle()
	site.ExpectFiles("h00", sent...)
	e.unchanged()
	e.prints("setting explain logins --host h00", exitDone, "addition", "ENTRY", "roles/blog", "roles/shop")

	copied := exported{e.shell, e.folder + "2"}
	e.ok("export " + copied.folder)
	text, _ := os.ReadFile(filepath.Join(copied.folder, "muster.yaml"))
	if strings.Count(string(text), ": !add") != 4 {
		t.Errorf("the export is:\n%s", text)
	}

	e.expect("plan --take-over --detailed-exitcode "+copied.folder, exitDone, "")

	e.edit("muster.yaml", "!add [blog]", "[blog]")
	e.prints("plan "+e.folder, exitDone, `settings/names: !add ["blog"] -> ["blog"]`)
	e.ok("apply " + e.folder + " --detach")
	expectNames("blog shop hello")
	e.unchanged()

	e.expect("setting set names 80 --add --host h00", exitFailed, "write !add [80]")
	e.ok("setting set names [1] --add --host h00 --detach")
	e.expect("setting set names [2] --host h00 --detach", exitDone, "-> !add")
	expectNames("blog shop hello 2")
	e.prints("plan "+e.folder, exitDone, "names has the addition [2] on this host, which is not in the site")

	e.ok("setting set names [2] --add=false --host h00 --detach")
	expectNames("2")
	e.prints("plan "+e.folder, exitDone, "names is set to [2] on this host, which overrides the site's")

	e.ok("setting delete names --host h00 --detach")
	e.edit("muster.yaml", "  blog:\n", "  blog:\n    priority: 1\n")
	e.prints("plan "+e.folder, exitDone, `role blog sets "names", so Dev/h00 doesn't receive the items of role shop`)

	e.edit("muster.yaml", "{shop: !ref db_password}", "{shop: !ref db_password, wikki: !ref db_password}")
	e.prints("plan "+e.folder, exitDone, "wikki")
}
