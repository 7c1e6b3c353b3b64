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

func TestScriptSavesItsProxyForTheService(t *testing.T) {
	etc := t.TempDir()
	file := filepath.Join(etc, "environment")
	if err := os.WriteFile(file, []byte("GOMEMLIMIT=1GiB\nHTTPS_PROXY=http://old\n"), 0o644); err != nil {
		t.Fatal(err)
	}

	functions := strings.TrimSuffix(script, "{ main \"$@\"; }\n")
	configure := func(variables string) (string, int) {
		return shell(functions+"set -euf; unset https_proxy HTTPS_PROXY all_proxy ALL_PROXY no_proxy NO_PROXY\n"+
			variables+"\netc=$1; parse_options; read_proxy; configure; stat -c %a $etc/environment; cat $etc/environment", etc)
	}

	const want = "600\nGOMEMLIMIT=1GiB\nHTTPS_PROXY='http://u:$ecret@p:3128'\nALL_PROXY=''\nNO_PROXY='a, b'\n"
	for _, variables := range []string{`HTTPS_PROXY='http://u:$ecret@p:3128' no_proxy='a, b'`, ""} {
		if out, _ := configure(variables); out != want {
			t.Errorf("with the variables %q, the file is:\n%s", variables, out)
		}
	}

	if out, code := configure(`https_proxy="http://u:s3cret';id'@p"`); code != 64 || strings.Contains(out, "s3cret") {
		t.Errorf("a proxy with quotes: status %d: %s", code, out)
	}
}
