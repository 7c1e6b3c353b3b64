package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/agent/health"
	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/ownership"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/risky"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/sleep"
)

// This file contains the executor, which runs orders. An order is a signed list of steps from the orchestrator, and a
// step applies, releases or acts on one resource. The agent may be killed at any moment, so the executor works like a
// write-ahead log:
//
//  1. It waits until all catalogs (lists of steps) and file contents are on disk, so that a network outage cannot stop
//     the order halfway.
//  2. It suspends the drift checks of the order's resources, because the states between two steps are not drift.
//  3. It records the original state of every resource that is managed for the first time, for a later uninstall.
//  4. It runs the steps in sequence. A step that has to change the machine journals a "begun" record first and its
//     outcome afterward. A step that finds nothing to do normally writes nothing, so an unchanged order costs only a
//     few disk syncs however long it is.
//  5. It waits until the services that the order has touched work, and otherwise reverts the order (verdict.go).
//  6. It reports the drift that is left, stores the new expectations (the desired states to watch), and then journals
//     the result, which the outbox sends until the orchestrator confirms it.
//
// After a crash, the same code runs the order again from its first step. Steps with a journaled outcome reuse it. The
// step that had begun either runs again, if it is idempotent, or asks its resource type whether it took effect. All
// other steps are simply checked again.

// progressInterval is the time between progress reports of a running order.
const progressInterval = time.Second

// errStopping means that the agent is shutting down. The order stays in the journal and continues after the next start.
var errStopping = errors.New("the agent is stopping")

// runOrders runs the journaled orders one at a time until ctx ends, and corrects drift while there is no order. Doing
// both in one goroutine guarantees that they never overlap.
//
// It calls allowChecks as soon as drift checks may start: once the checks of an interrupted order's resources are
// suspended, or when there is nothing to suspend. allowChecks may be called more than once.
func (a *Agent) runOrders(ctx context.Context, allowChecks func()) error {
	defer allowChecks()
	if err := a.recoverTrial(ctx); err != nil {
		return err
	}

	for {
		if p, ok := a.journal.Next(); ok && ctx.Err() == nil {
			err := a.execute(ctx, p, allowChecks)
			if errors.Is(err, errStopping) {
				return nil
			} else if err != nil {
				return err
			}

			if a.orderEnded != nil {
				a.orderEnded()
			}

			continue
		}

		allowChecks()
		if !a.enforce(ctx) {
			return nil
		}
	}
}

// step is a wire.Step with its position in the order.
type step struct {
	wire.Step
	num int // from 0
	// first is the number of the first step in the same catalog. The indexes in Restart are relative to it.
	first int
	// unjournaled means that no record of the step is needed after a crash. Only Local sets it.
	unjournaled bool
}

// execution is the state of an order while the executor runs it.
type execution struct {
	a       *Agent
	order   wire.Order
	steps   []step         // nil if the order ended before its steps could be loaded
	begun   *journal.Begun // the step that was running when the agent last stopped, or nil
	failed  bool           // the remaining steps are skipped
	expired bool           // the order was too old to start
	closed  string         // why the order cannot run, such as that the orchestrator closed it

	stillRevokes bool // the steps that may revoke access run although failed is set (revocation.go)
	isStandalone bool // nothing says what earlier runs have written, so no edit can be recognized

	trial    *risky.Trial      // nil if the order cannot be reverted
	owned    *ownership.Change // records and restores the original states of resources
	failures int               // number of steps with an error
	remarks  int               // number of releases that explained why their resource stays

	newChecks    map[int]bool     // the steps that give a service another health check
	hasOldChecks bool             // a service had a health check before the order
	unready      []health.Problem // of the container at which the order has stopped

	startedBy map[string]int // for each service with a handler that this order has started, the number of that step

	restartedEarly []int         // the steps whose restart has run ahead of its turn (port_handover.go)
	refusedEarly   map[int]error // the step whose early restart has failed

	nextBatch  int                   // the first step that may start a batch, after one was refused
	batchDiffs map[int]resource.Diff // what differed before the latest batch, by step
	foreign    map[string]string     // in a standalone run, the result of listWatched

	mu      sync.Mutex        // lets the progress reporter read the fields below
	results []wire.StepResult // of the steps that have ended
	times   []wire.StepTime
}

// execute runs an order, or resumes it from the progress p that the journal has, and journals its result. A step that
// fails is part of the result. An error means that the order is unfinished and the agent must stop.
//
// It calls allowChecks as soon as drift checks can no longer mistake a half-finished order for drift.
func (a *Agent) execute(ctx context.Context, p journal.Progress, allowChecks func()) error {
	ctx = resource.WithConcurrency(ctx, p.Order.Concurrency)
	ex := &execution{a: a, order: p.Order, begun: p.Begun}
	if err := ex.load(ctx, allowChecks); err != nil {
		return err
	}

	// An order that has started is always finished, however late it is. Otherwise it must not run after its expiry, nor
	// after the timeout of a reboot that it contains, because other hosts may be rebooting by then.
	started := len(p.Ended) > 0 || p.Begun != nil
	ex.expired = !started && (!a.clock.now().Before(p.Order.Expires) || ex.missedReboot())

	// The states between two steps are not drift, so suspend the checks. On return, resume all that remain (-1).
	resumeChecks := a.holdChecks(ex.steps)
	defer resumeChecks(-1, true)

	allowChecks()

	// Nothing below this point, which includes every call that changes a resource, runs on an observed host.
	if err := ex.switchMode(ctx); err != nil {
		return err
	}

	if a.store.isObserved() {
		return ex.observe(ctx)
	}

	// If a step could cut the machine off or break a service, the order runs as a trial, which conclude keeps or reverts
	// as a whole.
	ex.findChecks()
	ex.openTrial(fmt.Sprint("change ", p.Order.ChangeNum))

	// Keep the agent's own work from being named as the cause of drift.
	doneWorking := a.causes.Working()
	defer doneWorking()

	stopReporting := ex.reportProgress(ctx)
	defer stopReporting()

	resumeInventory := a.pauseInventory()
	ex.recordOriginals(ctx, p)
	for num := range p.Order.Steps() {
		result, err := ex.resumeStep(ctx, num, p.Ended)
		if err != nil {
			return err
		}

		ex.record(result)
		if err := ex.afterStep(ctx, num, result, resumeChecks); err != nil {
			return err
		}
	}

	resumeInventory() // it can work during the health wait
	return ex.finish(ctx, resumeChecks)
}

// resumeStep returns the outcome that a step had before the agent restarted, or else runs the step. It returns
// errStopping instead of starting a step after ctx has ended.
func (ex *execution) resumeStep(
	ctx context.Context, num int, journaled map[int]wire.StepResult,
) (wire.StepResult, error) {
	if result, ok := journaled[num]; ok {
		return result, nil
	}

	if ctx.Err() != nil {
		return wire.StepResult{}, errStopping
	}

	return ex.runStep(ctx, num)
}

// afterStep runs after step num of an order. It updates the desired state against which the step's resource is checked
// for drift, resumes those checks, and logs a change or a failure. resumeChecks ends the suspension of one step's
// checks, and checks immediately if its second argument is true. afterStep does nothing if the order's steps could not
// be loaded.
func (ex *execution) afterStep(
	ctx context.Context, num int, result wire.StepResult, resumeChecks func(i int, check bool),
) error {
	if ex.steps == nil {
		return nil
	}

	s := ex.steps[num]

	// A step may still be reverted if its order runs as a trial, or if it removed a resource to make room
	// for a replacement that may yet fail. The watched state then changes only when the order ends.
	if ex.trial == nil && !s.awaitsSuccessor() {
		if err := ex.updateWatch(ctx, s, result.Status); err != nil {
			return err
		}

		resumeChecks(num, false) // finish checks it
	}

	if result.Changed || result.Status == wire.StatusError {
		ex.a.log.Info("a step ended", "order", ex.order.ID, "change", ex.order.ChangeNum, "step", num,
			"collection", s.Type, "resource", s.Resource, "status", result.Status, "changed", result.Changed)
	}

	return ex.awaitContainer(ctx, s)
}

// load sets ex.steps once everything that the order needs is on disk: its catalogs (lists of steps) and file contents.
// It requests the missing ones from the orchestrator, and repeats the request with exponential backoff. Before it
// waits, it calls allowChecks, so that drift checks are not held up by a download.
//
// It leaves ex.steps nil if the order is canceled or the orchestrator has closed it in the meantime, or if its steps
// are unreadable or not allowed on this machine. The only error is errStopping.
func (ex *execution) load(ctx context.Context, allowChecks func()) error {
	a := ex.a
	wait := resendMin
	for {
		// Take the channel before looking, so that content that arrives in between is not missed.
		changed := a.contents.changed()
		steps, missing, err := a.loadSteps(ex.order)
		if err != nil {
			ex.closed = err.Error()
			return nil //nolint:nilerr // the order fails with this reason, and the agent continues
		}

		if len(missing) == 0 {
			ex.steps = steps
			ex.addArguments()
			return nil
		}

		ex.closed = a.contents.closeReason(ex.order.ID)
		if ex.closed != "" || a.journal.Canceled(ex.order.ID) {
			return nil
		}

		allowChecks() // nothing of the order has begun
		a.outbox.fetch(wire.Fetch{Agent: a.identity.Agent, Order: ex.order.ID, Missing: missing})
		select {
		case <-ctx.Done():
			return errStopping
		case <-changed:
			wait = resendMin
		case <-time.After(jitter(wait)):
			wait = min(2*wait, resendMax)
		}
	}
}

// loadSteps reads an order's steps from its catalogs, which are step lists stored by digest. It also returns what must
// still be downloaded before the steps can run. Missing catalogs are returned alone, because only they reveal which
// file contents and which agent binary are needed.
//
// It returns an error if a catalog is unreadable, the agent is too old for the order, or the machine's owner does not
// allow one of the steps.
func (a *Agent) loadSteps(order wire.Order) (steps []step, missing []wire.Missing, err error) {
	var digests []string
	for _, c := range order.Catalogs {
		digests = append(digests, c.Digest)
	}

	missing = a.contents.missing(digests)
	if len(missing) > 0 {
		return nil, missing, nil
	}

	steps, unknown, err := a.readCatalogs(order.Catalogs)
	if err != nil {
		return nil, nil, err
	}

	if err := a.checkUnderstood(order, steps, unknown); err != nil {
		return nil, nil, err
	}

	digests = digests[:0]
	for _, s := range steps {
		if err := a.access.check(s.Step); err != nil { // nothing of the order runs
			return nil, nil, err
		}

		if s.Content != "" {
			digests = append(digests, s.Content)
		} else if binary := a.neededBinary(s); binary != "" {
			digests = append(digests, binary)
		}
	}

	missing = a.contents.missing(digests)
	if len(missing) > 0 {
		return steps, missing, nil
	}

	// Only the manifest of a playbook's tree reveals the files that it needs.
	var treeFiles []string
	for _, s := range steps {
		treeFiles = append(treeFiles, a.treeContents(s.Type, s.Content)...)
	}

	return steps, a.contents.missing(treeFiles), nil
}

// readCatalogs decodes an order's catalogs (step lists, stored by digest) and returns their steps as one list, numbered
// from 0. For a step that writes a file, it adds the content's digest to the desired state, where the code that manages
// files expects it. unknown is the first field of a step that this agent doesn't know, or "".
func (a *Agent) readCatalogs(catalogs []wire.Catalog) (out []step, unknown string, err error) {
	out = make([]step, 0, (&wire.Order{Catalogs: catalogs}).Steps())
	for _, c := range catalogs {
		data, err := a.contents.get(c.Digest)
		if err != nil {
			return nil, "", err
		}

		steps := make([]wire.Step, 0, c.Steps)
		field, err := wire.DecodeKnown(data, &steps)
		if err != nil {
			return nil, "", fmt.Errorf("the steps cannot be read: %w", err)
		}

		unknown = cmp.Or(unknown, field)
		if len(steps) != c.Steps {
			return nil, "", fmt.Errorf("a catalog has %d steps instead of %d", len(steps), c.Steps)
		}

		// Steps refer to each other by their index in the catalog, so remember where it starts.
		first := len(out)
		for _, s := range steps {
			if s.Content != "" {
				s.Want = withDigest(s.Want, s.Content)
			}

			out = append(out, step{Step: s, num: len(out), first: first})
		}
	}

	return out, unknown, nil
}

// withDigest adds the digest of the desired content to the desired state of a file.
func withDigest(want json.RawMessage, digest string) json.RawMessage {
	field := `{"digest":"` + digest + `"`
	if rest := strings.TrimSpace(string(want)); len(rest) > 2 {
		return json.RawMessage(field + "," + rest[1:])
	}

	return json.RawMessage(field + "}")
}

// holdChecks suspends the drift checks of the steps' resources, because the states between two steps are not drift.
// Holds are counted, so a resource with several steps is checked again only after the last one.
//
// release(i, check) ends the hold of step i, and release(-1, check) ends all remaining holds. If check is true, the
// resource is checked immediately. Ending a hold twice has no effect.
func (a *Agent) holdChecks(steps []step) (release func(i int, check bool)) {
	held := make([]*watch, len(steps)) // nil once released, or if the step's resource type is unknown
	for i, s := range steps {
		if w := a.watches.get(s.Type); w != nil {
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

// record appends the result of the next step, and notes whether the remaining steps must be skipped.
func (ex *execution) record(r wire.StepResult) {
	if !ex.isSkipped(r.Step) && ex.endsOrder(r) {
		ex.failed = true
		ex.stillRevokes = ex.mayBeSabotage(r)
	}

	ex.mu.Lock()
	defer ex.mu.Unlock()
	ex.results = append(ex.results, r)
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

// maxDetails is the maximum size in bytes of the step outputs in a result. The output of later steps is omitted.
const maxDetails = 512 << 10

// result returns the message that reports the steps that have ended so far. To stay small, it has one letter per step,
// and details only for steps that ran and have an error or output.
func (ex *execution) result() wire.Result {
	ex.mu.Lock()
	defer ex.mu.Unlock()

	r := wire.Result{Agent: ex.a.identity.Agent, Order: ex.order.ID, At: time.Now().UTC()}
	outcomes := make([]byte, len(ex.results))
	size := 0
	for i, s := range ex.results {
		outcomes[i] = byte(wire.OutcomeOf(s))
		hasDetails := s.Error != "" || len(s.Output) > 0 || s.DownloadFailed || s.Remarks != (wire.Remarks{})
		if !hasDetails || s.Status == wire.StatusSkipped {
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

// reportProgress sends the outcomes so far at most once per progressInterval, until stop is called. It withholds
// outcomes that a rollback could still change.
func (ex *execution) reportProgress(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		// The first report may have no outcome. It shows that the agent is working on a long first step.
		reported := wire.Result{Reached: -1}
		for sleep.For(ctx, progressInterval) {
			if r := ex.progress(); r.Reached > reported.Reached || r.Undoing != reported.Undoing {
				reported = r
				ex.a.outbox.setProgress(&r)
			}
		}
	})

	return func() {
		cancel()
		wg.Wait()
	}
}

// progress returns the report about an order that is still running.
func (ex *execution) progress() wire.Result {
	r := ex.result()
	r.Reached = len(r.Outcomes)
	if final := ex.finalSteps(); final < r.Reached {
		r.Outcomes = r.Outcomes[:final]
		r.Times = nil
		r.Details = slices.DeleteFunc(r.Details, func(d wire.StepResult) bool { return d.Step >= final })
	}

	if ex.trial == nil {
		return r
	}

	// The trial in memory belongs to the executor's goroutine, and doesn't know what the guard has decided.
	if trial, _ := risky.ReadRecord(ex.a.stateDir); trial.ID == ex.order.ID && trial.Reason != "" {
		r.Undoing = true
		r.FailedStep = trial.FailedStep
		if len(trial.Broken) > 0 && trial.Step < len(ex.steps) && ex.steps[trial.Step].controlsUnit() {
			r.FailedStep = &trial.Step
		}
	}

	return r
}

// finish completes an order after its last step. It keeps or reverts the order, updates the records of how the agent
// first found each resource, and journals the result, which the outbox then sends. The result is written last: if the
// agent dies earlier, the order is still open and finish runs again.
func (ex *execution) finish(ctx context.Context, resumeChecks func(i int, check bool)) error {
	v, err := ex.conclude(ctx, ex.a.reachBus)
	if err != nil {
		return err
	}

	if ex.a.inventory != nil {
		ex.a.inventory.Refresh() // the order may have changed packages or plugins
	}

	if err := ex.endWatches(ctx); err != nil {
		return err
	}

	if err := ex.saveOriginals(ctx); err != nil {
		return err
	}

	// Until here, a step with a broken service had to count as applied, or the agent would bring back the old version.
	ex.markUnhealthy(v)
	ex.addLogWarnings(v)
	if err := ex.reportDrift(ctx); err != nil {
		return err
	}

	resumeChecks(-1, false)
	return ex.storeResult(ctx)
}

// reportDrift checks the order's resources whose last report may be outdated. The outbox delivers their alerts before
// the result.
func (ex *execution) reportDrift(ctx context.Context) error {
	// The order may also have repaired a service that it doesn't name.
	for _, ref := range ex.a.listDeclarers() {
		if ex.a.healthFailure(ref.Type, ref.ID) != "" && len(ex.steps) > 0 {
			ex.a.probe(ctx, ref.Type, ref.ID)
			ex.a.checkNow(ctx, ref.Type, ref.ID)
		}
	}

	for _, s := range ex.steps {
		r := ex.results[s.num]
		mayHaveChanged := r.Changed || (r.Status != wire.StatusOK && r.Status != wire.StatusSkipped)
		hasDrift := ex.a.journal.LastAlert(s.Type, s.Resource) != ""
		if mayHaveChanged || hasDrift || s.Type == resourcetype.Playbooks {
			ex.a.checkNow(ctx, s.Type, s.Resource)
		}
	}

	if ctx.Err() != nil {
		return errStopping
	}

	return nil
}

// storeResult stores the desired states to watch, and then journals the order's result.
func (ex *execution) storeResult(ctx context.Context) error {
	a := ex.a
	a.store.keepCatalogs(ex.order.Catalogs) // the same step lists are often applied again
	if err := a.retryWrite(ctx, a.store.save); err != nil {
		return err
	}

	a.isEmptied.Store(ex.hasEmptiedHost())
	a.deleteHistory()
	if ex.hasRetiredHost() {
		a.edits.DeleteAll()
	}

	err := a.retryWrite(ctx, func() error {
		_, err := a.journal.Finish(ex.result())
		return err
	})
	if err != nil {
		return err
	}

	// The result supersedes an unsent progress report, and this call also wakes the outbox.
	a.outbox.setProgress(nil)

	// Delete unused downloads, unless another order is waiting: nothing refers to its downloads yet.
	if _, more := a.journal.Next(); !more {
		if err := a.contents.collect(a.neededContents()); err != nil {
			a.log.Warn("could not delete old contents", "error", err)
		}
	}

	return nil
}

// runStep runs or skips step num of the order, and journals its outcome if a restart of the agent must not forget it. A
// failure of the step is reported in the result. An error means that the agent must stop.
func (ex *execution) runStep(ctx context.Context, num int) (wire.StepResult, error) {
	// begun is set if the agent died in the middle of this step.
	var begun *journal.Begun
	if ex.begun != nil && ex.begun.Step == num {
		begun = ex.begun
	}

	r := wire.StepResult{Step: num, Status: wire.StatusOK}
	if ex.steps == nil {
		// The steps could not be loaded. skip puts the reason into r.
		ex.skip(begun, &r)
		return r, nil
	}

	s := ex.steps[num]
	if !ex.skip(begun, &r) {
		unlock, err := ex.a.locks.Acquire(ctx, journal.Key(s.Type, s.Resource))
		if err != nil {
			return r, errStopping
		}

		defer unlock()

		started := ex.a.clock.now()
		if err := ex.dispatchGuarded(ctx, s, begun, &r); err != nil {
			return r, err
		}

		r.Changed = r.Changed || (r.Status == wire.StatusOK && ex.countsAsChanged(ctx, s))
		ex.recordTime(r, started)
	} else if ex.isBatched(s) {
		ex.resolveSkippedMember(ctx, s, &r)
	}

	// debt sets or clears a pending service restart or handler run. If there is none and the step changed nothing, skip
	// the disk sync: the step can run again after a crash.
	debt := ex.restartDebt(s, r.Status)
	if s.unjournaled || (debt == nil && begun == nil && isSafeToRepeat(s, r)) {
		return r, nil
	}

	// The ledger records how resources were before the agent changed them. A journaled step is never recorded there again,
	// so the ledger must reach the disk first.
	if err := ex.a.retryWrite(ctx, ex.a.ledger.Sync); err != nil {
		return r, err
	}

	return r, ex.a.retryWrite(ctx, func() error { return ex.a.journal.EndStep(ex.order.ID, r, debt, notifiedBy(s, r)...) })
}

// countsAsChanged reports whether a step that had nothing to do must still restart services and notify handlers.
func (ex *execution) countsAsChanged(ctx context.Context, s step) bool {
	return ex.isBatched(s) || ex.a.hasLostHandler(s) || ex.wasDoneByHand(ctx, s)
}

// isSafeToRepeat reports whether a step with this result may simply run again after a crash, so that its outcome need
// not be journaled. Patch steps may not: they would run again after their own reboot.
func isSafeToRepeat(s step, r wire.StepResult) bool {
	if r.Changed || isPatchStep(s.Step) {
		return false
	}

	return r.Status == wire.StatusOK || r.Status == wire.StatusSkipped
}

// skip reports whether a step must not run, and if so, fills in r with the reason. begun is non-nil if the step was
// running when the agent last stopped.
func (ex *execution) skip(begun *journal.Begun, r *wire.StepResult) bool {
	canceled := ex.a.journal.Canceled(ex.order.ID)
	switch {
	case canceled && begun == nil:
		r.Status = wire.StatusSkipped
		r.Error = "canceled: it had not started"
	case canceled && ex.steps == nil:
		r.Status = wire.StatusInterrupted
		r.Error = interruptedText
	case ex.refusedEarly[r.Step] != nil:
		fail(r, ex.refusedEarly[r.Step])
	case ex.isSkipped(r.Step):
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

// dispatchStep runs a step according to its verb and fills in its result r. begun is non-nil if the step was running
// when the agent last stopped.
//
// A failure of the step goes into r. A returned error means that the step has no outcome, for example because the agent
// is stopping or a write to the journal failed.
func (ex *execution) dispatchStep(ctx context.Context, s step, begun *journal.Begun, r *wire.StepResult) error {
	// A "forget" step only stops the drift checks of a resource, which updateWatch does later. A step with IfNotified is a
	// handler, such as a reload, and runs only if a resource that notifies it has changed.
	if s.Verb == wire.VerbForget || (s.IfNotified && begun == nil && !ex.a.isNotified(s.Handles)) {
		return nil
	}

	isPassedGuard := s.Verb == wire.VerbApply && resourcetype.IsGuard(s.Type, s.Want) &&
		ex.a.hasPassedGuard(s.Type, s.Resource)
	if isPassedGuard || ex.runsAbandonedCommand(s) || ex.followsStart(s) {
		return nil
	}

	if s.Verb == wire.VerbUpgrade {
		return ex.upgrade(ctx, s, begun != nil, r)
	}

	if isPatchStep(s.Step) {
		return ex.runPatchStep(ctx, s, begun, r)
	}

	c, err := ex.a.resourceType(s.Type)
	if err != nil {
		fail(r, err)
		return nil
	}

	call := ex.caller(c, s) // adds a timeout, and turns a panic into an error
	switch {
	case ex.a.journal.Canceled(ex.order.ID):
		// Only a step that was interrupted gets here. skip handles the other steps of a canceled order.
		resolveCanceledStep(ctx, call, s, begun, r)
		return nil
	case s.Verb == wire.VerbApply:
		return ex.apply(ctx, call, s, begun, r)
	case s.Verb == wire.VerbRelease:
		return ex.release(ctx, call, s, begun, r)
	case s.Verb == wire.VerbAct:
		return ex.act(ctx, call, s, begun, r)
	}

	fail(r, fmt.Errorf("this agent does not know the verb %q: run muster agent upgrade", s.Verb))
	return nil
}

// restartDebt returns how a step's outcome changes the pending restart of its service or the pending notification of
// its handler, or nil if it does not. A restart becomes pending if this order changed the service's files but the
// service's step failed or was skipped. A successful step clears it.
func (ex *execution) restartDebt(s step, status wire.Status) *journal.RestartDebt {
	if s.Handles != "" {
		return ex.a.settleNotification(s, status)
	}

	if len(s.Restart) == 0 && (s.Type != servicesType || s.Action != "" || s.Verb == wire.VerbForget) {
		return nil
	}

	key := journal.Key(s.Type, s.Resource)
	succeeded := status == wire.StatusOK
	due := ex.a.journal.RestartDue(key)
	switch {
	case succeeded && due:
		return &journal.RestartDebt{Key: key, Due: false}
	case !succeeded && !due && (ex.dependencyChanged(s) || ex.stopsOutdated(s)):
		return &journal.RestartDebt{Key: key, Due: true}
	}

	return nil
}

// dependencyChanged reports whether a step that the service depends on changed something.
func (ex *execution) dependencyChanged(s step) bool {
	return slices.ContainsFunc(s.Restart, func(n int) bool { return ex.changed(s.first + n) })
}

// stopsOutdated reports whether a step stops a service after the order has changed its application. Such a step names
// no dependencies. If it doesn't succeed, the service keeps running with its old files, and may be enabled again.
func (ex *execution) stopsOutdated(s step) bool {
	if s.Verb != wire.VerbApply || wantsRunning(s.Want) {
		return false
	}

	return slices.ContainsFunc(ex.steps[:s.num], func(earlier step) bool {
		return earlier.Type != servicesType && earlier.AppID == s.AppID && ex.changed(earlier.num)
	})
}

// updateWatch starts or stops watching a step's resource for drift, according to the step and its status. After a
// failed or skipped apply, the agent keeps watching for the previous desired state, because a state that never reached
// the machine is not drift. It returns an error only if the journal cannot be written.
func (ex *execution) updateWatch(ctx context.Context, s step, status wire.Status) error {
	a := ex.a
	w := a.watches.get(s.Type)

	// s.Fail is set if the step's template could not be rendered, in which case it has no desired state to watch for.
	if w == nil || status == wire.StatusSkipped || s.Fail != "" {
		return nil
	}

	// After a successful step, automatic correction gets all its attempts again.
	if status == wire.StatusOK && s.ManagesResource() {
		a.enforcer.resetAttempts(journal.Key(s.Type, s.Resource))
	}

	switch forget := s.Verb == wire.VerbForget && status == wire.StatusOK; {
	case forget || s.ReleasesResource():
		if a.store.remove(s.Type, s.Resource) {
			w.idsChanged()
		}

		return a.retryWrite(ctx, func() error { return a.journal.Forget(s.Type, s.Resource) })
	case status == wire.StatusOK && s.KeepsResource() && s.Verb == wire.VerbApply && len(s.Want) > 0:
		// A step may watch for less than it applies: a package is updated once, but afterward only has to be installed.
		want := s.Want
		if len(s.Watch) > 0 {
			want = s.Watch
		}

		if a.store.put(expectation{
			Type:     s.Type,
			Resource: s.Resource,
			Want:     want,
			Content:  s.Content,
			Origin:   s.Origin,
			Notifies: s.Notifies,
			Epoch:    ex.order.Epoch,
		}) {
			w.idsChanged()
		}
	}

	return nil
}

// fail marks a step's result as failed with err.
func fail(r *wire.StepResult, err error) {
	r.Status = wire.StatusError
	r.Error = err.Error()
	r.DownloadFailed = resource.IsDownloadError(err)
	var exit *resource.ExitError
	if errors.As(err, &exit) && exit.Stderr == "" {
		r.Error = fmt.Sprintf("exited with status %d", exit.Code)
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
