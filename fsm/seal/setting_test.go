package seal

import (
	"errors"
	"strings"
	"testing"
)

const sealedPath = "environments/Prod/settings/password"

func sealedSetting(t testing.TB, secret string, generation uint64) string {
	t.Helper()
	recipient, err := SettingRecipient([]byte(secret), generation)
	if err != nil {
		t.Fatal(err)
	}

	text, err := SealSetting(recipient, generation, sealedPath, "hunter2")
	if err != nil {
		t.Fatal(err)
	}

	return text
}

func TestSealedSettingOpensOnlyWithItsKeyAtItsPath(t *testing.T) {
	secrets := [][]byte{[]byte("new"), []byte("old")}
	text := sealedSetting(t, "old", 3)
	if got, err := OpenSetting(secrets, sealedPath, text[:80]+"\n "+text[80:]); got != "hunter2" || err != nil {
		t.Errorf("%q, %v", got, err)
	}

	for _, c := range []struct {
		path, text string
		want       error
	}{
		{"environments/Prod/settings/pass", text, ErrOtherPlace},
		{"settings/password", text, ErrOtherPlace},
		{sealedPath, sealedSetting(t, "other", 3), ErrOtherKey},
		{sealedPath, "4" + text[1:], ErrOtherKey},
		{sealedPath, text[:len(text)-8], ErrNotSealed},
		{sealedPath, "hunter2", ErrNotSealed},
	} {
		if got, err := OpenSetting(secrets, c.path, c.text); got != "" || !errors.Is(err, c.want) {
			t.Errorf("%s, %.20s: %q, %v; want %v", c.path, c.text, got, err, c.want)
		}
	}
}

func TestSealedSettingHidesTheLengthOfAPassword(t *testing.T) {
	secret := []byte("secret")
	recipient, err := SettingRecipient(secret, 0)
	if err != nil {
		t.Fatal(err)
	}

	want := len(sealedSetting(t, "secret", 0))
	for _, value := range []string{"", "\x00", strings.Repeat("x", paddingBlock-1)} {
		text, err := SealSetting(recipient, 0, sealedPath, value)
		if err != nil || len(text) != want {
			t.Errorf("sealing %q: got %d bytes and %v, want %d bytes", value, len(text), err, want)
		}

		if got, err := OpenSetting([][]byte{secret}, sealedPath, text); got != value || err != nil {
			t.Errorf("got %q and %v, want %q", got, err, value)
		}
	}
}

func FuzzOpenSetting(f *testing.F) {
	f.Add(sealedSetting(f, "secret", 0))
	f.Add("0.")
	f.Fuzz(func(t *testing.T, text string) {
		value, err := OpenSetting([][]byte{[]byte("secret")}, sealedPath, text)
		if (err == nil && value != "hunter2") || (err != nil && strings.Contains(err.Error(), "hunter2")) {
			t.Errorf("%q, %v", value, err)
		}
	})
}
