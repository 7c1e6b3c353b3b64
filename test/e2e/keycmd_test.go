package e2e

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/fsm/seal"
)

// The keys of a data directory are exported with a passphrase, and imported into the directory of a node that has lost
// its keys. Neither needs a running server.
func TestKeyExportWithPassphrase(t *testing.T) {
	t.Parallel()
	folder := func(ring *seal.Keyring) string {
		dir := t.TempDir()
		path := cluster.ClusterKeyPath(filepath.Join(dir, "cluster"))
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700),
			os.WriteFile(filepath.Join(dir, "cluster", "node.json"), []byte(`{"node": "n1", "mode": "alone"}`), 0o600)); err !=
			nil {
			t.Fatal(err)
		}

		if ring != nil {
			if err := os.WriteFile(path, ring.Text(), 0o600); err != nil {
				t.Fatal(err)
			}
		}

		return dir
	}

	ring := &seal.Keyring{}
	ring.Add(seal.NewKey())
	id := ring.IDs()[0]
	dir := folder(ring)
	const word = "a passphrase of some length"
	pass := textFile(t, "pass", word+"\n")
	short := textFile(t, "short", "short")
	other := textFile(t, "other", "another one of some length")
	file := filepath.Join(t.TempDir(), "keys.age")
	for name, c := range map[string]struct {
		args []string
		want string
	}{
		"short":                   {[]string{"--passphrase-file", short}, "at least 12 characters"},
		"a file and clear":        {[]string{"--passphrase-file", pass, "--clear"}, "not both"},
		"file and descriptor":     {[]string{"--passphrase-file", pass, "--passphrase-fd", "9"}, "not both"},
		"no descriptor":           {[]string{"--passphrase-fd", "987"}, "987"},
		"a directory without one": {[]string{"--passphrase-file", pass, "--data", folder(nil)}, "cannot read the cluster's keys"},
	} {
		if !slices.Contains(c.args, "--data") {
			c.args = append(c.args, "--data", dir)
		}

		_, errs, code := muster(t, append([]string{"cluster", "key", "export", file}, c.args...)...)
		if code != exitUsage || !strings.Contains(errs, c.want) || strings.Contains(errs, word) {
			t.Errorf("%s: status %d, %s", name, code, errs)
		}

		if _, err := os.Stat(file); err == nil {
			t.Fatalf("%s: a refusal left a file", name)
		}
	}

	passphrase, err := os.Open(pass)
	if err != nil {
		t.Fatal(err)
	}
	defer passphrase.Close()

	cmd := exec.Command(musterProgram(t), "cluster", "key", "export", file, "--data", dir, "--passphrase-fd", "3",
		"-o", "json")
	cmd.ExtraFiles = []*os.File{passphrase}
	p := beginCommand(t, cmd)
	if code := p.wait(); code != exitDone || !strings.Contains(p.stdout.String(), id) || p.stderr.String() != "" {
		t.Fatalf("export: status %d, %s%s", code, &p.stdout, &p.stderr)
	}

	text, err := os.ReadFile(file)
	if err != nil || !seal.IsEncrypted(text) || strings.Contains(string(text), "muster-key") {
		t.Fatalf("the file is %s, %v", text, err)
	}

	into := folder(nil)
	if _, errs, code := muster(t, "cluster", "key", "import", file, "--data", into, "--passphrase-file",
		other); code != exitUsage || !strings.Contains(errs, "passphrase") {
		t.Errorf("another passphrase: status %d, %s", code, errs)
	}

	if _, err := os.Stat(cluster.ClusterKeyPath(filepath.Join(into, "cluster"))); err == nil {
		t.Error("a refusal left keys")
	}

	if out, errs, code := muster(t, "cluster", "key", "import", file, "--data", into, "--passphrase-file",
		pass, "-o", "json"); code != exitDone || !strings.Contains(out, id) {
		t.Errorf("import: status %d, %s%s", code, out, errs)
	}

	if got, err := os.ReadFile(cluster.ClusterKeyPath(filepath.Join(into, "cluster"))); err != nil ||
		!bytes.Equal(got, ring.Text()) {
		t.Errorf("the keys there: %v", err)
	}

	if _, errs, code := muster(t, "cluster", "key", "import", file, "--data", t.TempDir(), "--passphrase-file",
		pass); code != exitUsage || !strings.Contains(errs, "not the data directory") {
		t.Errorf("into no data directory: status %d, %s", code, errs)
	}
}
