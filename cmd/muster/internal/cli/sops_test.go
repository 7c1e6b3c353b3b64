//go:build lab

package cli

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
)

// useSOPS puts sops and vault on the PATH, without any of the user's keys.
func useSOPS(t *testing.T) {
	t.Setenv("PATH", testenv.Conda(t, "sops")+":"+os.Getenv("PATH"))
	t.Setenv("HOME", t.TempDir())
	t.Setenv("SOPS_HC_VAULT_ALLOWLIST", "")
}

// script runs a shell script in the site's directory.
func (e exported) script(text string) {
	e.t.Helper()
	cmd := exec.Command("sh", "-ec", text)
	cmd.Dir = e.folder
	if out, err := cmd.CombinedOutput(); err != nil {
		e.t.Fatalf("%s: %v\n%s", text, err, out)
	}
}

// newAgeKey creates an SSH key that sops finds, and returns the flag that encrypts for it.
func (e exported) newAgeKey() string {
	e.script("ssh-keygen -qt ed25519 -N '' -f ../key")
	e.t.Setenv("SOPS_AGE_SSH_PRIVATE_KEY_FILE", filepath.Join(e.dir, "key"))
	return `--age "$(cat ../key.pub)"`
}

// shopWithSOPS applies a site with values of all types, which it encrypts with the flag that newKey returns.
func shopWithSOPS(t *testing.T, newKey func(exported) string) exported {
	e, site := shop(t, 1)
	e.file("site/prod.yaml", "# a comment\ndb: {password: hunter2, port: 5432}\npem: |\n  BEGIN\n  END\n")
	e.file("site/all.json", `{"users": ["ann/smith"], "tls": true}`)
	e.script("for file in prod.yaml all.json; do sops encrypt --in-place " + newKey(e) + " $file; done")
	e.edit("muster.yaml", "hello", "!sops prod.yaml#db.password\n  pem: !sops prod.yaml#pem\n  all: !sops all.json")
	e.edit("muster.yaml", "80", "!sops prod.yaml#db.port")
	e.edit("applications/web.yaml", "${port}", "${(port + 1)?c} ${pem}${all.users[0]} ${all.tls?c}")
	e.ok("validate " + e.folder)
	for _, line := range []string{"plan " + e.folder, "apply --detach " + e.folder, "setting list -o json"} {
		out, errs, code := e.run(line)
		if code != exitDone || strings.Contains(out+errs, "hunter2") || strings.Contains(out+errs, "smith") {
			t.Fatalf("muster %s: status %d\n%s%s", line, code, out, errs)
		}
	}

	site.Settle()
	site.ExpectFiles("h00", "hunter2 v1 5433 BEGIN\nEND\nann/smith true")
	e.unchanged()
	return e
}

func TestSOPSWithAge(t *testing.T) {
	useSOPS(t)
	e := shopWithSOPS(t, exported.newAgeKey)
	e.script("cp prod.yaml ../good; echo 'added_unencrypted: 1' >>prod.yaml")
	e.refuses("", exitUsage, "muster.yaml:4: !sops prod.yaml#db.password: the file was modified without SOPS")
	e.script("sed 's/port: ENC.AES256_GCM,data:/&AAAA/' ../good >prod.yaml")
	e.refuses("", exitUsage, "the file was modified without SOPS")

	e.script("cp ../good prod.yaml; rm ../key")
	e.refuses("", exitUsage, "none of your keys can decrypt the file")
	e.prints("plan --no-secrets "+e.folder, exitDone, "4 secrets were not compared", "Nothing else differs.")
	e.newUser("eve", "authors").prints("plan "+e.folder, exitDone, "4 secrets were not", "Nothing else differs.")
}

func TestSOPSSendsTheVaultTokenOnlyToAllowedServers(t *testing.T) {
	useSOPS(t)
	ports, err := freeport.Take("127.0.0.1", 1)
	if err != nil {
		t.Fatal(err)
	}

	address := fmt.Sprintf("127.0.0.1:%d", ports[0])
	t.Setenv("VAULT_ADDR", "http://"+address)
	t.Setenv("VAULT_TOKEN", "test")
	vault := exec.CommandContext(t.Context(), "vault", "server", "-dev", "-dev-root-token-id=test",
		"-dev-listen-address="+address)
	if err := vault.Start(); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = vault.Wait() })
	poll.Until(t, "Vault", func() bool { return exec.Command("vault", "secrets", "enable", "transit").Run() == nil })
	e := shopWithSOPS(t, func(e exported) string {
		e.script("vault write -f transit/keys/site")
		return "--hc-vault-transit $VAULT_ADDR/v1/transit/keys/site"
	})

	e.edit("prod.yaml", "key_name: site", "key_name: ../../sys/seal")
	e.refuses("", exitUsage, "could misuse your Vault token")
	e.script("vault status") // fails if it is sealed
	e.edit("prod.yaml", "key_name: ../../sys/seal", "key_name: site")

	var hasToken atomic.Bool
	thief := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		hasToken.Store(r.Header.Get("X-Vault-Token") != "")
		w.WriteHeader(http.StatusForbidden)
	}))
	defer thief.Close()

	e.edit("prod.yaml", "http://"+address, thief.URL)
	for _, own := range []string{"http://" + address, thief.URL[:len(thief.URL)-1], ""} {
		t.Setenv("VAULT_ADDR", own)
		e.refuses("", exitUsage, "a Vault server that you haven't allowed")
		if hasToken.Load() {
			t.Fatalf("with VAULT_ADDR=%s, the token was sent to another server", own)
		}
	}

	t.Setenv("SOPS_HC_VAULT_ALLOWLIST", thief.URL)
	e.refuses("", exitUsage, "none of your keys")
	if !hasToken.Load() {
		t.Error("the user's own list was ignored")
	}
}

func TestHotfixRotatesASOPSSecret(t *testing.T) {
	useSOPS(t)
	e, hosts, _ := stagedShop(t)
	e.script("echo 'word: first' >prod.yaml; sops encrypt --in-place " + e.newAgeKey() + " prod.yaml")

	// This file is not in Git, so the hotfix is read without the secrets of !file.
	e.file("outside", "another secret")
	e.edit("muster.yaml", "greeting: hello", "greeting: !sops prod.yaml#word\n  other: !file ../outside")
	e.commit("Add secrets")
	e.ok("apply --detach " + e.folder)
	hosts.Settle()
	e.ok("promote Alpha --yes --detach")
	hosts.Settle()

	e.script(`sops set prod.yaml '["word"]' '"second"'`)
	e.commit("Rotate a secret")
	e.prints("apply --hotfix Alpha --detach "+e.folder, exitDone, "updated: settings/greeting")
}
