package answerfiles_test

import (
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/freemarker"
	"github.com/muster-hq/muster/library/answerfiles"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// render renders a flavor's answer file with its default values, for a node at url.
func render(t *testing.T, flavor, url string) string {
	t.Helper()
	content, parameters := answerfiles.ForFlavor(flavor)
	variables := map[string]any{
		"mirror":      "http://mirror/debian/dists/suite",
		"_host":       map[string]any{"hostname": "web1"},
		"_report_url": url + "/report",
		"_retries":    1080,
		"_agent": map[string]any{
			"enabled": true, "bus": []string{}, "token": "token", "token_url": url, "install_url": url + "/install.sh",
		},
	}

	for _, p := range parameters {
		variables[p.Key] = p.Value
	}

	data, err := freemarker.DecodeJSON(model.ToJSON(variables))
	must(t, err)
	budget := freemarker.NewBudget(t.Context())
	template, err := freemarker.Parse(budget, flavor, string(content), freemarker.Options{})
	must(t, err)
	text, err := template.Render(budget, data)
	must(t, err)
	return text
}

func TestEachInstallerRetriesAndDefaultsToAVirtualDisk(t *testing.T) {
	t.Parallel()
	for _, flavor := range []string{"almalinux", "centos", "debian", "fedora", "opensuse", "rocky", "ubuntu"} {
		if text := render(t, flavor, "http://node"); !strings.Contains(text, "/dev/vda") || !strings.Contains(text, " 1080") {
			t.Errorf("the answer file of %s is:\n%s", flavor, text)
		}
	}
}

func TestFirstBootOutlastsAnOutage(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip(err)
	}

	// The node drops the first connections, and then every other one. The install script fails once, too.
	var requests atomic.Int64
	var lastPath atomic.Value
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if n := requests.Add(1); n < 4 || n%2 == 1 {
			panic(http.ErrAbortHandler)
		}

		lastPath.Store(r.URL.Path)
		_, _ = w.Write([]byte("[ -e tried ] || { touch tried; exit 1; }"))
	}))
	defer node.Close()

	_, script, _ := strings.Cut(render(t, "cloud-init", node.URL), "      umask 077")
	script, _, _ = strings.Cut(script, "runcmd:")
	script = strings.NewReplacer("\n      ", "\n", "/root/", "./", "command -v muster-agent", "false").Replace(script)
	cmd := exec.CommandContext(t.Context(), "sh", "-c", `sleep() { :; }; systemctl() { echo "$@"; }`+script)
	cmd.Dir = t.TempDir()
	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "enable --now") || lastPath.Load() != "/report/done" {
		log, _ := os.ReadFile(filepath.Join(cmd.Dir, "install-agent.log"))
		t.Errorf("the last request was %v (%v):\n%s%s", lastPath.Load(), err, out, log)
	}
}
