package cli

import (
	"strings"
	"testing"
)

func TestOnlyEnvironmentIsInferred(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.outputs("host create web2 -o jsonpath={.environment}", "Dev")
	sh.ok("token create")
	sh.ok("env create Prod")
	sh.expect("host create web3", exitUsage, "several environments (Dev, Prod): pass --env")
	sh.outputs("host create Prod/web3 -o jsonpath={.environment}", "Prod")

	sh.outputs("token list -o jsonpath=[*].environment", "Dev")
	sh.ok("token delete t1")
	sh.outputs("tokens -o name", "")
}

func TestUniqueHostNameNeedsNoEnvironment(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("env create Prod")
	sh.ok("host create Prod/db1")
	sh.outputs("host show db1 -o jsonpath={.environment}", "Prod")
	sh.ok("setting set port=1 --host db1")
	sh.outputs("setting list --host Prod/db1 -o name", "port")
	sh.expect("host show db2", exitFailed, `there is no host "db2"`)

	sh.ok("host create Prod/web1")
	for _, line := range []string{"host show web1", "setting set port=1 --host web1", "host delete web1 db1",
		"run web1 -- id"} {
		sh.expect(line, exitUsage, "specify one of Dev/web1, Prod/web1")
	}

	sh.outputs("host show web1 --env Prod -o jsonpath={.environment}", "Prod")
}

func TestSeveralHostsAndLabelSelectors(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	for _, name := range []string{"a", "b", "c"} {
		sh.ok("host create " + name)
	}

	sh.ok("label host a tier=web zone=eu")
	sh.ok("host label b tier=web")
	sh.outputs("hosts -l tier=web --sort name -o name", "Dev/a Dev/b")
	sh.outputs("hosts -l tier=web,zone!=eu -o name", "Dev/b")

	sh.outputs("app install web a c --dry-run -o name", "Dev/a Dev/c")
	sh.ok("app install web --host b")
	sh.outputs("app list --host b -o name", "web")
	sh.expect("app install web a -l tier=web", exitUsage, "not both")
}

func TestEditChangesFlagsAndFileReplaces(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	const show = "role show front -o jsonpath={.q}|{.description}|{.applications}|{.priority}"
	sh.ok("role create front -l tier=web --app web --description old --priority 7")
	sh.ok("role edit front --description new")
	sh.outputs(show, `tier=web|new|["web"]|7`)
	sh.ok("role edit front -f " + sh.file("role.yaml", "q: tier=db"))
	sh.outputs(show, "tier=db||[]|")

	sh.ok("env edit Dev --batch 10% --max-failures 2")
	sh.ok("env gates Dev --max-hosts 5")
	sh.outputs("env show Dev -o jsonpath={.description}|{.waves.batch}|{.gates.maxHosts}", "x|10%|5")
	sh.ok("env edit Dev -f " + sh.file("env.yaml", "gates: {maxHosts: \"5\"}"))
	sh.outputs("env show Dev -o jsonpath={.description}|{.waves.batch}|{.gates.maxHosts}", "||5")
}

func TestCreateFromCopies(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.outputs("env create Test --from Dev -o jsonpath={.name}|{.description}", "Test|x")
	sh.outputs("app create site --from web -o name", "site")
	sh.outputs("host create web9 --from Dev/web1 -o jsonpath={.environment}/{.name}", "Dev/web9")
}

func TestFlagOfAnotherVariantIsRefused(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.expect("app edit web --locked --description x", exitUsage, "--description cannot be combined with --locked")
	sh.expect("host list --since 1h", exitUsage, "--since requires --deleted")
	sh.expect("setting set a=1 --role web --env Dev", exitUsage, "two levels")
	sh.expect("apply --check --force", exitUsage, "pass --dry-run")
	sh.ok("app edit web --locked")
	sh.outputs("app show web -o jsonpath={.locked}", "true")
	sh.ok("app edit web --locked=false")
	sh.outputs("app show web -o jsonpath={.locked}", "false")
}

func TestSecretCommandsSeeOnlySecrets(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("setting set plain=1")
	sh.ok("secret set word=hunter2")
	sh.outputs("secrets", "KEY VALUE word ********")
	sh.outputs("secret show word --show-secrets -o jsonpath={.value}", "hunter2")
	sh.expect("secret delete plain", exitUsage, "is not a secret")
	sh.ok("secret rm word")
	sh.outputs("settings -o name", "plain")
}

func TestAPICommandSendsAnyRequestToItsOwnServer(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("api post /api/organizations/{org}/hostgroups --field name=G -f " + sh.file("g.yaml", "description: 3.10 a"))
	sh.outputs("api GET organizations/acme/hostgroups/G -o jsonpath={.description}", "3.10 a")
	sh.ok("api POST organizations/{org}/applications/web/files/motd/content --upload " + sh.file("motd", "{ }"))
	sh.outputs("app show web --download motd", "{ }")
	sh.expect("api GET organizations/{org}/hostgroups/H", exitFailed, `"H"`)
	sh.expect("api GET http://example.org/api/users", exitUsage, "PATH must not be a full URL")
	sh.expect("api GET @example.org/users", exitFailed, "")
}

func TestQuietAndDebug(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	if out, errs, _ := sh.run("env create Prod --quiet"); errs != "" || !strings.Contains(out, "Prod") {
		t.Errorf("--quiet prints %q and %q", out, errs)
	}

	sh.expect("setting set unused=1 --quiet", exitDone, "warning: ")
	sh.expect("env list --debug", exitDone, "/api/organizations/acme/environments/?obfuscate=true: 200 OK")
}

func TestSettingSetWaitsForItsHosts(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("app install web web1 --detach")
	stop := sh.agent("the disk is full")
	defer stop()

	sh.expect("setting set greeting=hi --host web1", exitTasksFailed, "the disk is full")
	sh.expect("setting set greeting=ho --host web1 --detach", exitDone, "")
}
