//go:build lab

package machine

import (
	"fmt"
	"testing"
)

// secretSite puts a secret into a file, into attributes, and into the output of scripts.
const secretSite = `site: secrets
applications:
  shop:
    parameters: [{key: password, schema: {secret: true}}]
    files:
      - {path: /etc/shop.conf, content: "${password}", risky: true, notify: [run show]}
      - {name: script, path: /usr/local/bin/show, mode: "0755", content: "#!/bin/sh\necho ${password}\n"}
    lines: [{name: login, path: /etc/shop.logins, line: "shop ${password}"}]
    commands: [{name: show, run: "echo $PASSWORD", environment: {PASSWORD: "${password}"}}]
    handlers: [{on: [_install, _uninstall], do: [{action: execute, resource: "file://script"}]}]
roles: {web: {hosts: "*", applications: [%s]}}
`

func TestRetiredHostKeepsNoSecrets(t *testing.T) {
	for name, remaining := range map[string]string{"WithApplications": "shop", "WithoutApplications": ""} {
		t.Run(name, func(t *testing.T) {
			r := start(t)
			r.setSecret("password", "correct-horse-battery")
			r.local("site/muster.yaml", fmt.Sprintf(secretSite, "shop"))
			r.muster("apply", "site", "--yes")
			r.setSecret("password", "correct-horse-staple")

			const search = "grep -rl correct-horse /var/lib/muster-agent"
			r.contains(r.sh(search), "contents/", "journal", "expected.json", "originals/")

			r.local("site/muster.yaml", fmt.Sprintf(secretSite, remaining))
			r.muster("apply", "site", "--yes")
			r.contains(r.muster("host", "retire", host, "--yes"), "cleaned up")
			r.waitSh("! " + search)
		})
	}
}
