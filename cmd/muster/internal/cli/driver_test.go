package cli

import (
	"strings"
	"testing"
)

// TestTypesFromTheCommandLine runs each subcommand for platforms, distributions and stored types.
func TestTypesFromTheCommandLine(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	ks := sh.file("ks", "lang ${lang!} zone ${zone!}\n")
	for _, c := range []struct{ line, want string }{
		{"distribution flavors -o name", "almalinux\ncentos\ncloud-init\ndebian\nfedora\nopensuse\nrocky\nubuntu\nwindows\n"},
		{"distribution flavors debian -o json", `"key": "kickstartName"`},
		{"platform create -f " + sh.file("cloud.yaml",
			"name: cloud\ndriver: {className: x.CloudDriver}\nsettings: [{key: zone, value: eu}]\nfiles: [{name: boot}]\n") +
			" --test -o name", "cloud\n"},
		{"platform list -o name", "cloud\n"},
		{"platform edit cloud --description d -o json", `"description": "d"`},
		{"platform create copy --from cloud -o name", "copy\n"},
		{"platform images cloud", ""},
		{"platform delete copy", ""},
		{"distribution create os --flavor debian -o json", `"key": "vmlinuzPath"`},
		{"api POST organizations/{org}/distributions/os/files --field name=ks", "ks"},
		{"distribution edit os --upload ks=" + ks + " --detach", ""},
		{"distribution show os --download ks", "lang ${lang!} zone ${zone!}\n"},
		{"platform edit cloud --upload boot=" + ks + " --detach", ""},
		{"api GET organizations/{org}/platforms/cloud/files", "boot"},
		{"api POST organizations/{org}/distributions/os/parameters --field name=Language --field key=lang", "Language"},
		{"api GET organizations/{org}/distributions/os/parameters", "Language"},
		{"distribution edit os --locked", ""},
		{"distribution edit os --locked=false", ""},
		{"distribution create os2 --from os -o name", "os2\n"},
		{"host edit web1 --platform cloud -o json", `"platform": "cloud"`},
		{"setting set size=big --host web1 --platform cloud", ""},
		{"host edit web1 --distribution os --env Dev", "os"},
		{"setting set lang de --host web1 --distribution os --env Dev --detach", ""},
		{"setting list --host web1 --distribution os --env Dev -o name", "lang\n"},
		{"setting set zone us --platform cloud --detach", ""},
		{"setting show zone --platform cloud -o json", `"value": "us"`},
		{"setting list --host web1 --platform cloud --env Dev -o name", "size\n"},
		{"machine render web1 ks --env Dev", "lang de zone \n"},
		{"machine render web1 boot --env Dev", "lang  zone us\n"},
		{"host create web3 --platform cloud --distribution os --env Dev -o json", `"distribution": "os"`},
		{"host edit web3 --distribution= --env Dev", ""},
		{"host edit web3 --platform= --env Dev", ""},
		{"api POST organizations/{org}/hostgroups --field name=G -f " + sh.file("g.yaml",
			"hosts: [{environment: Dev, host: web1}]\n") + " -o json",
			`"canonicalName": "Dev/web1"`},
		{"notification create chat --url https://chat.example.org/in --on failed -o name", "chat\n"},
		{"org create full --populate -o name", "full\n"},
		{"platform list --org full -o name", "Demo Platform\n"},
	} {
		if got := sh.ok(c.line); !strings.Contains(got, c.want) {
			t.Errorf("muster %s:\n%s\nwant %s", c.line, got, c.want)
		}
	}

	for _, c := range []struct {
		line, want string
		code       int
	}{
		{"platform delete cloud", "Dev/web1", exitConflict},
		{"env delete Dev", "Dev/web1", exitConflict},
		{"setting list --platform cloud --distribution os", "specify one of", exitUsage},
		{"distribution create x --flavor beos", "choose one of almalinux", exitFailed},
	} {
		if _, errs, code := sh.run(c.line); code != c.code || !strings.Contains(errs, c.want) {
			t.Errorf("muster %s: exit %d, %s; want %d with %s", c.line, code, errs, c.code, c.want)
		}
	}
}

func TestMisspelledPlatformSettingsAreNamed(t *testing.T) {
	got := misspelledSettings([]byte(`{"parameters": [{"key": "libvirt.connectUrl"}, {"key": "vm_memory"}],
		"settings": [{"key": "libvirt.connectURL"}, {"key": "vm_memory"}, {"key": "zone"}]}`))
	if len(got) != 1 || !strings.Contains(got[0], `did you mean "libvirt.connectUrl"`) {
		t.Errorf("warnings: %q", got)
	}
}
