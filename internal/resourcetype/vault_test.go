package resourcetype

import (
	"crypto/sha256"
	"fmt"
	"testing"
)

func TestVaultKeyIgnoresWhiteSpace(t *testing.T) {
	want := fmt.Sprintf("%x", sha256.Sum256([]byte("$ANSIBLE_VAULT;1.1;AES25661626364")))
	if got := VaultKey([]byte("$ANSIBLE_VAULT;1.1;AES256\r\n  6162\n\t6364\n")); got != want {
		t.Errorf("the key is %s, want %s", got, want)
	}
}

func TestHideCiphertextsKeepsTheRestOfAFile(t *testing.T) {
	const ciphertext = "$ANSIBLE_VAULT;1.2;AES256;prod\n  6162\r\n  6364"
	want := "a: !vault |\n  (encrypted with Ansible Vault, " + VaultKey([]byte(ciphertext))[:8] + ")\ndb: 1\n"
	if got := string(HideCiphertexts([]byte("a: !vault |\n  " + ciphertext + "\ndb: 1\n"))); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
