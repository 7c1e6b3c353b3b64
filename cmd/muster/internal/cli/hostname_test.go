package cli

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestPrintedHostNamesWorkAsArguments(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("env create Prod")
	sh.ok("host create Prod/web1")
	sh.ok("setting set zone eu --host Prod/web1 --detach")
	name := sh.ok("host list setting.zone:eu -o name")
	if name != "Prod/web1\n" {
		t.Fatalf("the name is %q", name)
	}

	sh.ok("host timeline " + name)
	sh.ok("host delete " + name)
	if left := sh.ok("host list * -o name"); left != "Dev/web1\n" {
		t.Errorf("left: %q", left)
	}
}

func TestInventoryRunTakesHostAsArgument(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("env create Prod")
	sh.ok("host create Prod/web1")
	for _, line := range []string{"Prod/web1 ps", "web1 -c ps --env Prod", "ps -l env:Prod", "-c ps -n web1 --env Prod"} {
		out, errs, code := sh.run("inventory run " + line + " --dry-run -o jsonpath=[*].environment")
		if out != "Prod\n" || code != exitTasksFailed || !strings.Contains(errs, "would skip Prod/web1: it has no agent") {
			t.Errorf("inventory run %s would ask %q: exit status %d, %s", line, out, code, errs)
		}
	}
}

func TestLikelyMistakesGetAProposal(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("env create Prod")
	sh.ok("role create front -l tier=web")
	for line, want := range map[string]string{
		"host list -l role=front":                 "write role:VALUE",
		"host list all":                           "to select all hosts, write *",
		"host list tier in (a,b)":                 "write KEY=A,B",
		"run all -- id":                           "pass -l '*'",
		"run web1,web2 -- id":                     "pass -l name:web1,web2",
		"run web* uptime":                         "muster run -l 'web*' -- uptime",
		"reboot front":                            "pass -l role:front",
		"reboot Prod web1":                        "pass -l env:Prod",
		"patch list":                              "muster inventory packages --updates",
		"patch":                                   "pass -l SELECTOR",
		"setting list web1":                       "pass --host",
		"host create web7 --env Prod":             "muster token create --host web7 --env Prod",
		"api-key create ci":                       "pass --group",
		"token create ci":                         "muster api-key create",
		"role create cache":                       "pass -l SELECTOR",
		"help drain":                              "muster host pause HOST",
		"apply -f " + sh.file("web.yaml", ""):     "muster app create -f",
		"host show web1 --env Prod":               "did you mean Dev/web1?",
		"host show Dev/web1 --env Prod":           "omit --env",
		"app install web web* --env Dev --detach": "pass -l 'web*'",
		"inventory packages openssl<3":            "--older-than",
		"inventory packages opensl":               "no host has reported",
		"rollout dismiss 3":                       "pass --host",
		"host pause Dev/web1 --for 2d --detach":   "Paused host",
		"host pause Dev/web1 --for 2x":            "30m, 2h or 7d",
		"host reapply Dev/web1 web --detach":      "the file of application web is missing",
		"drift list --diff":                       "specify HOST",
		"drift list Dev/web1 --by host":           "pass --selector name:web1",
		"drift list Dev/web1 -l app:web":          "specify HOST or --selector, not both",
		"drift list --waived Prod/web1":           `no host "web1"`,
		"inventory run Dev/web1 ps -n all":        "specify the hosts",
		"inventory run Dev/web1 ps -c facts":      "exactly one inventory command",
	} {
		if _, errs, _ := sh.run(line); !strings.Contains(errs, want) {
			t.Errorf("muster %s: %q, want %q", line, errs, want)
		}
	}
}

func TestSeveralHostsAreLabeledByName(t *testing.T) {
	t.Parallel()
	e, hosts := shop(t, 3)
	e.expectWhile(hosts.Settle, "host label h00 h02 rack=7 zone-", exitDone, "")
	if got := e.ok("host list rack=7 --sort name -o name"); got != "Dev/h00\nDev/h02\n" {
		t.Errorf("the labeled hosts are %q", got)
	}
}

func TestInventoryRunsInReferenceNameTheirHosts(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	for _, name := range []string{"inventory.md", "vulnerabilities.md"} {
		page, err := os.ReadFile("../../../../docs/reference/" + name)
		if err != nil {
			t.Fatal(err)
		}

		found := regexp.MustCompile("`muster (inventory run [^`]+)`").FindSubmatch(page)
		if found == nil {
			t.Fatalf("%s has no such command", name)
		}

		// The command gets as far as selecting the host, which has no agent here.
		sh.expect(string(found[1])+" --dry-run", exitTasksFailed, "Dev/web1: it has no agent")
	}
}

func TestTimelineFindsADeletedHostByItsBareName(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("env create Other")
	sh.ok("host create old --env Other")
	sh.ok("host delete old")
	expectPrinted(sh, "host timeline old", "deleted host old")

	sh.ok("host create old --env Dev")
	sh.ok("host delete old")
	sh.expect("host timeline old", exitFailed, "pass --env Dev or Other")
}
