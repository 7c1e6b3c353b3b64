package seal_test

import (
	"bytes"
	"errors"
	"io"
	"testing"

	"github.com/muster-hq/muster/fsm/seal"
)

func encryptedBackup(t testing.TB, k *seal.Key, clear []byte) []byte {
	var file bytes.Buffer
	w, err := k.EncryptBackup(&file)
	if err != nil {
		t.Fatal(err)
	}

	if _, err := w.Write(clear); errors.Join(err, w.Close()) != nil {
		t.Fatal("the backup was not written")
	}

	return file.Bytes()
}

func decryptedBackup(file []byte, keys ...*seal.Key) ([]byte, error) {
	ring := &seal.Keyring{}
	ring.Add(keys...)
	r, err := ring.DecryptBackup(bytes.NewReader(file))
	if err != nil {
		return nil, err
	}

	return io.ReadAll(r)
}

func TestBackupOpensOnlyWholeAndWithItsKey(t *testing.T) {
	old := seal.NewKey()
	newer := seal.NewKey()
	clear := bytes.Repeat([]byte("a snapshot "), 20_000)
	file := encryptedBackup(t, old, clear)
	if got, err := decryptedBackup(file, newer, old); err != nil || !bytes.Equal(got, clear) ||
		bytes.Contains(file, []byte("a snapshot")) {
		t.Errorf("%d bytes, %v", len(got), err)
	}

	if _, err := decryptedBackup(file, newer); !errors.Is(err, seal.ErrAuth) {
		t.Errorf("with another key: %v", err)
	}

	if _, err := decryptedBackup(file[:len(file)/2], old); err == nil {
		t.Error("half of it opens")
	}

	file[len(file)/2] ^= 1
	if _, err := decryptedBackup(file, old); err == nil {
		t.Error("it opens after a change")
	}
}

func FuzzDecryptBackup(f *testing.F) {
	k := seal.NewKey()
	f.Add(encryptedBackup(f, k, []byte("a snapshot")))
	f.Add([]byte(seal.BackupHead))
	f.Fuzz(func(t *testing.T, file []byte) {
		if clear, err := decryptedBackup(file, k); err == nil && string(clear) != "a snapshot" {
			t.Errorf("a forged backup opens: %q", clear)
		}
	})
}
