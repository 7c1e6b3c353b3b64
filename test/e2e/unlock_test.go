package e2e

import (
	"bytes"
	"errors"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/internal/atomicfile"
	"github.com/muster-hq/muster/internal/poll"
)

const unlockSecret = "a-secret-from-the-key-service"

// expectNotIn fails the test if a file below dir contains one of the strings.
func expectNotIn(t *testing.T, dir string, secrets ...string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}

		content, err := os.ReadFile(path)
		for _, secret := range secrets {
			if bytes.Contains(content, []byte(secret)) {
				t.Errorf("%s contains %q", path, secret)
			}
		}

		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// expectRefused runs a command that must fail with a message.
func expectRefused(t *testing.T, message string, args ...string) {
	t.Helper()
	if _, errs, code := muster(t, args...); code == exitDone || !strings.Contains(errs, message) {
		t.Fatalf("muster %s: status %d: %s, want %q", strings.Join(args, " "), code, errs, message)
	}
}

// expectLocked waits until a node has logged why it is locked, and checks that it is alive but not ready.
func (n *node) expectLocked(reason string) {
	n.t.Helper()
	poll.Until(n.t, "the node to log "+reason, func() bool { return strings.Contains(n.stderr.String(), reason) })
	for path, want := range map[string]int{"/livez": http.StatusOK, "/readyz": http.StatusServiceUnavailable} {
		response, err := http.Get("http://" + n.http + path)
		if err != nil {
			n.t.Fatal(err)
		}

		response.Body.Close()
		if response.StatusCode != want {
			n.t.Errorf("%s returns %d, want %d", path, response.StatusCode, want)
		}
	}
}

// An existing node gets an unlock command, a second node joins with one, and all keys are rotated. Afterward, neither
// data directory is of any use without the secret.
func TestCopyOfALockedDataDirectoryYieldsNothing(t *testing.T) {
	t.Parallel()
	secretFile := textFile(t, "secret", unlockSecret+"\n")
	command := "set -x; secret=$(cat " + secretFile + ") && echo $secret"
	unlock := []string{"--unlock-command", command}

	first := startNode(t, "n1")
	password := strings.TrimSpace(mustRead(t, first.passwordFile()))
	pw := textFile(t, "password", password)
	first.do(pw, "org", "create", "acme")
	c, err := first.client(pw)
	if err == nil {
		setting := map[string]any{"key": "token", "value": "hunter2", "schema": map[string]any{"secret": true}}
		org := map[string]string{"org": "acme"}
		err = c.Call(t.Context(), client.Op{Name: "settings.create", Level: "organization", Params: org, Body: setting}, nil)
	}

	if err != nil {
		t.Fatal(err)
	}

	first.stop()

	first.args = append(first.args, unlock...)
	expectRefused(t, "store the password elsewhere", first.args...)
	if err := os.Remove(first.passwordFile()); err != nil {
		t.Fatal(err)
	}

	first.start().waitLogin(pw)
	second := newNode(t, "n2", append(unlock, "--join", first.cluster, "--token-file", first.joinToken(pw))...).start()
	second.waitLogin(pw)
	first.do(pw, "cluster", "key", "rotate", "--ca")

	exported := filepath.Join(t.TempDir(), "keys")
	export := []string{"cluster", "key", "export", exported, "--clear", "--data", first.data}
	expectRefused(t, "are encrypted", export...)
	if _, errs, code := muster(t, append(export, unlock...)...); code != exitDone {
		t.Fatalf("export: %s", errs)
	}

	secrets := []string{"PRIVATE KEY", "hunter2", unlockSecret, password}
	for line := range strings.Lines(mustRead(t, exported)) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
			secrets = append(secrets, line)
		}
	}

	for _, n := range []*node{second, first} {
		n.stop()
		expectNotIn(t, n.data, secrets...)
		if strings.Contains(n.stderr.String(), unlockSecret) {
			t.Errorf("%s has logged the secret", n.name)
		}

		// Without these keys, nobody can complete a handshake with a member, or decrypt its gossip.
		keys := cluster.KeyDir(filepath.Join(n.data, "cluster"), nil)
		for _, name := range []string{"node.pem", "ca-key.pem", "gossip-key", "cluster-keys"} {
			if _, err := keys.Read(name); !errors.Is(err, pki.ErrLocked) {
				t.Errorf("%s of %s: %v", name, n.name, err)
			}
		}
	}

	expectRefused(t, "are encrypted", first.args[:len(first.args)-len(unlock)]...)
	useLockedDirectoryOffline(t, first, exported, unlock)

	first.start().waitLogin(pw)
	if out := first.do(pw, "setting", "list", "--org", "acme", "--show-secrets"); !strings.Contains(out, "hunter2") {
		t.Errorf("the recovered node has the settings %s", out)
	}
}

// useLockedDirectoryOffline imports the cluster keys into a stopped node that has lost them, and recovers the node.
func useLockedDirectoryOffline(t *testing.T, n *node, exported string, unlock []string) {
	t.Helper()
	if _, errs, code := muster(t, "cluster", "debug", "state", n.data); code != exitDone {
		t.Errorf("debug state needs no secret, but failed: %s", errs)
	}

	if err := os.Remove(cluster.ClusterKeyPath(filepath.Join(n.data, "cluster"))); err != nil {
		t.Fatal(err)
	}

	for _, args := range [][]string{
		{"cluster", "key", "import", exported, "--data", n.data},
		{"cluster", "recover", "--yes", "--data", n.data},
	} {
		expectRefused(t, "are encrypted", args...)
		expectRefused(t, "does not decrypt", append(args, "--unlock-command", "echo the-secret-of-another-node")...)
		if _, errs, code := muster(t, append(args, unlock...)...); code != exitDone {
			t.Fatalf("%s: %s", args, errs)
		}
	}

	if _, err := cluster.ReadKeyFile(filepath.Join(n.data, "cluster"), nil); !errors.Is(err, pki.ErrLocked) {
		t.Errorf("the imported keys are not encrypted: %v", err)
	}
}

func TestNodeStaysUnreadyUntilItsUnlockCommandPrintsTheSecret(t *testing.T) {
	t.Parallel()
	secretFile := filepath.Join(t.TempDir(), "secret")
	provide := func(secret string) {
		if err := atomicfile.Write(secretFile, []byte(secret)); err != nil {
			t.Fatal(err)
		}
	}

	pw := textFile(t, "password", "a-long-enough-password")
	n := newNode(t, "n1", "--admin-password-file", pw, "--unlock-command", "cat "+secretFile).start()
	n.expectLocked("exit status 1")
	provide(unlockSecret)
	n.waitLogin(pw)
	n.stop()

	provide("the-secret-of-another-node")
	n.start().expectLocked("does not decrypt")
	provide(unlockSecret)
	n.waitLogin(pw)
	n.stop()

	// A command whose output varies must never encrypt the keys.
	n.args = append(n.args, "--previous-unlock-command", "cat "+secretFile, "--unlock-command", "echo the-process-id-is-$$")
	n.start().expectLocked("differs each time")
	if code := n.stop(); code != exitDone {
		t.Errorf("a locked node stops with status %d", code)
	}

	n.args = append(n.args, "--unlock-command", "")
	n.start().waitLogin(pw)
	if _, err := pki.Load(cluster.KeyDir(filepath.Join(n.data, "cluster"), nil)); err != nil {
		t.Errorf("encryption was not turned off: %v", err)
	}
}

func TestUnlockCommandRefusesOtherSecretsInTheDataDirectory(t *testing.T) {
	t.Parallel()
	n := newNode(t, "n1", "--unlock-command", "echo "+unlockSecret)
	expectRefused(t, "needs --admin-password-file", n.args...)

	inside := textFile(t, "password", "a-long-enough-password")
	expectRefused(t, "move it out of the data directory",
		append(n.args, "--data", filepath.Dir(inside), "--admin-password-file", inside)...)
}
