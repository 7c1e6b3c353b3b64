package playbooks

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/muster-hq/muster/internal/resourcetype"
)

const (
	// recheckInterval is the longest time until a periodic check that found something is repeated.
	recheckInterval = time.Hour
	maxFindings     = 200
)

// coverageIndex finds the subjects of a record.
type coverageIndex map[claimKey]subject

func indexSubjects(r *record) coverageIndex {
	index := coverageIndex{}
	for _, s := range r.Subjects {
		index[s.key()] = s
	}

	return index
}

// covers reports whether the agent watches everything that a call manages.
func (x coverageIndex) covers(c call) bool {
	claims, isComplete := c.claims()
	return isComplete && !slices.ContainsFunc(claims, func(cl claim) bool { return x[cl.claimKey].Name == "" })
}

// leavesToCheck reports whether a change of a call's path starts a check.
func (x coverageIndex) leavesToCheck(c call) bool {
	return x[claimKey{kindPath, c.Path}].Fingerprint != ""
}

// listFindings returns what the tasks of a check would change, except for what the agent watches itself.
func listFindings(r *record, w *wanted, tasks []task) (findings []finding) {
	index := indexSubjects(r)
	for _, t := range tasks {
		// A handler changes something only because another task does.
		if t.Status != statusChanged || t.IsHandler || slices.Contains(r.AlwaysChanging, t.Source) {
			continue
		}

		for _, c := range t.effectiveCalls() {
			// Without a good run to compare with, a touch would look like drift every time.
			isExpected := w.Observe && c.onlyTouches()
			isAsked := w.Observe || w.interval() > 0
			isCheckedHere := index.leavesToCheck(c) || (isAsked && !index.covers(c))
			if c.Changed && !isExpected && isCheckedHere {
				findings = append(findings, newFinding(t, c, w.secrets))
			}
		}
	}

	// A loop may report the same thing for each of its items.
	return slices.CompactFunc(findings, func(a, b finding) bool { return a.Source == b.Source && a.Path == b.Path })
}

func newFinding(t task, c call, secrets resourcetype.Secrets) finding {
	f := finding{Source: t.Source, Task: secrets.MaskText(t.label()), Path: c.Path}
	switch {
	case c.Path == "":
		f.Text = "the module " + c.Module + " would change something"
	case !c.Exists:
		f.Text = "missing"
	case c.Before == c.After:
		f.Text = "the module " + c.Module + " would change it"
	default:
		f.Text, f.Diff = compareTexts(c.Path, secrets.MaskText(c.After), secrets.MaskText(c.Before))
	}

	return f
}

// measureCoverage sorts the tasks of a run by how their drift is found. checked has the tasks of the check that
// followed.
func measureCoverage(r *record, w *wanted, ran, checked []task) (c coverage) {
	isCheckable := map[string]bool{}
	for _, t := range checked {
		isCheckable[t.Source] = isCheckable[t.Source] || len(t.effectiveCalls()) > 0
	}

	index := indexSubjects(r)
	seen := map[string]bool{}
	for _, t := range ran {
		manages := slices.ContainsFunc(t.calls, func(c call) bool { return !c.managesNothing() })
		if !manages || t.IsHandler || t.IsProbe || seen[t.Source+t.Name] {
			continue
		}

		seen[t.Source+t.Name] = true
		calls := t.effectiveCalls()
		title := w.secrets.MaskText(t.title())
		switch {
		case slices.Contains(r.AlwaysChanging, t.Source):
			c.AlwaysChanging.add(title)
		case !isCheckable[t.Source] && slices.ContainsFunc(calls, index.leavesToCheck):
			c.NotChecked.add(title)
		case len(calls) > 0 && !slices.ContainsFunc(calls, func(c call) bool { return !index.covers(c) }):
			c.Watched.add(title)
		case isCheckable[t.Source] && !t.HidesChanges && w.interval() > 0:
			c.Periodic.add(title)
		default:
			c.NotChecked.add(title)
		}
	}

	return c
}

// check runs a playbook with --check.
func (c *Type) check(ctx context.Context, w *wanted) outcome {
	result, err := c.run(ctx, w, toRecheck)
	if err != nil {
		result.failure = err
	}

	return result
}

// checkFailures returns the tasks that have failed in a check. If it has ended early, the last finding says why, and
// has no source.
func (o outcome) checkFailures() (failures []finding) {
	for _, t := range o.tasks {
		if t.Status == statusUnchecked {
			failures = append(failures, finding{Source: t.Source, Text: t.failure().Error()})
		}
	}

	if o.failure != nil {
		failures = append(failures, finding{Text: "it ended early: " + o.failure.Error()})
	}

	return failures
}

// calibrate runs the check that follows a good run. Whatever it would change now, it would always change, and
// whatever fails now fails only with --check, so those tasks can never show drift. ran has the tasks of the run.
func (c *Type) calibrate(ctx context.Context, r *record, w *wanted, ran []task) {
	hasEditedFiles := slices.ContainsFunc(r.Subjects, func(s subject) bool { return s.Fingerprint != "" })
	if w.interval() == 0 && !hasEditedFiles {
		r.Coverage = measureCoverage(r, w, ran, nil)
		return
	}

	result := c.check(ctx, w)
	for _, f := range result.checkFailures() {
		r.Uncheckable = append(r.Uncheckable, f.Source)
	}

	index := indexSubjects(r)
	for _, f := range listFindings(r, w, result.tasks) {
		// Someone may have edited the file since the run.
		afterRun := index[claimKey{kindPath, f.Path}].Fingerprint
		if afterRun == "" || afterRun == c.fingerprint(ctx, f.Path) {
			r.AlwaysChanging = append(r.AlwaysChanging, f.Source)
		}
	}

	r.Coverage = measureCoverage(r, w, ran, result.tasks)
	c.recordCheck(ctx, r, w, result)
}

// observe makes the result of a check the basis of a playbook that only observes. Paths without a difference are
// watched, and everything that the check would change is drift.
func (c *Type) observe(ctx context.Context, r *record, w *wanted, result outcome) error {
	if err := c.recordSubjects(ctx, r, w, result.tasks, nil); err != nil {
		return err
	}

	r.Coverage = measureCoverage(r, w, result.tasks, result.tasks)
	c.recordCheck(ctx, r, w, result)
	return nil
}

// recordCheck stores the result of a check in r, and schedules the next one.
func (c *Type) recordCheck(ctx context.Context, r *record, w *wanted, result outcome) {
	findings := listFindings(r, w, result.tasks)
	r.Findings = findings[:min(len(findings), maxFindings)]
	r.Failure = ""
	for _, f := range slices.Backward(result.checkFailures()) {
		if !slices.Contains(r.Uncheckable, f.Source) {
			r.Failure = w.secrets.MaskText(f.Text)
		}
	}

	r.Checked = time.Now()
	r.DriftAtCheck = c.compareSubjects(ctx, r, w.secrets).digest()
	r.NextCheck = time.Time{}

	interval := w.interval()
	if interval == 0 {
		return
	}

	if r.hasCheckResults() {
		interval = min(interval, recheckInterval)
	}

	// Hosts that ran the playbook at the same time must not all check it at the same time.
	r.NextCheck = r.Checked.Add(interval - rand.N(interval/4))
}

// hasCheckResults reports whether the last check has found drift or has failed.
func (r *record) hasCheckResults() bool { return len(r.Findings) > 0 || r.Failure != "" }

// recheck runs a check of a playbook in the background, and stores its result. The caller holds the slot.
func (c *Type) recheck(ctx context.Context, old *record, w *wanted) error {
	// The fingerprints are taken first, so that an edit during the check starts another one.
	r := *old
	r.Subjects = slices.Clone(old.Subjects)
	for i, s := range r.Subjects {
		if s.Fingerprint != "" {
			r.Subjects[i].Fingerprint = c.fingerprint(ctx, s.Name)
		}
	}

	result := c.check(ctx, w)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case w.Observe && result.failure == nil:
		if err := c.observe(ctx, &r, w, result); err != nil {
			return err
		}
	default:
		c.recordCheck(ctx, &r, w, result)
	}

	return c.save(&r)
}
