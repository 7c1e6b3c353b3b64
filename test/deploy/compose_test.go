//go:build lab

package deploy_test

import (
	"net/http"
	"strings"
	"testing"
)

func TestComposeWithEmbeddedBusAtAnotherAddress(t *testing.T) {
	t.Parallel()
	r := newComposeRig(t, "haproxy")
	r.url = "http://127.0.0.2:9000"
	r.up("PUBLIC_HOST=127.0.0.2 API_PORT=9000 BUS_PORT=9671")
	r.enroll()
	r.useHost()

	// The nodes record the client's address, not the load balancer's.
	const addresses = "docker inspect -f '{{range .NetworkSettings.Networks}}{{.Gateway}} {{.IPAddress}}{{end}}' "
	gateway, balancer, _ := strings.Cut(strings.TrimSpace(r.sh(addresses+"$(deploy/compose/compose ps -q haproxy)")), " ")
	if audit := r.sh("muster audit list --org acme -o json"); !strings.Contains(audit, gateway) ||
		strings.Contains(audit, balancer) {
		t.Errorf("the audit log must have the address %s, and not %s:\n%s", gateway, balancer, audit)
	}

	// The image's own command line works in a container with a read-only root.
	r.sh(`deploy/compose/compose exec -T n1 muster backup save - --user admin --password-file /run/secrets/admin-password >backup
		muster backup verify backup`)
}

func TestComposeWithRabbitMQ(t *testing.T) {
	t.Parallel()
	r := newComposeRig(t, "haproxy", "rabbitmq")
	r.up("BUS=rabbitmq")
	r.enroll("SSL_CERT_FILE=deploy/compose/secrets/rabbit.crt")
	r.useHost()
	r.wait("the broker's queues and their policies",
		`deploy/compose/compose exec -T rabbitmq sh -c 'rabbitmqctl list_queues name policy' >queues
		cat queues; grep '^agent\..*agents$' queues; grep '^muster\.replies.*shared$' queues`)

	for _, line := range []string{"GET /metrics", "POST /bus/auth/user", "POST //bus/%61uth/user"} {
		method, path, _ := strings.Cut(line, " ")
		if status, body := r.request(method, path); status != http.StatusNotFound ||
			!strings.HasPrefix(string(body), "<html>") {
			t.Errorf("HAProxy did not refuse %s: %d %s", line, status, body)
		}
	}

	const confined = "{{.HostConfig.ReadonlyRootfs}} {{.HostConfig.CapDrop}} {{ne .Config.User \"\"}}"
	if got := r.sh("docker inspect -f '" + confined + "' $(docker ps -q)"); got != strings.Repeat("true [ALL] true\n", 5) {
		t.Errorf("read-only root, dropped capabilities and user of the containers:\n%s", got)
	}

	if out, err := r.try(t.Context(), "BUS=embedded deploy/compose/up"); err == nil ||
		!strings.Contains(out, "has another bus") {
		t.Errorf("changing the bus: %v\n%s", err, out)
	}

	r.sh("deploy/compose/compose kill n2 n3")
	r.wait("n1 to be unready", "! deploy/compose/compose exec -T n1 muster cluster health")
	r.wait("the status to explain it",
		"(muster cluster status 2>&1 || true) | grep 'the cluster has no leader: start the members that do not respond'")
}
