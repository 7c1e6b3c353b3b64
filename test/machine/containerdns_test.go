//go:build lab

package machine

import "testing"

const networkedSite = `site: networked
applications:
  shop:
    parameters: [{key: login, schema: {secret: true}}]
    containers:
      - &container
        name: db
        image: registry.example.org/shop:1
        registryLogin: ${login}
        network: back-end
        health: wget -qO- http://127.0.0.1:8080/
      - {<<: *container, name: web}
roles: {web: {hosts: "*", applications: [shop]}}
`

func TestContainersFindEachOtherBehindTheFirewall(t *testing.T) {
	r := startWithRegistry(t)
	r.local("site/muster.yaml", networkedSite)
	r.muster("apply", "site", "--yes")

	// The firewall comes second, so that its guard sees Podman's DNS server.
	r.sh("systemctl stop docker-registry")
	r.createFromLibrary("firewall")
	r.muster("app", "install", "firewall", host)
	r.expect("timeout 20 podman exec web wget -qO- http://db:8080/", "one")
}
