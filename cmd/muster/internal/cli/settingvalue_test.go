package cli

import (
	"bytes"
	"strings"
	"testing"
)

// TestSettingValueFromStandardInput checks that a secret value need not be an argument, and keeps its lines.
func TestSettingValueFromStandardInput(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	for _, c := range []struct {
		in, flag, want string
		code           int
	}{
		{"hunter2\n", "", "hunter2", exitDone},
		{"BEGIN KEY\nab\nEND KEY\n", "", "BEGIN KEY\nab\nEND KEY\n", exitDone},
		{"one line\r\n", "", "one line", exitDone},
		{"8080", "", "8080", exitDone},
		{`"-"`, "--json", "-", exitDone},
		{"", "", "-", exitUsage}, // changes nothing
		{strings.Repeat("x", maxTypedValue+1), "", "-", exitUsage},
	} {
		root := Root("dev", func(k string) string { return sh.env[k] })
		var out bytes.Buffer
		root.SetIn(strings.NewReader(c.in))
		root.SetOut(&out)
		root.SetErr(&out)
		root.SetArgs(strings.Fields("setting set key - --env Dev " + c.flag + " --detach"))
		if err := root.ExecuteContext(t.Context()); exitStatus(err) != c.code {
			t.Errorf("%.40q: %v\n%s", c.in, err, &out)
		}

		if got := strings.TrimSuffix(sh.ok("setting show key --env Dev -o jsonpath=$.value"), "\n"); got != c.want {
			t.Errorf("%.40q is stored as %.40q, want %q", c.in, got, c.want)
		}
	}
}
