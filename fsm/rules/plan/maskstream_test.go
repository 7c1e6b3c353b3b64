package plan

import (
	"strings"
	"testing"
)

// maskInParts masks output that arrives in parts of the given size.
func maskInParts(secrets SecretPieces, text string, size int) string {
	var mask StreamMask
	var out strings.Builder
	for ; len(text) > size; text = text[size:] {
		out.WriteString(mask.Next(secrets, text[:size], false))
	}

	return out.String() + mask.Next(secrets, text, true)
}

func TestStreamIsMaskedHoweverItIsSplit(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("0123456789", 30) + "!"
	secrets := piecesOf(formsOf([]string{"hunter2", "2much", "ab", "first line\nsecond line", long}))
	for text, want := range map[string]string{
		"a hunter2, a hunt.":            "a ********, a hunt.",
		"hunhunter2much!":               "hun********!",
		"ab cab abc ab":                 "******** cab abc ********",
		"first line\r\nsecond line\r\n": "********\r\n********\r\n",
		"<" + long + ">":                "<********>",
		"cut off in hunte":              "cut off in ********",
		"aHVudGVyMg== is base64":        "******** is base64",
	} {
		for size := 1; size <= len(text); size++ {
			if got := maskInParts(secrets, text, size); got != want {
				t.Fatalf("in parts of %d bytes, %q became %q", size, text, got)
			}
		}
	}
}

func FuzzStreamMask(f *testing.F) {
	f.Add("aaaa", "xaaaaaaab", uint8(2))
	f.Fuzz(func(t *testing.T, secret, text string, size uint8) {
		got := maskInParts(piecesOf(formsOf([]string{secret})), text+secret+text, int(size)+1)
		if len(strings.TrimSpace(secret)) > shortSecret && !strings.Contains(secret, "*") && strings.Contains(got, secret) {
			t.Errorf("%q is still in %q", secret, got)
		}
	})
}
