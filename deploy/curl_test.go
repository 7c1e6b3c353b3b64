//go:build lab

package deploy

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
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

	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip("openssl is not installed")
	}

	newKey := func() func(string) (*ecdsa.PrivateKey, error) {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		return func(string) (*ecdsa.PrivateKey, error) { return key, err }
	}

	server := httptest.NewUnstartedServer(nil)
	node := Installer{Node: "https://" + server.Listener.Addr().String(), Bus: []string{"amqps://a"}, Key: newKey()}
	server.Config.Handler = node
	server.StartTLS()
	defer server.Close()

	const withoutOpenSSL = "openssl() { return 127; }"
	for name, c := range map[string]struct {
		bus   string // another one changes the script
		key   func(string) (*ecdsa.PrivateKey, error)
		setup string
		want  string
	}{
		"same script":                    {"amqps://a", node.Key, withoutOpenSSL, "no package"},
		"changed script":                 {"amqps://b", node.Key, "", "no package"},
		"changed script without openssl": {"amqps://b", node.Key, withoutOpenSSL, "was not run"},
		"forged script":                  {"amqps://b", newKey(), "", "was not run"},
	} {
		earlier := Installer{Node: node.Node, Bus: []string{c.bus}, Key: c.key}
		line, err := earlier.Line(Enrollment{Token: "muster-enroll-1.abc"})
		out, code := shell("export no_proxy='*'\n" + c.setup + "\n" + line)
		hasRun := strings.Contains(out, "no package")
		if err != nil || code != 1 || !strings.Contains(out, c.want) || hasRun != (c.want == "no package") {
			t.Errorf("%s: want %q: status %d, %v: %s", name, c.want, code, err, out)
		}
	}
}
