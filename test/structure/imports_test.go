package structure

import (
	"bytes"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

const module = "github.com/muster-hq/muster/"

var listPackages = sync.OnceValues(func() ([]byte, error) {
	return exec.Command("go", "list", "-f", `{{.ImportPath}} {{join .Deps " "}}`, module+"...").Output()
})

// dependencies returns, for each package of the module, the module's packages that it depends on. The paths are
// relative to the module.
func dependencies(t *testing.T) map[string][]string {
	t.Helper()
	out, err := listPackages()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}

	all := map[string][]string{}
	for line := range strings.Lines(string(out)) {
		var ours []string
		for path := range strings.FieldsSeq(line) {
			if p, ok := strings.CutPrefix(path, module); ok {
				ours = append(ours, p)
			}
		}

		all[ours[0]] = ours[1:]
	}

	return all
}

func under(p string, dirs ...string) bool {
	return slices.ContainsFunc(dirs, func(d string) bool { return p == d || strings.HasPrefix(p, d+"/") })
}

// rule says what the packages below pkg, those below not excepted, may depend on of ours beside themselves.
type rule struct {
	pkg, not, may []string
	why           string
}

func rules() []rule {
	const apart = "api, cluster and dispatch never import one another"
	return []rule{
		{[]string{"fsm/model"}, nil, nil, "the nouns import nothing of ours"},
		{[]string{"internal/freemarker"}, nil, nil, "the template engine imports nothing of ours"},
		{[]string{"deploy"}, nil, nil, "the installer knows only addresses and files"},
		{[]string{"fsm/model/filetree"}, nil, []string{"fsm/model"}, "server, client and agent read the same trees"},
		{[]string{"library"}, nil, []string{"fsm/model", "fsm/model/ordered"}, "the library is data"},
		{[]string{"core/appyaml", "core/comodit/appformat"}, nil, []string{"fsm/model"},
			"server, client and agent read the same applications"},
		{[]string{"fsm/seal"}, nil, nil, "sealing imports nothing of ours"},
		{[]string{"internal/jsonschema"}, nil, nil, "checking values imports nothing of ours"},
		{[]string{"internal/redact"}, nil, nil, "server, client, agent and drivers mask secrets in the same way"},
		{[]string{"fsm/state"}, nil, []string{"fsm/model", "fsm/seal"}, "the state knows rows, not rules"},
		{[]string{"fsm"}, nil, nil, "if the state machine ran rules, nodes of two versions could apply an entry differently"},
		{[]string{"core"}, []string{"core/site", "core/comodit"}, []string{
			"fsm/model", "fsm/state", "internal/freemarker", "internal/vuln",
		}, "a rule is a function over a transaction"},
		{[]string{"core/comodit"}, nil, []string{"api/spec", "fsm/model", "fsm/state", "core", "internal/freemarker"},
			"it translates the API's documents, but knows neither its client nor its handlers"},
		{[]string{"core/change/plan", "core/change/resolve"}, nil, []string{
			"fsm/model", "fsm/state", "core/lookup", "core/change/revision", "internal/freemarker",
		}, "planning is pure"},
		{[]string{"api"}, []string{"api/client", "api/spec", "api/auth"}, []string{
			"fsm/model", "fsm/state", "core", "internal/freemarker", "library", "docs/reference",
		}, apart},
		{[]string{"core/archive"}, nil, []string{"fsm/model", "fsm/model/ordered"},
			"the command line and the agent read the same directories"},
		{[]string{"api/spec"}, nil, []string{"fsm/model", "fsm/model/ordered"}, "shapes on the wire"},
		{[]string{"api/auth"}, nil, []string{
			"fsm/model", "api/spec", "internal/limits", "fsm/model/ordered",
		}, "permission rules are pure"},
		{[]string{"api/client"}, nil, []string{
			"fsm/model", "api/spec", "fsm/model/ordered",
		}, "the client carries no server code"},
		{[]string{"cluster"}, nil, []string{"fsm"}, apart},
		{[]string{"cluster/storage"}, nil, nil, "what raft stores has no meaning to its storage"},
		{[]string{"dispatch/wire"}, nil, nil, "both sides import the wire"},
		{[]string{"dispatch/bus"}, []string{"dispatch/bus/rabbitauth"},
			[]string{"dispatch/wire"}, "both sides import the bus"},
		{[]string{"dispatch/bus/rabbitauth"}, nil,
			[]string{"dispatch/wire", "dispatch/bus", "internal/limits"}, "it knows no state"},
		{[]string{"dispatch/hub"}, nil, []string{"dispatch/wire", "dispatch/bus", "internal/limits"},
			"the hub knows no state"},
		{[]string{"dispatch"}, []string{"dispatch/wire", "dispatch/bus", "dispatch/hub", "dispatch/provision"},
			[]string{"fsm", "core", "internal/freemarker", "internal/limits"}, apart},
		{[]string{"dispatch/provision"}, nil, []string{"fsm", "core", "drivers", "internal/freemarker"}, apart},
		{[]string{"drivers"}, []string{"drivers/simulate"}, []string{"fsm/model"},
			"a driver knows machines, and neither state nor bus"},
		{[]string{"drivers/simulate"}, nil, []string{"drivers", "fsm/model", "agent", "dispatch/wire", "dispatch/bus"},
			"a simulated machine is an agent"},
		{[]string{"agent/standalone", "cmd/muster-agent"}, nil, []string{
			"agent", "dispatch/wire", "dispatch/bus", "core/archive", "fsm/model", "fsm/state",
			"core/lookup", "core/change/revision", "core/change/resolve",
			"core/change/plan", "internal/jsonschema", "internal/freemarker", "internal/heap", "fsm/model/ordered",
		}, "without an orchestrator the agent plans, but has no API, cluster or rules of writes"},
		{[]string{"agent/plugin"}, nil, []string{"agent", "dispatch/wire", "internal/jsonschema"},
			"plugins use the same schemas as settings"},
		{[]string{"agent"}, []string{"agent/agenttest", "agent/plugin", "agent/standalone"},
			[]string{"dispatch/wire", "dispatch/bus"}, "the agent carries no server code"},
		{[]string{"cmd/muster/internal/cli"}, nil, []string{
			"api/client", "api/spec", "cluster", "fsm", "core", "internal/freemarker", "fsm/model/ordered", "library",
		}, "client commands start no server"},
		{[]string{"core/site"}, nil, []string{
			"api/spec", "fsm", "core", "internal/freemarker", "library",
		}, "a site consists of the API's documents, but knows neither its client nor its handlers"},
		{[]string{"cmd/muster/internal/serve"}, nil, []string{
			"api", "cluster", "deploy", "dispatch", "drivers", "agent", "fsm", "core", "internal", "library",
			"docs/reference",
		}, "a server needs no client commands"},
	}
}

// TestImportTable checks that each package imports only what the rules above allow.
func TestImportTable(t *testing.T) {
	for p, deps := range dependencies(t) {
		for _, r := range rules() {
			if !under(p, r.pkg...) || under(p, r.not...) {
				continue
			}

			// import nothing of ours
			may := append(slices.Clone(r.may), "internal/atomicfile", "internal/osrelease", "internal/egress",
				"internal/limits", "internal/sdnotify", "internal/sleep", "internal/systems", "internal/buildinfo", "fsm/seal",
				"internal/slicesx", "internal/panics", "internal/jsonsize", "internal/textdiff")

			// imports only the model
			may = append(may, "fsm/model/filetree")

			// read an application's document, and import only the model
			if slices.Contains(may, "fsm/model/ordered") {
				may = append(may, "core/appyaml", "core/comodit/appformat")
			}

			// check strings and values
			may = append(may, "internal/allow", "internal/exactjson", "internal/resourcetype", "internal/jsonschema",
				"internal/pattern", "internal/redact", "internal/selector", "internal/typo")

			// judge the inventory by security advisories
			if slices.Contains(may, "core") {
				may = append(may, "internal/vuln")
			}

			// test helpers may ask for ports and wait
			if strings.HasSuffix(p, "test") {
				may = append(may, "internal/freeport", "internal/poll")
			}

			for _, d := range deps {
				if !under(d, r.pkg...) && !under(d, may...) {
					t.Errorf("%s depends on %s: %s", p, d, r.why)
				}
			}
		}
	}
}

// coreLayers returns the names of the packages in core, from the lowest layer to the highest.
func coreLayers() [][]string {
	return [][]string{
		{"lookup", "appformat", "archive"},
		{"appyaml", "revision", "notify", "siterecord", "usage"},
		{"resolve"},
		{"plan", "account", "auditexport", "inventory"},
		{"agents", "advisory"},
		{"document"},
		{"fleet", "instances"},
		{"delivery"},
		{"orchestrate"},
		{"drift", "gate", "machines"},
		{"access"},
		{"enrollment", "offboard", "rollout"},
		{"workflow", "outcome"},
		{"comodit"},
		{"site"},
		{"sitedir"},
		{"check", "coretest"},
	}
}

// The directories in core group packages by subject, so they say nothing about the direction of imports.
func TestCoreImportsOnlyLowerLayers(t *testing.T) {
	layerOf := func(pkg string) int {
		return slices.IndexFunc(coreLayers(), func(names []string) bool { return slices.Contains(names, filepath.Base(pkg)) })
	}

	for p, deps := range dependencies(t) {
		if !under(p, "core") {
			continue
		}

		if layerOf(p) < 0 {
			t.Errorf("add %s to coreLayers", p)
		}

		for _, d := range deps {
			if under(d, "core") && layerOf(d) >= layerOf(p) {
				t.Errorf("%s depends on %s, which is not in a lower layer", p, d)
			}
		}
	}
}

// The agent plans with fsm/state, but must not carry the database below it.
func TestAgentHasNoDatabase(t *testing.T) {
	if deps := dependencies(t)["cmd/muster-agent"]; !slices.Contains(deps, "fsm/state") ||
		slices.Contains(deps, "fsm/state/disk") {
		t.Errorf("the agent depends on %v", deps)
	}
}

// Reading a site runs the programs that its files ask for, which must never happen on behalf of a request.
func TestAPICannotReadASitesDirectory(t *testing.T) {
	all := dependencies(t)
	if !slices.Contains(all["cmd/muster/internal/cli"], "core/site/sitedir") {
		t.Fatal("the command line does not depend on core/site/sitedir: has the package moved?")
	}

	for p, deps := range all {
		if under(p, "api") && slices.Contains(deps, "core/site/sitedir") {
			t.Errorf("%s depends on core/site/sitedir, which runs Git, SOPS and Ansible Vault on the user's machine", p)
		}
	}
}

func TestAgentHasNoMatcherForAdvisories(t *testing.T) {
	if slices.Contains(dependencies(t)["cmd/muster-agent"], "internal/vuln") {
		t.Error("the agent depends on internal/vuln, but should only report its packages")
	}
}

// TestImportTableSeesABreach tries the means of the check: the command does depend on the server's packages.
func TestImportTableSeesABreach(t *testing.T) {
	ds := dependencies(t)["cmd/muster"]
	for _, want := range []string{"api", "cluster", "dispatch", "core/change/orchestrate"} {
		if !slices.Contains(ds, want) {
			t.Errorf("go list -deps cmd/muster does not name %s: the check of the table would see nothing", want)
		}
	}
}

// Work in the rules must end with its request or background task. A template that gets a context or a budget of its own
// would escape that, and the limits of the application that it belongs to.
func TestRulesCreateNoContextsOrBudgetsOfTheirOwn(t *testing.T) {
	const source = "../../core/change/plan/budget.go"
	allowedIn := map[string]string{
		"context.Background":    "",
		"context.TODO":          "",
		"context.WithoutCancel": "",
		"freemarker.NewBudget":  source,
	}

	sawSource := false
	err := filepath.WalkDir("../../core", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}

		// Only the command line runs Git and checks a directory.
		if under(filepath.ToSlash(path), "../../core/site/sitedir/gitsource.go", "../../core/site/sitedir/gitignore.go",
			"../../core/site/sitedir/guard.go", "../../core/site/check") {
			return nil
		}

		text, err := os.ReadFile(path)
		for call, allowed := range allowedIn {
			switch {
			case !bytes.Contains(text, []byte(call)):
			case filepath.ToSlash(path) == allowed:
				sawSource = true
			default:
				t.Errorf("%s uses %s: use the caller's context, or plan's newBudget", path, call)
			}
		}

		return err
	})
	if err != nil || !sawSource {
		t.Errorf("the search did not find the budgets in %s: %v", source, err)
	}
}
