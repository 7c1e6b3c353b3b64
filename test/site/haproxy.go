package site

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/poll"
)

// StartHAProxy runs HAProxy until the test ends, and returns its address. It uses the part of
// deploy/haproxy/haproxy.cfg that serves the API, for the nodes at three addresses. Unless repeats is set, HAProxy
// neither cuts off nor repeats requests.
func StartHAProxy(t testing.TB, repository string, repeats bool, nodes ...string) string {
	t.Helper()
	bin, err := exec.LookPath("haproxy")
	if err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatalf("haproxy: %v", err)
		}

		t.Skipf("haproxy is not installed: %v", err)
	}

	port, err := freeport.Take("127.0.0.1", 1)
	if err != nil {
		t.Fatal(err)
	}

	addr := "127.0.0.1:" + strconv.Itoa(port[0])
	text, err := os.ReadFile(filepath.Join(repository, "deploy", "haproxy", "haproxy.cfg"))
	if err != nil {
		t.Fatal(err)
	}

	conf, _, _ := strings.Cut(string(text), "listen bus\n")
	replace := []string{
		"bind :80 ", "bind " + addr + " ", "abns@muster", "abns@muster" + strconv.Itoa(port[0]), "fd-hard-limit 100000",
		"maxconn 200", "option httplog", "no log",
	}

	for i, node := range nodes {
		replace = append(replace, fmt.Sprintf(`"$NODE%d":8000`, i+1), node)
	}

	if !repeats {
		replace = append(replace, " retry-on ", " # ", "on-marked-down shutdown-sessions", "")
	}

	if os.Getuid() != 0 {
		replace = append(replace, " user haproxy", "", " group haproxy", "")
	}

	conf = strings.NewReplacer(replace...).Replace(conf)
	file := filepath.Join(t.TempDir(), "haproxy.cfg")
	if err := os.WriteFile(file, []byte(conf), 0o600); err != nil {
		t.Fatal(err)
	}

	StartForTest(t, bin, "-db", "-f", file)
	poll.Until(t, "haproxy", func() bool {
		resp, err := http.Get("http://" + addr + "/readyz")
		if err != nil {
			return false
		}

		_ = resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	})

	return addr
}
