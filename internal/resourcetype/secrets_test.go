package resourcetype

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"
)

func TestSecretsAreCutAndMasked(t *testing.T) {
	want, s := CutSecrets(
		[]byte(`{"line": "pw=q\"z correct-horse", "path": "/a", "_secret": {"attributes": ["line"], "texts": ["q\"z"]}}`))
	if strings.Contains(string(want), SecretsMember) || !strings.Contains(string(want), "horse") {
		t.Errorf("the collection gets %s", want)
	}

	state := s.MaskState(map[string]any{
		"line":    "an older secret",
		"digest":  "12ab",
		"edits":   []string{"f"},
		"path":    "/a",
		"present": true,
	})

	if got := fmt.Sprint(state); got != "map[digest:*** edits:[f] line:*** path:/a present:true]" {
		t.Errorf("the state is %s", got)
	}

	err := s.MaskError(fmt.Errorf(`near q"z, in 'correct-ho...': %w`, fs.ErrInvalid))
	if err.Error() != "near ***, in '***...': invalid argument" || !errors.Is(err, fs.ErrInvalid) {
		t.Errorf("the error is %v", err)
	}
}

func FuzzSecrets(f *testing.F) {
	f.Add(`{"a": ["hunter2"], "_secret": {"attributes": ["a"]}}`, "it is hunter2")
	f.Fuzz(func(t *testing.T, want, text string) {
		_, s := CutSecrets([]byte(want))
		for _, secret := range s.Texts {
			masked := s.MaskText(strings.ToValidUTF8(text, "") + secret)
			if secret != "" && !strings.Contains(secret, "*") && strings.Contains(masked, secret) {
				t.Errorf("%q shows %q", masked, secret)
			}
		}
	})
}
