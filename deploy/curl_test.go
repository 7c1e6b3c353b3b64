//go:build lab

package deploy

import (
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"
)

// The node has no packages, so the script changes nothing.
func TestLineChecksScriptOfNodeWithUnknownCA(t *testing.T) {
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("curl is not installed")
	}

	server := httptest.NewUnstartedServer(nil)
	i := Installer{Dir: t.TempDir(), Node: "https://" + server.Listener.Addr().String(), Bus: []string{"amqps://a"}}
	server.Config.Handler = i
	server.StartTLS()
	defer server.Close()
	for bus, want := range map[string]string{"amqps://a": "no package", "amqps://b": "has changed and was not run"} {
		i.Bus = []string{bus}
		line, err := i.Line(Enrollment{Token: "muster-enroll-1.abc"})
		if out, code := shell("export no_proxy='*'\n" + line); err != nil || code != 1 ||
			!strings.Contains(out, want) || strings.Count(out, "\n") != 1 {
			t.Errorf("want %q: status %d, %v: %s", want, code, err, out)
		}
	}
}
