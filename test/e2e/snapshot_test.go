package e2e

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
)

// The state of one cluster is saved, inspected offline, and restored into another.
func TestSnapshotCommands(t *testing.T) {
	t.Parallel()
	old := startNode(t, "n1")
	pw := old.passwordFile()
	old.do(pw, "org", "create", "acme")
	file := filepath.Join(t.TempDir(), "muster.snapshot")
	var saved, seen struct {
		SHA256 string
		Bytes  uint64
		Epoch  uint64
		Keys   []string
		Tables map[string]struct{ Rows int }
	}

	if err := json.Unmarshal([]byte(old.do(pw, "backup", "save", file, "-o", "json")), &saved); err != nil {
		t.Fatal(err)
	}

	st, err := os.Stat(file)
	if err != nil || st.Mode().Perm() != 0o600 || uint64(st.Size()) != saved.Bytes || len(saved.SHA256) != 64 {
		t.Errorf("%v, mode %v, saved %+v", err, st.Mode(), saved)
	}

	if rest, err := filepath.Glob(filepath.Join(filepath.Dir(file), ".*")); err != nil || len(rest) > 0 {
		t.Errorf("besides the file there are %v, %v", rest, err)
	}

	// The first address does not answer: nothing listens on the discard port.
	again := file + ".again"
	out, errs, code := muster(t, "backup", "save", again, "--server", "127.0.0.1:9,"+old.http, "--user",
		adminName, "--password-file", pw)
	if code != exitDone || !strings.Contains(out, again) {
		t.Errorf("save from the second of two nodes: status %d, %s%s", code, out, errs)
	}

	out, errs, code = muster(t, "backup", "verify", file, "--tables", "-o", "json")
	if code != exitDone || json.Unmarshal([]byte(out), &seen) != nil || seen.SHA256 != saved.SHA256 ||
		seen.Tables["organization"].Rows != 1 || seen.Epoch == 0 {
		t.Errorf("inspect: status %d, %s%s", code, out, errs)
	}

	if out, _, code := muster(t, "backup", "verify", file); code != exitDone ||
		!strings.Contains(out, saved.SHA256) {
		t.Errorf("verify: status %d, %s", code, out)
	}

	if out, _, code := muster(t, "backup", "verify", file, "--tables"); code != exitDone ||
		!strings.Contains(out, "TABLE") {
		t.Errorf("inspect: status %d, %s", code, out)
	}

	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	b[len(b)/2] ^= 4
	bad := textFile(t, "bad.snapshot", string(b))
	if _, errs, code := muster(t, "backup", "verify", bad); code != exitFailed ||
		!strings.Contains(errs, "the backup is damaged ") {
		t.Errorf("verify of a damaged one: status %d, %s", code, errs)
	}

	if _, errs, code := muster(t, "backup", "verify", t.TempDir()); code != exitUsage ||
		!strings.Contains(errs, "raft/snapshots") {
		t.Errorf("verify of a directory: status %d, %s", code, errs)
	}

	fresh := startNode(t, "m1")
	first := fresh.passwordFile()
	fresh.do(first, "org", "create", "rival")
	if _, errs, code := muster(t, fresh.as(first, "backup", "restore", file)...); code != exitUsage ||
		!strings.Contains(errs, "nothing was changed") {
		t.Errorf("without confirmation: status %d, %s", code, errs)
	}

	if out := fresh.do(first, "backup", "restore", file, "--dry-run", "--yes"); !strings.Contains(out, "would replace") {
		t.Errorf("a dry run printed %q", out)
	}

	if _, errs, code := muster(t, fresh.as(first, "backup", "restore", bad, "--yes")...); code !=
		exitFailed || !strings.Contains(errs, "damaged") {
		t.Errorf("a damaged one: status %d, %s", code, errs)
	}

	cl, err := fresh.client(first)
	if err != nil {
		t.Fatal(err)
	}

	for cluster, want := range map[string]model.Code{
		"":                          model.Invalid,
		"0123":                      model.Conflict,
		fresh.status(first).Cluster: model.Invalid,
	} {
		op := client.Op{Name: "cluster.snapshot.restore", Query: map[string][]string{"cluster": {cluster}}}
		if err := cl.Stream(t.Context(), op, strings.NewReader("no snapshot"), 11,
			&bytes.Buffer{}); model.CodeOf(err) != want {
			t.Errorf("for the cluster %q: %v", cluster, err)
		}
	}

	before := fresh.status(first)
	if _, errs, code := muster(t, fresh.as(first, "backup", "restore", file, "--yes")...); code !=
		exitConflict || len(saved.Keys) != 1 || !strings.Contains(errs, saved.Keys[0]) {
		t.Errorf("without the other cluster's key: status %d, %s", code, errs)
	}

	keyFile := exportedKeys(t, old.data)
	wrong := exportedKeys(t, fresh.data)
	if _, errs, code := muster(t, fresh.as(first, "backup", "restore", file, "--yes", "--key-file", wrong)...); code != exitConflict || !strings.Contains(errs, saved.Keys[0]) {
		t.Errorf("with another key: status %d, %s", code, errs)
	}

	for _, f := range []string{wrong, textFile(t, "no.keys", "muster-key-1.0.0")} {
		if _, errs, code := muster(t, "backup", "verify", file, "--key-file", f); code == exitDone ||
			errs == "" {
			t.Errorf("verify with %s: status %d, %s", f, code, errs)
		}
	}

	if out, errs, code := muster(t, "backup", "verify", file, "--key-file", keyFile, "-o", "json"); code != exitDone ||
		!strings.Contains(out, keyFile) {
		t.Errorf("verify with the key: status %d, %s%s", code, out, errs)
	}

	locked := filepath.Join(t.TempDir(), "locked")
	pass := textFile(t, "pass", "a passphrase of some length")
	if out, errs, code := muster(t, "cluster", "key", "export", locked, "--data", old.data,
		"--passphrase-file", pass); code != exitDone {
		t.Fatalf("export of the keys: status %d, %s%s", code, out, errs)
	}

	if out, errs, code := muster(t, "backup", "verify", file, "--key-file", locked, "--passphrase-file", pass); code != exitDone {
		t.Errorf("verify with the encrypted keys: status %d, %s%s", code, out, errs)
	}

	fresh.do(first, "backup", "restore", file, "--yes", "--key-file", locked, "--passphrase-file", pass)
	after := fresh.status(pw) // the users and the id come from the snapshot
	if after.Epoch <= before.Epoch || after.Cluster == before.Cluster ||
		len(after.Members) != 1 || after.Members[0].Name != "m1" {
		t.Errorf("before %+v, after %+v", before, after)
	}

	if out := fresh.do(pw, "org", "list", "-o", "name"); strings.TrimSpace(out) != "acme" {
		t.Errorf("it has the organizations %q", out)
	}

	if _, _, code := muster(t, fresh.as(first, "org", "list")...); code != exitNotAllowed {
		t.Errorf("the old password: status %d", code)
	}

	fresh.do(pw, "user", "create", "eve", "--new-password-file", textFile(t, "eve", "eve-password-1"))
	_, errs, code = muster(t, "backup", "save", file+"2", "--server", fresh.api(), "--user", "eve",
		"--password-file", textFile(t, "eve", "eve-password-1"))
	if code != exitNotAllowed || !strings.Contains(errs, "administrator") {
		t.Errorf("a user who is not an administrator: status %d, %s", code, errs)
	}

	if _, err := os.Stat(file + "2"); err == nil {
		t.Error("a refused command created a file")
	}
}

// exportedKeys exports the keys of a running node without encryption, and returns the path of the file.
func exportedKeys(t *testing.T, data string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "keys")
	if _, errs, code := muster(t, "cluster", "key", "export", path, "--data", data); code != exitUsage ||
		!strings.Contains(errs, "--passphrase-file") {
		t.Errorf("without a passphrase: status %d, %s", code, errs)
	}

	if out, errs, code := muster(t, "cluster", "key", "export", path, "--data", data, "--clear"); code != exitDone ||
		!strings.Contains(errs, "not encrypted") {
		t.Fatalf("export of the keys: status %d, %s%s", code, out, errs)
	}

	if st, err := os.Stat(path); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("the file of keys: %v, %v", st, err)
	}

	if _, errs, code := muster(t, "cluster", "key", "export", path, "--data", data, "--clear"); code != exitUsage ||
		!strings.Contains(errs, "exists already") {
		t.Errorf("over a file that is there: status %d, %s", code, errs)
	}

	return path
}

// The keys of the cluster and of an organization are rotated.
func TestKeyCommands(t *testing.T) {
	t.Parallel()
	n := startNode(t, "n1")
	pw := n.passwordFile()
	n.do(pw, "org", "create", "acme")
	old := n.status(pw).Key.ID
	n.do(pw, "cluster", "key", "rotate")
	if now := n.status(pw).Key; now.ID == old || now.Rotating || now.Keys == 0 {
		t.Errorf("after the rotation of %s the key is %+v", old, now)
	}

	before := n.do(pw, "org", "show", "acme", "--keys", "-o", "name")
	if after := n.do(pw, "org", "rotate-keys", "acme", "-o", "name"); after == before {
		t.Errorf("the key of the organization is still %s", after)
	}

	if out := n.do(pw, "org", "show", "acme"); !strings.Contains(out, "acme") {
		t.Error(out)
	}
}
