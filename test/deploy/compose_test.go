//go:build lab

package deploy_test

import (
	"net/http"
	"strings"
	"testing"
)

func TestComposeWithRabbitMQ(t *testing.T) {
	t.Parallel()
	r := newComposeRig(t, "haproxy", "rabbitmq")
	r.up("BUS=rabbitmq")
	r.enroll("SSL_CERT_FILE=deploy/compose/secrets/rabbit.crt")
	r.wait("the broker's agent and policies",
		`deploy/compose/compose exec -T rabbitmq sh -c 'rabbitmqctl list_queues name policy' | grep '^agent\..*agents'`)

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
