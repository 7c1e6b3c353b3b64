//go:build lab

package e2e

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/dispatch/bus/rabbittest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/lab/mailserver"
	"github.com/muster-hq/muster/test/pages"
	"github.com/muster-hq/muster/test/site"
)

// rabbitConfig is tested by TestPrintedRabbitMQConfigurationStarts.
const rabbitConfig = "/etc/rabbitmq/rabbitmq.conf"

// printedRig is a machine that somebody sets up as the documentation says.
type printedRig struct {
	t     *testing.T
	guest *guest.Guest
}

// TestHAProxyConfigurationStartsOnDebian sets up a Debian machine with a node, HAProxy with the unchanged file that the
// documentation links to, and an agent that enrolls through HAProxy.
func TestHAProxyConfigurationStartsOnDebian(t *testing.T) {
	t.Parallel()
	guest.Require(t)
	bin := testenv.Programs(t)
	debs := guest.NewRepo(t)
	debs.Fetch(t, "haproxy", "curl")
	r := &printedRig{t: t, guest: guest.Boot(t, guest.Options{Hostname: "n1"})}
	t.Cleanup(r.logs)
	debs.Use(t, r.guest)
	if err := site.Pack(t.Context(), repository, "1.0.0", r.guest.Root+"/root/dist",
		bin+"/muster", bin+"/muster-agent"); err != nil {
		t.Fatal(err)
	}

	r.sh(`printf '127.0.0.1 localhost n1 n1.example.com n2.example.com n3.example.com\n' > /etc/hosts
ip addr add 10.0.0.1/32 dev lo
printf '#!/bin/sh\nexit 101\n' > /usr/sbin/policy-rc.d; chmod 755 /usr/sbin/policy-rc.d
apt-get -q update && apt-get install -y -q -o Dpkg::Options::=--force-unsafe-io --no-install-recommends haproxy curl
rm /usr/sbin/policy-rc.d`)
	r.startNode()
	r.startHAProxy()
	r.startAgent()
}

// sh runs a script in the guest, which must succeed, and returns its output.
func (r *printedRig) sh(script string) string {
	r.t.Helper()
	cmd := r.guest.Command("bash", "-e", "-o", "pipefail", "-c", "cd /root\n"+script)
	cmd.Env = append(cmd.Env, "MUSTER_USER=admin", "MUSTER_PASSWORD_FILE=/var/lib/muster/admin-password",
		"DEBIAN_FRONTEND=noninteractive")
	out, err := cmd.CombinedOutput()
	if err != nil {
		r.t.Fatalf("%v\n%s\nprints\n%s", err, script, out)
	}

	return string(out)
}

func (r *printedRig) write(name, text string) {
	r.t.Helper()
	if err := os.MkdirAll(filepath.Join(r.guest.Root, filepath.Dir(name)), 0o755); err != nil {
		r.t.Fatal(err)
	}

	file := filepath.Join(r.t.TempDir(), "file")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		r.t.Fatal(err)
	}

	r.guest.Put(r.t, file, name, 0o644)
}

// wait waits until a command succeeds in the guest.
func (r *printedRig) wait(what, command string) {
	r.t.Helper()
	err := poll.Wait(r.t.Context(), what, limit, func(context.Context) (bool, error) {
		cmd := r.guest.Command("bash", "-c", command)
		cmd.Env = append(cmd.Env, "MUSTER_USER=admin", "MUSTER_PASSWORD_FILE=/var/lib/muster/admin-password")
		return cmd.Run() == nil, nil
	})
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *printedRig) logs() {
	if r.t.Failed() {
		out, _ := r.guest.Run("journalctl", "--no-pager", "-o", "cat", "-n", "80", "-u", "muster*", "-u", "haproxy")
		r.t.Logf("== the services\n%s", out)
	}
}

func (r *printedRig) startNode() {
	r.sh(`apt-get install -y ./dist/muster_*.deb
echo 'advertise: n1.example.com' >> /etc/muster/server.yaml
systemctl enable --now muster`)
	r.wait("the node", "muster org create acme")
	if user := strings.TrimSpace(r.sh("stat -c %U /var/lib/muster/admin-password")); user != "muster" {
		r.t.Errorf("the node runs as %q", user)
	}
}

func (r *printedRig) startHAProxy() {
	config, err := os.ReadFile(filepath.Join(repository, "deploy/haproxy/haproxy.cfg"))
	if err != nil {
		r.t.Fatal(err)
	}

	r.write("/etc/haproxy/haproxy.cfg", string(config))
	r.sh("haproxy -c -f /etc/haproxy/haproxy.cfg")
	r.sh("echo BUS_BIND=:5673 >> /etc/default/haproxy; systemctl restart haproxy") // the node has the usual port
	r.wait("HAProxy", "muster org edit acme --description 'all of it' --server http://localhost")

	const plain, mark = "bind :80 ", "# with TLS: "
	_, rest, _ := strings.Cut(string(config), plain)
	line, _, found := strings.Cut(plain+rest, "\n")
	_, tls, hasTLS := strings.Cut(line, mark)
	if !found || !hasTLS {
		r.t.Fatalf("no line of haproxy.cfg has %q and %q", plain, mark)
	}

	r.sh("openssl req -x509 -newkey rsa:2048 -nodes -days 1 -subj /CN=n1.example.com -out c.pem -keyout k.pem 2>&1; " +
		"cat c.pem k.pem > /etc/haproxy/muster.pem")
	r.write("/root/tls.cfg", strings.Replace(string(config), line, tls, 1))
	r.sh("haproxy -c -f tls.cfg")
}

func (r *printedRig) startAgent() {
	r.sh(`muster env create Prod --org acme
muster token create --org acme --env Prod --server http://n2.example.com | sh`)
	r.wait("the agent", "muster host show n1 --org acme --env Prod -o jsonpath={.state} | grep READY")
}

// TestPrintedRabbitMQConfigurationStarts starts RabbitMQ with the configuration and the commands of its page, and lets
// a node and an agent use it as printed there: the agent connects to the TLS listener. Only names, addresses and paths
// are replaced.
func TestPrintedRabbitMQConfigurationStarts(t *testing.T) {
	t.Parallel()
	guest.Require(t)
	rabbittest.Need(t)
	n := guest.NewNetwork(t)
	dir := t.TempDir()
	mailserver.WriteCertificate(t, dir, n.Address)
	inNetwork := []string{"ip", "netns", "exec", n.Name}
	replace := strings.NewReplacer("/etc/rabbitmq/ca.crt", dir+"/cert.pem", "/etc/rabbitmq/rabbit.crt",
		dir+"/cert.pem", "/etc/rabbitmq/rabbit.key", dir+"/key.pem",
		"rabbit.example.com", n.Address, "/etc/muster/bus-password", rabbittest.PasswordFile(t))
	var settings map[string]string
	var users []string
	config := ""
	for _, b := range pages.Written(t, repository) {
		text := replace.Replace(b.Text)
		switch {
		case b.Page != "docs/integrations/rabbitmq.md":
		case b.Kind == "yaml":
			if err := yaml.Unmarshal([]byte(text), &settings); err != nil {
				t.Fatalf("%s: %v", b, err)
			}
		case b.File == rabbitConfig:
			config += text
		case strings.HasPrefix(text, "rabbitmqctl "):
			users = append(users, text)
		}
	}

	r := startSite(t, site.Config{
		Nodes:           1,
		Host:            n.Address,
		Prefix:          inNetwork,
		Bus:             settings["bus"],
		BusPasswordFile: settings["bus-password-file"],
		Dial:            func(_ context.Context, _, address string) (net.Conn, error) { return n.Dial(address) },
	})

	config = strings.ReplaceAll(config, "muster-admin:8003", r.site.Nodes[0].Admin)
	b := rabbittest.StartAt(t, rabbittest.Options{Host: n.Address, Port: 5672, Prefix: inNetwork, Config: config})
	for _, script := range users {
		b.Shell(t, script)
	}

	agentBus := settings["public-bus-url"]
	if len(users) == 0 || !strings.HasPrefix(agentBus, "amqps://") {
		t.Fatalf("the page lacks the broker's users, or an address with TLS for agents: %q, %q", users, agentBus)
	}

	_, err := r.site.StartAgent(site.AgentConfig{
		Host:      "web1",
		TokenFile: r.enrollToken(1),
		Root:      filepath.Join(r.dir, "root"),
		Buses:     []string{agentBus},
		Prefix:    append(inNetwork, "env", "SSL_CERT_FILE="+filepath.Join(dir, "cert.pem")),
	})
	if err != nil {
		t.Fatal(err)
	}

	r.waitState("web1", model.HostReady)
}
