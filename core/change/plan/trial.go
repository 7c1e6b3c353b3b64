package plan

import (
	"encoding/json"
	"maps"
	"strings"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
)

// Trial renders templates that are not stored with the settings of an application on a host, so that a caller can try
// out an edit.
type Trial struct {
	// Public has the settings that are visible and not secret.
	Public map[string]json.RawMessage
	// Budget is shared by all renderings.
	Budget *freemarker.Budget

	r       state.Reader
	host    *model.HostRow
	vars    variables
	options freemarker.Options
}

// NewTrial returns a Trial that masks what see hides.
func NewTrial(
	r revision.View, host *model.HostRow, installation *model.InstallationRow, o freemarker.Options, see resolve.See,
) Trial {
	re, vars := resolveVariables(r, lookup.OwnerOf(installation), see)
	t := Trial{Public: map[string]json.RawMessage{}, Budget: re.budget, r: r, host: host, vars: vars, options: o}
	for key, value := range vars {
		sources := append([]model.Source{re.source(key)}, re.parts[key]...)
		if len(resolve.SecretOwners(sources)) == 0 && see.All(sources) {
			t.Public[key] = value
		}
	}

	if re.chain.Template() != nil { // add the facts and computed defaults to vars
		re.load(host, vars)
	}

	return t
}

// Render renders a template with some settings replaced.
func (t Trial) Render(text string, replaced map[string]json.RawMessage) (string, error) {
	p := parse(t.Budget, "template", text, t.options)
	if p.err != nil {
		return "", p.err
	}

	vars := maps.Clone(t.vars)
	maps.Copy(vars, replaced)
	data, err := dataOf(hostVariableOf(t.r, t.host), vars)
	if err != nil {
		return "", err
	}

	out, err := p.template.Render(t.Budget, data)
	stopIfCanceled(t.Budget)
	return out, err
}

// ChangesSecret reports whether found differs from the desired content in a line that may contain a secret. The order
// of the lines is ignored.
func (v *FileVersions) ChangesSecret(found []byte) bool {
	surplus := map[string]int{}
	for line := range strings.SplitSeq(string(found), "\n") {
		surplus[line]++
	}

	for line := range strings.SplitSeq(string(v.desired.content), "\n") {
		surplus[line]--
	}

	for line, n := range surplus {
		if n != 0 && v.mask.apply(line) != line {
			return true
		}
	}

	return false
}
