//go:build linux

package costs

import (
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/files"
	"github.com/muster-hq/muster/agent/standalone"
	"github.com/muster-hq/muster/agent/sys"
)

// measureCheck returns the cost of applying an application whose files are all as they should be.
func measureCheck(t *testing.T, fileCount int) cost {
	t.Helper()
	root := t.TempDir()
	var application strings.Builder
	application.WriteString("name: web\nfiles:\n")
	for i := range fileCount {
		name := fmt.Sprintf("file%d", i)
		fmt.Fprintf(&application, "  - {path: /%s, content: %s}\n", name, name)
		if err := os.WriteFile(filepath.Join(root, name), []byte(name), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	machine, err := sys.New(sys.Options{Root: root})
	if err != nil {
		t.Fatal(err)
	}

	options := standalone.Options{
		Path:     "-",
		State:    t.TempDir(),
		Confined: true,
		Facts:    func() (map[string]any, error) { return nil, nil },
		Types: func(contents func(string) ([]byte, error)) ([]resource.Type, func(), error) {
			return []resource.Type{files.New(machine, files.Options{Contents: contents})}, func() {}, nil
		},
		Log:    slog.New(slog.DiscardHandler),
		Stdout: io.Discard,
		Stderr: io.Discard,
	}

	check := func() {
		options.Stdin = strings.NewReader(application.String())
		summary, err := standalone.Apply(t.Context(), options)
		if err != nil || summary != (standalone.Summary{Unchanged: fileCount}) {
			t.Fatalf("applying %d unchanged files: %+v, %v", fileCount, summary, err)
		}
	}

	check() // The first run also records what it has found.
	return cost{"allocations": countAllocations(check)}
}

func TestAgentCheckKeepsItsCost(t *testing.T) {
	few := measureCheck(t, 100)
	compareWithBaseline(t, "agent.json", map[string]cost{"check 100 unchanged files": few})

	if many := measureCheck(t, 1000); exceeds(many["allocations"], 10*few["allocations"]) {
		t.Errorf("checking 1,000 files costs %v, but 100 files cost only %v", many, few)
	}
}
