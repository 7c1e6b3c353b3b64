package pkgmgr

import (
	"errors"
	"os"
	"path"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/sys"
)

func TestDetectPrefersSettingThenDistributionThenDatabase(t *testing.T) {
	for _, c := range []struct{ release, programs, database, setting, name, reason string }{
		{"ID=debian", "dnf apt-get", "/var/lib/rpm/rpmdb.sqlite", "", "apt", "names debian"},
		{"ID=debian", "dnf apt-get", DpkgStatus, "dnf", "dnf", "setting"},
		{"ID=debian", "apt-get", DpkgStatus, "apk", "", "apk, which is not installed"},
		{"ID=ol\nID_LIKE='rhel fedora'", "apt-get yum", DpkgStatus, "", "dnf", "names ol, and /usr/bin/yum exists"},
		{"ID=sles", "dnf zypper", "/var/lib/rpm/Packages.db", "", "zypper", "names sles"},
		{"ID=wolfi", "apt-get apk", ApkInstalled, "", "apk", "is in use"},
		{"ID=debian", "pacman", DpkgStatus, "", "pacman", "neither"},
		{"ID=debian", "", DpkgStatus, "", "", "none of"},
	} {
		m, err := sys.New(sys.Options{Root: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}

		defer m.Close()

		names := []string{"/etc/os-release", c.database}
		for _, program := range strings.Fields(c.programs) {
			names = append(names, "/usr/bin/"+program)
		}

		for _, name := range names {
			if err := errors.Join(m.MkdirAll(path.Dir(name)),
				os.WriteFile(m.HostPath(name), []byte(c.release), 0o755)); err != nil {
				t.Fatal(err)
			}
		}

		if got := Provider(Detect(m, c.setting)); got.Name != c.name || !strings.Contains(got.Reason, c.reason) {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

func FuzzDatabases(f *testing.F) {
	f.Add("[a]\nx=1\n\n# about b\n[b]\n")
	f.Add("P:x\nF:etc\nR:y\nZ:Q1AAAA\n\n./etc/y sha256digest=00\nID=x\n")
	f.Fuzz(func(t *testing.T, text string) {
		if before, section, after := CutSection(text, "a"); before+section+after != text || strings.Contains(section, "\n[") {
			t.Errorf("CutSection = %q, %q, %q", before, section, after)
		}

		apk := apkParser(func(File) {})
		for line := range strings.SplitSeq(text, "\n") {
			apk(line)
			mtreeParser(map[string]string{})(line)
		}
	})
}

func TestErrorsShowNoPasswordsOfRepositories(t *testing.T) {
	got := reasonLines("Error: no response for https://me:secret@example.com/repodata\n")
	if got[0] != "Error: no response for https://***@example.com/repodata" {
		t.Error(got)
	}
}
