// Package rollout delivers changes to many hosts in waves.
//
// A rollout tracks one request across its hosts. The request is either an edit of the desired state, whose changes are
// held until their wave, or an action on a selection of hosts, such as a command or a workflow. A host's turn is
// its share of that work. World starts rollouts, Runner advances them on the leader, and Viewer reports their progress.
// See DESIGN.md.
package rollout

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// Limits of actions on selections.
const (
	maxActive      = 200      // active rollouts per organization, beyond which no action starts
	maxActionBytes = 32 << 10 // as JSON
	maxQuery       = 500      // bytes of the selector that are kept
	maxTried       = 100      // hosts on which a dry run tries the action
	maxRefused     = 10       // hosts that refuse an action before the request is refused as invalid
)

// Start stores a rollout that runs an action on hosts, and returns it. The caller must have checked the permissions for
// the hosts. The Runner does the work later. In a dry run, Start runs the action itself on the first hosts, and the
// plan says what happened.
//
// It returns an Invalid error for a bad action, and a Conflict error if the organization has too many open rollouts.
func (w World) Start(
	tx *state.Tx, orgID string, req model.ActionRequest, hosts []*model.HostRow, waves model.Waves,
) (*model.RolloutRow, model.Plan, error) {
	ro := delivery.NewRollout(tx, orgID)
	ro.Subjects = req.Subjects()
	ro.Action = &req.HostAction
	ro.Selector = strings.ToValidUTF8(req.Q[:min(len(req.Q), maxQuery)], "")
	var err error
	if ro.Title, err = describe(ro.Action); err != nil {
		return nil, model.Plan{}, err
	}

	if err := validate(tx, orgID, ro.Action); err != nil {
		return nil, model.Plan{}, err
	}

	if err := storeScript(tx, orgID, ro.Action); err != nil {
		return nil, model.Plan{}, err
	}

	ro.Title = withPath(tx, orgID, ro.Title, req.Resource)
	if editsDesiredState(ro) {
		resolve.WearBlindfold(tx)
	}

	start := w.start
	if w.mustStartAsEdit(tx, ro, hosts) {
		start = w.startAsEdit
	}

	preview, err := start(tx, ro, hosts, waves)
	return ro, preview, err
}

// mustStartAsEdit reports whether an action cannot be written one host at a time, and has few enough hosts for one
// commit. There are two reasons:
//
//   - It changes the same thing as an unreleased revision. One host's turn cannot join another rollout, so a larger
//     action fails on such hosts.
//   - Other hosts link to a setting that it writes. A turn releases what it writes, so neither a failure nor a cancel
//     could keep the value from those hosts.
func (w World) mustStartAsEdit(tx *state.Tx, ro *model.RolloutRow, hosts []*model.HostRow) bool {
	if !actionOf(ro).reversible || len(hosts) > maxTried {
		return false
	}

	if len(revision.ListUnreleased(tx.Before(), ro.OrgID)) == 0 && !delivery.HasLinks(tx.Before(), ro.OrgID) {
		return false
	}

	dryRun := state.DryRun(tx.Before(), tx.Actor())
	if _, err := w.writeAll(dryRun, ro.Action, hosts); err != nil {
		return false
	}

	if delivery.OverlapsUnreleased(dryRun, ro.OrgID) {
		return true
	}

	// An edit that changes no host has no rollout, which the caller of Start expects.
	return delivery.WritesLinkTarget(dryRun, ro.OrgID) && delivery.Deliver(dryRun) == nil &&
		delivery.ChangedHosts(dryRun) > 0
}

// startAsEdit writes the rows of an action for all its hosts now. ro becomes the rollout of an ordinary revision, which
// joins the rollouts that it overlaps.
func (w World) startAsEdit(
	tx *state.Tx, ro *model.RolloutRow, hosts []*model.HostRow, waves model.Waves,
) (model.Plan, error) {
	access.Propose(tx, idsOf(hosts)...)
	preview, err := w.writeAll(tx, ro.Action, hosts)
	if err != nil {
		return preview, err
	}

	preview.Description = ro.Title
	ro.Action = nil
	ro.Subjects = nil
	isStored, err := delivery.BeginRollout(tx, ro, waves)
	if err != nil || isStored {
		return preview, err
	}

	// The edit changes no host for now, but the response to an action always names a rollout.
	return preview, state.Put(tx, ro)
}

// writeAll runs an action that edits the desired state on each host, without delivering the result. The plan lists the
// selected and the skipped hosts.
func (w World) writeAll(tx *state.Tx, action *model.HostAction, hosts []*model.HostRow) (out model.Plan, err error) {
	def := actionsByName()[action.Action]
	for _, host := range hosts {
		name := lookup.EnvironmentName(tx, host.EnvID()) + "/" + host.Name
		out.Selected = append(out.Selected, name)
		t := &target{HostAction: *action, tx: tx, world: w, host: host}
		switch err := t.runIfApplies(def); {
		case errors.As(err, new(needless)):
			out.Skipped = addToGroup(out.Skipped, err.Error(), name)
		case isSkip(err): // the host would be in no rollout, so nothing else would report it
			return out, model.Errorf(model.Conflict, "nothing was done, because %s can't be changed: %s. "+
				"Remove it from the selection", name, err)
		case err != nil:
			return out, err
		default:
			out.Count++
		}
	}

	return out, nil
}

func (t *target) runIfApplies(def Action) error {
	if err := t.checkApplies(def); err != nil {
		return err
	}

	return def.run(t)
}

// TryEdit returns a dry run, based on the state before tx, in which an action has written the rows of the first hosts.
// The dry run is empty unless the action edits the desired state. Hosts on which the action fails are skipped.
func (w World) TryEdit(tx *state.Tx, action model.HostAction, hosts []*model.HostRow) *state.Tx {
	dryRun := state.DryRun(tx.Before(), tx.Actor())
	if !actionsByName()[action.Action].reversible {
		return dryRun
	}

	for _, host := range hosts[:min(len(hosts), maxTried)] {
		// The host's turn reports the error.
		_ = dryRun.Atomic(func() error {
			_, err := w.writeAll(dryRun, &action, []*model.HostRow{host})
			return err
		})
	}

	return dryRun
}

func idsOf(hosts []*model.HostRow) []string {
	ids := make([]string, len(hosts))
	for i, h := range hosts {
		ids[i] = h.ID
	}

	return ids
}

// start completes and stores ro, a new rollout whose action is set, for the specified hosts. It tries the action first,
// so that a mistake fails the request instead of every host, and declares its effects to the environments' gates
// (approvals and maintenance windows). The rows of the hosts are created later, by the Runner. The preview is empty
// unless tx is a dry run.
func (w World) start(
	tx *state.Tx, ro *model.RolloutRow, hosts []*model.HostRow, waves model.Waves,
) (preview model.Plan, err error) {
	if err := checkRoom(tx, ro.OrgID); err != nil {
		return preview, err
	}

	ids := idsOf(hosts)

	// Dry runs work on a copy, because running the action can modify the rollout.
	scratch := *ro
	if err := w.try(tx, &scratch, ids, waves.Canary); err != nil {
		return preview, err
	}

	if err := w.prepareChecks(tx, ro, ids, waves); err != nil {
		return preview, err
	}

	// Waves limit how many hosts change together, so they matter if several do. Through linked settings, an action on
	// one host can change others too.
	action := actionOf(ro)
	several := len(hosts) > 1
	if len(hosts) == 1 {
		dryRun := state.DryRun(tx.Before(), tx.Actor())
		_, err := w.runAction(dryRun, &scratch, ids[0])
		several = err == nil && delivery.ChangedHosts(dryRun) > 1
	}

	// The default waves do not apply to an action that involves neither an agent nor a driver.
	delivery.SetWaves(tx.Untracked(), ro, waves, several && (!action.noAgent || action.driver))

	// Each host's turn requires the permissions that the author has then.
	ro.Author = waves.Author

	// The action writes each host's rows in its turn, all under one revision.
	if action.reversible || ro.Reverts {
		row := revision.New(tx, ro.OrgID)
		row.Title = ro.Title
		row.Rollout = ro.ID
		ro.Revisions = []string{row.ID}
		if err := revision.Record(tx, row, revision.Diff{}); err != nil {
			return preview, err
		}
	}

	// The Runner creates a row for each id in Selected, and counts Unlisted down as it does.
	ro.Active = true
	ro.Unlisted = len(ids)
	if ro.Selected, err = state.PutContent(tx, ro.OrgID, model.ToJSON(ids)); err != nil {
		return preview, err
	}

	if tx.IsDryRun() {
		preview = w.preview(tx, ro, hosts)
	}

	return preview, state.Put(tx, ro)
}

// checkRoom returns a Conflict error if an organization has too many open rollouts to start an action.
func checkRoom(tx *state.Tx, orgID string) error {
	if n := len(state.Keys[model.RolloutRow](tx.Before(), model.ActiveRolloutsOf(orgID))); n >= maxActive {
		return model.Errorf(model.Conflict, "the organization has %d open rollouts: wait for some, or cancel them", n)
	}

	return nil
}

// try runs a rollout's action in a dry run, so that a mistake in the request is reported once rather than as a failure
// on every host. If there is a canary (a host that goes first, on its own), the action must work on that host.
// Otherwise try stops at the first host that neither skips the action nor rejects it as invalid or not found. If it
// finds no such host within maxRefused rejections, it returns the first rejection as an Invalid error.
func (w World) try(tx *state.Tx, ro *model.RolloutRow, ids []string, canary string) error {
	dryRun := state.DryRun(tx.Before(), tx.Actor())
	if canary != "" {
		if !slices.Contains(ids, canary) {
			return model.Errorf(model.Invalid, "canary: that host is not selected: name one that is")
		}

		_, err := w.runAction(dryRun, ro, canary)
		if isSkip(err) {
			return model.Errorf(model.Invalid, "canary: that host would be skipped, as %s: name another", err)
		}

		return err
	}

	var refused []error
	for _, id := range ids {
		switch _, err := w.runAction(dryRun, ro, id); {
		case isSkip(err):
		case model.CodeOf(err) != model.Invalid && model.CodeOf(err) != model.NotFound:
			// The action works, or fails for a reason that is specific to this host.
			return nil
		default:
			refused = append(refused, err)
		}

		if len(refused) == maxRefused {
			break
		}
	}

	if len(refused) == 0 {
		return nil
	}

	return model.Errorf(model.Invalid, "%s", refused[0])
}

// preview runs a rollout's action in the dry run tx, and returns a plan that lists the selected hosts and groups the
// skipped and refused ones by reason. Rendering is expensive, so only the first maxTried hosts that are not skipped are
// tried, or fewer if their changes are large. The others are counted in LeftOut and assumed to change, unless the
// action doesn't apply to them.
func (w World) preview(tx *state.Tx, ro *model.RolloutRow, hosts []*model.HostRow) model.Plan {
	out := model.Plan{Description: ro.Title}
	budget := delivery.NewTaskBudget(tx)
	tried := 0
	isFull := false
	for _, host := range hosts {
		name := lookup.EnvironmentName(tx, host.EnvID()) + "/" + host.Name
		out.Selected = append(out.Selected, name)
		if isFull && !actionOf(ro).executes() { // a command renders nothing
			if err := w.checkApplies(tx, ro, host); isMiss(err) {
				out.Missed = addToGroup(out.Missed, err.Error(), name)
			} else {
				out.LeftOut++
			}

			continue
		}

		_, err := w.runAction(tx, ro, host.ID)
		if isMiss(err) {
			out.Missed = addToGroup(out.Missed, err.Error(), name)
			continue
		}

		if isSkip(err) {
			out.Skipped = addToGroup(out.Skipped, err.Error(), name)
			continue
		}

		tried++
		isFull = isFull || tried >= maxTried || budget.IsExhausted()
		if err != nil {
			out.Refused = addToGroup(out.Refused, err.Error(), name)
		} else {
			out.Count++
		}
	}

	out.Count += out.LeftOut
	return out
}

// checkApplies returns a skip if a rollout's action doesn't apply to a host. It renders nothing.
func (w World) checkApplies(tx *state.Tx, ro *model.RolloutRow, host *model.HostRow) error {
	if ro.Workflow != nil {
		_, err := enrolledHost(tx, ro.OrgID, host.ID)
		return err
	}

	if ro.Action.Action == actionRevert { // each host has its own action
		return nil
	}

	t := &target{HostAction: *ro.Action, tx: tx, world: w, host: host, planned: ro.Created}
	return t.checkApplies(actionOf(ro))
}

func addToGroup(groups []model.PlanGroup, reason, host string) []model.PlanGroup {
	i := slices.IndexFunc(groups, func(g model.PlanGroup) bool { return g.Reason == reason })
	if i < 0 {
		return append(groups, model.PlanGroup{Reason: reason, Hosts: []string{host}})
	}

	groups[i].Hosts = append(groups[i].Hosts, host)
	return groups
}

// checkNames returns Invalid if the action would ignore an argument.
func (a Action) checkNames(arguments map[string]json.RawMessage) error {
	names := slicesx.Map(a.Arguments, func(arg model.ActionArgument) string { return arg.Name })

	for _, name := range slices.Sorted(maps.Keys(arguments)) {
		if !slices.Contains(names, name) {
			return model.Errorf(model.Invalid, "the action %s has no argument %.40q: it takes %s",
				a.Name, name, cmp.Or(strings.Join(names, ", "), "none"))
		}
	}

	return nil
}

// describe validates the arguments of an action against its definition, and returns the title for its rollout. The
// title never contains the value of a setting, which may be secret. It returns an Invalid error for an unknown action,
// and for an argument that is unknown, missing, or not one of the allowed values.
func describe(action *model.HostAction) (string, error) {
	def, err := ActionNamed(action.Action)
	if err != nil {
		return "", err
	}

	// Encoding omits empty fields, so the keys are the arguments that the request specified.
	var specified map[string]json.RawMessage
	if err := json.Unmarshal(model.ToJSON(action), &specified); err != nil {
		return "", fmt.Errorf("read the arguments of action %s: %w", action.Action, err)
	}

	delete(specified, "action")
	if err := def.checkNames(specified); err != nil {
		return "", err
	}

	// def.title has placeholders such as {application}.
	replacements := []string{"{labels}", describeLabels(action.Labels), "{program}", action.Program()}
	for _, arg := range def.Arguments {
		var value string
		_ = json.Unmarshal(specified[arg.Name], &value) // only string arguments appear in titles, so others stay empty
		switch {
		case arg.Values != nil && (arg.Required || specified[arg.Name] != nil) && !slices.Contains(arg.Values, value):
			return "", model.Errorf(model.Invalid, "%s is %.40q: specify one of %s",
				arg.Name, value, strings.Join(arg.Values, ", "))
		case arg.Required && specified[arg.Name] == nil:
			return "", model.Errorf(model.Invalid, "%s is missing: the action %s needs it", arg.Name, action.Action)
		}

		replacements = append(replacements, "{"+arg.Name+"}", value)
	}

	title := strings.NewReplacer(replacements...).Replace(def.title)
	if action.Action == "patch" {
		title = patchTitle(action)
	}

	if action.Action == ActionRetire {
		title = retireTitle(action)
	}

	if action.Resource != "" {
		title += ": " + action.Resource
	}

	return model.PlainText(title), nil
}

// withPath replaces the id of a file at the end of a title by its path.
func withPath(r state.Reader, orgID, title, resource string) string {
	origin, _ := orchestrate.ParseResource(resource) // after an error, the origin matches no file
	app, err := lookup.ByName[model.ApplicationRow](r, orgID, origin.Application)
	if err != nil || origin.Type != model.TypeFiles || app.Document.File(origin.Name) == nil {
		return title
	}

	return strings.TrimSuffix(title, resource) + model.PlainText(app.Document.File(origin.Name).Path)
}

func describeLabels(labels map[string]*string) string {
	var changes []string
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		if value := labels[key]; value != nil {
			changes = append(changes, key+"="+*value)
		} else {
			changes = append(changes, key+"-")
		}
	}

	return strings.Join(changes, ",")
}

// validate checks the parts of an action that do not depend on a host: its size, its settings, its command and reboot
// arguments, and that the application and resource it names exist. It returns an Invalid error.
func validate(r state.Reader, orgID string, action *model.HostAction) error {
	if action.Action == ActionCommand {
		if err := action.HostCommand.Validate(); err != nil {
			return err
		}
	}

	// The action is stored in the rollout's row, except for its script.
	inRow := *action
	inRow.Script = ""
	switch {
	case len(model.ToJSON(inRow)) > maxActionBytes && action.Action == ActionCommand:
		return model.Errorf(model.Invalid, "the arguments are larger than %d bytes: send a script", maxActionBytes)
	case len(model.ToJSON(inRow)) > maxActionBytes:
		return model.Errorf(model.Invalid,
			"the action is larger than %d bytes: set large values on the environment or a host group", maxActionBytes)
	case slices.ContainsFunc(action.Settings, func(s model.Setting) bool { return s.Hosts != "" || s.Sealed != "" }):
		return model.Errorf(model.Invalid,
			"settings: an action takes no list of hosts and no sealed value: set it at a role or an environment")
	case slices.ContainsFunc(action.Settings, func(s model.Setting) bool { return s.Link != "" }):
		return model.Errorf(model.Invalid,
			"settings: links cannot be set on a selection: set them on the environment or a host group")
	}

	if _, err := rebootArguments(action); err != nil {
		return err
	}

	if err := checkCVE(r, orgID, action); err != nil {
		return err
	}

	origin := model.Origin{Application: action.Application}
	if action.Resource != "" {
		var err error
		if origin, err = orchestrate.ParseResource(action.Resource); err != nil {
			return err
		}
	}

	if origin.Application == "" {
		return nil
	}

	app, err := lookup.ByName[model.ApplicationRow](r, orgID, origin.Application)
	if err != nil {
		return model.Errorf(model.Invalid, "application %.80q does not exist: see muster app list",
			origin.Application)
	}

	// If the application's fields are templates, its resources depend on the host and cannot be checked here.
	if action.Resource != "" && !app.Document.IsTemplate() && app.Document.Resource(origin.Type, origin.Name) == nil {
		return model.Errorf(model.Invalid, "application %q has no resource %.200q", app.Name, origin.Type+"/"+origin.Name)
	}

	return nil
}
