//go:build lab

package company

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"
)

// versions has the version of each application. It is "" for one that the site lacks.
type versions map[string]string

// declared returns the versions in the site's checkout.
func (c *company) declared() versions {
	return versions{
		shop: c.lookUp("muster.yaml", `shop_version: (\w+)`),
		wiki: c.lookUp("applications/wiki/wiki.py", `VERSION = "(\w+)"`),
	}
}

// checkChange checks an environment right after Muster has reported success. It waits for nothing.
func (c *company) checkChange(environment string, want versions) {
	c.t.Helper()
	c.checkVersions(environment, want)
	for _, h := range c.hosts {
		if h.environment != environment {
			continue
		}

		for _, p := range c.staff {
			if err := c.logIn(p, h); err != nil {
				c.t.Fatalf("%s can't log in to %s: %v", p.name, h.name, err)
			}
		}

		for _, p := range c.leavers {
			if err := c.logIn(p, h); !errors.Is(err, errDenied) {
				c.t.Fatalf("%s has left, but the login to %s was not denied: %v", p.name, h.name, err)
			}
		}
	}
}

// checkVersions asks each web host of an environment directly, because the balancer would hide a broken one.
func (c *company) checkVersions(environment string, want versions) {
	c.t.Helper()
	for _, h := range c.hosts {
		if h.environment != environment || !h.servesPages() {
			continue
		}

		dial := func(context.Context, string, string) (net.Conn, error) { return c.network.Dial(h.Address + ":8080") }
		client := &http.Client{Timeout: time.Minute, Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
		for application, version := range want {
			got, _, err := request(client, http.MethodGet, "http://"+domain(application, environment), application, "")
			if got != version {
				c.t.Fatalf("%s on %s has version %q, want %q (error: %v)", application, h.name, got, version, err)
			}
		}
	}
}

// checkCustomers checks that Prod serves, that it was interrupted only with an excuse, and that it has all records.
func (c *company) checkCustomers() {
	c.t.Helper()
	now := time.Now()
	for _, application := range []string{shop, wiki} {
		c.wait(application+" to accept a record", func() error { return c.customers.checkServing(application, now) })
		for _, interrupted := range c.customers.takeInterruptions(application) {
			c.t.Errorf("%s was interrupted from %s to %s: %v", application, c.elapsed(interrupted.start),
				c.elapsed(interrupted.end), interrupted.cause)
		}

		acknowledged := c.customers.acknowledged(application)
		var stored []string
		c.wait("the records of "+application, func() (err error) {
			url := "https://" + domain(application, prod)
			_, stored, err = request(c.customers.client, http.MethodGet, url, application, "")
			return err
		})
		c.checkRecords(application, stored, acknowledged)
	}
}

func (c *company) checkRecords(place string, stored, acknowledged []string) {
	c.t.Helper()
	if lost := difference(acknowledged, stored); len(lost) > 0 {
		c.t.Errorf("%s lacks %d of %d acknowledged records, such as %s", place, len(lost), len(acknowledged), lost[0])
	}
}

// difference returns the items of a that b lacks.
func difference(a, b []string) []string {
	inB := map[string]bool{}
	for _, item := range b {
		inB[item] = true
	}

	return slices.DeleteFunc(slices.Clone(a), func(item string) bool { return inB[item] })
}

// describeHost prints what makes a web host what it is, in lines that don't depend on its identity or on the order in
// which it received its applications.
const describeHost = `dpkg-query -Wf '${db:Status-Status} package ${Package} ${Version}\n' | grep ^installed |
		sed 's/ muster-agent .*//'
	/proc/$(systemctl show -P MainPID muster-agent)/exe version
	systemctl list-units --type service --state running --no-legend --plain | cut -d' ' -f1 | grep -v '^user@'
	nft --stateless list ruleset
	for user in $(cut -d: -f1 /etc/passwd); do echo "user $user in $(id -Gn $user | xargs -n1 | sort | xargs)"; done
	git -C /srv/shop rev-parse HEAD
	/opt/shop/bin/pip freeze --local 2>/dev/null
	cd /
	find etc srv opt/shop/pyvenv.cfg usr/local -name .git -prune -o -printf '%p %M %u:%g %l\n' |
		grep -Ev "$identity"
	find etc srv usr/local -name .git -prune -o -type f -print | grep -Ev "$identity" | xargs sha256sum`

// identityFiles matches the files that differ between any two machines, and those that the test writes.
const identityFiles = `^etc/(hostname|hosts|machine-id|ssh/ssh_host_|(passwd|group|g?shadow|sub[ug]id)-?\b|ld.so.cache)`

// checkNewHostEqualsOldOnes builds a web host, and compares it with those that have lived through the year.
func (c *company) checkNewHostEqualsOldOnes() {
	old := c.hostsIn(tierWeb)
	fresh := c.enrollWebHost()
	c.waitForStatus(fresh, "in-sync")
	c.checkChange(prod, c.applied)

	describe := func(h *host) []string {
		return strings.Split(h.sh("identity='"+identityFiles+"'; "+describeHost), "\n")
	}

	want := describe(fresh)
	for _, h := range old {
		got := describe(h)
		if extra, missing := difference(got, want), difference(want, got); len(extra)+len(missing) > 0 {
			c.t.Errorf("only %s has:\n%s\nand only the new host has:\n%s", h.name, strings.Join(extra, "\n"),
				strings.Join(missing, "\n"))
		}
	}
}

// checkPlanIsEmpty first lets the rollouts of the host lists finish, which follow an enrollment by themselves.
func (c *company) checkPlanIsEmpty() {
	c.wait("the rollouts to end", func() error {
		out, err := c.office.try("muster status")
		if err == nil && !strings.Contains(out, "No rollout is in progress") {
			return errors.New(out)
		}

		return err
	})
	c.expect(c.run(withKey+"muster plan --detailed-exitcode"), succeeded, "no differences")
}

// checkMonitoring waits until each environment's Prometheus reaches exactly its hosts.
func (c *company) checkMonitoring() {
	for _, server := range slices.Concat(c.hostsIn(tierOperations), c.hostsIn(tierAll)) {
		var want []string
		for _, h := range c.hosts {
			if h.environment == server.environment {
				want = append(want, h.name+" up")
			}
		}

		slices.Sort(want)
		c.wait(server.name+" to scrape its hosts", func() error {
			got, err := server.listTargets()
			if err == nil && !slices.Equal(got, want) {
				return fmt.Errorf("its targets are %q, want %q", got, want)
			}

			return err
		})
	}
}

// listTargets returns the sorted names and states of the hosts that Prometheus scrapes.
func (h *host) listTargets() ([]string, error) {
	out, err := h.try("curl -fsS 'localhost:9090/api/v1/targets?state=active'")
	if err != nil {
		return nil, err
	}

	var response struct {
		Data struct {
			ActiveTargets []struct {
				Labels struct{ Job, Host string }
				Health string
			}
		}
	}
	if err := json.Unmarshal([]byte(out), &response); err != nil {
		return nil, err
	}

	var targets []string
	for _, target := range response.Data.ActiveTargets {
		if target.Labels.Job == "node" {
			targets = append(targets, target.Labels.Host+" "+target.Health)
		}
	}

	slices.Sort(targets)
	return targets, nil
}

// checkBackups takes the night's backup, and restores it into new databases.
func (c *company) checkBackups() {
	db := c.hostsIn(tierDB)[0]
	queries := map[string]string{shop: "select record from records", wiki: "select line from page"}
	for application, query := range queries {
		acknowledged := c.customers.acknowledged(application)
		restored := db.sh(fmt.Sprintf(`muster-restic run >/dev/null
			runuser -u postgres -- createdb restored_%[1]s
			muster-restic dump --tag %[1]s latest /%[1]s | runuser -u postgres -- pg_restore --dbname restored_%[1]s
			runuser -u postgres -- psql -XAt restored_%[1]s -c '%[2]s'`, application, query))
		c.checkRecords("the backup of "+application, strings.Fields(restored), acknowledged)
	}
}
