package redact

import (
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"
)

// hostSecrets masks secrets with the options that the server uses for a host's output.
func hostSecrets(secrets ...string) *Values {
	return New(secrets, Options{Mask: Mask, WholeWords: true})
}

// maskInParts masks output that arrives in parts of the given size.
func maskInParts(secrets *Values, text string, size int) string {
	var mask Stream
	var out strings.Builder
	for ; len(text) > size; text = text[size:] {
		out.WriteString(mask.Next(secrets, text[:size], false))
	}

	return out.String() + mask.Next(secrets, text, true)
}

func TestStreamIsMaskedHoweverItIsSplit(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("0123456789", 30) + "!"
	secrets := hostSecrets("hunter2", "2much", "ab", "first line\nsecond line", long)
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
		got := maskInParts(hostSecrets(secret), text+secret+text, int(size)+1)
		if len(strings.TrimSpace(secret)) > shortSecret && !strings.Contains(secret, "*") && strings.Contains(got, secret) {
			t.Errorf("%q is still in %q", secret, got)
		}
	})
}

// TestMaskingHostileTextsTakesSeconds masks strings that agents can make up to keep the server busy. Without bounds it
// takes hours.
func TestMaskingHostileTextsTakesSeconds(t *testing.T) {
	t.Parallel()
	var lines strings.Builder
	for i := range 50_000 {
		fmt.Fprintf(&lines, "line %d of a secret\n", i)
	}

	cuts := strings.Repeat("aaaa\n[1 bytes left out]\n", (64<<10)/23)
	for _, secret := range []string{lines.String(), strings.Repeat("a", 1<<20)} {
		if out := hostSecrets(secret).Mask(cuts); len(out) < len(cuts)/2 {
			t.Errorf("%d of %d bytes are left", len(out), len(cuts))
		}
	}
}

func TestPartsOfLongSecretsAreMasked(t *testing.T) {
	t.Parallel()
	var secret strings.Builder
	for i := range 20_000 {
		fmt.Fprintf(&secret, "%x,", i*i)
	}

	s := secret.String()
	text := s[:500] + "\n" + GapLine(100000) + s[len(s)-500:]
	if out := hostSecrets(s).Mask(text); out != "********\n[100000 bytes left out]\n********" {
		t.Errorf("%.200s", out)
	}
}

func TestSecretsAreMaskedInEachFormWithAnyOptions(t *testing.T) {
	t.Parallel()
	const secret = "a'b <\"\x01"
	for _, options := range []Options{{}, {Fragments: true}, {WholeWords: true}} {
		for _, form := range []string{
			secret, "YSdiIDwiAQ==", `a'b \u003c\"\u0001`, "a'b <\\\"\x01", "a'\\''b <\"\x01", "a%27b+%3C%22%01",
		} {
			if got := New([]string{"", secret}, options).Mask("(" + form + ")"); got != "(***)" {
				t.Errorf("with %+v, %q became %q", options, form, got)
			}
		}
	}
}

func TestOptionsDecideAboutFragmentsAndShortSecrets(t *testing.T) {
	t.Parallel()
	for options, want := range map[Options]string{
		{}:                 "***z, correct-ho",
		{Fragments: true}:  "***z, ***",
		{WholeWords: true}: "***-yz, correct-ho",
	} {
		if got := New([]string{"x", "x-y", "correct-horse"}, options).Mask("x-yz, correct-ho"); got != want {
			t.Errorf("with %+v, got %q, want %q", options, got, want)
		}
	}
}

func TestSecretIsMaskedWhereverItIsCut(t *testing.T) {
	t.Parallel()
	const mark = "\n[1 bytes left out]\n"
	var secret string
	for i := range 60 {
		secret += fmt.Sprint(i * i)
	}

	secrets := hostSecrets(secret)
	for at := shortSecret + 1; at < len(secret)-shortSecret; at++ {
		if got := secrets.Mask(secret[:at] + mark + secret[at:]); got != Mask+mark+Mask {
			t.Errorf("a cut at %d leaves %q", at, got)
		}
	}
}

func FuzzMask(f *testing.F) {
	f.Add("hunter2", "hunt\n[1 bytes left out]\nter2", false)
	f.Add("größer", "größ gröÜ", true)
	f.Fuzz(func(t *testing.T, secret, around string, fragments bool) {
		secrets := New([]string{secret}, Options{Fragments: fragments})
		for _, form := range formsOf(secret) {
			text := around + form + around
			got := secrets.Mask(text)
			if form != "" && !strings.Contains(form, "*") && strings.Contains(got, form) {
				t.Errorf("%q is still in %q", form, got)
			}

			if utf8.ValidString(text) && !utf8.ValidString(got) {
				t.Errorf("%q is not valid UTF-8", got)
			}

			whole := maskInParts(secrets, text, len(text))
			if split := maskInParts(secrets, text, 1); split != whole {
				t.Errorf("the stream is %q in parts, but %q as a whole", split, whole)
			}
		}
	})
}

func TestFragmentsMaskWhatATemplateHasEncoded(t *testing.T) {
	values := New([]string{"Zq8Lk2Vx9Rt4", "a'b\"c<ü>d"}, Options{Fragments: true})
	for text, want := range map[string]string{
		"dTpacThMazJWeDlSdDQ=":    "dTpa***dDQ=", // u:Zq8Lk2Vx9Rt4
		"a&#39;b&#34;c&lt;ü&gt;d": "***",
		`a'b\"c<\u00fc>d`:         "***",
	} {
		if got := values.Mask(text); got != want {
			t.Errorf("%s is masked as %s, want %s", text, got, want)
		}
	}
}

func TestSecretsBeyondTheMemoryLimitMaskEverything(t *testing.T) {
	var secrets []string
	for i := range 8 {
		secrets = append(secrets, fmt.Sprint(i, strings.Repeat("'", 1<<20)))
	}

	got := hostSecrets(append(secrets, "hunter2")...).Mask("the password is hunter2")
	if !strings.HasPrefix(got, Mask) || !strings.Contains(got, "64 MiB") || strings.Contains(got, "hunter2") {
		t.Errorf("got %q", got)
	}
}
