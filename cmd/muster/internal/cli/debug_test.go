package cli

import (
	"testing"
)

// Some fields of unencrypted rows have digests of secrets, which are masked.
func TestMaskedRows(t *testing.T) {
	for _, c := range []struct{ row, want string }{
		{`{"document":{"parameters":[{"default":"TOPSECRET","secret":true},{"default":1,"password":false}]}}`,
			`{"document":{"parameters":[{"default":"(secret)","secret":true},{"default":1,"password":false}]}}`},
		{`{"parameters":[{"schema":{"secret":true},"value":"TOPSECRET"},{"schema":{"type":"string"},"value":1}]}`,
			`{"parameters":[{"schema":{"secret":true},"value":"(secret)"},{"schema":{"type":"string"},"value":1}]}`},
		{`{"accessKey":"a","secretKey":"TOPSECRET"}`, `{"accessKey":"a","secretKey":"(secret)"}`},
		{`{"secret":"TOPSECRET","n":12345678901234567890,"none":null}`,
			`{"n":12345678901234567890,"none":null,"secret":"(secret)"}`},
	} {
		if got := string(maskedFields([]byte(c.row))); got != c.want {
			t.Errorf("%s is shown as %s, want %s", c.row, got, c.want)
		}
	}
}
