package sandbox

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/muster-hq/muster/deploy/image"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/site"
)

// Image builds the container image muster:VERSION from the programs of testenv.Programs, including a package of the
// agent, and returns the path of the image archive. repository is the path of the repository's root.
func Image(t testing.TB, repository, version string) string {
	t.Helper()
	bin := testenv.Programs(t)
	dir := t.TempDir()
	if err := site.Pack(t.Context(), repository, version, dir, filepath.Join(bin, "muster-agent")); err != nil {
		t.Fatal(err)
	}

	archive, err := os.Create(filepath.Join(dir, "image.tar"))
	if err != nil {
		t.Fatal(err)
	}

	err = image.Write(archive, image.Config{
		Version: version,
		Arch:    runtime.GOARCH,
		Muster:  filepath.Join(bin, "muster"),
		Agent:   filepath.Join(dir, "agent"),
		Created: time.Unix(0, 0),
	})

	if err = errors.Join(err, archive.Close()); err != nil {
		t.Fatal(err)
	}

	return archive.Name()
}
