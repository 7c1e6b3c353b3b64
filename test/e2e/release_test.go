//go:build lab

package e2e

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
)

// TestReleaseIsReproducibleAndSigned runs make release in two clones of the last commit, which differ in path, times of
// files, umask and time zone. It then uses the files as RELEASING.md says.
func TestReleaseIsReproducibleAndSigned(t *testing.T) {
	testenv.RequireLong(t)

	// Each additional target takes several minutes to compile.
	targets := cmp.Or(os.Getenv("TARGETS"), "linux_amd64")

	root, err := filepath.Abs(repository)
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	sh := func(script string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "bash", "-e", "-o", "pipefail", "-c", script)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "ROOT="+root, "TARGETS="+targets, "RELEASE_KEY="+filepath.Join(dir, "key"),
			"APT_KEY="+filepath.Join(dir, "apt-key"))
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}

		return string(out)
	}

	sh(`ssh-keygen -q -t ed25519 -N '' -f key; git clone -q "$ROOT" first; umask 077; git clone -q first second`)
	sh(`export GNUPGHOME=$(mktemp -d); trap 'gpgconf --kill gpg-agent; rm -rf "$GNUPGHOME"' EXIT
gpg --batch --passphrase '' --quick-generate-key Test ed25519 sign never
gpg --armor --export-secret-keys >apt-key; gpg --export >apt-key.gpg`)
	sh(`make -C first release VERSION=v1.2.0-rc.1 &
find second -name .git -prune -o -exec touch -d yesterday {} +
umask 077; TZ=Asia/Tokyo make -C second release VERSION=v1.2.0-rc.1; wait $!`)
	sh("diff first/dist/SHA256SUMS second/dist/SHA256SUMS")
	t.Logf("both runs give\n%s", sh("cat first/dist/SHA256SUMS"))
	sh(`cd first/dist; diff <(find . -maxdepth 1 -type f ! -name 'SHA256SUMS*' -printf '%f\n' | sort) <(cut -c67- SHA256SUMS | sort)`)

	// The index must name the release's own files, because GitHub serves them to apt.
	sh(`diff -r --exclude InRelease first/dist/apt second/dist/apt
cd first/dist; gpgv --keyring "$APT_KEY.gpg" apt/apt-1.2-rc/InRelease
diff <(sed -n 's|^Filename: v1.2.0-rc.1/||p' apt/apt-1.2-rc/Packages | sort) <(ls *.deb | sort)`)

	_, verify, _ := strings.Cut(sh("cat first/RELEASING.md"), "```sh\nssh-keygen -Y verify")
	verify, _, _ = strings.Cut("ssh-keygen -Y verify"+verify, "\n```")
	t.Log(sh(`cd first/dist; echo "muster $(cat ../../key.pub)" > release-signers; ` + verify))
	sh("cd first/dist; cp SHA256SUMS kept; echo >> SHA256SUMS; if " + verify + "; then exit 1; fi; mv kept SHA256SUMS")
	sh("cd first/dist; echo >> muster-image_*_amd64.tar; if " + verify + "; then exit 1; fi")

	sh(`cd second/dist; tar -xzf muster_1.2.0-rc.1_linux_amd64.tar.gz; cmp muster ../.cache/packages/muster-linux-amd64
[ "$(stat -c %Y muster)" = "$(git log -1 --format=%ct)" ] # two concurrent builds may also match by chance
./muster --version | grep -F 1.2.0-rc.1
tar -xzOf muster-1.2.0-rc.1.tgz muster/Chart.yaml | grep -x 'appVersion: "1.2.0-rc.1"'
jq -e '[.components[].name] | contains(["github.com/hashicorp/raft", "preact"])' muster_1.2.0-rc.1.cdx.json`)
}
