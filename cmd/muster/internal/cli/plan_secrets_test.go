package cli

import (
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/coretest"
)

// shopWithSecret returns an applied site whose greeting comes from the variable WORD.
func shopWithSecret(t *testing.T) (exported, *coretest.Site) {
	t.Helper()
	e, site := shop(t, 1)
	e.env["WORD"] = "first secret"
	e.edit("muster.yaml", "hello", "!env WORD")
	e.ok("apply --detach " + e.folder)
	site.Settle()
	return e, site
}

func TestPlanWithoutSecretsSaysSoInEveryFormat(t *testing.T) {
	t.Parallel()
	e, _ := shopWithSecret(t)
	delete(e.env, "WORD")
	const says = "1 secret was not compared: settings/greeting\n"
	plan := "plan " + e.folder
	e.prints(plan+" --no-secrets --quiet --detailed-exitcode", exitDone, says+"Nothing else differs.\n")
	e.prints(plan+" --no-secrets -o markdown", exitDone, says)
	e.prints(plan+" --no-secrets -o json", exitDone, `"uncompared"`, "settings/greeting")
	e.expect(plan, exitUsage, "WORD is not set")
	e.expect("apply --no-secrets "+e.folder, exitUsage, "no-secrets")

	author := e.newUser("eve", "authors")
	author.prints(plan, exitDone, says+"Nothing else differs.\n")
	author.expect(plan+" --detailed-exitcode", exitDifferences, "pass --no-secrets to ignore them")
	author.expect(plan+" --no-secrets=false", exitUsage, "WORD is not set")
	author.expect("apply "+e.folder, exitUsage, "WORD is not set")
}

func TestPlanOfAnAuthorsKeyIsAppliedOnlyIfTheSecretsAreUnchanged(t *testing.T) {
	t.Parallel()
	e, site := shopWithSecret(t)
	token := regexp.MustCompile(`TOKEN +(\S+)`).FindStringSubmatch(e.ok("api-key create ci --group authors"))[1]
	ci := *e.shell
	ci.env = map[string]string{"MUSTER_SERVER": e.env["MUSTER_SERVER"], "MUSTER_API_KEY": token}

	e.edit("muster.yaml", "port: 80", "port: 81")
	plan := " " + regexp.MustCompile(`--plan \S+`).FindString(ci.ok("plan "+e.folder))
	e.env["WORD"] = "second secret"
	e.refuses(plan, exitConflict, "a secret that the plan did not compare (among settings/greeting)")

	e.env["WORD"] = "first secret"
	e.edit("muster.yaml", "port: 81", "port: 82")
	e.refuses(plan, exitConflict, "the plan has changed")

	e.edit("muster.yaml", "port: 82", "port: 81")
	e.ok("apply --detach " + e.folder + plan)
	site.Settle()
	site.ExpectFiles("h00", "first secret v1 80", "first secret v1 81")
}

func TestPlanWithoutANewSecretHasNoID(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 1)
	e.edit("muster.yaml", "port: 80", "port: 80, key: !file missing")
	for _, sh := range []*shell{e.shell, e.newUser("eve", "authors")} {
		for _, plan := range []string{"plan --no-secrets ", "plan --no-secrets -o markdown "} {
			sh.prints(plan+e.folder+" --detailed-exitcode", exitDifferences, `settings/key: (none) -> "********"`,
				"The hosts were not checked, because that needs the values of new secrets: environments/Dev/settings/key")
			if got := sh.ok(plan + e.folder); strings.Contains(got, "--plan") {
				t.Errorf("the plan has an ID:\n%s", got)
			}
		}
	}

	// The new secret must not hide another reason for a refusal.
	e.edit("muster.yaml", "site: shop", "site: other")
	e.expect("plan --no-secrets "+e.folder, exitConflict, "site shop owns")
}

func TestApplyRefusesASecretThatIsAMask(t *testing.T) {
	t.Parallel()
	e, _ := shopWithSecret(t)
	e.env["WORD"] = "********"
	e.refuses("", exitUsage, "muster.yaml:4: !env: WORD has the mask")
}
