package resourcetype_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/muster-hq/muster/internal/resourcetype"
)

func TestSymbolicModesAgreeWithChmod(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	subdir := filepath.Join(dir, "dir")
	if err := errors.Join(os.WriteFile(file, nil, 0o600), os.Mkdir(subdir, 0o700)); err != nil {
		t.Fatal(err)
	}

	for _, mode := range []string{"go-w", "u=rwX,go=", "a+X", "ug-s", "o+t", "u+x,g=r-r+w", "a=r", "00640"} {
		for _, name := range []string{file, subdir} {
			for _, perm := range []uint32{0o666, 0o6775} {
				var st syscall.Stat_t
				err := errors.Join(syscall.Chmod(name, perm), exec.Command("chmod", mode, name).Run(), syscall.Stat(name, &st))
				got, modeErr := resourcetype.ChangeMode(mode, perm, name == subdir)
				if err := errors.Join(err, modeErr); err != nil || got != st.Mode&0o7777 {
					t.Errorf("%s turns %o of a %s into %o, want %o: %v", mode, perm, filepath.Base(name), got, st.Mode&0o7777, err)
				}
			}
		}
	}
}

func TestInvalidPermissionsAreRefused(t *testing.T) {
	t.Parallel()
	for want, text := range map[string]string{
		`{"path":"/a"}`:                 "nothing to change",
		`{"path":"/a","mode":"999"}`:    "not valid",
		`{"path":"/a","mode":"go"}`:     "not valid",
		`{"path":"/a","mode":"g=u"}`:    "not valid",
		`{"path":"/a/**","mode":"600"}`: "recursive",
		`{"path":"/a[","mode":"600"}`:   "valid pattern",
	} {
		err := resourcetype.Decode("/a", []byte(want), new(resourcetype.Permissions))
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("%s: %v, want %q", want, err, text)
		}
	}
}

func FuzzChangeMode(f *testing.F) {
	f.Add("u=rwX,go-w", uint32(0o644), true)
	f.Fuzz(func(t *testing.T, mode string, perm uint32, isDir bool) {
		if got, _ := resourcetype.ChangeMode(mode, perm&0o7777, isDir); got > 0o7777 {
			t.Errorf("ChangeMode(%q) = %o", mode, got)
		}
	})
}
