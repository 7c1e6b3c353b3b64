package drift

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/aymanbagabas/go-udiff"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/collection"
)

// AdoptRequest has what an adoption is made from.
type AdoptRequest struct {
	Host    *model.HostRow
	Drift   *model.ComplianceRow
	Content []byte   // of the machine's file, if NeedsContent
	See     plan.See // of the caller
}

// Proposal is an adoption that is not written yet. It is valid in the transaction of Propose.
type Proposal struct {
	model.Adoption
	AdoptRequest

	tx       *state.Tx
	ctx      *model.ContextRow
	app      *model.ApplicationRow // a copy, with the edits
	observed map[string]json.RawMessage

	editsApp bool
	tree     *filetree.Tree // the edited tree, if the resource is in one
	settings []model.Setting
	service  string // enable or disable, on the host
}

// observedValues returns the attributes that differ, with their values on the machine.
func observedValues(c *model.ComplianceRow) map[string]json.RawMessage {
	var expected, observed map[string]json.RawMessage
	if json.Unmarshal(c.Expected, &expected) != nil || json.Unmarshal(c.Observed, &observed) != nil {
		return nil
	}

	maps.DeleteFunc(observed, func(name string, _ json.RawMessage) bool { return expected[name] == nil })
	return observed
}

// NeedsContent reports whether the adoption of a compliance error needs the file of the machine.
func NeedsContent(c *model.ComplianceRow) bool {
	return c.Type == model.TypeFiles && observedValues(c)["content"] != nil
}

// Propose computes the edit that adopts the drift of a resource. Errors: Conflict (it cannot be adopted), Forbidden
// (its template reads settings that the caller may not see).
func Propose(tx *state.Tx, req AdoptRequest) (*Proposal, error) {
	ctx, app, err := lookup.ContextByName(tx, req.Host.OrgID, req.Host.ID, lookup.ApplicationName(tx, req.Drift.AppID))
	if err != nil {
		return nil, err
	}

	p := &Proposal{AdoptRequest: req, tx: tx, ctx: ctx, observed: observedValues(req.Drift)}
	p.app, _ = state.Edit[model.ApplicationRow](tx, app.ID)
	p.Resource = model.Origin{Application: app.Name, Type: req.Drift.Type, Name: req.Drift.Name}.ID()
	if err := p.edit(); err != nil {
		if errors.As(err, new(*model.Error)) {
			return nil, err
		}

		return nil, p.refusal(err)
	}

	var hosts []string
	p.Scope = "host"
	if p.editsApp {
		p.Scope = "application"
		hosts = state.Keys[model.ContextRow](tx.Untracked(), model.ContextsOfApplication(app.ID))
	}

	reviewed := []any{p.Adoption, p.observed, app.Version, ctx.ID, ctx.Version, hosts}
	p.Proposal = state.Digest(model.ToJSON(reviewed))[:32]
	return p, nil
}

func (p *Proposal) refusal(why error) error {
	return model.Errorf(model.Conflict, "%s cannot be adopted: %v", p.Resource, why)
}

// EditsApplication reports whether the proposal changes the application, and so all its hosts.
func (p *Proposal) EditsApplication() bool { return p.editsApp }

// EditsHost reports whether the proposal changes settings or services of the host.
func (p *Proposal) EditsHost() bool { return p.service != "" || len(p.settings) > 0 }

// edit makes the edits, and describes them.
func (p *Proposal) edit() error {
	res := p.app.Document.Resource(p.Drift.Type, p.Drift.Name)
	if err := p.checkPlain(res); err != nil {
		return err
	}

	if res == nil {
		return errors.New("the application no longer declares it")
	}

	if err := p.checkObserved(); err != nil {
		return err
	}

	before := definitionOf(res)
	if err := p.editResource(res); err != nil {
		return err
	}

	edited := p.app.Document.Resource(p.Drift.Type, p.Drift.Name)
	if p.app.Document.IsTemplate() && edited != nil && !model.IsPlain(edited) {
		return errors.New("a value of the machine would be read as template code: edit the application")
	}

	if after := definitionOf(edited); after != before {
		p.editsApp = true
		p.addDiff(p.Resource, before, after)
	}

	if p.editsApp && len(p.settings) > 0 {
		p.describe("run no handlers of these settings; other resources that read them wait for muster host reapply")
	}

	if !p.editsApp && !p.EditsHost() {
		return errors.New("the description has this state already: wait for the changes of the host, or reapply it")
	}

	return nil
}

// checkPlain refuses a declaration of format 2, which may be nil, unless it is the one that the host has and stands for
// nothing else.
func (p *Proposal) checkPlain(res model.Resource) error {
	if !p.app.Document.IsTemplate() {
		return nil
	}

	app, err := plan.Expansion(p.tx, p.ctx)
	if err != nil {
		return errors.New("the application cannot be expanded on this host: correct that first")
	}

	if app.Document.Resource(p.Drift.Type, p.Drift.Name) == nil {
		return errors.New("the application no longer declares it on this host")
	}

	if !model.IsPlain(res) {
		return errors.New("its declaration has each or templates, and so stands for other resources too: " +
			"edit the application or its settings, reapply or waive")
	}

	if model.IsConditional(res) && slices.ContainsFunc(p.app.Document.Resources(), func(other model.Resource) bool {
		return other != res && other.Ref().Type == p.Drift.Type &&
			(other.Ref().Name == p.Drift.Name || collection.IsTemplate(other.Ref().Name))
	}) {
		return errors.New("several declarations may give it, depending on the host: edit the application, reapply or waive")
	}

	return nil
}

// hidden matches what stands for a secret in a report, and an address with a password.
var hidden = regexp.MustCompile(`\*\*\*|://[^/\s@]*:[^/\s@]*@`)

// checkObserved refuses a report that may be outdated, is incomplete or has secrets.
func (p *Proposal) checkObserved() error {
	switch {
	case isOffline(p.tx.Untracked(), p.Host.ID):
		return errors.New("the agent is offline, so the state of the machine is not known: try again when it is connected")
	case p.observed["error"] != nil || len(p.observed) == 0:
		return errors.New("the agent has not reported its values: see muster drift list")
	case p.observed[collection.Differs] != nil:
		return errors.New(
			"the machine reports no values that a description could state: edit the application, reapply or waive")
	case plan.Ineffective(p.Drift) != "":
		return fmt.Errorf("no description can state this (%s): edit the application, reapply or waive",
			plan.Ineffective(p.Drift))
	case isIncomplete(p.Drift):
		return errors.New(
			"the machine has more than the description can state, and would lose it: edit the application, reapply or waive")
	}

	for _, name := range slices.Sorted(maps.Keys(p.observed)) {
		text := string(p.observed[name])
		switch {
		case name == "content" && p.Drift.Type == model.TypeFiles:
		case strings.Contains(text, " bytes left out"):
			return fmt.Errorf("the value of %.40q is too long for a report: edit the application", name)
		case strings.ContainsRune(text, unicode.ReplacementChar) || strings.Contains(text, `\ufffd`):
			return fmt.Errorf("the value of %.40q is not UTF-8 text: reapply or waive", name)
		case hidden.MatchString(text) || plan.MaskTexts(p.tx, p.Host.ID, text)[0] != text:
			return fmt.Errorf("the value of %.40q is or contains a secret: set it by hand, or reapply", name)
		}
	}

	return nil
}

// isIncomplete reports whether the machine would still differ from a description with the observed values.
func isIncomplete(c *model.ComplianceRow) bool {
	observed, _ := collection.ParseObject(c.Observed) // observedValues has decoded it
	return observed[collection.Incomplete] == true
}

func isOffline(r state.Reader, hostID string) bool {
	agent, ok := state.Find[model.Agent](r, model.AgentOfHost(hostID))
	if !ok {
		return false
	}

	presence, ok := state.Get[model.Presence](r, agent.ID)
	return ok && !presence.Up
}

// describe adds an edit in words.
func (p *Proposal) describe(format string, args ...any) {
	p.Edits = append(p.Edits, model.PlainText(visible(fmt.Sprintf(format, args...))))
}

// addDiff adds the difference between two texts of the description, without known secrets.
func (p *Proposal) addDiff(name, before, after string) {
	lines := slices.Collect(strings.Lines(udiff.Unified(name+" (described)", name+" (adopted)", before, after)))
	p.Diff += visible(strings.Join(plan.MaskTexts(p.tx, p.Host.ID, lines...), ""))
}

// visible spells out the characters with which a machine could hide or reorder text in a review.
func visible(text string) string {
	var b strings.Builder
	for i, r := range text {
		if unicode.IsGraphic(r) || r == '\t' || r == '\n' || strings.HasPrefix(text[i:], "\r\n") {
			b.WriteRune(r)
		} else {
			fmt.Fprintf(&b, "<%U>", r)
		}
	}

	return b.String()
}

// Apply writes the proposal, and queues the changes that follow from it. Error: Conflict (something is locked, or the
// result is invalid).
func (p *Proposal) Apply() error {
	if err := agents.RecordAnswer(p.tx, p.Drift, model.AnswerAdopt); err != nil {
		return err
	}

	if drift, ok := state.Edit[model.ComplianceRow](p.tx, p.Drift.Key()); ok {
		drift.Adopted = true
		if err := state.Put(p.tx, drift); err != nil {
			return err
		}
	}

	err := p.write()
	if model.CodeOf(err) == model.Invalid {
		return p.refusal(fmt.Errorf("the description would be invalid: %w", err))
	}

	return err
}

func (p *Proposal) write() error {
	// With an edit of the application, only that is sent: the host must not get the state in between.
	if len(p.settings) > 0 {
		if err := orchestrate.BulkSettings(p.tx, lookup.OwnerOf(p.ctx), p.settings, true,
			orchestrate.Trigger{Handlers: !p.editsApp}); err != nil {
			return err
		}
	}

	switch {
	case p.service != "":
		_, err := orchestrate.RunServiceAction(p.tx, p.app.OrgID, p.Host.ID, p.app.Name, p.Drift.Name, p.service)
		return err
	case !p.editsApp:
		return nil
	case p.tree != nil:
		return orchestrate.PutTree(p.tx, p.app.OrgID, p.app.ID, model.DeclaredName(p.Drift.Name), p.tree)
	}

	return orchestrate.ReplaceApplication(p.tx, *p.app)
}
