package seal

import (
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"strings"

	"filippo.io/age"
)

// BackupHead begins every encrypted backup.
const BackupHead = "age-encryption.org/"

// backupIdentity returns the age key for backups. Its public half is never shown, so only a holder of the cluster key
// can write a backup that decrypts.
func (k *Key) backupIdentity() (*age.X25519Identity, error) {
	mac := hmac.New(sha256.New, k.raw[:])
	mac.Write(bind("muster-backup-key-v1"))
	id, err := age.ParseX25519Identity(strings.ToUpper(bech32("age-secret-key-", mac.Sum(nil))))
	if err != nil {
		return nil, fmt.Errorf("derive the key for backups: %w", err)
	}

	return id, nil
}

// EncryptBackup returns a writer that encrypts to w in the format of age. The backup is complete only after Close.
func (k *Key) EncryptBackup(w io.Writer) (io.WriteCloser, error) {
	id, err := k.backupIdentity()
	if err != nil {
		return nil, err
	}

	return age.Encrypt(w, id.Recipient())
}

// DecryptBackup returns a reader for a backup that Key.EncryptBackup encrypted with any key in the keyring. It returns
// ErrAuth if no key matches, and an error wrapping ErrForm if the header is malformed. Truncation or tampering later in
// the backup shows up as an error from the reader.
func (r *Keyring) DecryptBackup(from io.Reader) (io.Reader, error) {
	var ids []age.Identity
	for _, k := range r.Keys() {
		id, err := k.backupIdentity()
		if err != nil {
			return nil, err
		}

		ids = append(ids, id)
	}

	clear, err := age.Decrypt(from, ids...)
	if other := (*age.NoIdentityMatchError)(nil); errors.As(err, &other) {
		return nil, ErrAuth
	}

	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrForm, err)
	}

	return clear, nil
}
