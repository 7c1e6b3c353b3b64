package inventory

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/internal/osrelease"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

func TestSourcesOfDpkgHaveTheirNamesVersionsAndTheRunningKernel(t *testing.T) {
	t.Parallel()
	m := Linux{Root: t.TempDir()}
	writeFile(t, m.Root+"/etc/os-release", "ID=debian\n")
	writeFile(t, m.Root+"/proc/sys/kernel/osrelease", "6.1.0-9-amd64\n")
	writeFile(t, m.Root+"/proc/sys/kernel/version", "#1 SMP PREEMPT_DYNAMIC Debian 6.1.27-1 (2023-05-08)\n")
	writeFile(t, m.Root+"/var/lib/dpkg/info/libc6:amd64.list", "")
	writeFile(t, m.Root+pkgmgr.DpkgStatus, strings.Join([]string{
		"Package: libc6\nArchitecture: amd64\nSource: glibc\nVersion: 2.36-9\nDescription: x\n Source: no\n",
		"Package: libc6\nArchitecture: amd64\nSource: glibc\nVersion: 2.36-9\n",
		"Package: bsdutils\nSource: util-linux (2.38.1-5)\nVersion: 1:2.38.1-5\n",
		"Package: removed\nStatus: deinstall ok config-files\nVersion: 1\n",
		"Package: linux-image-6.1.0-9-amd64\nSource: linux-signed-amd64 (6.1.27+2)\nVersion: 6.1.27-2\n",
	}, "\n"))

	doc, err := m.Sources(t.Context())
	const want = "[{bsdutils 1:2.38.1-5 util-linux 2.38.1-5  } {libc6 2.36-9 glibc   }] " +
		"&{6.1.0-9-amd64 {linux-image-6.1.0-9-amd64 6.1.27-1 linux-signed-amd64   }}"
	if err != nil || len(doc.Packages) != 3 || fmt.Sprint(doc.Packages[:2], doc.Kernel) != want {
		t.Fatalf("got %v %v: %v", doc.Packages, doc.Kernel, err)
	}

	if doc.InstallTimes["libc6"].IsZero() {
		t.Error("the time of the installation is missing")
	}

	writeFile(t, m.Root+"/run/systemd/container", "lxc\n")
	if kernel := m.runningKernel(doc.Packages); kernel != nil {
		t.Errorf("a container has the kernel %v", kernel)
	}
}

func TestRunningKernelIsFoundAmongThePackages(t *testing.T) {
	t.Parallel()
	packages := []patch.Package{
		{Name: "kernel", Version: "5.14.0-70.el9"}, {Name: "kernel-core", Version: "5.14.0-70.el9"},
		{Name: "kernel-core", Version: "5.14.0-70.1.el9"}, {Name: "kernel-modules-core", Version: "5.14.0-70.el9"},
		{Name: "kernel-rt-core", Version: "5.14.0-70.el9"}, {Name: "linux-lts", Version: "6.6.60-r0"},
		{Name: "linux-image-unsigned-5.15.0-1071-aws", Version: "5.15.0-1071.77"},
	}

	for release, want := range map[string]string{
		"5.14.0-70.el9.x86_64":    "kernel-core 5.14.0-70.el9",
		"5.14.0-70.el9.x86_64+rt": "kernel-rt-core 5.14.0-70.el9",
		"6.6.52-0-lts":            "linux-lts 6.6.52-r0",
		"5.15.0-1071-aws":         "linux-image-unsigned-5.15.0-1071-aws 5.15.0-1071.77",
		"6.12.0-custom":           " ",
	} {
		m := Linux{Root: t.TempDir()}
		writeFile(t, m.Root+"/proc/sys/kernel/osrelease", release)
		if p := m.runningKernel(packages).Package; p.Name+" "+p.Version != want {
			t.Errorf("%s: got %+v, want %q", release, p, want)
		}
	}
}

func TestSourcesOfRPMHaveTheirVendorsAndStreams(t *testing.T) {
	t.Parallel()
	doc := patch.Sources{InstallTimes: map[string]time.Time{}}
	addRPMSources(&doc, osrelease.Release{"NAME": "Rocky Linux"}, strings.Join([]string{
		"openssl-libs\t1:3.0.7-27.el9\topenssl-3.0.7-27.el9.src.rpm\t5\tRocky Enterprise Software Foundation\t",
		"npm\t1:10.5-1.20.12\tnodejs-20.12-1.src.rpm\t5\tRocky\tnodejs:20:904:rhel9",
		"nginx\t1.27-1\tnginx-1.27-1.src.rpm\t5\tNGINX Packaging\t",
		"own\t1-1\town-1-1.src.rpm\t5\t(none)\t",
		"gpg-pubkey\t1-1\t(none)\t5\t(none)\t",
	}, "\n"))

	const want = "[{openssl-libs 1:3.0.7-27.el9 openssl   } {npm 1:10.5-1.20.12 nodejs 20.12-1  nodejs:20} " +
		"{nginx 1.27-1   NGINX Packaging } {own 1-1   no vendor }]"
	if got := fmt.Sprint(doc.Packages); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestOnlyAVersionFromForeignRepositoriesAloneHasAnOrigin(t *testing.T) {
	t.Parallel()
	repositories := parseRepositories(osrelease.Release{"ID": "debian", "VERSION_CODENAME": "bookworm"}, `Package files:
 100 /var/lib/dpkg/status
     release a=now
 500 http://own bookworm-security/main amd64 Packages
     release v=12,o=Debian,a=oldstable-security,n=bookworm-security
     origin own
 500 http://next trixie/main amd64 Packages
     release o=Debian,n=trixie
 500 http://nginx bookworm/nginx amd64 Packages
     release o=nginx,n=bookworm
 500 file:/srv/copy ./ Packages
     release c=
`)
	const status = "        100 /var/lib/dpkg/status\n"
	const own = "        500 http://own bookworm-security/main amd64 Packages\n"
	const nginx = "        500 http://nginx bookworm/nginx amd64 Packages\n"
	for table, want := range map[string]string{
		" *** 2 500\n" + nginx + status + "     1 500\n" + own:             "nginx",
		" *** 2 500\n" + nginx + own + status:                              "",
		" *** 2 500\n" + own + nginx + status:                              "",
		"     3 500\n" + nginx + " *** 2 100\n" + status:                   "",
		" *** 2 500\n        500 file:/srv/copy ./ Packages\n":             "",
		" *** 2 500\n        500 http://next trixie/main amd64 Packages\n": "Debian trixie",
	} {
		origins, _ := parseOrigins(repositories, "web:\n  Installed: 2\n  Version table:\n"+table)
		if got := origins["web"]; got != want {
			t.Errorf("got %q, want %q for\n%s", got, want, table)
		}
	}
}

func TestPackageThatNoRepositoryHasIsALeftover(t *testing.T) {
	t.Parallel()
	const (
		installed = ":\n  Installed: 1\n  Version table:\n *** 1 100\n        100 /var/lib/dpkg/status\n"
		offered   = "     2 500\n        500 http://own bookworm/main amd64 Packages\n"
		policy    = "old" + installed + "linux-image-6.1.0-9-amd64" + installed + "base-files" + installed
	)

	if got, hasIndex := parseOrigins(nil, policy+offered); !hasIndex || len(got) != 1 || got["old"] != noRepository {
		t.Errorf("the origins are %q", got)
	}

	const previous = "http://own bullseye/main amd64 Packages"
	outdated := "libssl1.1" + installed + "     2 500\n        500 " + previous + "\n"
	repositories := map[string]string{previous: "Debian bullseye"}
	if got, _ := parseOrigins(repositories, outdated+policy+offered); got["libssl1.1"] != "Debian bullseye" {
		t.Errorf("with the previous release's index too, the origins are %q", got)
	}

	if got, hasIndex := parseOrigins(nil, policy); hasIndex || len(got) > 0 {
		t.Errorf("without the distribution's index, the origins are %q", got)
	}
}

// observedUpdates reports no updates or stale services, like the agent of an observed host.
type observedUpdates struct{ isRestarted atomic.Bool }

func (*observedUpdates) Read(context.Context, bool) patch.Updates {
	return patch.Updates{Error: "the host is observed"}
}

func (u *observedUpdates) AddOldCode(_ context.Context, doc *patch.Sources) error {
	if !u.isRestarted.Load() {
		doc.OldCode = []patch.OldCode{{Package: patch.Package{Name: "tls"}, Units: []string{"web.service"}}}
	}

	return nil
}

func TestObservedMachineReportsThatOldCodeHasStopped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		v, _ := newInventory(t)
		updates := &observedUpdates{}
		v.SetUpdates(updates)
		go v.watchUpdates(t.Context())
		<-v.Documents() // the updates
		before := <-v.Documents()

		updates.isRestarted.Store(true)
		select {
		case after := <-v.Documents():
			if after.Command != before.Command || after.Digest == before.Digest {
				t.Errorf("got %+v after %+v", after, before)
			}
		case <-time.After(oldCodeInterval + time.Minute):
			t.Error("the sources were not announced again")
		}
	})
}

func TestSourcesAreNotReadDuringAPause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		v, m := newInventory(t)
		writeFile(t, m.Root+"/etc/os-release", "ID=debian\n")
		v.SetUpdates(&observedUpdates{})
		go v.watchUpdates(t.Context())
		<-v.Documents() // the updates
		<-v.Documents() // the sources

		isAnnounced := func() bool {
			select {
			case <-v.Documents():
				return true
			case <-time.After(time.Minute):
				return false
			}
		}

		resume := v.PauseUpdates()
		writeFile(t, m.Root+pkgmgr.DpkgStatus, "Package: new\nVersion: 1\n")
		if isAnnounced() {
			t.Fatal("the sources were read during the pause")
		}

		resume()
		if !isAnnounced() {
			t.Error("the sources were not read after the pause")
		}
	})
}

func TestReadingSourcesLeavesAnOutdatedAptCacheAlone(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("apt-cache"); err != nil {
		t.Skip("apt-cache is not installed")
	}

	_, m := newInventory(t)
	cache := m.Root + "/var/cache/apt"
	writeFile(t, cache+"/srcpkgcache.bin", "outdated")
	writeFile(t, m.Root+"/var/lib/apt/lists/own_Release", "")
	writeFile(t, m.Root+pkgmgr.DpkgStatus, "Package: one\nStatus: install ok installed\nVersion: 1\n")

	// This machine's configuration may turn the caches off.
	writeFile(t, m.Root+"/apt.conf", `Dir::Etc::parts "/dev/null";`)
	cmd := exec.Command("apt-cache", append(m.readOnlyAptCache(), "-oDir="+m.Root+"/", "policy")...)
	cmd.Env = []string{"APT_CONFIG=" + m.Root + "/apt.conf"}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	files, _ := os.ReadDir(cache)
	if text, _ := os.ReadFile(cache + "/srcpkgcache.bin"); len(files) != 1 || string(text) != "outdated" {
		t.Errorf("apt has written to its caches: %v", files)
	}
}
