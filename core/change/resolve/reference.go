package resolve

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of references. Every value that an expansion visits costs one unit, plus one for each bytesPerUnit of its
// size. The unit is coarse, so that the limit can't be used to measure the length of a secret.
const (
	maxReferenceDepth = 8
	bytesPerUnit      = 4 << 10
	maxUnits          = model.MaxReferences + 64 // of one setting
	maxChainUnits     = 16 * maxUnits            // of all settings of a chain
)

// The reasons why a reference has no value.
var (
	errNoTarget        = errors.New("which has no value")
	errTooLarge        = errors.New("its references expand to too much: use fewer or smaller ones")
	errMachineTemplate = errors.New("platforms and distributions cannot read references or additions: use a link instead")
)

// errComposedTarget is the Problem of a link whose target has received references or additions since it was created.
var errComposedTarget = errors.New("a link cannot read a setting with references or additions: " +
	"replace the link with a reference")

// composition describes an effective value that contains references or has additions.
type composition struct {
	keys []string // that the value refers to

	// parts has everything that the value is made of: the setting itself and the settings that it refers to, directly or
	// not. A part that has references itself has null in their place, so each part has one owner.
	parts   []Effective
	units   int
	problem error // why the setting has no value
}

// Pieces returns the parts of a value with references, or else the value itself.
func (e Effective) Pieces() []Effective {
	if e.composed == nil {
		return []Effective{e}
	}

	return e.composed.parts
}

// Problem returns the reason why the link or the references of a setting have no value, or nil.
func (e Effective) Problem() error {
	if e.linkProblem != nil {
		return e.linkProblem
	}

	if e.composed == nil {
		return nil
	}

	return e.composed.problem
}

// EmptyList returns the key of a host list without members that a value is or contains, or "".
func (e Effective) EmptyList() string {
	for _, part := range e.Pieces() {
		if part.Listed && string(part.Value) == "[]" {
			return part.Key
		}
	}

	return ""
}

// composer replaces the references in one setting.
type composer struct {
	r     state.Reader
	chain Chain
	*composition

	path []string // the keys that are being expanded, outermost first
}

// compose replaces the references in e with the values that their keys have in the chain. Each part is withheld
// according to the place where it is stored. After a problem, e has no value.
func (c Chain) compose(r state.Reader, e *Effective) {
	x := composer{r: r, chain: c, composition: &composition{keys: e.composed.keys}}
	if c.isForDriver || (c.Templated != nil && c.Application() == nil) {
		// The checks of where drivers send their credentials expect each value to come from one place.
		x.problem = errMachineTemplate
	}

	value := x.valueOf(*e)
	e.composed = x.composition
	if x.problem != nil {
		e.fail(x.problem)
		return
	}

	e.Value = value
	var versions, committed, stamps strings.Builder
	for _, part := range x.parts {
		versions.WriteString(part.Version + ",")
		committed.WriteString(CommittedStamp(part.Stamp))
		stamps.WriteString(part.Stamp)
		if part.IsWithheld && !e.IsWithheld {
			e.IsWithheld = true
			e.Stored = part.Stored
			e.Owner = part.Owner
		}
	}

	e.Version = versions.String()

	// Keep the form that CommittedStamp expects.
	e.Stamp = committed.String()
	if stamps.String() != e.Stamp {
		e.Stamp += "+" + stamps.String()
	}
}

// fail removes the value of a setting with references.
func (e *Effective) fail(problem error) {
	e.Value = nil
	e.IsWithheld = false
	e.composed = &composition{
		keys:    e.composed.keys,
		units:   e.composed.units,
		problem: fmt.Errorf("setting %q: %w", e.Key, problem),
	}
}

// valueOf returns the value of a setting with its references replaced, and adds its parts.
func (x *composer) valueOf(e Effective) json.RawMessage {
	switch {
	case e.additions == nil:
		x.units += 1 + len(e.Value)/bytesPerUnit
	case e.additions.problem != "":
		x.note(uncombinedError(e.additions.problem))
	default:
		x.units += e.additions.units
	}

	if x.units > maxUnits {
		x.note(errTooLarge)
	}

	if x.hasEnded() {
		return nil
	}

	if e.composed == nil {
		x.chain.withhold(x.r, &e)
		x.parts = append(x.parts, e)
		return e.Value
	}

	var withheld *model.Secrecy
	for _, part := range e.ownParts() {
		part.Value = model.WithoutReferences(part.Value)
		unmasked := part
		x.chain.withhold(x.r, &part)
		x.parts = append(x.parts, part)
		if part.IsWithheld {
			withheld = withheld.Or(x.chain.secrecyOf(x.r, &unmasked))
		}
	}

	x.path = append(x.path, e.Key)
	value := model.ReplaceReferences(e.Value, func(key string) json.RawMessage {
		// Only the listed keys count in the reach of a change.
		if !slices.Contains(e.composed.keys, key) {
			return model.Reference(key)
		}

		return x.follow(key)
	})
	x.path = x.path[:len(x.path)-1]
	if withheld != nil {
		return withheld.Mask(model.WithoutReferences(e.Value))
	}

	return AsTyped(x.r, value, e.Schema)
}

// follow returns the value of a key that a reference names.
func (x *composer) follow(key string) json.RawMessage {
	switch {
	case x.hasEnded():
		return nil
	case slices.Contains(x.path, key):
		x.note(fmt.Errorf("its references form a cycle, %s -> %s: change one of them", strings.Join(x.path, " -> "), key))
		return nil
	case len(x.path) > maxReferenceDepth:
		x.note(fmt.Errorf("its references are nested more than %d levels deep: refer to the value itself", maxReferenceDepth))
		return nil
	}

	target, ok := lookUpKey(x.r, x.chain, key, nil)
	if !ok || x.chain.IsComputed(x.r, key) {
		x.note(fmt.Errorf("it refers to %q, %w here: set that key", key, errNoTarget))
		target = Effective{Value: json.RawMessage("null")}
	}

	if target.linkProblem != nil {
		x.note(target.linkProblem)
	}

	return x.valueOf(target)
}

// note records a problem. A missing key may exist on other hosts, so any other problem is the more important one.
func (x *composer) note(problem error) {
	if x.problem == nil || (!x.hasEnded() && !errors.Is(problem, errNoTarget)) {
		x.problem = problem
	}
}

func (x *composer) hasEnded() bool { return x.problem != nil && !errors.Is(x.problem, errNoTarget) }

// ReferenceProblem returns why the references in the setting that applies to a key have no value, or nil. isMissing is
// true if the only reason is a key that the chain lacks, or additions that another level may make valid.
func ReferenceProblem(r state.Reader, chain Chain, key string) (isMissing bool, problem error) {
	e, _ := chain.Get(r, key)
	return errors.Is(e.Problem(), errNoTarget) || isUncombined(e.Problem()), e.Problem()
}

// ReferencedValue is a value that a reference leads to.
type ReferencedValue struct {
	StoredValue

	IsDirect bool // the setting names its key, and no link or other reference is on the way
}

// LocateReferences returns the values that a setting refers to at its own level. It omits the keys that only the levels
// below have.
func (l Locator) LocateReferences(row *model.SettingRow) (values []ReferencedValue) {
	chain := ChainOf(l.r, row.Owner)
	chain.secretKeys = l.secretKeys
	e := Effective{Key: row.Name}
	e.readSetting(l.r, chain.HostID, row, nil)
	x := composer{r: l.r, chain: chain, composition: &composition{}}
	x.valueOf(e)
	for _, part := range x.parts {
		if part.Stored == e.Stored || part.Stored == (model.SecretRef{}) {
			continue
		}

		active := ActiveSetting(l.r, chain, part.Key)
		values = append(values, ReferencedValue{
			StoredValue: StoredValue{SecretRef: part.Stored, IsSecret: chain.secrecyOf(l.r, &part) != nil},
			IsDirect:    slices.Contains(row.References, part.Key) && (active == nil || active.Link == ""),
		})
	}

	return values
}

// withReferences adds to the secrecy of a setting the parts that refer to secrets. The setting's references must have a
// value, because only that bounds the recursion.
func (m Marks) withReferences(c Chain, key string) *model.Secrecy {
	secrecy, row := m.SettingSecrecy(c, key, nil)
	if row == nil || !row.IsComposed() {
		return secrecy
	}

	e, _ := lookUpKey(m.r, c, key, nil)
	known := map[string]*model.Secrecy{}
	for _, target := range e.references() {
		known[target] = m.withReferences(c, target)
	}

	return secrecy.Or(model.SecrecyOfReferences(e.Value, func(target string) *model.Secrecy { return known[target] }))
}

// sourcesOfParts returns the origins of a value with references, or nil for any other value. Whoever sees the value
// must be allowed to see all of them.
func (m Marks) sourcesOfParts(c Chain, e Effective) (sources []model.Source) {
	if e.composed == nil {
		return nil
	}

	// A setting that is marked as secret also hides the public values that it refers to.
	isInSecret := false
	for _, part := range e.composed.parts {
		secrecy, _ := m.SettingSecrecy(c, part.Key, nil)
		switch {
		case part.composed != nil:
			isInSecret = isInSecret || secrecy != nil
			if !secrecy.HasLiteralSecret(part.Value) {
				secrecy = nil
			}
		case isInSecret:
			secrecy = model.ParseSecrecy(model.SecretSchema(nil))
		}

		if source := c.sourceOf(part, secrecy); !slices.Contains(sources, source) {
			sources = append(sources, source)
		}
	}

	return sources
}

// shownParts is like shown, for a value with several sources.
func (see See) shownParts(e Effective, secrecy *model.Secrecy, sources []model.Source) Effective {
	for _, source := range sources {
		if !see.source(model.Source{Owner: source.Owner}) {
			return see.shown(e, secrecy, model.Source{Owner: source.Owner})
		}
	}

	for _, source := range sources {
		if !see.source(source) {
			return see.shown(e, secrecy, source)
		}
	}

	return e
}

// Owners reports whether the ordinary settings of all owners that contribute to a value are visible.
func (see See) Owners(e Effective) bool {
	isHidden := func(part Effective) bool { return !see.source(model.Source{Owner: part.Owner}) }
	return !slices.ContainsFunc(e.Pieces(), isHidden)
}
