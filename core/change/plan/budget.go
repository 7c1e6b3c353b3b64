package plan

import (
	"errors"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
	"github.com/muster-hq/muster/internal/jsonschema"
)

// newBudget waits until the organization may start expensive work on r, and returns a budget that ends with the request
// or background task that r belongs to. It is the only source of budgets in the rules.
func newBudget(r state.Reader, orgID string) *freemarker.Budget {
	return freemarker.NewBudget(state.Admit(r, orgID))
}

// newChecker returns a schema checker whose work counts toward a budget.
func newChecker(budget *freemarker.Budget) *jsonschema.Checker {
	return &jsonschema.Checker{BeforeWork: func(steps int) error {
		err := budget.Spend(freemarker.Cost{Steps: steps / schemaStepsPerStep})
		stopIfCanceled(budget)
		return err
	}}
}

// stopIfCanceled abandons the transaction or read if the budget's context has ended. Call it after using a budget,
// because the result may be incomplete then, and must be neither cached nor stored as a failure of the template.
func stopIfCanceled(budget *freemarker.Budget) { state.StopIfDone(budget.Context()) }

// The prices of the work that surrounds templates.
const (
	jsonBytesPerStep = 8    // decoding, or looking up a template by its text
	variablesPerStep = 8    // copying the variables in order to add one
	bytesPerStep     = 64   // producing a string that is not kept
	stepsPerPassword = 5000 // hashing 64 bytes of a password
	bytesPerResource = 1024 // keeping an expanded resource, apart from its strings

	schemaStepsPerStep = 16 // compiling a schema or checking a value
)

// parsed is the result of parsing a template, or a file that turned out not to be one.
type parsed struct {
	content  []byte               // of a file
	template *freemarker.Template // nil for a binary file, and after an error
	uses     freemarker.Uses      // the variables that the template may read
	timed    bool                 // the template may read the clock
	cost     freemarker.Cost      // of parsing it
	err      error
}

// parse parses a template and analyzes which variables it reads.
func parse(budget *freemarker.Budget, name, text string, options freemarker.Options) (p parsed) {
	before := budget.Used()
	p.template, p.err = freemarker.Parse(budget, name, text, options)
	stopIfCanceled(budget)

	p.cost = budget.Used().Minus(before)
	if p.err == nil {
		p.uses = p.template.Uses()
	}

	return p
}

// parseOnce returns the result of load, which it calls at most once for a key. It charges the cost of parsing even if
// load had the template in a cache, so that whether a budget suffices never depends on what ran before.
func (re *Renderer) parseOnce(key any, load func() parsed) parsed {
	if p, ok := re.templates[key]; ok {
		return *p
	}

	if err := re.budget.Err(); err != nil {
		return parsed{err: err}
	}

	p := load()
	if err := re.budget.Spend(p.cost); err != nil {
		return parsed{err: err}
	}

	if re.templates == nil {
		re.templates = map[any]*parsed{}
	}

	re.templates[key] = &p
	return p
}

// with returns the renderer's data with one more variable. The copy is charged to the budget, which the next rendering
// checks.
func (re *Renderer) with(name string, value *freemarker.Value) *freemarker.Value {
	_ = re.budget.Spend(freemarker.Cost{Steps: re.data.Len() / variablesPerStep})
	return re.data.With(name, value)
}

// withItem returns the renderer's data with the item of an "each" list.
func (re *Renderer) withItem(item []byte) (*freemarker.Value, error) {
	if err := re.budget.Spend(freemarker.Cost{Steps: len(item) / jsonBytesPerStep}); err != nil {
		return nil, err
	}

	value, err := freemarker.DecodeJSON(item)
	if err != nil {
		return nil, err
	}

	return re.with(itemVariable, value), nil
}

// afterFields charges what the fields of an expanded application have cost, so that its contents get only the rest of
// the budget.
func (re *Renderer) afterFields(expanded *model.ApplicationRow) {
	_ = re.budget.Spend(freemarker.Cost{Steps: expanded.Cost.Steps, Bytes: expanded.Cost.Bytes})
}

// settle is called after each use of the budget with the sources that were read, and returns the sources that the
// result depends on. If the budget is exhausted, these include all that earlier templates have read, because a secret
// may have decided how much those spent.
func (re *Renderer) settle(read []model.Source, err error) []model.Source {
	stopIfCanceled(re.budget)

	for _, source := range read {
		if !slices.Contains(re.read, source) {
			re.read = append(re.read, source)
		}
	}

	if err != nil && re.budget.Err() != nil {
		return slices.Clone(re.read)
	}

	return read
}

// Limits for all applications of one host together. Without them, many applications that each stay within their budget
// could make a host's transaction outlast its deadline, and a background task would repeat it forever.
const (
	maxHostSteps = 4 * freemarker.MaxSteps
	maxHostBytes = 2 * freemarker.MaxWorkBytes
)

var errHostExhausted = errors.New("the templates of the host's other applications take too much time or memory " +
	"together; simplify them, or uninstall some")

// hostCosts records what each application of a host has cost in a transaction. A transaction may plan an application
// several times, and only the most expensive time counts.
type hostCosts struct {
	total freemarker.Cost
	byApp map[string]freemarker.Cost
}

// costsOf returns the record of a host in r's transaction. Outside a transaction, the record is always empty.
func costsOf(r state.Reader, hostID string) *hostCosts {
	type key struct{ hostID string }
	return state.Cached(r, key{hostID}, func() *hostCosts { return &hostCosts{} })
}

// check returns errHostExhausted if the other applications have left nothing for this one.
func (h *hostCosts) check(appID string) error {
	others := h.total.Minus(h.byApp[appID])
	if others.Steps > maxHostSteps || others.Bytes > maxHostBytes {
		return errHostExhausted
	}

	return nil
}

// note records what planning an application has cost so far.
func (h *hostCosts) note(appID string, cost freemarker.Cost) {
	if h.byApp == nil {
		h.byApp = map[string]freemarker.Cost{}
	}

	old := h.byApp[appID]
	highest := freemarker.Cost{Steps: max(old.Steps, cost.Steps), Bytes: max(old.Bytes, cost.Bytes)}
	h.byApp[appID] = highest
	h.total = h.total.Plus(highest).Minus(old)
}

// exhaustedError is the error of an expansion that has exhausted its budget.
type exhaustedError struct {
	error
	inputs string // digest of everything that the expansion depends on
}

func (e *exhaustedError) Unwrap() error { return e.error }

// exhaustedInputs returns the digest of the inputs if err reports an exhausted expansion, and otherwise "".
func exhaustedInputs(err error) string {
	if e, ok := errors.AsType[*exhaustedError](err); ok {
		return e.inputs
	}

	return ""
}

// ExhaustionOf returns the failure that a task reports if its application has exhausted its budget. The caller must
// store the failure in model.AppliedRow, so that no node repeats the expansion until its inputs change.
func ExhaustionOf(task *model.Task) (model.Exhaustion, bool) {
	if task.Type != typeApplications || task.Inputs == "" {
		return model.Exhaustion{}, false
	}

	return model.Exhaustion{Inputs: task.Inputs, Error: task.Fail}, true
}

// storedExhaustion returns the stored error of an application that has exhausted its budget on a host with the same
// inputs, or nil.
func storedExhaustion(r state.Reader, hostID, appID, inputs string) error {
	view := state.Committed(r)
	if view == nil {
		return nil
	}

	// The expansion would fail without the row too, so the result doesn't depend on it, and the read isn't recorded.
	applied, ok := state.Get[model.AppliedRow](view.Watched(nil), hostID)
	if !ok || applied.Exhausted[appID].Inputs != inputs {
		return nil
	}

	return &exhaustedError{model.Errorf(model.Invalid, "%s", applied.Exhausted[appID].Error), inputs}
}
