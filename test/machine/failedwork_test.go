//go:build lab

package machine

import (
	"fmt"
	"regexp"
	"testing"

	"github.com/muster-hq/muster/test/lab/production"
)

// startBehindHAProxy is like start, for three nodes behind a load balancer.
func startBehindHAProxy(t *testing.T) *rig {
	t.Helper()
	r := startProduction(t, production.HAProxy)
	r.muster("env", "create", "Prod")
	return r.enrollWithLine(host, "Prod", "web")
}

// writeSite fills in the placeholders of a site, writes it, and returns the arguments that apply it.
func (r *rig) writeSite(format string, values ...any) []string {
	r.t.Helper()
	r.local("site/muster.yaml", fmt.Sprintf(format, values...))
	return []string{"apply", "site", "--yes"}
}

// expectSuccess checks that a command exits with status 0. The test continues anyway, and can examine the damage.
func (r *rig) expectSuccess(args []string) {
	r.t.Helper()
	if _, err := r.tryMuster(args...); err != nil {
		r.t.Error(err)
	}
}

// removalSite has a placeholder for the role's applications. Uninstalling db fails while /run/busy exists.
const removalSite = `site: shop
roles: {all: {hosts: "*", applications: [%s]}}
applications:
  db:
    files: [{path: /etc/db.conf, content: one}]
    commands:
      - {name: create, run: mkdir -p /srv/db}
      - {name: drop, run: "test ! -e /run/busy && rm -r /srv/db"}
    handlers:
      - {on: [_install], do: [{action: execute, resource: "resource://commands/create"}]}
      - {on: [_uninstall], do: [{action: execute, resource: "resource://commands/drop"}]}
`

func TestUndoingAFailedRemovalKeepsTheData(t *testing.T) {
	r := startBehindHAProxy(t)
	r.muster(r.writeSite(removalSite, "db")...)
	failToRemove := func() (revision string) {
		r.write("/srv/db/table", "orders")
		r.sh("touch /run/busy")
		out := r.failsOnHost(r.writeSite(removalSite, ""), "command drop")
		r.sh("rm /run/busy")
		return regexp.MustCompile(`Revision (\d+)`).FindStringSubmatch(out)[1]
	}

	const contents = `echo "$(cat /etc/db.conf) $(cat /srv/db/table)"`
	failToRemove()
	r.expectSuccess(r.writeSite(removalSite, "db"))
	r.expect(contents, "one orders")

	r.expectSuccess([]string{"revert", failToRemove(), "--yes"})
	r.expect(contents, "one orders")

	// The removal must not be left for the next repair either.
	r.expectSuccess(r.writeSite(removalSite, "db"))
	r.expect(contents, "one orders")
	r.waitMuster([]string{"drift", "show", host}, "in-sync")
}

// workerSite has placeholders for the content of two files, and for whether the service is enabled.
const workerSite = `site: shop
roles: {all: {hosts: "*", applications: [base, worker]}}
applications:
  base:
    files: [{path: /etc/base/conf, content: %[1]s}]
  worker:
    files:
      - {path: /etc/worker.conf, content: %[1]s}
      - path: /etc/systemd/system/worker.service
        content: |
          [Service]
          ExecStartPre=/bin/sh -c 'grep . /etc/worker.conf >>/run/starts'
          ExecStart=/bin/sleep 1d
          [Install]
          WantedBy=multi-user.target
    services: [{name: worker, enabled: %[2]t}]
`

func TestRepairDoesNotStartAServiceThatWasDisabledAfterTheFailure(t *testing.T) {
	r := startBehindHAProxy(t)
	r.muster(r.writeSite(workerSite, "one", true)...)
	r.sh("mount -o bind,ro /etc/base /etc/base")
	r.failsOnHost(r.writeSite(workerSite, "two", true), "/etc/base/conf")
	r.expect("umount /etc/base; cat /etc/worker.conf", "one")

	for range 2 {
		r.expectSuccess(r.writeSite(workerSite, "two", false))
		r.expect("grep -h . /etc/base/conf /etc/worker.conf", "two\ntwo")
		r.expect("echo $(systemctl is-active worker) $(systemctl is-enabled worker)", "inactive disabled")
		r.expect("cat /run/starts", "one")
	}
}

// pairSite has placeholders for the versions of two applications. The shop works only with its version of the backend.
const pairSite = `site: shop
roles: {all: {hosts: "*", applications: [backend, shop]}}
applications:
  backend:
    files:
      - {path: /etc/backend.conf, content: "%s\n"}
      - path: /etc/systemd/system/backend.service
        content: |
          [Service]
          ExecStartPre=/bin/sh -c 'tee /run/backend </etc/backend.conf >>/run/starts'
          ExecStart=/bin/sleep 1d
    services: [backend]
  shop:
    files:
      - {path: /etc/shop.conf, content: "%s\n"}
      - path: /etc/systemd/system/shop.service
        content: |
          [Service]
          ExecStart=/bin/sh -ec 'cp /etc/shop.conf /run/shop; cmp /run/shop /run/backend; exec sleep 1d'
    services: [{name: shop, startTimeout: 10, health: cmp /run/shop /run/backend}]
`

func TestFixOfOneApplicationDeliversTheWholeReleaseAfterARollback(t *testing.T) {
	const running = "echo $(systemctl is-active backend shop) $(cat /run/backend /run/shop)"
	r := startBehindHAProxy(t)
	r.muster(r.writeSite(pairSite, "one", "one")...)
	r.failsOnHost(r.writeSite(pairSite, "typo", "two"), "shop.service", "the old version is running again")
	r.expect(running, "active active one one")

	r.sh("rm /run/starts")
	r.expectSuccess(r.writeSite(pairSite, "two", "two"))
	r.expect(running, "active active two two")
	r.expect("cat /run/starts", "two")
}

func TestRescuingTheCanaryInTheSiteDoesNotSpreadTheBadValue(t *testing.T) {
	const web = `web: {hosts: "label.tier:web", applications: [web]}`
	w := startWeek(t)
	for _, name := range []string{"p1", "p2", "p3"} {
		w.enroll(name)
	}

	w.mustApply("v: v1", web)
	out, err := w.apply("v: bad", web, "--canary", "p1")
	w.contains(fmt.Sprint(out, err), "exit status 3", "the canary failed")

	out, err = w.apply("v: bad", web+"\nhosts: {Prod/p1: {settings: {v: v1}}}")
	w.contains(fmt.Sprint(out, err), "exit status 3")
	w.hosts["p1"].expect("cat /etc/web.conf", "T1 v1 w0")

	w.mustApply("v: v2", web)
	for _, on := range w.hosts {
		on.expect("cat /etc/web.conf", "T1 v2 w0")
	}

	// One host may have taken the canary's place. The other has run its handler only for v1 and v2.
	const runs = "wc -l </var/log/web"
	if w.hosts["p2"].sh(runs) != "2" && w.hosts["p3"].sh(runs) != "2" {
		t.Errorf("both p2 and p3 have received the bad value:\n%s", out)
	}
}

// mailSite has a service that refuses to start or reload with a typo, and logs each attempt. The placeholders are the
// contents of a file that restarts it, and of a file that reloads it and runs a command.
const mailSite = `site: mail
roles: {all: {hosts: "*", applications: [mail]}}
applications:
  mail:
    files:
      - {path: /etc/mail/main, content: %s}
      - {path: /etc/mail/users, content: %s, notify: [reload mail, run index]}
      - path: /etc/systemd/system/mail.service
        content: |
          [Service]
          ExecStartPre=/bin/sh -c 'echo start >>/run/actions; ! grep -r typo /etc/mail'
          ExecReload=/bin/sh -c 'echo reload >>/run/actions; ! grep -r typo /etc/mail'
          ExecStart=/bin/sleep 1d
    commands: [{name: index, run: "echo index >>/run/actions"}]
    services: [mail]
`

func TestRestoringAFileAfterARollbackRestartsNothing(t *testing.T) {
	r := start(t)
	r.muster(r.writeSite(mailSite, "one", "one")...)
	for _, contents := range [][]any{{"typo", "two"}, {"one", "typo"}} {
		r.failsOnHost(r.writeSite(mailSite, contents...), "the old version is running again")
		r.write("/run/actions", "")
		r.muster(r.writeSite(mailSite, "one", "one")...)
		r.expect("cat /run/actions", "")
	}
}

// spoolSite has a placeholder for a file that two services read. Starting queue also restarts spool, but only if the
// file has a typo, and then fails.
const spoolSite = `site: mail
roles: {all: {hosts: "*", applications: [mail]}}
applications:
  mail:
    files:
      - {path: /etc/mail.conf, content: %s}
      - path: /etc/systemd/system/queue.service
        content: |
          [Service]
          ExecStartPre=/bin/sh -c 'if grep typo /etc/mail.conf; then systemctl restart spool; exit 1; fi'
          ExecStart=/bin/sleep 1d
      - path: /etc/systemd/system/spool.service
        content: |
          [Service]
          ExecStartPre=/bin/cp /etc/mail.conf /run/loaded
          ExecStart=/bin/sleep 1d
    services: [queue, spool]
`

func TestRestartThatARollbackHasMissedStaysDue(t *testing.T) {
	r := start(t)
	r.muster(r.writeSite(spoolSite, "one")...)
	r.failsOnHost(r.writeSite(spoolSite, "typo"), "undone")
	r.expect("cat /run/loaded", "typo")
	r.muster(r.writeSite(spoolSite, "one")...)
	r.expect("cat /run/loaded", "one")
}
