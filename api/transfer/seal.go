package transfer

import (
	"bytes"
	"strings"

	"filippo.io/age"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// Seal says how to encrypt the secrets: with a passphrase or with age public keys. Without either they are left out.
type Seal spec.ExportRequest

// minPassphrase is the shortest passphrase in bytes, maxRecipients the largest number of public keys.
const (
	minPassphrase = 12
	maxRecipients = 20
)

// scryptWork is the cost of a passphrase as a power of two: 32 MiB for encryption. Decryption accepts up to twice that.
const scryptWork = 15

// recipients validates s and returns the age recipients that can decrypt the secrets. The result is empty if s has
// neither a passphrase nor public keys. Errors have the code Invalid.
func (s Seal) recipients() ([]age.Recipient, error) {
	switch {
	case s.Passphrase != "" && len(s.Recipients) > 0:
		return nil, model.Errorf(model.Invalid, "specify a passphrase or recipients, not both")
	case len(s.Recipients) > maxRecipients:
		return nil, model.Errorf(model.Invalid, "recipients: specify at most %d", maxRecipients)
	case s.Passphrase != "":
		if len(s.Passphrase) < minPassphrase {
			return nil, model.Errorf(model.Invalid, "passphrase: use at least %d characters", minPassphrase)
		}

		r, err := age.NewScryptRecipient(s.Passphrase)
		if err != nil {
			return nil, model.Errorf(model.Invalid, "passphrase: %s", err)
		}

		r.SetWorkFactor(scryptWork)
		return []age.Recipient{r}, nil
	}

	var list []age.Recipient
	for i, text := range s.Recipients {
		r, err := age.ParseX25519Recipient(strings.TrimSpace(text))
		if err != nil { // do not quote the key, which may be a private one by mistake
			return nil, model.Errorf(model.Invalid, "recipient %d is not an age public key, which begins with age1", i+1)
		}

		list = append(list, r)
	}

	return list, nil
}

// Check returns an Invalid error for a wrong passphrase or public key.
func (s Seal) Check() error {
	_, err := s.recipients()
	return err
}

// openSecrets decrypts an archive's secrets, and returns a reader for the nested archive of unmasked documents. key is
// either an age identity (AGE-SECRET-KEY-1...) or a passphrase. A wrong key is an Invalid error.
func openSecrets(sealed []byte, key string) (*archive.Reader, error) {
	var identity age.Identity
	if strings.HasPrefix(key, "AGE-SECRET-KEY-") {
		parsed, err := age.ParseX25519Identity(strings.TrimSpace(key))
		if err != nil {
			return nil, model.Errorf(model.Invalid, "the key of age is wrong")
		}

		identity = parsed
	} else {
		parsed, err := age.NewScryptIdentity(key)
		if err != nil {
			return nil, model.Errorf(model.Invalid, "the passphrase cannot be used: %s", err)
		}

		// The archive specifies the work factor, so limit it, or an upload could exhaust the server's memory.
		parsed.SetMaxWorkFactor(scryptWork + 1)
		identity = parsed
	}

	r, err := age.Decrypt(bytes.NewReader(sealed), identity)
	if err != nil {
		return nil, model.Errorf(model.Invalid,
			"the secrets of the archive cannot be opened: another passphrase or key is needed, or the archive was changed")
	}

	return archive.NewReader(r)
}
