package redact

import "testing"

func TestPasswordsInURLsAreMasked(t *testing.T) {
	for text, want := range map[string]string{
		"https://u:p4ss@example.org/x":               "https://u:***@example.org/x",
		"https://:p4ss@example.org":                  "https://:***@example.org",
		"https://u@example.org:8080/a:b@c":           "https://u@example.org:8080/a:b@c",
		"https://example.org:8080/":                  "https://example.org:8080/",
		`["amqp://a:p4ss@b","redis://:p4@ss@c:1/0"]`: `["amqp://a:***@b","redis://:***@c:1/0"]`,
		"://":              "://",
		"a://u:@b ://x":    "a://u:@b ://x",
		"mail u:p@x.org":   "mail u:p@x.org",
		"":                 "",
		"a://b://c:p4ss@d": "a://b://c:***@d",
	} {
		if got := URLPasswords(text, "***"); got != want {
			t.Errorf("%q: %q, want %q", text, got, want)
		}

		if again := URLPasswords(want, "***"); again != want {
			t.Errorf("masked again: %q", again)
		}
	}
}
