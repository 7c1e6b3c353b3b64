package dispatch

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// onEnroll handles a machine's request to enroll. It verifies the request with the key of the enrollment token, commits
// the new agent, and responds with a Welcome or a Refusal. Requests with a discovery token, which is public and only
// lets a machine ask to join, go to onDiscovery. It returns an error, and sends no response, if the request is invalid
// or the commit failed temporarily.
func (d *Dispatcher) onEnroll(ctx context.Context, l *link, m bus.Delivery) error {
	// The id is not verified yet. It only selects the key that verifies the request.
	tokenID, err := wire.PeekEnrollToken(m.Body)
	if err != nil {
		return err
	}

	if row, ok := enrollment.DiscoveryOfToken(d.cfg.Store.Local(), tokenID); ok {
		return d.onDiscovery(ctx, l, row, m)
	}

	token, ok := state.Get[model.EnrollToken](d.cfg.Store.Local(), tokenID)
	if !ok {
		return fmt.Errorf("enrollment with unknown token %.80q", tokenID)
	}

	req, err := openEnroll(m.Body, tokenID, token.PublicKey)
	if err != nil {
		return err
	}

	agent, err := d.commitEnrollment(ctx, req)

	// The organization is suspended, so tell the machine to keep asking.
	if errors.Is(err, orchestrate.ErrSuspended) {
		return d.answerEnroll(ctx, l, token.OrgID, req, nil, notYetError(err.Error()))
	}

	if err != nil && isTransient(err) {
		return fmt.Errorf("enroll agent %s: %w", req.Agent, err)
	}

	if err != nil {
		// The transaction may have set agent before it failed.
		agent = nil
		d.log.Info("enrollment refused", "agent", req.Agent, "name", req.Name, "token", req.Token)
	}

	return d.answerEnroll(ctx, l, token.OrgID, req, agent, err)
}

// commitEnrollment stores the agent of a verified request. Enrollments with the same token take turns, because each
// updates the token's row. They would otherwise conflict, and plan their hosts twice.
func (d *Dispatcher) commitEnrollment(ctx context.Context, req wire.Enroll) (*model.Agent, error) {
	release, err := d.enrolling.Acquire(ctx, req.Token)
	if err != nil {
		return nil, err
	}

	defer release()

	var agent *model.Agent
	err = d.cfg.Store.Update(ctx, func(tx *state.Tx) error {
		var err error
		agent, err = enrollment.Enroll(tx, enrollment.Enrollment{
			TokenID:    req.Token,
			AgentID:    req.Agent,
			PublicKey:  req.Key,
			SealingKey: req.SealingKey,
			Trusted:    model.OrgPublicKeys(req.Trusted),
			Name:       req.Name,
			Facts:      req.Facts,
			Again:      req.Again,
			Report:     enrollment.ReportFacts(req.Inventory),
		})

		return err
	})

	return agent, err
}

// openEnroll verifies an enrollment, its reply queue and its age.
func openEnroll(data []byte, tokenID string, key ed25519.PublicKey) (wire.Enroll, error) {
	e, err := wire.OpenEnroll(data, key)
	if err != nil {
		return e, fmt.Errorf("enrollment with token %s: %w", tokenID, err)
	}

	if e.ReplyTo != bus.EnrollReplyQueue(e.Token, e.Agent) {
		return e, fmt.Errorf("enrollment with token %s: invalid reply queue %.200q", tokenID, e.ReplyTo)
	}

	// A broker could otherwise bring a deleted agent back by replaying its request, for as long as the token lasts.
	if time.Since(e.At).Abs() > bus.DefaultWindow {
		return e, fmt.Errorf("enrollment with token %s: it is dated %s, so it is a replay or the machine's clock is wrong",
			tokenID, e.At.Format(time.RFC3339))
	}

	return e, nil
}

// answerEnroll sends a Welcome, or a Refusal if refused is not nil. It declares the agent's queue on every hub before
// it answers, so that the agent can log in anywhere.
func (d *Dispatcher) answerEnroll(
	ctx context.Context, l *link, orgID string, e wire.Enroll, agent *model.Agent, refused error,
) error {
	answer, err := d.enrollAnswer(orgID, e, agent, refused)
	if err != nil {
		return err
	}

	if refused == nil {
		d.presence.enrolled(agent.ID, time.Now())
		d.forEachHub(ctx, "declare queue of agent", func(ctx context.Context, s *bus.Session) error {
			return bus.DeclareAgentQueue(ctx, s, agent.ID)
		})
		d.log.Info("enrolled", "agent", agent.ID, "host", agent.HostID, "name", e.Name)
	}

	d.sendEnrollAnswer(ctx, l, e, answer)
	return nil
}

// sendEnrollAnswer publishes answer to the machine's reply queue, through the default exchange.
func (d *Dispatcher) sendEnrollAnswer(ctx context.Context, l *link, e wire.Enroll, answer []byte) {
	if err := l.session.Publish(ctx, "", e.ReplyTo, false, answer); err != nil {
		d.log.Debug("answer to an enrollment not published; the agent will try again", "agent", e.Agent, "error", err)
	}
}

// forEachHub calls do concurrently for all connected hubs, and only logs failures. A hub that does not respond in time
// loses its session, and the next session declares any missing queues.
func (d *Dispatcher) forEachHub(ctx context.Context, what string, do func(ctx context.Context, s *bus.Session) error) {
	var wg sync.WaitGroup
	for _, l := range d.allLinks() {
		wg.Go(func() {
			if err := l.withTimeout(ctx, func(ctx context.Context) error { return do(ctx, l.session) }); err != nil {
				d.log.Debug("a hub failed", "what", what, "hub", l.name, "error", err)
			}
		})
	}

	wg.Wait()
}

// enrollAnswer returns the signed and encrypted response to an enrollment: a Welcome for agent a, or a Refusal if
// refused is not nil. If the organization's keys were rotated after the token was created, the message also carries the
// new keys, signed with the key that the token trusts.
func (d *Dispatcher) enrollAnswer(orgID string, e wire.Enroll, a *model.Agent, refused error) ([]byte, error) {
	view := d.cfg.Store.Local()

	// A refused machine has no agent row, so take the keys from its request.
	receiver := &model.Agent{
		OrgID:      orgID,
		PublicKey:  e.Key,
		SealingKey: e.SealingKey,
		OrgKeys:    model.OrgPublicKeys(e.Trusted),
	}

	// The machine is not accepted yet, and should ask again.
	if why := notYetError(""); errors.As(refused, &why) {
		return d.seal(view, receiver, wire.KindRefusal, wire.Refusal{Agent: e.Agent, Reason: string(why), NotYet: true})
	}

	if refused != nil {
		return d.seal(view, receiver, wire.KindRefusal, wire.Refusal{
			Agent:   e.Agent,
			Reason:  refusalReason(refused),
			Deleted: model.CodeOf(refused) == model.Gone,
		})
	}

	// The names are informational, so a missing row only leaves its name empty.
	w := wire.Welcome{Agent: a.ID, OrgID: a.OrgID, Epoch: view.Epoch()}
	w.Organization = lookup.OrganizationName(view, a.OrgID)
	w.Environment = lookup.EnvironmentName(view, a.EnvID)
	if h, ok := state.Get[model.HostRow](view, a.HostID); ok {
		w.Host = h.Name
	}

	return d.seal(view, receiver, wire.KindWelcome, w)
}

// refusalReason returns the text of an error for the person at the machine. Internal errors appear only in
// the log.
func refusalReason(err error) string {
	var e *model.Error
	if errors.As(err, &e) && e.Code != model.Internal {
		return strings.Join(e.Messages, "; ")
	}

	return "the orchestrator could not enroll this machine; see the log of the leading node"
}

// stepOutcomes converts the result of an order for package agents.
func stepOutcomes(r wire.Result) []agents.StepOutcome {
	var out []agents.StepOutcome
	times := map[int]wire.StepTime{}
	for _, t := range r.Times {
		times[t.Step] = t
	}

	for _, s := range r.StepResults() {
		o := stepOutcome(s)
		o.Started = times[s.Step].Started
		o.Ended = times[s.Step].Ended
		out = append(out, o)
	}

	return out
}

func stepOutcome(r wire.StepResult) agents.StepOutcome {
	return agents.StepOutcome{
		Step:        r.Step,
		OK:          r.Status == wire.StatusOK,
		Interrupted: r.Status == wire.StatusInterrupted,
		Undone:      r.Status == wire.StatusUndone,
		Skipped:     r.Status == wire.StatusSkipped,
		Error:       r.Error,
		Changed:     r.Changed,
		Output:      outputText(r.Output),

		DownloadFailed: r.DownloadFailed,
		Remarks:        model.Remarks(r.Remarks),
	}
}

// outputText joins the standard output and standard error of an action. It returns "" if raw is invalid.
func outputText(raw json.RawMessage) string {
	if len(raw) == 0 {
		return ""
	}

	var o struct{ Stdout, Stderr string }
	if json.Unmarshal(raw, &o) != nil {
		return ""
	}

	if o.Stdout == "" || o.Stderr == "" {
		return o.Stdout + o.Stderr
	}

	return o.Stdout + "\n" + o.Stderr
}

// observation converts an alert for package agents.
func observation(a wire.Alert) agents.Observation {
	return agents.Observation{
		Origin:     model.Origin(a.Origin),
		Type:       a.Type,
		Resource:   a.Resource,
		Compliant:  a.Compliant,
		Correction: model.Correction(a.Correction),
		Sequence:   a.Sequence,
		Expected:   a.Expected,
		Observed:   a.Observed,
		Cause:      a.Cause,
		EditNote:   a.EditNote,
		At:         a.At,
	}
}
