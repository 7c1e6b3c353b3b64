//go:build lab

package machine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
)

// The hash of the commit and the path of the repository are missing.
const referencesSite = `site: references
settings:
  db_password: !generate 32
roles:
  all:
    hosts: "*"
    settings: {greeting: general}
  db:
    hosts: label.role:shop
    applications: [postgresql]
    settings:
      postgresql_users: [{name: shop}]
      postgresql_databases: [{name: shop, owner: shop}]
      postgresql_passwords: {shop: !ref db_password}
  web:
    hosts: label.role:shop
    priority: 10
    settings: {greeting: special}
    applications:
      shop: {settings: {password: !ref db_password}}
applications:
  shop: {commit: "%s", git: "file://%s", path: shop}
`

const referencesShop = `parameters: [{key: password, schema: {type: string, secret: true}}, {key: greeting}]
files:
  - path: /usr/local/bin/shop
    mode: "0700"
    content: |
      PGPASSWORD='${password}' psql -XAt -h localhost -U shop -c "select '%s ${greeting} ' || current_user"
`

// An application from Git logs in to PostgreSQL with a password that both get through a reference.
func TestApplicationFromGitLogsInWithAReferencedPassword(t *testing.T) {
	testenv.RequireLong(t)

	r := startNode(t)
	repo := guest.NewRepo(t)
	repo.Fetch(t, "postgresql-15")
	shop := r.enrollIn(repo, r.site.Env, host, "shop")
	release := func(name string) {
		r.local("apps/shop/application.yaml", fmt.Sprintf(referencesShop, name))
		commit, err := r.asAdministrator("sh", "-ec", "cd apps; git init -q; git add .; "+
			"git -c user.name=a -c user.email=a@example.org commit -qm Release; git rev-parse HEAD").Output()
		r.must(err)
		r.local("site/muster.yaml", fmt.Sprintf(referencesSite, strings.TrimSpace(string(commit)), r.dir+"/apps"))
	}

	release("first")
	shown := r.muster("plan", "site") + r.muster("apply", "site", "--yes")
	shop.expect("sh /usr/local/bin/shop", "first special shop")

	const printPassword = `cut -d"'" -f2 /usr/local/bin/shop`
	old := shop.sh("cp /usr/local/bin/shop /root/old; " + printPassword)
	shown += r.muster("secret", "set", "db_password", "--generate", "--dry-run")
	shown += r.muster("secret", "set", "db_password", "--generate", "--yes")
	shop.expect("sh /usr/local/bin/shop", "first special shop")
	shop.sh("sh /root/old 2>&1 | grep 'password authentication failed'")

	release("second")
	plan := r.muster("plan", "site")
	r.contains(plan, "select 'first", "select 'second")
	shown += plan + r.muster("apply", "site", "--yes") + r.muster("export", "copy")
	shop.expect("sh /usr/local/bin/shop", "second special shop")

	exported, err := r.asAdministrator("grep", "-r", "", "copy").Output()
	r.must(err)
	shown += string(exported) + r.muster("setting", "explain", "password", "--host", host, "--app", "shop")
	for _, password := range []string{old, shop.sh(printPassword)} {
		if len(password) != 32 || strings.Contains(shown, password) {
			t.Errorf("the password is %q, and the output is:\n%s", password, shown)
		}
	}
}
