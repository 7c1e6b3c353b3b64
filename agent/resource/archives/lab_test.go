//go:build lab

package archives

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/resourcetest"
	"github.com/muster-hq/muster/agent/sys"
)

func require(t *testing.T, programs ...string) {
	for _, name := range programs {
		if _, err := exec.LookPath(name); err != nil {
			t.Skip("needs " + name)
		}
	}
}

func TestEachSystemCallFailsOnce(t *testing.T) { suite(t, resourcetest.RunFaults) }

func TestFormats(t *testing.T) {
	require(t, "zstd", "bzip2", "xz", "zip")
	d := start(t)
	for _, pack := range []string{"tar cf", "tar czf", "tar cjf", "tar cJf", "tar --zstd -cf", "zip -qry"} {
		d.Sh("rm -f a.x; " + pack + " a.x v1; head -c 60 a.x > cut")
		d.Refuses(want("$D/cut"), "")
		uninstall := d.Install(want("$D/a.x"))
		d.Expect("cd opt/app; cat sbin/run old; stat -c %a bin/run; readlink sbin", "one one 755 bin")
		uninstall(resource.Removed)
		d.Expect("test ! -e opt; ls state/archives", "")
	}
}

func TestOwnerChangesAndCannotRedirectRoot(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}

	d := start(t)
	for _, owner := range []string{"root", "daemon", "root", "daemon", "nobody"} {
		d.Apply(want("$D/1", `"owner":"`+owner+`"`))
		d.Expect(`find opt/app -printf '%u\n' | uniq`, owner)
	}

	d.Sh("mkdir etc; rm -r opt/app/bin; ln -s $D/etc opt/app/bin; chown -h nobody opt/app/bin 2")
	d.Apply(want("$D/1", `"owner":"nobody"`))
	d.Expect("ls -A etc", "")
	d.Sh("chown 0 opt/app/bin") // the user may have renamed a private directory
	d.Refuses(want("$D/1", `"owner":"nobody"`), "unsafe path")
	d.Refuses(want("$D/2", `"owner":"root"`), "needs a checksum")
}

func TestOwnerIsNotTakenFromDirectoryThatAnybodyCouldMake(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}

	for _, script := range []string{
		"mkdir -m 1777 opt; install -d -o nobody opt/app",
		"chmod 1777 .; install -d -o nobody opt",
		"chmod 1777 .; install -d -o nobody opt opt/app",
		"mkdir -m 1777 tmp; install -d -o nobody tmp/a; ln -s tmp/a opt",
	} {
		d := resourcetest.NewDirectory(t, "$D/opt/app#app")
		d.Type = New(d.Machine, d.Path+"/state")
		d.Sh("mkdir v; touch v/private; tar cf 1 v; " + script) // words:allow
		d.Refuses(want("$D/1"), "declare the owner")
		d.Apply(want("$D/1", `"owner":"nobody"`))
	}

	d := start(t)
	d.Sh("install -d -o nobody home home/a; ln -s home/a opt")
	d.Apply(want("$D/1"))
	d.Expect("stat -c %U opt/app/old", "nobody")
}

func TestSourceOfAnotherUserNeedsChecksum(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}

	d := start(t)
	d.Sh("mkdir home; mv 1 home; chown -R nobody home")
	d.Refuses(want("$D/home/1", `"owner":"daemon"`), "needs a checksum")
	d.Apply(want("$D/home/1", `"owner":"nobody"`))
}

func TestSourceThatAppearsAfterItsCheckIsNotUnpacked(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}

	d := start(t)
	d.Apply(want("$D/1"))
	d.Sh("rm 1 opt/app/old; chown nobody 2")
	opened := 0
	m, err := sys.New(sys.Options{Before: func(op sys.Op, name string) error {
		if op == sys.OpOpen && name == d.Path+"/1" {
			opened++
			if opened == 2 { // the first time is for the comparison
				d.Sh("mv 2 1")
			}
		}

		return nil
	}})

	d.Must(err)
	_, err = New(m, d.Path+"/state").Apply(t.Context(), d.ID, []byte(d.Expand(want("$D/1"))))
	d.Must(err)
	d.Expect("cat opt/app/bin/run", "one")
}

func TestDownloadIsVerifiedAndHidesPassword(t *testing.T) {
	require(t, "curl", "wget")
	for _, tool := range []string{"curl", "wget"} {
		t.Run(tool, func(t *testing.T) {
			d := start(t)
			m, err := sys.New(sys.Options{Before: func(op sys.Op, name string) error {
				if op == sys.OpExec && name != tool {
					return os.ErrNotExist
				}

				return nil
			}})

			d.Must(err)
			d.Type = New(m, d.Path+"/state")
			const password = `sesame42 "@\`
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if _, given, _ := r.BasicAuth(); given != password {
					w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
					w.WriteHeader(http.StatusUnauthorized)
					return
				}

				d.Expect("pgrep -af '^[^ ]*"+tool+" .*sesame42' || true", "")
				http.ServeFile(w, r, d.Path+r.URL.Path)
			}))
			defer server.Close()

			checksum := `"checksum":"` + d.Sh("sha512sum 1")[:128] + `"`
			login := fmt.Sprintf(`"username":"u","password":%q`, password)
			d.Refuses(want(server.URL+"/1", checksum), tool+" exited with status")
			d.Refuses(want(server.URL+"/2", checksum, login), "its checksum is")
			d.Apply(want(server.URL+"/1", checksum, login))
			server.Close()
			d.Expect("rm -r opt; grep -rl sesame state || true", "")
			d.Apply(want(server.URL+"/1", checksum, login))
		})
	}
}

func TestSecretInURLStaysOutOfArguments(t *testing.T) {
	require(t, "wget")
	d := start(t)
	m, err := sys.New(sys.Options{Before: func(op sys.Op, name string) error {
		if op == sys.OpExec && name == "curl" {
			return os.ErrNotExist
		}

		return nil
	}})

	d.Must(err)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		d.Expect("pgrep -af '^[^ ]*wget .*sesame44' || true", "")
		http.ServeFile(w, r, d.Path+"/1")
	}))
	defer server.Close()

	attributes := want(server.URL+"/sesame44/1", `"checksum":"`+d.Sh("sha256sum 1")[:64]+`"`,
		`"_secret":{"attributes":["source"]}`)
	_, err = resource.Apply(t.Context(), New(m, d.Path+"/state"), d.ID, []byte(d.Expand(attributes)))
	d.Must(err)
}

func TestWrongChecksumIsNotAFailedDownload(t *testing.T) {
	d := start(t)
	server := httptest.NewServer(http.FileServer(http.Dir(d.Path)))
	defer server.Close()

	checksum := `"checksum":"sha256:` + strings.Repeat("0", 64) + `"`
	d.FailsInDownload(want(server.URL+"/missing", checksum), true)
	d.FailsInDownload(want(server.URL+"/1", checksum), false)
}
