package cli

import (
	"archive/tar"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"github.com/muster-hq/muster/api/archive"
)

// namesIn returns the files of an archive, without the encrypted secrets.
func namesIn(t *testing.T, path string) (names []string) {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}

	defer f.Close() //nolint:errcheck // read only

	r, err := archive.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}

	defer r.Close()
	for {
		file, err := r.Next()
		if errors.Is(err, io.EOF) {
			return names
		}

		if err != nil {
			t.Fatal(err)
		}

		if file.Name != archive.SecretsFile {
			names = append(names, file.Name)
		}
	}
}

// unpack is like tar --zstd -xf.
func unpack(t *testing.T, archive io.Reader, dir string) {
	t.Helper()
	unpacked, err := zstd.NewReader(archive)
	if err != nil {
		t.Fatal(err)
	}

	defer unpacked.Close()
	for in := tar.NewReader(unpacked); ; {
		head, err := in.Next()
		if errors.Is(err, io.EOF) {
			return
		}

		if err != nil {
			t.Fatal(err)
		}

		path := filepath.Join(dir, filepath.FromSlash(head.Name))
		if head.FileInfo().IsDir() {
			err = os.MkdirAll(path, 0o700)
		} else if content, readErr := io.ReadAll(in); readErr == nil {
			err = errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, content, 0o600))
		} else {
			err = readErr
		}

		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestOrganizationFileIsAFolder unpacks a file, compares it with the server, and creates an organization from the
// directory.
func TestOrganizationFileIsAFolder(t *testing.T) {
	t.Parallel()
	const pass = "a passphrase of some length"
	sh := newShell(t).fill()
	file := filepath.Join(sh.dir, "acme.muster")
	dir := filepath.Join(sh.dir, "acme")
	sh.ok("app edit web --locked")
	sh.ok("org export acme --file " + file + " --passphrase-file " + sh.file("pass", pass))
	names := namesIn(t, file)
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}

	defer f.Close() //nolint:errcheck // read only

	unpack(t, f, dir)
	if got := sh.ok("comodit import " + dir); got != "" {
		t.Errorf("importing it to where it is from does %s", got)
	}

	id, err := age.NewScryptIdentity(pass)
	if err != nil {
		t.Fatal(err)
	}

	sealed, err := os.Open(filepath.Join(dir, archive.SecretsFile))
	if err != nil {
		t.Fatal(err)
	}

	defer sealed.Close() //nolint:errcheck // read only

	secrets, err := age.Decrypt(sealed, id)
	if err != nil {
		t.Fatal(err)
	}

	unpack(t, secrets, dir)
	out := sh.ok("org import " + dir + " --name copy -o json")
	if !strings.Contains(out, `"leftOutCount": 0`) || !strings.Contains(out, `"host": 2`) {
		t.Errorf("import of the directory: %s", out)
	}

	copied := filepath.Join(sh.dir, "copy.muster")
	sh.ok("org export copy --file " + copied)
	if again := namesIn(t, copied); !slices.Equal(names, again) {
		t.Errorf("files\n%q\nbecame\n%q", names, again)
	}

	if got := sh.ok("setting show word --env Dev --org copy -o json --show-secrets"); !strings.Contains(got, "planted-secret") {
		t.Errorf("a secret of the directory: %s", got)
	}
}
