//go:build lab

package plan

import (
	"os/exec"
	"strings"
	"testing"
)

func TestSHA512CryptEqualsOpenSSL(t *testing.T) {
	t.Parallel()
	openssl, err := exec.LookPath("openssl")
	if err != nil {
		t.Skip(err)
	}

	for _, password := range []string{"a", "secret", "pässwörd", strings.Repeat("long", 40)} {
		cmd := exec.Command(openssl, "passwd", "-6", "-salt", "0123456789abcdef", "-stdin")
		cmd.Stdin = strings.NewReader(password + "\n")
		out, err := cmd.Output()
		if err != nil {
			t.Fatal(err)
		}

		if got := sha512Crypt(password, []byte("0123456789abcdef")); got != strings.TrimSpace(string(out)) {
			t.Errorf("%q: got %s, openssl says %s", password, got, out)
		}
	}
}
