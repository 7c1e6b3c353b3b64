package cli

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

func TestRefusedInstallationNamesTheCommandThatSharesItsSecret(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	e.typing("sk_live", "secret set stripe_key --detach")
	e.ok("app create -f " + e.file("billing.yaml",
		"format: 2\nname: billing\nfiles: [{name: key, path: /key, content: \"${stripe_key}\"}]\n"))
	e.ok("env edit Dev --isolated")
	e.expect("app install billing Dev/h00 --detach", exitNotAllowed, "muster secret share stripe_key --with Dev")

	e.ok("secret share stripe_key --with Dev")
	if plan := e.ok("app install billing h00 --dry-run"); !strings.Contains(plan, "New secrets: h00 receives acme/stripe_key") {
		t.Errorf("the plan is %s", plan)
	}

	e.ok("app install billing h00 --detach")
	site.Settle()
	site.ExpectFiles("h00", "sk_live")

	e.ok("secret share stripe_key --revoke --with Dev")
	e.expect("app install billing h01 --detach", exitNotAllowed, "is not shared with Dev")
	e.ok("env edit Dev --isolated=false")
	e.ok("app install billing h01 --detach")
}

func TestShareNamesASecretAtEveryLevel(t *testing.T) {
	t.Parallel()
	sh := newShell(t).fill().fillLists()
	sh.ok("env create Test")
	for level, path := range map[string]string{
		"--env Dev":                         "environments/Dev",
		"--role s":                          "roles/s",
		"--platform cloud":                  "platforms/cloud",
		"--host Dev/web2":                   "environments/Dev/hosts/web2",
		"--host Dev/web2 --app web":         "environments/Dev/hosts/web2/applications/web",
		"--host Dev/web2 --distribution os": "environments/Dev/hosts/web2/distribution",
	} {
		sh.ok("secret set pin --generate " + level + " --detach")
		sh.ok("secret share pin --with Test " + level)
		if got := sh.ok("secret list --shared"); !strings.Contains(got, path+"/settings/pin") {
			t.Errorf("%s: the shares are %s", level, got)
		}
	}

	sh.ok("secret share word --app web --with Test")
	sh.expect("secret share missing --with Test", exitFailed, "not found")
	sh.expect("secret share pin --env Dev", exitUsage, "pass --with")
}

func TestPlanNamesTheHostsThatGainASecret(t *testing.T) {
	t.Parallel()
	var b strings.Builder
	writeNewSecrets(&b, []model.PlanSecret{
		{Name: "Prod/api_token", Hosts: []string{"Prod/web1", "Prod/web2"}},
		{Name: "acme/key", Hosts: []string{"Dev/d1", "Prod/web1", "Prod/web2"}},
	})

	const want = "New secrets: web1 and web2 receive Prod/api_token\n" +
		"New secrets: Dev/d1, Prod/web1, Prod/web2 receive acme/key\n"
	if b.String() != want {
		t.Errorf("got %q, want %q", b.String(), want)
	}
}
