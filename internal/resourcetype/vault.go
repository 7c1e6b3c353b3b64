package resourcetype

import (
	"bytes"
	"crypto/sha256"
	"fmt"

	"github.com/muster-hq/muster/internal/pattern"
)

// VaultHeader starts everything that Ansible Vault has encrypted.
const VaultHeader = "$ANSIBLE_VAULT;"

// MaxVaultBytes is the maximum size of Playbook.Vault as JSON. It comes from one setting, whose row must fit into an
// ordinary commit.
const MaxVaultBytes = 200 << 10

// VaultKey returns the key of a ciphertext in Playbook.Vault. It doesn't depend on indentation or line endings.
func VaultKey(ciphertext []byte) string {
	return fmt.Sprintf("%x", sha256.Sum256(bytes.Join(bytes.Fields(ciphertext), nil)))
}

var vaultCiphertext = pattern.Lazy(`(?m)\$ANSIBLE_VAULT;1\.[12];AES256(.*)(\n[ \t]*[0-9a-f]+[ \t\r]*$)+`)

// HideCiphertexts prepares a file for a diff. It replaces each ciphertext of Ansible Vault with the start of its key,
// because diffs end up in the logs of CI jobs, whose readers could try to guess the password.
func HideCiphertexts(content []byte) []byte {
	return vaultCiphertext().ReplaceAllFunc(content, func(ciphertext []byte) []byte {
		// The rest of the header is normally a vault ID. It stays visible, or authors could hide code from reviewers there.
		rest := vaultCiphertext().FindSubmatch(ciphertext)[1]
		return fmt.Appendf(nil, "(encrypted with Ansible Vault, %.8s)%s", VaultKey(ciphertext), rest)
	})
}
