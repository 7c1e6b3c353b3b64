package dispatch

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/dispatch/wire"
)

func TestOnlyTheOrderedBinaryIsServed(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	write("muster-agent-linux-amd64", "for amd64")
	write("muster-agent-linux-arm64", "for arm64")
	b := NewBinaries(dir)
	if _, _, err := b.Find("arm64"); err == nil || !strings.Contains(err.Error(), "VERSION") {
		t.Errorf("without a version: %v", err)
	}

	write("VERSION", "2.0\n")
	for _, architecture := range []string{"", "riscv64", "/../VERSION"} {
		if _, _, err := b.Find(architecture); err == nil {
			t.Errorf("there is a binary for %q", architecture)
		}
	}

	version, digest, err := b.Find("arm64")
	if err != nil || version != "2.0" {
		t.Fatal(version, err)
	}

	u := wire.Upgrade{Architecture: "arm64", Digest: digest}
	for offset, want := range map[int64]string{4: "arm64", -1: "for arm64", 99: "for arm64"} {
		if part, err := b.part(u, offset); err != nil || string(part.Data) != want {
			t.Errorf("from %d: %q, %v", offset, part.Data, err)
		}
	}

	write("muster-agent-linux-arm64", "another version")
	if _, err := b.part(u, 0); err == nil {
		t.Error("a binary with another digest is served")
	}
}
