package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	jsonv2 "github.com/go-json-experiment/json"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/ownership"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/risky"
	"github.com/muster-hq/muster/dispatch/wire"
)

// progressInterval is the time between reports of a running order.
const progressInterval = time.Second

// errStopping ends the work between two steps, or while it waits for a disk or for contents.
var errStopping = errors.New("the agent is stopping")

// runOrders runs the orders one after the other until ctx ends. It calls holding once the checks of the first order's
// resources are on hold, or there is nothing to hold.
func (a *Agent) runOrders(ctx context.Context, holding func()) error {
	defer holding()
	if err := a.recoverTrial(ctx); err != nil {
		return err
	}

	for {
		if p, ok := a.journal.Next(); ok && ctx.Err() == nil {
			err := a.execute(ctx, p, holding)
			if errors.Is(err, errStopping) {
				return nil
			} else if err != nil {
				return err
			}

			continue
		}

		holding()
		if !a.enforce(ctx) {
			return nil
		}
	}
}

// step is a step with its place in the order.
type step struct {
	wire.Step
	num   int // from 0
	first int // number of the first step of its catalog
}

// execution is an order being run.
type execution struct {
	a       *Agent
	order   wire.Order
	steps   []step // nil if the order ends before they have arrived
	begun   *journal.Begun
	failed  bool
	expired bool
	closed  string // why the orchestrator has closed the order

	trial    *risky.Trial // nil unless a step is risky
	owned    *ownership.Change
	failures int // steps with an error
	remarks  int // releases with an output

	mu      sync.Mutex
	results []wire.StepResult // of the steps that have ended
	times   []wire.StepTime
}

// execute runs the remaining steps of an order and journals its result.
func (a *Agent) execute(ctx context.Context, p journal.Progress, holding func()) error {
	ex := &execution{a: a, order: p.Order, begun: p.Begun}
	if err := ex.load(ctx, holding); err != nil {
		return err
	}

	ex.expired = len(p.Ended) == 0 && p.Begun == nil && (!a.clock.now().Before(p.Order.Expires) || ex.missedReboot())
	release := a.holdChecks(ex.steps)
	defer release(-1, true)

	holding()
	ex.openTrial(fmt.Sprint("change ", p.Order.ChangeNum))
	defer a.causes.Working()()
	defer ex.reportProgress(ctx)()

	ex.recordOriginals(ctx, p)
	log := a.log.With("order", p.Order.ID, "change", p.Order.ChangeNum)
	for i := range p.Order.Steps() {
		r, ended := p.Ended[i]
		if !ended {
			if ctx.Err() != nil {
				return errStopping
			}

			var err error
			if r, err = ex.runStep(ctx, i); err != nil {
				return err
			}
		}

		ex.record(r)
		if ex.steps == nil {
			continue
		}

		if ex.trial == nil && !ex.steps[i].awaitsSuccessor() {
			if err := a.updateWatch(ctx, ex.steps[i], r.Status); err != nil {
				return err
			}

			release(i, r.Changed || r.Status == wire.StatusError)
		}

		s := ex.steps[i]
		if r.Changed || r.Status == wire.StatusError {
			log.Info("a step ended", "step", i, "collection", s.Collection, "resource", s.Resource,
				"status", r.Status, "changed", r.Changed)
		}
	}

	if ex.trial != nil {
		if err := ex.endTrial(ctx); err != nil {
			return err
		}
	}

	return ex.finish(ctx)
}

// load waits until all catalogs and contents of the order are there. It returns without steps if the order is canceled
// or closed before.
func (ex *execution) load(ctx context.Context, holding func()) error {
	a := ex.a
	wait := resendMin
	for {
		changed := a.contents.changed()
		steps, missing, err := a.loadSteps(ex.order.Catalogs)
		if err != nil {
			ex.closed = err.Error()
			return nil
		}

		if len(missing) == 0 {
			ex.steps = steps
			ex.addCommands()
			return nil
		}

		ex.closed = a.contents.closedFor(ex.order.ID)
		if ex.closed != "" || a.journal.Canceled(ex.order.ID) {
			return nil
		}

		holding() // nothing of the order has begun
		a.outbox.fetch(wire.Fetch{Agent: a.identity.Agent, Order: ex.order.ID, Missing: missing})
		timer := time.NewTimer(jitter(wait))
		select {
		case <-ctx.Done():
			timer.Stop()
			return errStopping
		case <-changed:
			timer.Stop()
			wait = resendMin
		case <-timer.C:
			wait = min(2*wait, resendMax)
		}
	}
}

// loadSteps returns the steps of catalogs, or what must be requested first.
func (a *Agent) loadSteps(catalogs []wire.Catalog) (steps []step, missing []wire.Missing, err error) {
	var names []string
	for _, c := range catalogs {
		names = append(names, c.Digest)
	}

	missing = a.contents.missing(names)
	if len(missing) > 0 {
		return nil, missing, nil
	}

	if steps, err = a.readCatalogs(catalogs); err != nil {
		return nil, nil, err
	}

	names = names[:0]
	for _, s := range steps {
		if err := a.access.check(s.Step); err != nil { // nothing of the order runs
			return nil, nil, err
		}

		if s.Content != "" {
			names = append(names, s.Content)
		} else if binary := a.neededBinary(s); binary != "" {
			names = append(names, binary)
		}
	}

	return steps, a.contents.missing(names), nil
}

// readCatalogs returns the steps of catalogs.
func (a *Agent) readCatalogs(catalogs []wire.Catalog) ([]step, error) {
	out := make([]step, 0, (&wire.Order{Catalogs: catalogs}).Steps())
	for _, c := range catalogs {
		data, err := a.contents.get(c.Digest)
		if err != nil {
			return nil, err
		}

		steps := make([]wire.Step, 0, c.Steps)
		if err := jsonv2.Unmarshal(data, &steps); err != nil {
			return nil, fmt.Errorf("the steps cannot be read: %w", err)
		}

		if len(steps) != c.Steps {
			return nil, fmt.Errorf("a catalog has %d steps instead of %d", len(steps), c.Steps)
		}

		first := len(out)
		for _, s := range steps {
			if s.Content != "" {
				s.Want = withDigest(s.Want, s.Content)
			}

			out = append(out, step{Step: s, num: len(out), first: first})
		}
	}

	return out, nil
}

// withDigest adds the digest of the desired content to the desired state of a file.
func withDigest(want json.RawMessage, digest string) json.RawMessage {
	field := `{"digest":"` + digest + `"`
	if rest := strings.TrimSpace(string(want)); len(rest) > 2 {
		return json.RawMessage(field + "," + rest[1:])
	}

	return json.RawMessage(field + "}")
}

// holdChecks suspends the checks of the steps' resources, each until its last step is over: the states between two
// steps are not drift. release(i) resumes the check of the i-th step's resource, release(-1) all; with check, it is
// checked at once.
func (a *Agent) holdChecks(steps []step) (release func(i int, check bool)) {
	held := make([]*watch, len(steps))
	for i, s := range steps {
		if w := a.watches.get(s.Collection); w != nil {
			w.hold(s.Resource)
			held[i] = w
		}
	}

	one := func(i int, check bool) {
		if w := held[i]; w != nil {
			w.release(steps[i].Resource, check)
			held[i] = nil
		}
	}

	return func(i int, check bool) {
		if i >= 0 {
			one(i, check)
			return
		}

		for i := range steps {
			one(i, check)
		}
	}
}

func (ex *execution) record(r wire.StepResult) {
	ex.mu.Lock()
	defer ex.mu.Unlock()
	ex.results = append(ex.results, r)
	ex.failed = ex.failed || ex.endsOrder(r)
}

// recordTime records when a step ran, if it changed something or failed.
func (ex *execution) recordTime(r wire.StepResult, started time.Time) {
	ex.mu.Lock()
	defer ex.mu.Unlock()
	if (r.Changed || r.Status != wire.StatusOK) && len(ex.times) < wire.MaxStepTimes {
		ex.times = append(ex.times, wire.StepTime{
			Step:    r.Step,
			Started: started.UnixMilli(),
			Ended:   ex.a.clock.now().UnixMilli(),
		})
	}
}

// changed reports whether a step changed something.
func (ex *execution) changed(num int) bool {
	ex.mu.Lock()
	defer ex.mu.Unlock()
	return num >= 0 && num < len(ex.results) && ex.results[num].Changed
}

// maxDetails is the maximum size of the messages in a result in bytes. The output of later steps is left out.
const maxDetails = 512 << 10

// result returns the outcomes so far.
func (ex *execution) result() wire.Result {
	ex.mu.Lock()
	defer ex.mu.Unlock()

	r := wire.Result{Agent: ex.a.identity.Agent, Order: ex.order.ID, At: time.Now().UTC()}
	outcomes := make([]byte, len(ex.results))
	size := 0
	for i, s := range ex.results {
		outcomes[i] = byte(wire.OutcomeOf(s))
		if (s.Error == "" && len(s.Output) == 0) || s.Status == wire.StatusSkipped {
			continue
		}

		size += len(s.Output)
		if size > maxDetails {
			s.Output = nil
		}

		r.Details = append(r.Details, s)
	}

	r.Outcomes = string(outcomes)
	r.Times = ex.times
	return r
}

// reportProgress reports the outcomes so far at intervals, until stop is called.
func (ex *execution) reportProgress(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		for reported := 0; sleep(ctx, progressInterval); {
			if r := ex.result(); len(r.Outcomes) > reported {
				reported = len(r.Outcomes)
				if final := ex.finalSteps(); final < reported {
					r.Outcomes = r.Outcomes[:final]
					r.Times = nil
					r.Details = slices.DeleteFunc(r.Details, func(d wire.StepResult) bool { return d.Step >= final })
				}

				ex.a.outbox.setProgress(&r)
			}
		}
	})

	return func() {
		cancel()
		wg.Wait()
	}
}

// finish stores the expectations and journals the result, which the outbox then sends.
func (ex *execution) finish(ctx context.Context) error {
	a := ex.a
	if a.inventory != nil {
		a.inventory.Refresh() // the order may have changed packages or plugins
	}

	if err := ex.saveOriginals(ctx); err != nil {
		return err
	}

	a.store.keepCatalogs(ex.order.Catalogs)
	if err := a.retryWrite(ctx, a.store.save); err != nil {
		return err
	}

	err := a.retryWrite(ctx, func() error {
		_, err := a.journal.Finish(ex.result())
		return err
	})
	if err != nil {
		return err
	}

	a.outbox.setProgress(nil)
	if _, more := a.journal.Next(); !more {
		if err := a.contents.collect(a.store.references()); err != nil {
			a.log.Warn("could not delete old contents", "error", err)
		}
	}

	return nil
}

// runStep runs one step. It journals the outcome unless the step changed nothing: then it can run again after a crash.
// Steps that patch are always journaled, so that they do not run again after their reboot.
func (ex *execution) runStep(ctx context.Context, num int) (wire.StepResult, error) {
	var begun *journal.Begun
	if ex.begun != nil && ex.begun.Step == num {
		begun = ex.begun
	}

	r := wire.StepResult{Step: num, Status: wire.StatusOK}
	if ex.steps == nil {
		ex.skip(begun, &r)
		return r, nil
	}

	s := ex.steps[num]
	if !ex.skip(begun, &r) {
		unlock, err := ex.a.locks.lock(ctx, journal.Key(s.Collection, s.Resource))
		if err != nil {
			return r, errStopping
		}
		defer unlock()

		started := ex.a.clock.now()
		if err := ex.guardedOutcome(ctx, s, begun, &r); err != nil {
			return r, err
		}

		ex.recordTime(r, started)
	}

	debt := ex.restartDebt(s, r.Status)
	if debt == nil && begun == nil && !r.Changed && !isPatchStep(s.Step) &&
		(r.Status == wire.StatusOK || r.Status == wire.StatusSkipped) {
		return r, nil
	}

	if err := ex.a.retryWrite(ctx, ex.a.ledger.Sync); err != nil {
		return r, err
	}

	return r, ex.a.retryWrite(ctx, func() error { return ex.a.journal.EndStep(ex.order.ID, r, debt, notifiedBy(s, r)...) })
}

// skip fills in the result of a step that does not run. It returns false for others.
func (ex *execution) skip(begun *journal.Begun, r *wire.StepResult) bool {
	canceled := ex.a.journal.Canceled(ex.order.ID)
	switch {
	case canceled && begun == nil:
		r.Status = wire.StatusSkipped
		r.Error = "canceled: it had not started"
	case canceled && ex.steps == nil:
		r.Status = wire.StatusInterrupted
		r.Error = interruptedText
	case ex.failed:
		r.Status = wire.StatusSkipped
		r.Error = "skipped: an earlier step failed"
	case ex.closed != "":
		fail(r, errors.New(ex.closed))
	case ex.expired:
		fail(r, errors.New("the order expired before this machine could begin it"))
	case ex.steps[r.Step].Fail != "":
		fail(r, errors.New(ex.steps[r.Step].Fail))
	default:
		return false
	}

	return true
}

// outcome runs a step and fills in its result. An error means that the outcome is unknown and the agent must stop.
func (ex *execution) outcome(ctx context.Context, s step, begun *journal.Begun, r *wire.StepResult) error {
	if s.Verb == wire.VerbForget || (s.IfNotified && begun == nil && !ex.a.isNotified(s.Handles)) {
		return nil
	}

	if s.Verb == wire.VerbUpgrade {
		return ex.upgrade(ctx, s, begun != nil, r)
	}

	if isPatchStep(s.Step) {
		return ex.patchOutcome(ctx, s, begun, r)
	}

	c, err := ex.a.collection(s.Collection)
	if err != nil {
		fail(r, err)
		return nil
	}

	call := ex.caller(c, s)
	switch {
	case ex.a.journal.Canceled(ex.order.ID):
		canceled(ctx, call, s, begun, r)
		return nil
	case s.Verb == wire.VerbApply:
		return ex.apply(ctx, call, s, begun, r)
	case s.Verb == wire.VerbRelease:
		return ex.release(ctx, call, s, begun, r)
	case s.Verb == wire.VerbAct:
		return ex.act(ctx, call, s, begun, r)
	}

	fail(r, fmt.Errorf("this agent does not know the verb %q; update it", s.Verb))
	return nil
}

// restartDebt returns how the step changes the pending restart of its service, or nil. A restart stays pending if this
// order changed files of the service but the service's step failed or was not reached.
func (ex *execution) restartDebt(s step, status wire.Status) *journal.RestartDebt {
	if s.Handles != "" {
		return ex.a.settleNotification(s, status)
	}

	if len(s.Restart) == 0 && (s.Collection != servicesCollection || s.Action != "" || s.Verb == wire.VerbForget) {
		return nil
	}

	key := journal.Key(s.Collection, s.Resource)
	ok := status == wire.StatusOK
	due := ex.a.journal.RestartDue(key)
	if (ok && due) || (!ok && !due && ex.dependencyChanged(s)) {
		return &journal.RestartDebt{Key: key, Due: !due}
	}

	return nil
}

// dependencyChanged reports whether a step that the service depends on changed something.
func (ex *execution) dependencyChanged(s step) bool {
	return slices.ContainsFunc(s.Restart, func(n int) bool { return ex.changed(s.first + n) })
}

// updateWatch starts or stops watching the resource of a step. After a failed or skipped apply, the resource is watched
// as before: a description that the machine never got is not drift.
func (a *Agent) updateWatch(ctx context.Context, s step, status wire.Status) error {
	w := a.watches.get(s.Collection)
	if w == nil || status == wire.StatusSkipped || s.Fail != "" {
		return nil
	}

	if status == wire.StatusOK && s.Monitor != nil {
		a.enforcer.rearm(journal.Key(s.Collection, s.Resource))
	}

	switch forget := s.Verb == wire.VerbForget && status == wire.StatusOK; {
	case forget || (s.Monitor != nil && !*s.Monitor):
		if a.store.remove(s.Collection, s.Resource) {
			w.idsChanged()
		}

		return a.retryWrite(ctx, func() error { return a.journal.Forget(s.Collection, s.Resource) })
	case status == wire.StatusOK && s.Monitor != nil && s.Verb == wire.VerbApply && len(s.Want) > 0:
		want := s.Want
		if len(s.Watch) > 0 {
			want = s.Watch
		}

		if a.store.put(expectation{
			Collection: s.Collection,
			Resource:   s.Resource,
			Want:       want,
			Content:    s.Content,
			Origin:     s.Origin,
		}) {
			w.idsChanged()
		}
	}

	return nil
}

// fail sets the result to err.
func fail(r *wire.StepResult, err error) {
	r.Status = wire.StatusError
	r.Error = err.Error()
	var exit *resource.ExitError
	if errors.As(err, &exit) && exit.Stderr == "" {
		r.Error = fmt.Sprintf("ended with status %d", exit.Code)
	}
}

// asJSON encodes the output of a step. A value that cannot be encoded fails the step.
func asJSON(v any, r *wire.StepResult) json.RawMessage {
	data, err := json.Marshal(v)
	if err != nil {
		fail(r, fmt.Errorf("the output cannot be written as JSON: %w", err))
		return nil
	}

	return data
}
