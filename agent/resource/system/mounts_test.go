package system

import (
	"cmp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// An adoption writes the reported options into fstab, where a lost nofail or _netdev can stop the boot.
func TestDriftOfMountKeepsOptionsThatTheKernelDoesNotShow(t *testing.T) {
	for _, c := range []struct{ stated, live, want string }{
		{"size=8m,nofail,mode=0750", "rw,relatime - tmpfs none rw,size=8192k,mode=750", ""},
		{"size=8m,nofail,mode=0750", "rw,relatime - tmpfs none rw,size=16384k,mode=750", "nofail,mode=0750,size=16384k"},
		{"defaults,_netdev", "ro,relatime - tmpfs none ro", "defaults,_netdev,ro"},
		{"ro,noexec,x-systemd.automount,nodev", "rw,nodev - tmpfs none rw", "x-systemd.automount,nodev,exec,rw"},
		{"suid,noatime,nofail", "rw,nosuid,relatime - tmpfs none rw", "nofail,atime,nosuid"},
	} {
		live := findMount("2 1 0:1 / /a "+c.live, "/a")
		for options, want := range map[string]string{c.stated: c.want, cmp.Or(c.want, c.stated): ""} {
			var d resource.Diff
			err := mounts{}.compareLive(t.Context(), &d, &resourcetype.Mount{FSType: "tmpfs", Options: options}, live)
			if got, _ := d.Observed["options"].(string); err != nil || got != want {
				t.Errorf("%s, mounted as %s, is reported as %q, %v; want %q", options, live.Options, got, err, want)
			}
		}
	}
}

func FuzzFormats(f *testing.F) {
	f.Add(`a b\040 "%%" $$`)
	f.Add("2 1 0:1 / /a rw - tmpfs none rw,size=1k\n")
	f.Fuzz(func(t *testing.T, text string) {
		findMount(text, "/a")
		sizeInPages(text)
		compareUnits(new(resourcetype.Timer), text, text)
		cronJobOf("root#x").compareContent(new(resourcetype.CronEntry), rootFile(text, 0))
		if got := strings.Join(unquoteWords(quoteWord(text)), "|"); got != text {
			t.Errorf("the word %q is read as %q", text, got)
		}

		a := resourcetype.Mount{Path: "/" + text, Device: text, FSType: "auto", Options: "defaults"}
		if got := parseFstabLine(fstabLine(&a)); a.Validate("") == nil && got != a {
			t.Errorf("the entry %v is read as %v", a, got)
		}
	})
}
