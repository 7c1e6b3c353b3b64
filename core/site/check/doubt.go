package check

import (
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/freemarker"
	"github.com/muster-hq/muster/internal/jsonschema"
)

// doubt says how far a variable of a sample may be from the one that real hosts have.
type doubt int

const (
	certain      doubt = iota
	blank              // an empty default, for which hosts may have settings outside the site
	unknownValue       // a stand-in of the right type
	unknownType        // a stand-in whose type is a guess too
)

// resolve finds the doubts about an installation's settings, and the keys that have no value.
func (in *installation) resolve() {
	doc := &in.app.row.Document
	keys := slices.Clone(in.app.keys)
	for _, t := range in.app.templates {
		for _, ref := range t.references {
			keys = append(keys, ref.Name)
		}

		// A template may read a setting before it assigns a variable with the same name.
		for name := range t.uses.Names {
			if in.byKey[name] != nil {
				keys = append(keys, name)
			}
		}
	}

	// The parameters come first and in order, because a default may read the earlier ones.
	chain := resolve.ChainOf(in.rows, lookup.OwnerOf(in.row))
	for _, key := range keys {
		if _, done := in.doubts[key]; done || isBuiltIn(key) || key == itemVariable {
			continue
		}

		param := doc.Parameter(key)
		row := resolve.ActiveSetting(in.rows, chain, key)
		in.doubts[key] = certain
		switch {
		case row != nil:
			in.active[key] = in.byRow[row]
			in.doubts[key] = max(in.byRow[row].doubt, in.checkStack(chain.Stack(in.rows, key)))
		case param != nil && param.Generate != 0:
			in.set(key, param.Generate.Sample(), unknownValue)
		case param == nil || len(param.Value) == 0 || string(param.Value) == "null":
			in.lacking = append(in.lacking, key)
		default:
			in.doubts[key] = in.doubtOfDefault(param)
		}
	}
}

func (in *installation) doubtOfDefault(param *model.Parameter) doubt {
	level := in.doubtOfAll(in.app.templatesOf(in.app.parameterNode(param.Key), ""), 0)
	switch {
	case string(param.Value) == lookup.Mask:
		return unknownType
	case in.mayBeSetElsewhere(param.Key):
		return max(level, unknownValue)
	case slices.Contains([]string{`""`, "[]", "{}"}, string(param.Value)):
		return blank
	}

	return level
}

// mayBeSetElsewhere reports whether real hosts may have a value for a key that the sample lacks. That is so for
// secrets, and for the settings of single hosts and of roles that hosts may have in addition.
func (in *installation) mayBeSetElsewhere(key string) bool {
	if param := in.app.row.Document.Parameter(key); param != nil && model.ParseSecrecy(param.Schema) != nil {
		return true
	}

	return slices.ContainsFunc(in.byKey[key], func(s *setting) bool {
		switch s.owner.Type.Name {
		case "environment":
			return false
		case "role": // a role that has the application sets the key for its own hosts
			return !slices.Contains(decodeField[[]string](s.owner, "applications"), in.app.Name)
		}

		return true
	})
}

// doubtOfAll returns the highest doubt about the variables that templates read. If line is not 0, it counts only those
// that can affect that line: the ones in it, and the ones in directives.
func (in *installation) doubtOfAll(templates []*template, line int) doubt {
	level := certain
	for _, t := range templates {
		for _, ref := range t.references {
			if own := in.doubtOf(t, ref); own > level && (line == 0 || t.canAffect(ref, line)) {
				level = own
			}
		}
	}

	return level
}

func (in *installation) doubtOf(t *template, ref freemarker.Reference) doubt {
	isFact := ref.Name == plan.FactsVariable
	switch {
	case ref.Name == itemVariable && t.Field != "each":
		return in.doubtOfAll(in.app.templatesOf(t.Item, "each"), 0)
	case isFact && ref.Member != "" && !isSampleFact(ref.Member) && !addressFact.MatchString(ref.Member):
		return unknownType
	case isFact && strings.HasPrefix(ref.Member, "os") && in.isRealSystem:
		return certain
	case isBuiltIn(ref.Name):
		return unknownValue
	}

	return in.doubts[ref.Name]
}

var addressFact = regexp.MustCompile(`^(ip|ip6|mac)\.`)

// canAffect reports whether a variable is in a directive, or in an interpolation that touches a line.
func (t *template) canAffect(ref freemarker.Reference, line int) bool {
	source := t.source()
	lineAt := func(offset int) int { return 1 + strings.Count(source[:offset], "\n") }
	for _, part := range freemarker.Parts(source, t.options) {
		if part.Start <= ref.Offset && ref.Offset < part.End {
			return part.Kind != freemarker.InterpolationPart || (lineAt(part.Start) <= line && line <= lineAt(part.End))
		}
	}

	return true
}

// fixedPath matches a variable with its fields, but without any index that a value could have chosen.
var fixedPath = regexp.MustCompile(`^\w+(\.\w+)*$`)

// doubtOfFailure returns how likely it is that a stand-in has caused an error in one of the templates.
func (in *installation) doubtOfFailure(failure *freemarker.Error, templates []*template) doubt {
	level := in.doubtOfAll(templates, failure.Line)
	root, _, _ := strings.Cut(failure.Variable, ".")
	lacksField := fixedPath.MatchString(failure.Variable) && in.doubts[root] == certain
	if (failure.Kind == freemarker.Type || lacksField) && level < unknownType {
		return certain
	}

	return level
}

// doubtOfValue returns how likely it is that a stand-in has made a parameter's value invalid. ofDefault is the doubt
// about the templates in the parameter's default.
func (in *installation) doubtOfValue(f failure, ofDefault doubt) doubt {
	violation, isViolation := errors.AsType[*jsonschema.Violation](f.err)
	if isViolation && len(violation.Path) == 0 && in.mayLackEntries(f.key) { // the list may only be too short
		return unknownValue
	}

	hasRightType := in.active[f.key] != nil && in.doubts[f.key] == unknownValue
	if isViolation && hasRightType && !violation.MayBeDueTo(sampleName, sampleNetwork, lookup.MaskText, "ssh-ed25519") {
		return certain
	}

	return max(ofDefault, in.doubts[f.key])
}

// sampleNetwork starts the addresses of made-up hosts.
const sampleNetwork = "192.0.2."
