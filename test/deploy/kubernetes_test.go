//go:build lab

package deploy_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/internal/testenv"
)

// kubeSite is the chart in Kubernetes, with a client and an agent outside the cluster.
type kubeSite struct {
	*kube
	url, password string
	api           *client.Client
	host          string   // of the agent
	written       []string // keys of the settings whose writes were acknowledged
}

// TestKubernetes runs the commands of docs/integrations/kubernetes.md, and causes failures between them.
func TestKubernetes(t *testing.T) {
	testenv.RequireLong(t)

	s := &kubeSite{kube: kubeStart(t)}
	for _, step := range []struct {
		name string
		run  func()
	}{
		{"install", s.install},
		{"upgrade under writes", s.upgrade},
		{"upgrade with a wrong setting", s.upgradeWrongly},
		{"evict two pods", s.evict},
		{"delete all pods", s.deleteAllPods},
		{"lose a volume", s.loseVolume},
		{"scale to five and back", s.scale},
		{"lose the volumes of the first three of five", s.loseFounders},
		{"install with RabbitMQ", s.installWithRabbitMQ},
	} {
		start := time.Now()
		step.run()
		t.Logf("%s: %.0f s", step.name, time.Since(start).Seconds())
	}
}

func (s *kubeSite) install() {
	s.documented("create namespace")
	s.until("kubectl -n muster get serviceaccount default")
	if _, err := s.try("kubectl -n muster run unrestricted --image=pause:lab"); err == nil ||
		!strings.Contains(err.Error(), `PodSecurity "restricted`) {
		s.t.Fatalf("the namespace does not enforce Pod Security: %v", err)
	}

	if notes := s.documented("helm -n muster install"); !strings.Contains(notes,
		"Sign in at https://muster.example.org as admin") {
		s.t.Errorf("the notes do not say how to sign in:\n%s", notes)
	}

	s.signIn()
	s.documented("{.data.admin-password}")
	s.sh("openssl rand -hex 16 >passphrase")
	s.documented("key export")
	s.sh("grep 'BEGIN AGE ENCRYPTED FILE' muster.keys")
	s.enroll("hub", "amqps://"+s.serviceIP("muster-bus")+":5671")
	s.check(3)
	s.applySite()
	s.scrapeLikeServiceMonitor()
}

// applySite applies a site through the API's Service.
func (s *kubeSite) applySite() {
	s.sh(fmt.Sprintf("echo %s >password; root=%s/root\n", s.password, s.host) +
		"export MUSTER_SERVER=" + s.url + " MUSTER_USER=admin MUSTER_PASSWORD_FILE=password" + applySiteScript)
}

// scrapeLikeServiceMonitor does what Prometheus would do with the chart's ServiceMonitor. It must find each node once,
// under the job name that the alerts expect.
func (s *kubeSite) scrapeLikeServiceMonitor() {
	s.sh(`helm -n muster template muster -f values.yaml deploy/helm/muster --set serviceMonitor.enabled=true \
			-s templates/servicemonitor.yaml | kubectl label --local -f - rendered=yes -o json >monitor.json
		selector=$(jq -r '.spec.selector.matchLabels | to_entries | map("\(.key)=\(.value)") | join(",")' monitor.json)

		# An EndpointSlice has the labels of its Service.
		kubectl -n muster get endpointslices -l "$selector" -o json | jq -r --argjson spec "$(jq .spec monitor.json)" '
			.items[] | .metadata.labels[$spec.jobLabel] as $job | (.ports[] | select(.name == $spec.endpoints[0].port).port) as $port |
			.endpoints[] | "\($job) \(.targetRef.name) \(.addresses[0]):\($port)"' | sort >targets`)

	got := s.sh(`while read -r job pod address; do
		echo "$job:$pod" "$(curl -fsS "http://$address/metrics" | grep ^muster_cluster_has_leader)"
	done <targets`)
	var want []string
	for i := range 3 {
		want = append(want, fmt.Sprintf("muster:muster-%d muster_cluster_has_leader 1", i))
	}

	if got != strings.Join(want, "\n") {
		s.t.Errorf("the targets of the ServiceMonitor are\n%s\nwant\n%s", got, strings.Join(want, "\n"))
	}
}

// followIngress sends a request to the Service and port that the Ingress names, as a controller would.
func (s *kubeSite) followIngress() {
	s.sh(`backend=$(kubectl -n muster get ingress muster -o jsonpath='{.spec.rules[0].http.paths[0].backend.service}')
		address=$(kubectl -n muster get service "$(jq -r .name <<<"$backend")" -o json |
			jq -r --argjson backend "$backend" '.spec | "\(.clusterIP):\(.ports[] | select(.name == $backend.port.name).port)"')
		curl -fsS -H 'Host: muster.example.org' -u "admin:$(cat password)" "http://$address/api/organizations" | grep acme`)
}

// client returns a client of the API's Service that never repeats a request.
func (s *kubeSite) client(keepAlive bool) *client.Client {
	transport := &http.Transport{DialContext: s.box.Dial, DisableKeepAlives: !keepAlive}
	s.t.Cleanup(transport.CloseIdleConnections)
	c, err := client.New(client.Config{
		URL:      s.url,
		User:     "admin",
		Password: s.password,
		HTTP:     &http.Client{Timeout: time.Minute, Transport: transport},
	})
	if err != nil {
		s.t.Fatal(err)
	}

	return c
}

func (s *kubeSite) signIn() {
	s.url = "http://" + s.serviceIP("muster-api") + ":8000/api"
	s.password = s.sh("kubectl -n muster get secret muster -o jsonpath={.data.admin-password} | base64 -d")
	s.api = s.client(false)
	s.waitHealthy(3)
	s.call("organizations.create", map[string]string{"name": "acme"}, nil)
	s.call("environments.create", map[string]string{"name": "prod"}, nil)
}

func (s *kubeSite) call(name string, body, out any) {
	s.t.Helper()
	if err := s.api.Call(s.t.Context(),
		client.Op{Name: name, Params: map[string]string{"org": "acme", "env": "prod"}, Body: body}, out); err != nil {
		s.t.Fatalf("%s: %v", name, err)
	}
}

func (s *kubeSite) enroll(host, bus string) {
	var token spec.EnrollToken
	s.call("enrolltokens.create", spec.EnrollTokenRequest{Expires: "1h"}, &token)
	s.host = host
	s.sh(fmt.Sprintf("mkdir -p %s/root; cd %[1]s; echo %s >token; echo here >root/proof", host, token.Token))
	s.start("agent", fmt.Sprintf("cd %s; SSL_CERT_FILE=/etc/rabbitmq/ca.crt exec muster-agent run --name %[1]s "+
		"--token-file token --state $PWD/state --root $PWD/root --bus %s", host, bus))
}

// waitHealthy waits until the Service leads to a healthy cluster of n voters without other members, and n pods are
// ready.
func (s *kubeSite) waitHealthy(n int) {
	s.t.Helper()
	s.wait(fmt.Sprintf("%d healthy voters", n), func() error {
		ctx, cancel := context.WithTimeout(s.t.Context(), 5*time.Second)
		defer cancel()

		var st spec.ClusterStatus
		err := s.api.Call(ctx, client.Op{Name: "cluster.show"}, &st)
		if err == nil && (!st.Healthy || st.Voters != n || len(st.Members) != n) {
			err = fmt.Errorf("the status is %+v", st)
		}

		return err
	})

	s.until(fmt.Sprintf("kubectl -n muster wait --for=jsonpath={.status.readyReplicas}=%d statefulset/muster", n))
}

// check requires n healthy voters, all acknowledged writes, an agent that responds, and that no container has crashed.
func (s *kubeSite) check(n int) {
	s.t.Helper()
	s.waitHealthy(n)
	s.wait("the agent's response", func() error {
		var text []byte
		params := map[string]string{"org": "acme", "env": "prod", "host": s.host}
		err := s.api.Call(s.t.Context(),
			client.Op{Name: "host.instance.files.show", Params: params, Query: map[string][]string{"path": {"/proof"}}}, &text)
		if err == nil && string(text) != "here\n" {
			err = fmt.Errorf("its file has %q", text)
		}

		return err
	})

	var settings []struct{ Key string }
	s.wait("the settings", func() (err error) {
		settings, err = client.List[struct{ Key string }](s.t.Context(), s.api, kubeSettings("settings.list", nil))
		return err
	})

	for _, key := range s.written {
		if !slices.Contains(settings, struct{ Key string }{key}) {
			s.t.Fatalf("the acknowledged write of %s is lost", key)
		}
	}

	if restarts := s.pods("status.containerStatuses[0].restartCount"); slices.ContainsFunc(restarts,
		func(n string) bool { return n != "0" }) {
		s.t.Fatalf("the containers were restarted %v times", restarts)
	}
}

func kubeSettings(op string, body any) client.Op {
	return client.Op{Name: op, Level: "organization", Params: map[string]string{"org": "acme"}, Body: body}
}

// underWrites runs f while one client writes over new connections, and one over a kept one. No write may fail.
func (s *kubeSite) underWrites(f func()) {
	var (
		wg      sync.WaitGroup
		mu      sync.Mutex
		slowest time.Duration
		errs    []error
	)
	ctx, stop := context.WithCancel(s.t.Context())
	before := len(s.written)
	for writer, c := range []*client.Client{s.api, s.client(true)} {
		wg.Go(func() {
			for i, tick := 0, time.Tick(200*time.Millisecond); ctx.Err() == nil; i++ {
				<-tick
				key := fmt.Sprintf("k%d_%d_%d", before, writer, i)
				start := time.Now()
				err := c.Call(s.t.Context(), kubeSettings("settings.create", map[string]any{"key": key, "value": i}), nil)
				if elapsed := time.Since(start); elapsed > 3*time.Second {
					s.t.Logf("the write at %s took %.1f s", start.Format(time.StampMilli), elapsed.Seconds())
				}

				mu.Lock()
				slowest = max(slowest, time.Since(start))
				if err == nil {
					s.written = append(s.written, key)
				} else {
					errs = append(errs, fmt.Errorf("%s: %w", start.Format(time.StampMilli), err))
				}

				mu.Unlock()
			}
		})
	}

	defer func() {
		stop()
		wg.Wait()
		s.t.Logf("%d writes, %d failed, the slowest took %.1f s", len(s.written)-before, len(errs), slowest.Seconds())
		if len(errs) > 0 || len(s.written) == before {
			s.t.Errorf("writes have failed: %v", errors.Join(errs...))
		}
	}()
	f()
}

// replaced runs f, after which no pod may have the value of a field that one had before.
func (s *kubeSite) replaced(field string, f func()) {
	before := s.pods(field)
	f()
	if after := s.pods(field); slices.ContainsFunc(after, func(v string) bool { return slices.Contains(before, v) }) {
		s.t.Fatalf("%s of the pods was %v, and is %v", field, before, after)
	}
}

func (s *kubeSite) upgrade() {
	s.documented("ingress:")
	s.sh(`printf 'aws_access_key_id = id\naws_secret_access_key = only-for-this-test\n' >s3-credentials`)
	s.replaced("metadata.uid", func() {
		s.underWrites(func() { s.documented("backups.yaml") })
	})
	s.check(3)
	s.followIngress()
	if modes := s.sh("stat -c %a volumes/*/cluster/pki/cluster-keys | xargs"); modes != "600 600 600" {
		s.t.Errorf("after a restart the keys have the modes %s", modes)
	}
}

func (s *kubeSite) upgradeWrongly() {
	s.underWrites(func() {
		s.sh("helm -n muster upgrade muster deploy/helm/muster --reuse-values --set settings.log-level=loud")
		s.until(`kubectl -n muster logs muster-2 | grep 'log-level "loud"'`)
		s.sh("helm -n muster rollback muster")
		s.waitHealthy(3)
	})

	s.check(3)
}

func (s *kubeSite) evict() {
	evict := func(pod string) string {
		return fmt.Sprintf(`echo '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "%s"}}' |
			kubectl create --raw /api/v1/namespaces/muster/pods/%[1]s/eviction -f -`, pod)
	}

	s.sh("kubectl cordon node") // keeps the first pod from returning
	s.until(evict("muster-0"))
	s.until("kubectl -n muster wait --for=jsonpath={.status.phase}=Pending pod/muster-0")
	if _, err := s.try(evict("muster-1")); err == nil || !strings.Contains(err.Error(), "disruption budget") {
		s.t.Fatalf("the second eviction: %v", err)
	}

	s.sh("kubectl -n muster wait --for=condition=Ready pod/muster-1 pod/muster-2; kubectl uncordon node")
	s.check(3)
}

// deleteAllPods also replaces the join secret, with which the later steps add nodes.
func (s *kubeSite) deleteAllPods() {
	s.sh(`kubectl -n muster patch secret muster -p "stringData: {join-secret: x$(openssl rand -hex 32)}"`)
	s.replaced("status.podIP", func() {
		start := time.Now()
		s.sh("kubectl -n muster delete pods --all")
		s.waitHealthy(3)
		elapsed := time.Since(start)
		s.t.Logf("healthy %.0f s after all pods were deleted", elapsed.Seconds())
		if limit := 3 * time.Minute; elapsed > limit { // an idle machine needs less than one
			s.t.Errorf("that is more than %s", limit)
		}
	})

	s.check(3)
}

func (s *kubeSite) loseVolume() {
	const volume = "kubectl -n muster get pvc data-muster-1 -o jsonpath={.spec.volumeName}"
	before := s.sh(volume)
	s.underWrites(func() {
		s.documented("delete pvc data-muster-1")
		s.until("kubectl -n muster wait --for=condition=Ready pod/muster-1")
	})

	if s.sh(volume) == before {
		s.t.Fatal("the pod has kept its volume")
	}

	s.check(3)
}

func (s *kubeSite) scale() {
	before := s.pods("metadata.uid")
	s.underWrites(func() {
		s.documented("replicas=5")
		s.waitHealthy(5)
		s.until("kubectl -n muster exec muster-0 -- muster cluster transfer-leadership muster-4") // the leader stops, too
		s.waitHealthy(5)
		s.documented("replicas=3")
	})

	s.check(3)
	if after := s.pods("metadata.uid"); !slices.Equal(before, after) {
		s.t.Errorf("scaling has replaced the pods %v by %v", before, after)
	}
}

// loseFounders requires that three empty pods create no second cluster beside the two that remain.
func (s *kubeSite) loseFounders() {
	s.documented("replicas=5")
	s.check(5)
	s.sh("kubectl -n muster delete pvc data-muster-{0,1,2} --wait=false; kubectl -n muster delete pod muster-{0,1,2}")
	s.until(`kubectl -n muster logs muster-0 | grep 'waits to join' | tail -n 1 | grep -v 'does not answer' | grep 'muster-4.* it has no leader'`)
	s.until(`(kubectl -n muster exec muster-3 -- muster cluster status 2>&1 || true) | grep 'the cluster has no leader'`)
	s.sh(`for i in 0 1 2; do if kubectl -n muster logs muster-$i | grep 'creating a new cluster'; then exit 1; fi; done`)
}

func (s *kubeSite) installWithRabbitMQ() {
	s.sh(`helm -n muster uninstall muster; kubectl -n muster delete pods,pvc --all; openssl rand -hex 16 >bus-password`)
	s.written = nil
	s.documented("rabbitmq.yaml")
	s.sh(`mkdir -p /etc/rabbitmq/conf.d rabbitmq; cp deploy/rabbitmq/enabled_plugins /etc/rabbitmq
		sed s/muster-admin/` + s.serviceIP("muster-auth") + `/ deploy/rabbitmq/rabbitmq.conf >/etc/rabbitmq/rabbitmq.conf
		printf 'default_user = orchestrator\ndefault_pass = %s\n' $(cat bus-password) >/etc/rabbitmq/conf.d/user.conf
		echo 127.0.0.1 node >>/etc/hosts
		cd /etc/rabbitmq
		openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout ca.key -out ca.crt
		openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=rabbit -CA ca.crt -CAkey ca.key -addext subjectAltName=IP:$NODE_IP -keyout rabbit.key -out rabbit.crt`)
	s.start("rabbitmq",
		"LANG=C.UTF-8 RABBITMQ_MNESIA_BASE=$PWD/rabbitmq RABBITMQ_LOGS=- exec /usr/lib/rabbitmq/bin/rabbitmq-server")
	s.until(": </dev/tcp/$NODE_IP/5672")
	s.sh("export PATH=/usr/lib/rabbitmq/bin:$PATH LANG=C.UTF-8; rabbitmqctl await_startup; sh -e deploy/rabbitmq/policies.sh")
	s.signIn()
	s.enroll("rabbit", "amqps://"+kubeNodeIP+":5671")
	s.check(3)
	s.applySite()
}
