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

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/redact"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// AdoptRequest describes the drift to adopt.
type AdoptRequest struct {
	Host  *model.HostRow
	Drift *model.DriftRow
	// Content is the file as it is on the machine. It is required if NeedsContent reports true.
	Content []byte
	// See reports which settings the caller may read.
	See resolve.See
}

// Proposal is an edit that would make the desired state match a drifted resource. Nothing changes until Apply is
// called. A Proposal is valid only within the transaction that was passed to Propose.
type Proposal struct {
	model.Adoption
	AdoptRequest

	tx           *state.Tx
	installation *model.InstallationRow
	app          *model.ApplicationRow // a copy, with the edits
	observed     map[string]json.RawMessage

	editsApp bool
	tree     *filetree.Tree // the edited tree, if the resource is in one
	settings []model.Setting
	service  string // enable or disable, on the host
}

// observedValues returns the attributes that differ, with their values on the machine.
func observedValues(c *model.DriftRow) map[string]json.RawMessage {
	var expected, observed map[string]json.RawMessage
	if json.Unmarshal(c.Expected, &expected) != nil || json.Unmarshal(c.Observed, &observed) != nil {
		return nil
	}

	maps.DeleteFunc(observed, func(name string, _ json.RawMessage) bool { return expected[name] == nil })
	return observed
}

// NeedsContent reports whether adopting a drifted resource requires fetching the file from the machine.
func NeedsContent(c *model.DriftRow) bool {
	return c.Type == model.TypeFiles && observedValues(c)["content"] != nil
}

// Propose computes the edit that makes the desired state of a drifted resource match the machine, without applying it.
// This is called adopting the drift. The edit changes the application, which affects all its hosts, or only the
// settings and services of this host.
//
// It returns a Conflict error if the drift cannot be adopted, and a Forbidden error if the resource's template reads
// settings that the caller may not see.
func Propose(tx *state.Tx, req AdoptRequest) (*Proposal, error) {
	installation, app, err := lookup.InstallationByName(tx, req.Host.OrgID, req.Host.ID,
		lookup.ApplicationName(tx, req.Drift.AppID))
	if err != nil {
		return nil, err
	}

	if err := revision.CheckCurrent(tx, req.Host, state.NameOf(app)); err != nil {
		return nil, err
	}

	p := &Proposal{AdoptRequest: req, tx: tx, installation: installation, observed: observedValues(req.Drift)}

	// Edit returns a copy, which p.edit modifies but does not store. The application was just found, so it exists.
	p.app, _ = state.Edit[model.ApplicationRow](tx, app.ID)
	p.Resource = model.Origin{Application: app.Name, Type: req.Drift.Type, Name: req.Drift.Name}.ID()
	if err := p.edit(); err != nil {
		// A model.Error already has its code. Any other error is a reason why the drift cannot be adopted.
		if errors.As(err, new(*model.Error)) {
			return nil, err
		}

		return nil, p.refusal(err)
	}

	var hosts []string
	p.Scope = "host"
	if p.editsApp {
		p.Scope = "application"
		hosts = state.Keys[model.InstallationRow](tx.Untracked(), model.InstallationsOfApplication(app.ID))
	}

	// The proposal's ID is a digest of everything that a reviewer relies on, so an approved ID no longer matches if any of
	// it changes.
	reviewed := []any{p.Adoption, p.observed, app.Version, installation.ID, installation.Version, hosts}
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

// edit works out how to adopt the drift, which means to make the desired state match the machine. It applies the
// observed values to p's copy of the application, or records them as overrides for the host, and adds descriptions and
// diffs for the reviewer. An error explains why the drift cannot be adopted, which includes the case that nothing would
// change.
func (p *Proposal) edit() error {
	if p.Drift.Type == resourcetype.Playbooks {
		return errors.New("only the playbook changes what its tasks manage: edit the role, reapply or waive")
	}

	res := p.app.Document.Resource(p.Drift.Type, p.Drift.Name)

	// Check this before res == nil, because a template may declare the resource under a computed name.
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

	// Every string of such an application is a template, so a value from the machine must not look like template code.
	if p.app.Document.IsTemplate() && edited != nil && !hasPlainState(edited) {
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

// hasPlainState is like model.IsPlain, but ignores a file's validation, because adopting never changes that.
func hasPlainState(res model.Resource) bool {
	if file, ok := res.(*model.File); ok {
		unvalidated := *file
		unvalidated.Validator = nil
		return model.IsPlain(&unvalidated)
	}

	return model.IsPlain(res)
}

// checkPlain returns an error if the drifted resource cannot be traced to exactly one declaration in the application.
// That can happen if the application is a template, where one declaration may expand to several resources or apply only
// to some hosts. res is the declaration with the resource's name, or nil.
func (p *Proposal) checkPlain(res model.Resource) error {
	if !p.app.Document.IsTemplate() {
		return nil
	}

	// The expansion is the application with its templates evaluated for this host.
	app, err := plan.Expansion(revision.ViewOf(p.tx, p.Host.ID), p.installation)
	if err != nil {
		return errors.New("the application cannot be rendered on this host: correct that first")
	}

	if app.Document.Resource(p.Drift.Type, p.Drift.Name) == nil {
		return errors.New("the application no longer declares it on this host")
	}

	if !hasPlainState(res) {
		return errors.New("its declaration has each or templates, and so stands for other resources too: " +
			"edit the application or its settings, reapply or waive")
	}

	// If the declaration applies only to some hosts, another one with the same or a computed name may be the real source.
	if model.IsConditional(res) && slices.ContainsFunc(p.app.Document.Resources(), func(other model.Resource) bool {
		return other != res && other.Ref().Type == p.Drift.Type &&
			(other.Ref().Name == p.Drift.Name || resourcetype.IsTemplate(other.Ref().Name))
	}) {
		return errors.New(
			"several declarations may specify it, depending on the host: edit the application, reapply or waive")
	}

	return nil
}

// secretPattern matches the mask that replaces secrets in a report, and URLs that contain a password.
var secretPattern = regexp.MustCompile(`\*\*\*|://[^/\s@]*:[^/\s@]*@`)

// checkObserved returns an error unless the values that the agent reported are safe to copy into the desired state.
// They must be current, complete, expressible in an application, and free of secrets. A file's content is checked
// separately, by checkContent.
func (p *Proposal) checkObserved() error {
	switch {
	case isOffline(p.tx.Untracked(), p.Host.ID):
		return errors.New("the agent is offline, so the state of the machine is not known: try again when it is connected")
	case p.observed["error"] != nil || len(p.observed) == 0:
		return errors.New("the agent has not reported its values: see muster drift list")
	// The agent reports only that the resource differs, without the values.
	case p.observed[resourcetype.Differs] != nil, p.observed[resourcetype.Unhealthy] != nil:
		return errors.New(
			"the machine reports no values that a description could state: edit the application, reapply or waive")
	case plan.IneffectiveReason(p.Drift) != "":
		return fmt.Errorf("no description can state this (%s): edit the application, reapply or waive",
			plan.IneffectiveReason(p.Drift))
	case isIncomplete(p.Drift):
		return errors.New(
			"the machine has more than the description can state, and would lose it: edit the application, reapply or waive")
	}

	for _, name := range slices.Sorted(maps.Keys(p.observed)) {
		text := string(p.observed[name])
		switch {
		case name == "content" && p.Drift.Type == model.TypeFiles:
		case redact.HasGap(text):
			return fmt.Errorf("the value of %.40q is too long for a report: edit the application", name)
		case strings.ContainsRune(text, unicode.ReplacementChar) || strings.Contains(text, `\ufffd`):
			return fmt.Errorf("the value of %.40q is not UTF-8 text: reapply or waive", name)
		// Masking changes the text only if it contains one of the host's secrets.
		case secretPattern.MatchString(text) || plan.MaskTexts(p.tx, p.Host.ID, text)[0] != text:
			return fmt.Errorf("the value of %.40q is or contains a secret: set it by hand, or reapply",
				resourcetype.DeclaredAttribute(p.Drift.Type, name))
		}
	}

	return nil
}

// isIncomplete reports whether the machine would still differ from the desired state after adopting the observed
// values.
func isIncomplete(c *model.DriftRow) bool {
	observed, _ := resourcetype.ParseObject(c.Observed) // observedValues has decoded it
	return observed[resourcetype.Incomplete] == true
}

func isOffline(r state.Reader, hostID string) bool {
	presence, ok := lookup.PresenceOf(r, hostID)
	return ok && !presence.Up
}

// describe adds a sentence that explains one edit to the reviewer.
func (p *Proposal) describe(format string, args ...any) {
	p.Edits = append(p.Edits, model.PlainText(escapeInvisible(fmt.Sprintf(format, args...))))
}

// addDiff appends a unified diff between the current and the adopted version of name, with known secrets masked.
func (p *Proposal) addDiff(name, before, after string) {
	lines := slices.Collect(strings.Lines(udiff.Unified(name+" (desired)", name+" (adopted)", before, after)))
	p.Diff += escapeInvisible(strings.Join(plan.MaskTexts(p.tx, p.Host.ID, lines...), ""))
}

// escapeInvisible replaces invisible characters with their code points, such as <U+202E>. A compromised machine could
// use them to hide or reorder text in a review.
func escapeInvisible(text string) string {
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

// Apply writes the proposal, and queues the changes that follow from it. It returns a Conflict error if something is
// locked, or the result is invalid.
func (p *Proposal) Apply() error {
	if err := agents.SupersedeWaiver(p.tx, p.Drift, "adopt"); err != nil {
		return err
	}

	if drift, ok := state.Edit[model.DriftRow](p.tx, p.Drift.Key()); ok {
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

// write stores the proposal's edits through package orchestrate, like any other edit.
func (p *Proposal) write() error {
	if len(p.settings) > 0 {
		if err := orchestrate.BulkSettings(p.tx, lookup.OwnerOf(p.installation), p.settings, true,
			delivery.Trigger{Handlers: true}); err != nil {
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
