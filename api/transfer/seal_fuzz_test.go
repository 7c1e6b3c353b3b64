package transfer

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/fsm/model"
)

// FuzzOpen opens any bytes as encrypted secrets.
func FuzzOpen(f *testing.F) {
	id, err := age.GenerateX25519Identity()
	if err != nil {
		f.Fatal(err)
	}

	var good bytes.Buffer
	sealed, err := age.Encrypt(&good, id.Recipient())
	if err != nil {
		f.Fatal(err)
	}

	w, err := archive.NewWriter(sealed, archive.Manifest{}, time.Unix(1, 0))
	if err != nil {
		f.Fatal(err)
	}

	if err := errors.Join(w.File(archive.Definition, []byte("{}")), w.Close(), sealed.Close()); err != nil {
		f.Fatal(err)
	}

	f.Add(good.Bytes(), id.String())
	f.Add([]byte("age-encryption.org/v1\n-> X25519 x\n"), id.String())
	f.Add(good.Bytes(), "AGE-SECRET-KEY-1X")
	f.Add([]byte("age-encryption.org/v1\n-> scrypt c2FsdA 63\nx\n--- x\n"), "passphrase")
	f.Fuzz(func(t *testing.T, sealed []byte, key string) {
		r, err := openSecrets(sealed, key)
		if err == nil {
			r.Close()
		} else if model.CodeOf(err) != model.Invalid {
			t.Fatal(err)
		}
	})
}
