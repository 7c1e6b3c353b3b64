//go:build lab

package deploy

import (
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// aptFunctions precedes every script of an aptLab. Its arguments are the lab's directory and the repository's URL.
const aptFunctions = `set -e
build=$PWD/build-apt-repository url=$2
cd "$1"
export APT_CONFIG=$PWD/apt.conf APT_KEY=$PWD/key LC_ALL=C no_proxy=127.0.0.1
new_key() (
	export GNUPGHOME=$(mktemp -d)
	trap 'gpgconf --kill gpg-agent; rm -rf "$GNUPGHOME"' EXIT
	gpg -q --batch --passphrase '' --quick-generate-key Test ed25519 sign never
	gpg --armor --export-secret-keys >key
)
release() {
	mkdir -p -m 755 package/DEBIAN
	for arch in amd64 arm64; do
		printf '%s\n' 'Package: muster' "Version: $1" "Architecture: $arch" 'Maintainer: Test' 'Description: test' \
			>package/DEBIAN/control
		dpkg-deb -Znone --build package $arch.deb
	done
	"$build" repository amd64.deb arm64.deb
}
subscribe() {
	echo "deb [signed-by=$PWD/trusted.asc] $url $1/" >etc/apt/sources.list
	apt-get update
}
`

// aptLab is a repository on a local web server, and an apt that uses none of the machine's settings or state.
type aptLab struct {
	t        *testing.T
	dir, url string
}

// newAptLab returns a lab whose repository contains version 0.1.0.
func newAptLab(t *testing.T) aptLab {
	t.Helper()
	for _, program := range []string{"apt-ftparchive", "gpg", "gpg-agent"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("%s is not installed", program)
		}
	}

	dir := t.TempDir()
	files := http.FileServer(http.Dir(filepath.Join(dir, "repository")))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Del("If-Modified-Since") // tests publish several releases within a second
		files.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)

	lab := aptLab{t: t, dir: dir, url: server.URL}
	lab.run(`mkdir -p etc/apt/apt.conf.d etc/apt/preferences.d var/lib/apt/lists/partial var/cache/apt
echo "Dir \"$PWD\"; APT::Architecture \"amd64\"; APT::Sandbox::User \"root\";" >apt.conf
new_key; release 0.1.0; cp repository/key.asc trusted.asc`)
	return lab
}

// run runs a script, which must succeed without a warning from apt.
func (l aptLab) run(script string) {
	l.t.Helper()
	if out, code := shell(aptFunctions+script, l.dir, l.url); code != 0 || strings.Contains(out, "W: ") {
		l.t.Fatalf("%s: status %d\n%s", script, code, out)
	}
}

func (l aptLab) expectFailure(script, want string) {
	l.t.Helper()
	if out, code := shell(aptFunctions+script, l.dir, l.url); code == 0 || !strings.Contains(out, want) {
		l.t.Errorf("%s: want a failure with %q, got status %d\n%s", script, want, code, out)
	}
}

func TestAptRepositoryKeepsEarlierReleases(t *testing.T) {
	lab := newAptLab(t)
	lab.run("subscribe apt-0.1; apt-get download muster; cmp muster_0.1.0_amd64.deb amd64.deb; rm muster_*")
	lab.run("release 0.10.0; release 0.1.2~rc.1; release 0.1.1")

	// A suite offers neither another minor version nor a release candidate as an upgrade.
	lab.run("apt-get update; apt-get download muster; ls muster_0.1.1_amd64.deb; apt-get download muster=0.1.0")
	lab.run("subscribe apt-0.1-rc; apt-get download muster=0.1.2~rc.1")
	lab.run("subscribe apt-0.10; apt-get download muster=0.10.0")
	lab.run(`echo 'APT::Architecture "arm64";' >>apt.conf; apt-get download muster; ls muster_0.10.0_arm64.deb`)
}

func TestAptRepositoryNeverReplacesAPackage(t *testing.T) {
	lab := newAptLab(t)
	lab.run(`cp repository/apt-0.1/Packages .; "$build" repository amd64.deb; cmp Packages repository/apt-0.1/Packages`)
	lab.expectFailure("touch package/new; release 0.1.0", "already exists with different content")
}

func TestAptRefusesTamperingAndWrongKey(t *testing.T) {
	for name, c := range map[string]struct{ attack, want string }{
		"package":     {"sed -i s/Test/Evil/ repository/v0.1.0/*.deb", "Hash Sum mismatch"},
		"index":       {"sed -i s/Test/Evil/ repository/apt-0.1/Packages", "Hash Sum mismatch"},
		"signed file": {"sed -i s/Muster/Evil/ repository/apt-0.1/InRelease", "is not signed"},
		"wrong key":   {"new_key; release 0.1.1", "is not signed"},
	} {
		t.Run(name, func(t *testing.T) {
			lab := newAptLab(t)
			lab.run(c.attack)
			lab.expectFailure("subscribe apt-0.1; apt-get download muster", c.want)
		})
	}
}
