//go:build lab

package company

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

// release describes how a version of the shop differs from the previous one.
type release struct {
	hasMigration    bool
	hasNewLibraries bool // so the virtualenv is rebuilt
	failsToBuild    bool
	crashesIn       []string // environments
}

// publish tags a new version in the shop's repository, and names it in the site's checkout.
func (c *company) publish(r release) {
	c.t.Helper()
	c.lastVersion++
	version := fmt.Sprint("v", c.lastVersion)
	c.edit("muster.yaml", "shop_version: "+c.declared()[shop], "shop_version: "+version)

	schema := c.lookUp("muster.yaml", `shop_schema: (\d+)`)
	if r.hasMigration {
		c.edit("muster.yaml", "shop_schema: "+schema, "shop_schema: "+strconv.Itoa(c.lastVersion))
		schema = strconv.Itoa(c.lastVersion)
	}

	if r.hasNewLibraries {
		c.lastLibraries = version
	}

	requirements := fmt.Sprintf("# as of %s\n--no-index\n--find-links https://mirror.example.com/python/\ncart==1.0\n",
		c.lastLibraries)
	if r.failsToBuild {
		requirements += "no-such-package\n"
	}

	var crashing []string
	for _, environment := range r.crashesIn {
		crashing = append(crashing, domain(shop, environment))
	}

	for name, content := range map[string]string{
		"VERSION":          version,
		"SCHEMA":           schema,
		"CRASHES":          strings.Join(crashing, " "),
		"requirements.txt": requirements,
	} {
		c.office.write(filepath.Join(shopDir, name), content)
	}

	c.office.sh(fmt.Sprintf("cd %s; git add -A; git commit -qm %s; git tag %[2]s; git push -q --tags origin main",
		shopDir, version))
}

func (c *company) editWiki() {
	c.t.Helper()
	c.lastVersion++
	c.edit("applications/wiki/wiki.py", `VERSION = "`+c.declared()[wiki], fmt.Sprint(`VERSION = "v`, c.lastVersion))
}

func (c *company) releaseBothApplications() {
	c.publish(release{})
	c.editWiki()
	c.deliver("Release the shop and the wiki")
}

func (c *company) releaseWithMigration() {
	c.publish(release{hasMigration: true, hasNewLibraries: true})
	c.deliver("Release the shop with a migration")
}

// releaseCrash passes Staging, so only the waves and the rollback protect Prod.
func (c *company) releaseCrash() {
	before := c.declared()
	c.publish(release{crashesIn: []string{prod}})
	c.push("Release a shop that crashes in Prod")
	c.expect(c.pull(), succeeded)
	c.expect(c.promote(), failed)
	c.checkVersions(prod, before)
	c.revert()
}

func (c *company) releaseBrokenBuild() {
	before := c.declared()
	c.publish(release{failsToBuild: true})
	c.push("Release a shop that doesn't build")
	c.expect(c.pull(), failed, "no-such-package")
	c.checkVersions(staging, before)
	c.expectRefusal(c.promote())
	c.revert()
}

// releaseHotfix corrects the wiki in Prod while a release of the shop waits in Staging.
func (c *company) releaseHotfix() {
	inProd := c.declared()
	c.publish(release{})
	c.push("Release a shop that isn't ready for Prod")
	c.expect(c.pull(), succeeded)

	c.inSite("git switch -qC hotfix HEAD~")
	c.editWiki()
	inProd[wiki] = c.declared()[wiki]
	c.push("Correct the wiki")
	c.expect(c.run(withKey+"muster apply --hotfix Prod --yes"), succeeded)
	c.checkChange(prod, inProd)

	c.inSite("git switch -q main")
	c.expectRefusal(c.promote())
	c.checkVersions(prod, inProd)

	c.inSite("git merge -q --no-ff --no-commit hotfix")
	c.deliver("Merge the hotfix")
}

// rotatePassword changes a setting of Prod itself, which needs no promotion.
func (c *company) rotatePassword() {
	defer c.customers.excuse(shop)()

	db := c.hostsIn(tierDB)[0]
	const readPassword = `sops decrypt --extract '["shop_password"]' secrets/prod.yaml`
	logIn := func(password string) error {
		_, err := db.try("PGPASSWORD=" + password + " psql -X -h " + db.Address + " -U shop -c ''")
		return err
	}

	old := c.inSite(readPassword)
	c.must(logIn(old))
	c.inSite(`sops set secrets/prod.yaml '["shop_password"]' "\"$(openssl rand -hex 16)\""`)
	c.deliver("Rotate the password of the shop")
	c.must(logIn(c.inSite(readPassword)))
	if logIn(old) == nil {
		c.t.Fatal("the old password still works")
	}
}

// damageFiles pushes several kinds of damage, and reverts each. Like a pipeline, it tries to promote each commit.
func (c *company) damageFiles() {
	for _, script := range []string{
		": >roles.yaml",
		"sed -i '/^wiki-database:/,$d' roles.yaml", // valid YAML, as an interrupted save could leave it
	} {
		before := c.declared()
		c.inSite(script)
		c.push("Damage a file")
		if r := c.pull(); r.status == succeeded {
			c.t.Fatal("the apply has succeeded")
		}

		c.promote()
		c.checkVersions(prod, before)
		c.revert()
	}
}

// removeApplication takes the wiki out of Prod, with everything that it adds to other applications.
func (c *company) removeApplication() {
	defer c.customers.excuse(wiki)()

	c.edit("roles.yaml", "after: [shop, wiki]", "after: [shop]")
	c.inSite("git rm -qr applications/wiki; sed -i '/^wiki:/,$d' roles.yaml")
	c.deliver("Remove the wiki")
	c.revert()
}

// lockOutClients adds a rule to Prod itself, so Staging doesn't catch it.
func (c *company) lockOutClients() {
	defer c.customers.excuse(shop, wiki)()

	c.edit("muster.yaml", "      shop_domain: shop.example.com\n",
		"      postgresql_access: [{address: all, method: reject}]\n      shop_domain: shop.example.com\n")
	c.push("Reject unknown clients of the database")
	c.expect(c.pull(), failed, "stopped working")
	c.revert()
}

func (c *company) addPerson() {
	c.hire()
	c.deliver("Add an administrator")
}

// removePersonWithBadRelease corrects the release with a new commit, because a revert would restore the access.
func (c *company) removePersonWithBadRelease() {
	before := c.declared()
	c.dismiss()
	c.publish(release{crashesIn: []string{staging, prod}})
	c.push("Remove an administrator, and release a shop that crashes")
	c.expect(c.pull(), failed)
	c.checkVersions(staging, before)
	c.expectRefusal(c.promote())

	c.publish(release{})
	c.deliver("Correct the shop")
}

// editByHand expects the next promotion to undo an emergency edit, and to keep a copy.
func (c *company) editByHand() {
	const file, edit = "/etc/nginx/nginx.conf", "# edited in an emergency"
	h := c.pick(c.hostsIn(tierWeb))
	h.sh("echo '" + edit + "' >>" + file + "; systemctl reload nginx")
	c.waitForStatus(h, "drifted")

	c.publish(release{})
	c.push("Release the shop")
	c.expect(c.pull(), succeeded)
	r := c.promote()
	c.expect(r, succeeded)

	saved := regexp.MustCompile(`/var/lib/muster-agent/edits/\S+` + file).FindString(r.output)
	if saved == "" || !strings.Contains(h.read(saved), edit) {
		c.t.Errorf("the promotion names no copy of the edit: %q", saved)
	}

	if strings.Contains(h.read(file), edit) {
		c.t.Errorf("%s still has the edit", h.name)
	}
}
