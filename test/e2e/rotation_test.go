package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/site"
)

// keepWriting creates settings on each node, without retries, until stop is called. stop returns their number.
func (d *disaster) keepWriting() (stop func() int) {
	ctx, cancel := context.WithCancel(d.t.Context())
	var wg sync.WaitGroup
	written := make([]int, len(d.nodes))
	for i, n := range d.nodes {
		cl, err := n.client(filepath.Join(d.dir, "password"))
		must(d.t, err)
		wg.Go(func() {
			for tick := time.Tick(100 * time.Millisecond); ctx.Err() == nil; <-tick {
				written[i]++
				setting := model.Setting{Key: fmt.Sprint(n.name, "_", written[i]), Value: model.ToJSON(i)}
				if _, err := cl.CreateEnvironmentSetting(d.t.Context(), "acme", "Writes", setting); err != nil {
					d.t.Errorf("a write on %s: %v", n.name, err)
					return
				}
			}
		})
	}

	stop = func() int {
		cancel()
		wg.Wait()
		return written[0] + written[1] + written[2]
	}

	d.t.Cleanup(func() { stop() })
	return stop
}

func TestCASigningKeysAndJoinSecretRotateUnderWrites(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: starts four nodes and three agents in their own processes")
	}

	t.Parallel()
	const oldSecret = "the secret before the rotation"
	d := newDisaster(t)
	first, _ := d.startNodes(oldSecret)
	d.write("password", mustRead(t, first.passwordFile()))
	admin := func(commands string) string {
		t.Helper()
		return d.run(first, asFormerAdministrator+commands)
	}

	d.write("conf.ftl", "${round}\n")
	d.write("web.yaml", `name: web
format: 1
files: [{name: conf, path: /conf, template: {name: conf}}]
parameters: [{name: Round, key: round, schema: {type: string}, value: before}]`)
	admin(`muster org create acme; muster env create Prod; muster env create Writes
		muster app create -f web.yaml; muster app edit web --upload conf=conf.ftl --detach
		muster token create --env Prod --app web --token-only > token`)
	read := func(host, file string) string {
		text, _ := os.ReadFile(filepath.Join(d.dir, host, file))
		return string(text)
	}

	have := func(text string, hosts ...string) {
		t.Helper()
		for _, host := range hosts {
			poll.Until(t, host+" to have "+text, func() bool { return read(host, "root/conf") == text+"\n" })
		}
	}

	d.startAgent("online", d.nodes[0])
	stopOffline := d.startAgent("offline", d.nodes[1])
	have("before", "online", "offline")
	stopOffline()
	before := first.status(first.passwordFile()).CA
	oldKeys := map[string]string{
		"online":  read("online", "state/keys.json"),
		"offline": read("offline", "state/keys.json"),
	}

	stopWriting := d.keepWriting()
	d.write("secret", "the secret after the rotation")
	poll.Until(t, "the rotation of the CA", func() bool {
		out, err := d.shell(first, asFormerAdministrator+"muster cluster key rotate --ca").CombinedOutput()
		if err != nil && !strings.Contains(string(out), "continues in the background") { // as on a busy machine
			t.Fatalf("%v: %s", err, out)
		}

		return err == nil
	})

	admin("muster org rotate-keys acme --agents; muster setting set round after --detach")
	have("after", "online")
	after := first.status(first.passwordFile()).CA
	if after.Nodes == before.Nodes || after.Bus == before.Bus || after.Phase != "" {
		t.Fatalf("the CAs were %+v, and are %+v", before, after)
	}

	if out := admin("muster cluster status || true"); !strings.Contains(out, "agents have not confirmed the new CA") {
		t.Errorf("the status does not mention the offline agent:\n%s", out)
	}

	t.Logf("%d writes during the rotations", stopWriting())

	d.startAgent("offline", d.nodes[1])
	d.startAgent("late", d.nodes[2]) // with the token from before
	joiner := nodeOn(t, testPorts(t, 4), "n4")
	log := &output{}
	d.write("old-secret", oldSecret)
	join := d.shell(joiner,
		"exec muster server --name n4 --bootstrap-expect 3 --join n1:8001,n2:8001,n3:8001 --token-file old-secret")
	join.Stderr = log
	must(t, site.StartChild(join))
	defer func() {
		_ = join.Process.Kill()
		_ = join.Wait()
	}()

	have("after", "offline", "late")
	poll.Until(t, "all agents to have the new CA and new keys", func() bool {
		behind := admin("muster org show acme --keys -o jsonpath='{.agentsWithOldKeys}'")
		return strings.TrimSpace(behind) == "0" && first.status(first.passwordFile()).CA.Agents == 0
	})

	for _, host := range []string{"online", "offline", "late"} {
		pinned, err := pki.ParseCert([]byte(read(host, "state/ca.pem")))
		must(t, err)
		if pki.Fingerprint(pinned.Raw) != after.Bus || read(host, "state/keys.json") == oldKeys[host] {
			t.Errorf("%s keeps the old CA or its old key", host)
		}
	}

	poll.Until(t, "the refusal of the old secret", func() bool {
		return strings.Contains(fmt.Sprint(log), "it has another join secret")
	})
	if members := first.status(first.passwordFile()).Members; len(members) != 3 {
		t.Errorf("the old secret has admitted a node: %+v", members)
	}
}
