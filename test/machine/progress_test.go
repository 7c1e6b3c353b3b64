//go:build lab

package machine

import "testing"

func TestProgressShowsTheCurrentStepAndTheRollback(t *testing.T) {
	r := start(t)
	r.local("site/muster.yaml", `
site: shop
applications:
  shop:
    parameters: [{key: token, generate: 16}]
    files:
      - path: /etc/shop
        mode: "600"
        content: "${token}"
        risky: {timeout: 180, undo: [/bin/sh, -c, "read line </run/gate"]}
    commands: [{name: migrate, check: "false", run: "read line </run/gate; false"}]
roles:
  all: {hosts: "*", applications: [shop]}
`)
	r.sh("mkfifo /run/gate")
	r.muster("apply", "site", "--yes", "--detach")
	for _, step := range []string{"2 of 2: Run command migrate", "undoing the change, because command migrate failed"} {
		r.waitMuster([]string{"host", "list"}, step)
		r.sh("echo >/run/gate")
	}

	r.waitMuster([]string{"host", "show", host}, "undone")
}
