//go:build lab

package machine

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
)

const migrationsQuery = `cd /; runuser -u postgres -- psql -XAt shop -c 'select version from migrations order by ran'`

// The site in testdata/staged goes through a first apply, a release with a migration, a move of the web role and a revert.
func TestStagedSiteMigratesOnceAndMovesARoleWithoutLosingARequest(t *testing.T) {
	testenv.RequireLong(t)

	r := startNode(t)
	r.site.Org = "acme"
	r.site.Env = "Prod"
	r.muster("org", "create", "acme")
	r.muster("env", "create", "Prod")
	r.muster("env", "create", "Staging")
	r.must(os.CopyFS(filepath.Join(r.dir, "site"), os.DirFS("testdata/staged")))
	repo := guest.NewRepo(t)
	repo.Fetch(t, "nginx", "haproxy", "postgresql-15", "postgresql-client")

	stagingDB := r.enrollIn(repo, "Staging", "sdb", "db")
	r.enrollIn(repo, "Staging", "sweb", "web")
	db := r.enrollIn(repo, "Prod", "db", "db")
	lb := r.enrollIn(repo, "Prod", "lb", "lb")
	web1 := r.enrollIn(repo, "Prod", "web1", "web")
	r.enrollIn(repo, "Prod", "web2", "web")
	r.enrollIn(repo, "Prod", "web3", "spare")

	r.muster("apply", "site", "--yes")
	r.muster("promote", "Prod", "--yes")
	r.wait("the first release", func() error { return lb.balances("web1 1.0", "web2 1.0") })
	db.expect(migrationsQuery, "1")
	stop := lb.sendRequests()

	// The revert below has a precision of seconds, and applying takes longer than that.
	before := time.Now().Add(time.Second).UTC().Format(time.RFC3339)
	r.editSite(`release: "1.0"`, `release: "2.0"`, "schema: 1", "schema: 2")
	r.muster("apply", "site", "--yes")
	stagingDB.expect(migrationsQuery, "1\n2")
	db.expect(migrationsQuery, "1")

	r.muster("promote", "Prod", "--yes")
	r.expectOneHostAtATime()
	r.wait("the second release", func() error { return lb.balances("web1 2.0", "web2 2.0") })
	db.expect(migrationsQuery, "1\n2")

	r.editSite("\nroles:", "\nhosts:\n  Prod/web1: {labels: {role: spare}}\n  Prod/web3: {labels: {role: web}}\n\nroles:")
	r.muster("apply", "site", "--yes")
	web1.sh("test ! -e /usr/sbin/nginx")
	r.wait("the moved role", func() error { return lb.balances("web2 2.0", "web3 2.0") })

	r.muster("revert", "--env", "Prod", "--to", before, "--yes")
	r.wait("the first release again", func() error { return lb.balances("web1 1.0", "web2 1.0") })
	stop()
	db.expect(migrationsQuery, "1\n2")
	stagingDB.expect(migrationsQuery, "1\n2")
}

// expectOneHostAtATime checks that the newest revision has reached several hosts, and that their turns did not overlap.
func (r *rig) expectOneHostAtATime() {
	r.t.Helper()
	api, err := r.site.Client(0)
	r.must(err)
	revisions, err := api.ListRevisions(r.t.Context(), r.site.Org)
	r.must(err)
	hosts, err := api.ListRolloutHosts(r.t.Context(), r.site.Org, revisions[0].Rollout)
	r.must(err)

	hosts = slices.DeleteFunc(hosts, func(h model.RolloutHost) bool { return h.State != model.RolloutSucceeded })
	slices.SortFunc(hosts, func(a, b model.RolloutHost) int { return a.Wave - b.Wave })
	if len(hosts) < 2 {
		r.t.Errorf("the revision has changed %+v, want several hosts", hosts)
	}

	for i := 1; i < len(hosts); i++ {
		if hosts[i].Wave == hosts[i-1].Wave || hosts[i].Started < hosts[i-1].Ended {
			r.t.Errorf("the turns of %+v and %+v overlap", hosts[i-1], hosts[i])
		}
	}
}

// enrollIn boots a guest, and enrolls it in an environment with the label role.
func (r *rig) enrollIn(repo *guest.Repo, env, name, role string) *rig {
	on := *r
	on.guest = guest.Boot(r.t, guest.Options{Network: r.net, Hostname: name})
	repo.Use(r.t, on.guest)
	on.sh("echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/test")
	create := r.asAdministrator("muster", "token", "create", "--env", env, "--token-only", "--label", "role="+role)
	token, err := create.Output()
	r.must(err)
	on.startAgent(r.local("token", string(token)))
	r.waitMuster([]string{"host", "show", name, "--env", env, "-o", "wide"}, "READY")
	return &on
}

// editSite replaces pairs of old and new strings in site/muster.yaml.
func (r *rig) editSite(pairs ...string) {
	path := filepath.Join(r.dir, "site", "muster.yaml")
	text, err := os.ReadFile(path)
	r.must(err)
	r.must(os.WriteFile(path, []byte(strings.NewReplacer(pairs...).Replace(string(text))), 0o600))
}
