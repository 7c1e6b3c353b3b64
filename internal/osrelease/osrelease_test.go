package osrelease

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestReadPrefersEtc(t *testing.T) {
	root := t.TempDir()
	if r := Read(root); len(r) != 0 {
		t.Errorf("without a file: %v", r)
	}

	for _, c := range []struct {
		dir, content string
		want         []string
	}{
		{"usr/lib", "ID=rocky\r\n#ID=other\nID_LIKE=\"rhel centos\"\n", []string{"rocky", "rhel", "centos"}},
		{"etc", "\nID='debian'", []string{"debian"}},
	} {
		dir := filepath.Join(root, c.dir)
		if err := errors.Join(os.MkdirAll(dir, 0o700),
			os.WriteFile(dir+"/os-release", []byte(c.content), 0o600)); err != nil {
			t.Fatal(err)
		}

		if got := Read(root).IDs(); !slices.Equal(got, c.want) {
			t.Errorf("with %s: %q, expected %q", c.dir, got, c.want)
		}
	}
}

func FuzzOSRelease(f *testing.F) {
	f.Add("ID=debian\nVERSION_ID=\"12\"\n")
	f.Add("=\n'\n#")
	f.Fuzz(func(t *testing.T, content string) {
		for k, v := range Parse(content) {
			if strings.Contains(k, "=") || strings.Contains(v, "\n") {
				t.Errorf("%q: %q", k, v)
			}
		}
	})
}
