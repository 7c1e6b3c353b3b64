package seal

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"filippo.io/age"
	"filippo.io/age/armor"
)

// MinPassphrase is the minimum length of a passphrase in bytes.
const MinPassphrase = 12

// Work factors of scrypt as powers of two: 128 MiB to write a file, up to 1 GiB to read one.
const (
	workFactor    = 17
	maxWorkFactor = 20
	maxDecrypted  = 4 << 20 // bytes
)

// ErrPassphrase is wrapped by errors about an invalid or wrong passphrase. They do not contain it.
var ErrPassphrase = errors.New("the passphrase")

// Encrypt returns the keyring in its file format, encrypted with a passphrase, in age's ASCII armor, so `age -d` can
// decrypt it too. If the passphrase is too short or unusable, the error wraps ErrPassphrase.
func (r *Keyring) Encrypt(passphrase string) ([]byte, error) {
	if len(passphrase) < MinPassphrase {
		return nil, fmt.Errorf("%w is too short: at least %d characters", ErrPassphrase, MinPassphrase)
	}

	to, err := age.NewScryptRecipient(passphrase)
	if err != nil {
		return nil, fmt.Errorf("%w cannot be used", ErrPassphrase)
	}

	to.SetWorkFactor(workFactor)
	var out bytes.Buffer
	text := armor.NewWriter(&out)
	w, err := age.Encrypt(text, to)
	if err != nil {
		return nil, fmt.Errorf("encrypting the keys: %w", err)
	}

	if _, err := w.Write(r.Text()); err != nil {
		return nil, fmt.Errorf("encrypting the keys: %w", err)
	}

	if err := errors.Join(w.Close(), text.Close()); err != nil {
		return nil, fmt.Errorf("encrypting the keys: %w", err)
	}

	return out.Bytes(), nil
}

// IsEncrypted reports whether a key file is encrypted with a passphrase.
func IsEncrypted(text []byte) bool {
	return bytes.HasPrefix(bytes.TrimSpace(text), []byte(armor.Header)) ||
		bytes.HasPrefix(text, []byte("age-encryption.org/"))
}

// DecryptKeyring decrypts and parses a key file that was written by Keyring.Encrypt. It also accepts age's binary
// format. The error wraps ErrPassphrase if the passphrase is empty or wrong, and ErrForm if the file is malformed.
func DecryptKeyring(text []byte, passphrase string) (*Keyring, error) {
	id, err := age.NewScryptIdentity(passphrase)
	if err != nil {
		return nil, fmt.Errorf("%w is empty", ErrPassphrase)
	}

	// The file chooses the scrypt cost, so cap it to keep a hostile file from exhausting memory.
	id.SetMaxWorkFactor(maxWorkFactor)
	var in io.Reader = bytes.NewReader(text)
	if !strings.HasPrefix(string(text), "age-encryption.org/") {
		in = armor.NewReader(bytes.NewReader(bytes.TrimSpace(text)))
	}

	r, err := age.Decrypt(in, id)
	var noMatch *age.NoIdentityMatchError
	switch {
	case errors.As(err, &noMatch):
		return nil, fmt.Errorf("%w is wrong, or the file was changed", ErrPassphrase)
	case err != nil: // the error may quote the file, never the passphrase
		return nil, fmt.Errorf("%w: it is not an age file with a passphrase: %w", ErrForm, err)
	}

	plaintext, err := io.ReadAll(io.LimitReader(r, maxDecrypted))
	if err != nil {
		return nil, fmt.Errorf("%w: the file is truncated or was changed", ErrForm)
	}

	return ParseKeyring(plaintext)
}
