package convergence

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/testenv"
)

// In backupSite, the client also reads a list of which it is the first member.
const backupSite = `site: backups
environments: {Prod: {}}
settings:
  targets: !hosts role:client
  clients: !hosts {select: "role:client", publicKey: "client:backup_key"}
applications:
  client:
    parameters: [{key: backup_key, generate: ssh}]
    files:
      - {path: /run/key, mode: "600", content: "${backup_key}"}
      - {path: /run/first, content: "${targets[0].name}"}
  server:
    files: [{path: "/run/scrape-${item.name}", each: "${targets}", content: "${item.address}"}]
    sshkeys: [{user: backups, keys: "${clients?map(host -> host.publicKey)}"}]
roles:
  client: {hosts: tier=client, applications: [client]}
  server: {hosts: tier=server, applications: [server]}
`

func TestOnlyClientGainsAndLosesItsAccessWithoutAnEdit(t *testing.T) {
	t.Parallel()
	bin := testenv.Programs(t)
	p := &pipeline{organization: &organization{workstation: newWorkstation(t, bin, startCluster(t, bin, 1)), name: "backups"}}
	_, err := p.api.CreateOrganization(t.Context(), model.Organization{Name: p.name})
	p.must(err)
	p.mustRun("env", "create", prod)
	p.enroll("Prod/vault", map[string]string{"tier": "server"})
	p.settle()

	server := p.machines[0]
	account := fmt.Appendf(nil, "backups:x:%d:%d::/backups:/bin/sh\n", os.Getuid(), os.Getgid())
	p.must(os.MkdirAll(server.path("etc"), 0o755))
	p.must(os.MkdirAll(server.path("backups"), 0o700))
	p.must(os.WriteFile(server.path("etc/passwd"), account, 0o600))
	p.must(os.WriteFile(filepath.Join(p.checkout, "muster.yaml"), []byte(backupSite), 0o600))
	p.mustRun("apply", "--yes")

	const authorizedKeys = "backups/.ssh/authorized_keys"
	read := func(m *machine, name string) string {
		content, _ := os.ReadFile(m.path(name)) // a missing file counts as empty
		return string(content)
	}

	p.enroll("Prod/web1", map[string]string{"tier": "client"})
	p.waitFor("the server to know the client", func(context.Context) (bool, error) {
		return read(server, authorizedKeys) != "" && read(server, "run/scrape-web1") != "", nil
	})

	signer, err := ssh.ParsePrivateKey([]byte(read(p.machines[1], "run/key")))
	p.must(err)
	if got, want := read(server, authorizedKeys), string(ssh.MarshalAuthorizedKey(signer.PublicKey())); got != want {
		t.Fatalf("the server authorizes %q, want %q", got, want)
	}

	if history, status := p.muster("host", "timeline", "web1"); status != 0 || strings.Contains(history, "failed") {
		t.Errorf("the changes of the client are:\n%s", history)
	}

	p.mustRun("host", "retire", "web1", "--yes")
	if left := read(server, authorizedKeys) + read(server, "run/scrape-web1"); left != "" {
		t.Errorf("after the retirement, the server still has %q", left)
	}

	p.mustRun("plan", "--detailed-exitcode")

	// No way out of the list succeeds while the server can't learn of it.
	commands := map[string]string{
		"web2": "host label web2 tier- --yes",
		"web3": "host retire web3 --skip-cleanup --yes",
		"web4": "machine forget web4",
		"web5": "machine destroy web5 --yes",
	}
	for name := range commands {
		p.enroll("Prod/"+name, map[string]string{"tier": "client"})
	}

	p.waitFor("the server to know all clients", func(context.Context) (bool, error) {
		return strings.Count(read(server, authorizedKeys), "\n") == len(commands), nil
	})

	p.mustRun("host", "pause", "vault")
	repeated := commands["web2"]
	for _, command := range append(slices.Collect(maps.Values(commands)), repeated) {
		output, status := p.muster(strings.Fields(command)...)
		if status == 0 || !strings.Contains(output, "lacks the host list") {
			t.Errorf("the server still accepts the key, but %q exited with status %d:\n%s", command, status, output)
		}
	}
}
