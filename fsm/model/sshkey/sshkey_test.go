package sshkey

import (
	"crypto/ed25519"
	"encoding/pem"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"
)

func TestOpenSSHDerivesTheSamePublicKey(t *testing.T) {
	if _, err := exec.LookPath("ssh-keygen"); err != nil {
		t.Skip("ssh-keygen is not installed")
	}

	private := Generate()
	file := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(file, []byte(private), 0o600); err != nil {
		t.Fatal(err)
	}

	want, err := exec.Command("ssh-keygen", "-y", "-f", file).CombinedOutput()
	if got, _ := Public(private); err != nil || got != strings.TrimSpace(string(want)) {
		t.Errorf("got %q, but ssh-keygen printed %q: %v", got, want, err)
	}
}

func TestPublicRefusesAChosenPublicKey(t *testing.T) {
	forged := encode(ed25519.PrivateKey(strings.Repeat("x", ed25519.PrivateKeySize)))
	if got, err := Public(forged); !errors.Is(err, ErrInvalid) {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestPlaceholderIsWellFormed(t *testing.T) {
	if _, _, _, _, err := ssh.ParseAuthorizedKey([]byte(Placeholder("Prod/web1"))); err != nil {
		t.Error(err)
	}
}

func FuzzPublic(f *testing.F) {
	block, err := ssh.MarshalPrivateKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), "a comment")
	if err != nil {
		f.Fatal(err)
	}

	f.Add(block.Bytes)
	f.Fuzz(func(t *testing.T, data []byte) {
		public, err := Public(string(pem.EncodeToMemory(&pem.Block{Type: blockType, Bytes: data})))
		if err == nil && len(public) != len(Placeholder("")) {
			t.Errorf("%q is more than a key", public)
		}
	})
}
