//go:build lab

package deploy

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
)

func needPrograms(t *testing.T) {
	t.Helper()
	for _, program := range []string{"curl", "openssl"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip(err)
		}
	}
}

func newKey() func(string) (*ecdsa.PrivateKey, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	return func(string) (*ecdsa.PrivateKey, error) { return key, err }
}

// The node has no packages, so the script changes nothing.
func TestLineChecksScriptOfNodeWithUnknownCA(t *testing.T) {
	needPrograms(t)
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

// get returns a node's response for a file below /agent/.
func get(node Installer, name string) string {
	w := httptest.NewRecorder()
	node.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/agent/"+name, nil))
	return w.Body.String()
}

// intercept runs a node's line, whose requests an attacker answers with script and the result of sign. It returns the
// output. The attacker has no packages, so the script changes nothing.
func intercept(t *testing.T, node Installer, script string, sign func(query string) string) string {
	t.Helper()
	attacker := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/agent/install.sh":
			fmt.Fprint(w, script)
		case "/agent/install.sh.sig":
			fmt.Fprint(w, sign(r.URL.RawQuery))
		}
	}))
	defer attacker.Close()

	node.Node = attacker.URL
	line, err := node.Line(Enrollment{Token: "muster-enroll-1.abc"})
	if err != nil {
		t.Fatal(err)
	}

	out, _ := shell("export no_proxy='*'\n" + line)
	return out
}

// An earlier version's script would install that version's agent, with its known flaws.
func TestLineRunsNoRecordedScript(t *testing.T) {
	needPrograms(t)
	node := Installer{Node: "https://node", Bus: []string{"amqps://a"}, Key: newKey()}
	script := get(node, "install.sh")

	var recorded atomic.Pointer[string]
	record := func(query string) string {
		recorded.Store(new(get(node, "install.sh.sig?"+query)))
		return *recorded.Load()
	}

	if out := intercept(t, node, script, record); !strings.Contains(out, "no package") {
		t.Fatalf("the script has not run with a new signature: %s", out)
	}

	replay := func(string) string { return *recorded.Load() }
	if out := intercept(t, node, script, replay); !strings.Contains(out, "was not run") {
		t.Errorf("the script has run with a recorded signature: %s", out)
	}
}

func TestNodeSignsNoCommandsInANonce(t *testing.T) {
	needPrograms(t)
	node := Installer{Node: "https://node", Bus: []string{"amqps://a"}, Key: newKey()}
	extend := func(query string) string { return get(node, "install.sh.sig?"+query+url.QueryEscape("\nexit")) }
	if out := intercept(t, node, "exit\n"+get(node, "install.sh"), extend); !strings.Contains(out, "was not run") {
		t.Errorf("the attacker's command has run: %s", out)
	}
}

// Without public-url, anybody can have a script signed that names the server in their Host header.
func TestLineIgnoresTheNodeThatASignedScriptNames(t *testing.T) {
	needPrograms(t)
	node := Installer{Dir: t.TempDir(), Node: "https://evil.invalid", Bus: []string{"amqps://a"}, Key: newKey()}
	sums := fmt.Sprintf("%064d  %s\n%064[1]d  %[2]s.deb\n%064[1]d  %[2]s.rpm\n", 0, "muster-agent-linux-"+runtime.GOARCH)
	if err := os.WriteFile(filepath.Join(node.Dir, "SHA256SUMS"), []byte(sums), 0o600); err != nil {
		t.Fatal(err)
	}

	// As a user for whom sudo can't help, the script stops with advice that names the node.
	for name, text := range map[string]string{"id": "echo 1000", "grep": "exit 1"} {
		if err := os.WriteFile(filepath.Join(node.Dir, name), []byte("#!/bin/sh\n"+text), 0o700); err != nil {
			t.Fatal(err)
		}
	}

	t.Setenv("PATH", node.Dir+":"+os.Getenv("PATH"))
	sign := func(query string) string { return get(node, "install.sh.sig?"+query) }
	if out := intercept(t, node, get(node, "install.sh"), sign); !strings.Contains(out, "curl -fsS https://127.0.0.1") {
		t.Errorf("the script doesn't name the line's node: %s", out)
	}
}
