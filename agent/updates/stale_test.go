package updates

import (
	"errors"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

func TestOnlyServicesWithDeletedCodeAreStale(t *testing.T) {
	t.Parallel()
	root := fstest.MapFS{"proc/self/ns/pid": {Mode: fs.ModeSymlink, Data: []byte("own")}}
	for pid, p := range map[string]struct{ group, mapping, namespace string }{
		"1": {"system.slice/nginx.service", "r-xp 0 08:01 7   /usr/lib/libssl.so.3 (deleted)", "own"},
		"2": {"system.slice/system-db.slice/db@main.service/worker", "r-xp 0 08:01 7   /opt/db (deleted)", "own"},
		"3": {"system.slice/current.service", "r-xp 0 08:01 7   /usr/lib/libssl.so.3", "own"},
		"4": {"system.slice/data.service", "r--p 0 08:01 7   /usr/lib/locale/archive (deleted)", "own"},
		"5": {"system.slice/jit.service", "r-xp 0 00:01 7   /memfd:code (deleted)", "own"},
		"6": {"user.slice/user-0.slice/user@0.service", "r-xp 0 08:01 7   /usr/bin/bash (deleted)", "own"},
		"7": {"system.slice/container.service", "r-xp 0 08:01 7   /usr/bin/bash (deleted)", "other"},
		"8": {"shop.slice/shop.service", "r-xp 0 08:01 7   /usr/lib/libssl.so.3 (deleted)", "own"},
	} {
		root["proc/"+pid+"/cgroup"] = &fstest.MapFile{Data: []byte("0::/" + p.group + "\n")}
		root["proc/"+pid+"/maps"] = &fstest.MapFile{Data: []byte("1000-2000 " + p.mapping + "\n")}
		root["proc/"+pid+"/ns/pid"] = &fstest.MapFile{Mode: fs.ModeSymlink, Data: []byte(p.namespace)}
	}

	if got := staleServices(root); !slices.Equal(got, []string{"db@main.service", "nginx.service", "shop.service"}) {
		t.Errorf("stale: %v", got)
	}
}

func TestReasonsForAReboot(t *testing.T) {
	t.Parallel()
	for files, want := range map[string]string{
		"boot/vmlinuz-6.1.0-9-amd64 boot/vmlinuz-6.1.0-9-rt-amd64 boot/vmlinuz-0-rescue-f1": "",
		"boot/vmlinuz-6.1.0-9-amd64 boot/vmlinuz-6.1.0-10-amd64":                            `kernel "6.1.0-10-amd64" is installed, but "6.1.0-9-amd64" runs`,
		"boot/vmlinuz-6.1.0-10-amd64 run/systemd/container":                                 "",
		"run/reboot-required": "/run/reboot-required exists",
		"dbus.service":        "D-Bus runs deleted code, and cannot be restarted",
	} {
		root := fstest.MapFS{"proc/sys/kernel/osrelease": {Data: []byte("6.1.0-9-amd64\n")}}
		for name := range strings.FieldsSeq(files) {
			root[name] = &fstest.MapFile{}
		}

		if got := strings.Join(rebootReasons(root, []string{files}), "; "); got != want {
			t.Errorf("%s: got %q, want %q", files, got, want)
		}
	}
}

func TestOnlyANewerKernelRequiresAReboot(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		running, other string
		isNewer        bool
	}{
		{"6.12.100+deb13-amd64", "6.12.96+deb13-amd64", false},
		{"6.12.96+deb13-amd64", "6.12.100+deb13-amd64", true},
		{"6.12.90+deb13-amd64", "6.12.90+deb13.1-amd64", true},
		{"6.12.90+deb13.1-amd64", "6.12.90+deb13-amd64", false},
		{"6.12.62+rpt-rpi-2712", "6.12.62+rpt-rpi-v8", false},
		{"6.8.0-100-generic", "6.8.0-31-generic", false},
		{"4.18.0-348.7.1.el8_5.x86_64", "4.18.0-348.el8.x86_64", false},
		{"4.18.0-348.el8.x86_64", "4.18.0-348.7.1.el8_5.x86_64", true},
	} {
		root := fstest.MapFS{
			"proc/sys/kernel/osrelease": {Data: []byte(c.running + "\n")},
			"boot/vmlinuz-" + c.running: {},
			"boot/vmlinuz-" + c.other:   {},
		}

		if reasons := rebootReasons(root, nil); (len(reasons) > 0) != c.isNewer {
			t.Errorf("%s runs, and %s is installed: %q", c.running, c.other, reasons)
		}
	}
}

// kernelImage returns the start of an x86 kernel image with a version string.
func kernelImage(text string) []byte {
	image := make([]byte, 0x300)
	copy(image[0x202:], "HdrS")
	image[0x20f] = 1 // the string is at 0x100 after the first sector
	return append(image, text+"\x00code"...)
}

func TestKernelThatWasReplacedInPlaceRequiresAReboot(t *testing.T) {
	t.Parallel()
	const release, builder = "6.1.0-10-amd64", " (debian-kernel@lists.debian.org) "
	const running = "#1 SMP PREEMPT_DYNAMIC Debian 6.1.37-1 (2023-07-03)"
	for build, want := range map[string]bool{
		running: false,
		"#1 SMP PREEMPT_DYNAMIC Debian 6.1.38-2 (2023-07-27)": true,
	} {
		root := fstest.MapFS{
			"proc/sys/kernel/osrelease": {Data: []byte(release + "\n")},
			"proc/sys/kernel/version":   {Data: []byte(running + "\n")},
			"boot/vmlinuz-" + release:   {Data: kernelImage(release + builder + build)},
		}

		if reasons := rebootReasons(root, nil); (len(reasons) > 0) != want {
			t.Errorf("%s is installed: %q", build, reasons)
		}
	}
}

func FuzzKernelBuild(f *testing.F) {
	f.Add(kernelImage("6.1.0-10-amd64 #1"))
	f.Add(kernelImage("")[:0x210])
	f.Fuzz(func(t *testing.T, image []byte) {
		if text := kernelBuild(fstest.MapFS{"image": {Data: image}}, "image"); !strings.Contains(string(image), text) {
			t.Errorf("%q is not in the image", text)
		}
	})
}

func TestRefreshIsDueAfterItsTimeOrAfterTheClockWasSetBack(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for left, want := range map[time.Duration]bool{
		-time.Second:   true,
		time.Hour:      false,
		23 * time.Hour: false,
		25 * time.Hour: true,
	} {
		if got := (index{Next: now.Add(left)}).isDue(now); got != want {
			t.Errorf("%s before the next refresh: due is %t", left, got)
		}
	}
}

func FuzzPublicText(f *testing.F) {
	f.Add("Failed to fetch https://user:secret@example.com/secret?secret\n\x1b")
	f.Fuzz(func(t *testing.T, text string) {
		got := publicText(errors.New("https://user:s3cret@example.com/t0ken " + text))
		if !strings.HasPrefix(got, "https://example.com") || len(got) > patch.MaxText || strings.ContainsAny(got, "\n\x1b") {
			t.Errorf("%q became %q", text, got)
		}
	})
}
