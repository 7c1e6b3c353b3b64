package structure

import (
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
)

// mayKnowComodit reports whether a file translates ComodIT's types, or is generated from files that do.
func mayKnowComodit(name string) bool {
	return under(name, "core/comodit", "api/client/generated.go") ||
		strings.HasPrefix(name, "api/comodit_") || strings.HasPrefix(name, "api/spec/comodit_")
}

// comoditWords returns the names of ComodIT's types for workflows, each with the places where it means something else.
func comoditWords() map[string][]string {
	return map[string][]string{
		"orchestration": nil,
		"pipeline":      {"cluster"}, // Raft's replication
		"job": {
			"agent", "cmd/muster-agent", "core/appyaml", // jobs of cron, systemd and shells
			"dispatch/provision", "drivers", "core/change/plan/boot.go", "core/change/plan/masktext.go", // work on a machine
			"api/views", "api/design_handler.go", // the computation of a view
		},
	}
}

// TestOnlyTheEdgeKnowsOrchestrationsPipelinesAndJobs searches the names, code and comments of the programs' files.
func TestOnlyTheEdgeKnowsOrchestrationsPipelinesAndJobs(t *testing.T) {
	unrelated := strings.NewReplacer("cron job", "", "ci job", "", "ci pipeline", "", "provisioning job", "",
		"the job of", "")
	root := os.DirFS("../..")
	sawEdge := false
	err := fs.WalkDir(root, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		if entry.IsDir() && (under(name, ".git", "test", "docs", "api/ui/static/vendor") || entry.Name() == "node_modules") {
			return fs.SkipDir
		}

		if !slices.Contains([]string{".go", ".js"}, path.Ext(name)) || strings.HasSuffix(name, "_test.go") {
			return nil
		}

		content, err := fs.ReadFile(root, name)
		text := unrelated.Replace(strings.ToLower(name + "\n" + string(content)))
		for word, otherMeanings := range comoditWords() {
			switch before, _, found := strings.Cut(text, word); {
			case !found || under(name, otherMeanings...):
			case mayKnowComodit(name):
				sawEdge = true
			default:
				t.Errorf("%s:%d says %q: write workflow, stage or schedule, or move the code to core/comodit",
					name, strings.Count(before, "\n"), word)
			}
		}

		return err
	})
	if err != nil || !sawEdge {
		t.Errorf("the search did not reach core/comodit: %v", err)
	}
}
