package deploy

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func shell(script string, args ...string) (string, int) {
	cmd := exec.Command("sh", append([]string{"-s", "--"}, args...)...)
	cmd.Stdin = strings.NewReader(script)
	out, _ := cmd.CombinedOutput()
	return string(out), cmd.ProcessState.ExitCode()
}

func TestTruncatedScriptRunsNothing(t *testing.T) {
	whole := strings.TrimSpace(script)
	for n := range len(whole) + 1 {
		if n < len(whole)-20 && whole[n] != '\n' {
			continue
		}

		out, _ := shell("set -x\n"+whole[:n], "--help")
		if ran := strings.HasPrefix(out, "+"); ran != (n == len(whole)) {
			t.Fatalf("%d of %d bytes printed:\n%s", n, len(whole), out)
		}
	}
}

func TestScriptRefusesWrongOptions(t *testing.T) {
	for args, want := range map[string]string{
		"--bus http://a":                      "--bus: specify",
		`--bus=amqps://a"b`:                   "--bus: specify",
		"--name a/b":                          "--name: use only",
		"--wait 1m":                           "--wait: specify",
		"--bus amqps://[::1]:5671/%2f --name": "--name needs a value",
		"--token=secret":                      "unknown option --token;",
		"secret":                              "only options",
	} {
		if out, code := shell(script, strings.Fields(args)...); code != 64 ||
			!strings.Contains(out, want) || strings.Contains(out, "secret") {
			t.Errorf("%s: status %d: %s", args, code, out)
		}
	}
}

func TestOnlyListedFilesAreServed(t *testing.T) {
	i := Installer{Dir: t.TempDir(), Node: "http://a"}
	for name, text := range map[string]string{
		"a.deb":      "a",
		"key":        "k",
		"SHA256SUMS": fmt.Sprintf("%064d  a.deb\n%064d  ./key\n'; injected\n", 0, 0),
	} {
		if err := os.WriteFile(filepath.Join(i.Dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	for name, want := range map[string]int{
		"a.deb":                200,
		"install.sh":           200,
		"SHA256SUMS":           200,
		"key":                  404,
		"./key":                404,
		"":                     404,
		"..%2f..%2fetc/passwd": 404,
	} {
		w := httptest.NewRecorder()
		i.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/agent/"+name, nil))
		if w.Code != want || strings.Contains(w.Body.String(), "injected") {
			t.Errorf("%q: %d, want %d: %.100s", name, w.Code, want, w.Body)
		}
	}
}

func FuzzValidateURL(f *testing.F) {
	for _, url := range []string{"https://[::1]:8000/x", "http://a';id;'", "http://$(id)", "http://a\n", "amqp://u:p@a"} {
		f.Add(url)
	}

	f.Fuzz(func(t *testing.T, url string) {
		if ValidateURL(url) == nil && strings.ContainsAny(url, "'\"`$\\;&|<>(){}@! \t\n") {
			t.Errorf("%q is accepted", url)
		}
	})
}
