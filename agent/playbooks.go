package agent

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// maxPathWarnings is the number of shared paths that are named for one resource.
const maxPathWarnings = 10

func isRunner(c resource.Type) bool {
	_, ok := c.(resource.Runner)
	return ok
}

// applyLimit returns how long applying want may take.
func (a *Agent) applyLimit(c resource.Type, want json.RawMessage) time.Duration {
	if runner, ok := c.(resource.Runner); ok {
		return runner.TimeLimit(want)
	}

	return a.stepTimeout
}

// treeContents returns the digests of the files in the tree of a playbook, whose content is the tree's manifest. It
// returns nil for other kinds of resources. The playbook itself reports a manifest that cannot be read.
func (a *Agent) treeContents(kind, content string) []string {
	if kind != resourcetype.Playbooks {
		return nil
	}

	manifest, _ := a.contents.get(content)
	entries, _ := resourcetype.ParseManifest(manifest)
	return resourcetype.PlaybookContents(entries)
}

// neededContents returns the digests of all downloads to keep. They include the trees of playbooks, so that a
// correction can restore a tree without a connection.
func (a *Agent) neededContents() map[string]bool {
	// Even the cached catalogs go, because they contain secrets.
	if a.isEmptied.Load() {
		return nil
	}

	needed := a.store.references()
	for _, id := range a.store.list(resourcetype.Playbooks) {
		playbook, _ := a.store.get(resourcetype.Playbooks, id)
		for _, digest := range a.treeContents(playbook.Type, playbook.Content) {
			needed[digest] = true
		}
	}

	return needed
}

// pathWarnings returns a warning for each path that both x and another resource manage, if one of the two is a
// playbook. The orchestrator finds all other conflicts, but only the machine knows the paths of a playbook.
func (a *Agent) pathWarnings(ctx context.Context, x expectation) (warnings []string) {
	var others []expectation
	if x.Type == resourcetype.Playbooks {
		others = a.store.all()
	} else {
		for _, id := range a.store.list(resourcetype.Playbooks) {
			playbook, _ := a.store.get(resourcetype.Playbooks, id)
			others = append(others, playbook)
		}
	}

	if len(others) == 0 {
		return nil
	}

	own := map[string]bool{}
	for _, name := range a.pathsOf(ctx, x) {
		own[name] = true
	}

	for _, other := range others {
		if other.Type == x.Type && other.Resource == x.Resource {
			continue
		}

		manager := "application " + other.Origin.Application
		if other.Type == resourcetype.Playbooks {
			manager = "playbook " + other.Origin.Name + " of " + manager
		}

		for _, name := range a.pathsOf(ctx, other) {
			if own[name] {
				warnings = append(warnings,
					fmt.Sprintf("warning: %s also manages %s, so each may undo the other: keep it in one", manager, name))
			}
		}
	}

	slices.Sort(warnings)
	warnings = slices.Compact(warnings)
	return warnings[:min(len(warnings), maxPathWarnings)]
}

// rivalOf returns a warning if an application declares the file that has drifted for a playbook, and otherwise "". The
// agent has then most likely caused that drift itself.
func (a *Agent) rivalOf(ctx context.Context, subject resource.Ref) string {
	rival, isDeclared := a.store.get(subject.Type, subject.ID)
	if !isDeclared || len(a.pathsOf(ctx, rival)) == 0 {
		return ""
	}

	return fmt.Sprintf("application %s also manages %.200s: keep it in one", rival.Origin.Application, subject.ID)
}

// addApplyOutput sets the output of a step that has applied a resource: the summary of a run, and the warnings about
// shared paths. Most steps have neither.
func (ex *execution) addApplyOutput(ctx context.Context, s step, summary string, r *wire.StepResult) {
	lines := ex.a.pathWarnings(ctx, expectation{Type: s.Type, Resource: s.Resource, Want: s.Want})
	if summary != "" {
		lines = slices.Insert(lines, 0, summary)
	}

	setOutput(s, append(lines, ex.owned.Warnings(s.num)...), r)
}

// setOutput makes lines the output of a step, with its secrets masked. It does nothing without lines.
func setOutput(s step, lines []string, r *wire.StepResult) {
	if len(lines) > 0 {
		_, secrets := resourcetype.CutSecrets(s.Want)
		r.Output = asJSON(resource.Output{Stdout: secrets.MaskText(strings.Join(lines, "\n"))}, r)
	}
}

// addPathWarnings adds a warning to the prediction of each step that applies a path of a playbook.
func (a *Agent) addPathWarnings(ctx context.Context, steps []wire.Step, predictions []wire.Prediction) {
	for i, s := range steps {
		// The paths of a playbook's next run are unknown.
		if s.Verb != wire.VerbApply || s.Type == resourcetype.Playbooks {
			continue
		}

		warnings := a.pathWarnings(ctx, expectation{Type: s.Type, Resource: s.Resource, Want: s.Want})
		if predictions[i].Warning != "" {
			warnings = append(warnings, predictions[i].Warning)
		}

		predictions[i].Warning = strings.Join(warnings, "; ")
	}
}

// describeRunner returns the state of a playbook with its warnings. The state describes tasks instead of attributes, so
// only the secrets within its strings are masked.
func (a *Agent) describeRunner(
	ctx context.Context, ref resource.Ref, found resource.State, secrets resourcetype.Secrets,
) (any, error) {
	if warnings := a.pathWarnings(ctx, expectation{Type: ref.Type, Resource: ref.ID}); len(warnings) > 0 {
		found["warnings"] = warnings
	}

	data, err := json.Marshal(found)
	if err != nil {
		return nil, fmt.Errorf("encode the state: %w", err)
	}

	state, err := resourcetype.ParseObject(data)
	return resourcetype.MapTexts(state, func(text string) any { return secrets.MaskText(text) }), err
}
