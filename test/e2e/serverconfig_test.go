package e2e

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/pages"
)

// Each snippet of the configuration file starts a node. Only directories, ports and the node's own address are changed.
func TestPrintedSettingsStart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	writeAPICertificate(t, dir)
	secrets := regexp.MustCompile(`/etc/muster/([a-z0-9-]+)`)
	contents := map[string]string{"s3-credentials": s3Credentials("only-for-this-test")}
	for _, b := range pages.Written(t, repository) {
		if b.File != pages.ServerFile {
			continue
		}

		b.Text = strings.ReplaceAll(b.Text, "$CREDENTIALS_DIRECTORY/", "/etc/muster/") // systemd would set it
		for _, m := range secrets.FindAllStringSubmatch(b.Text, -1) {
			file := filepath.Join(dir, m[1])
			if _, err := os.Stat(file); os.IsNotExist(err) {
				if err := os.WriteFile(file, []byte(cmp.Or(contents[m[1]], "only-for-this-test\n")), 0o600); err != nil {
					t.Fatal(err)
				}
			}
		}

		config := textFile(t, "muster.yaml", strings.ReplaceAll(b.Text, "/etc/muster/", dir+"/"))
		n := newNode(t, "n1", "--config", config, "--admin-listen", loopback+":0").start()
		poll.Until(t, fmt.Sprintf("a node with the settings of %s", b), func() bool {
			select {
			case <-n.ended:
				t.Fatalf("%s: the node ended with %d:\n%s", b, n.code, n.stderr.String())
			default:
			}

			return strings.Contains(n.stderr.String(), "the node is up")
		})

		n.stop()
	}
}

// writeAPICertificate writes api.crt and api.key for 127.0.0.1 into a directory.
func writeAPICertificate(t *testing.T, dir string) {
	t.Helper()
	server := httptest.NewTLSServer(nil)
	defer server.Close()

	pair := server.TLS.Certificates[0]
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}

	for name, block := range map[string]*pem.Block{
		"api.crt": {Type: "CERTIFICATE", Bytes: pair.Certificate[0]},
		"api.key": {Type: "PRIVATE KEY", Bytes: key},
	} {
		if err := os.WriteFile(filepath.Join(dir, name), pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}
