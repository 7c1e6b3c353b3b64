package plan

import (
	"bytes"
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/internal/textdiff"
)

// machineFile is a file of a platform or distribution, rendered for a new machine.
type machineFile struct {
	of      model.TemplatedRow
	owner   model.Owner
	file    *model.File
	content []byte
	failure error // error from resolving the settings
	err     error // of the template
}

// machineFiles renders the files of a host's platform and distribution as they would be for a new machine, with
// placeholders for the addresses and the machine's ID. Values that the permission check see hides are masked. Errors
// are stored with each file.
func machineFiles(r state.Reader, h *model.HostRow, see resolve.See) (out []machineFile) {
	// These placeholders stand for values that are known only when the machine is created.
	boot := Boot{Node: "http://NODE", Bus: []string{"amqps://BUS"}, machineID: "00000000-0000-0000-0000-000000000000"}
	add := func(k model.TemplatedRow, owner model.Owner) {
		re, failure := rendererFor(r, h, owner, see, boot)
		for i := range *k.FileList() {
			f := machineFile{of: k, owner: owner, file: &(*k.FileList())[i], failure: failure}
			if failure == nil {
				f.content, _, f.err = re.file(k, f.file)
			}

			out = append(out, f)
		}
	}

	if installation, p, err := lookup.PlatformOf(r, h.OrgID, h.ID); err == nil {
		add(p, lookup.OwnerOf(installation))
	}

	if installation, d, err := lookup.DistributionOf(r, h.OrgID, h.ID); err == nil {
		add(d, lookup.OwnerOf(installation))
	}

	return out
}

// MachineFileDigests returns the name and digest of each file for a new machine, alternating, as rendered with masked
// secrets. For a file that may contain the current time, it uses the digest of the template.
func MachineFileDigests(r state.Reader, h *model.HostRow) (out []string) {
	for _, f := range machineFiles(r, h, func(_ model.Owner, secret bool) bool { return !secret }) {
		if p := parsedFile(r, f.of, f.file); p.timed {
			f.content = p.content
		}

		out = append(out, f.file.Name, state.Digest(f.content))
	}

	return out
}

// Machine returns a dry-run task for each file of the host's platform and distribution that would be rendered to create
// its machine. Each task has the file's content as a diff, with secrets masked, or the rendering error.
func (o *HostPlan) Machine() (out []model.PlanTask) {
	for _, file := range machineFiles(o.After, o.Host, o.masked) {
		name := file.file.Name
		task := model.PlanTask{
			OrderNum:    len(out),
			Description: "Render file " + name + " of " + file.of.Table() + " " + file.of.Base().Name,
			Type:        model.TypeFiles,
			Resource:    name,
			Action:      "render",
		}

		switch {
		case file.failure != nil:
			task.Error = file.failure.Error()
		case file.err != nil:
			task.Error = "file " + name + ": " + file.err.Error()
			task.Note = o.unknownProperties()
		default:
			task.Diff, task.Note = o.unifiedDiff(name, nil, file.content, false, true)
			task.Note = cmp.Or(task.Note, o.replacedType(file.owner, file.content))
		}

		out = append(out, task)
	}

	return out
}

// replacedType returns a note if a rendered file is domain XML whose type the driver will replace, or "".
func (o *HostPlan) replacedType(owner model.Owner, content []byte) string {
	written := regexp.MustCompile(`<domain\s[^>]*?\btype=['"](\w+)`).FindSubmatch(content)
	if written == nil {
		return ""
	}

	_, settings := resolveVariables(o.After, owner, o.masked)
	if kind := domainType(settings); kind != "" && kind != string(written[1]) {
		return "the driver replaces the domain's type by " + kind
	}

	return ""
}

// unknownProperties returns a note if a file may fail because the properties of its machine are unknown, or "".
func (o *HostPlan) unknownProperties() string {
	if !state.Any[model.SettingRow](o.After, model.PropertiesOf(o.Host.OrgID)) {
		return ""
	}

	return "the properties of the machine are not known yet, so settings that take their value from them are empty"
}

// maxFileDiff is the maximum size of a diff in bytes.
const maxFileDiff = 64 << 10

// MaxDryRunDiffs is the total size of a dry run's diffs in bytes. Each compared line counts as one more byte, because a
// diff takes time even if it turns out to be short, or too long to show.
const MaxDryRunDiffs = 4 << 20

// HostPlan describes the changes of one host for a dry run.
type HostPlan struct {
	Before     revision.View // the view before the write
	Baseline   Target        // what the host had been sent before the write
	After      revision.View // the view after the write
	Host       *model.HostRow
	See        resolve.See // what the caller may see; files never show secrets
	Budget     *int        // remaining bytes for diffs
	NewMachine bool        // the machine does not exist yet

	// UnknownKeys returns the variables whose values may change when the new machine enrolls.
	UnknownKeys func() []string

	applied map[resourceKey]*model.Task // read on first use
	sides   map[string][2]*side         // results of sidesOf
}

// masked is the See for rendering files in a dry run. It hides all secrets, and the settings that the caller may not
// see.
func (o *HostPlan) masked(of model.Owner, secret bool) bool { return !secret && o.See(of, false) }

// Change converts a planned change to its dry-run document, with a diff for each file.
func (o *HostPlan) Change(c *model.Change) model.PlanChange {
	out := model.PlanChange{
		OrderNum:    c.OrderNum,
		Description: c.Description,
		Tasks:       []model.PlanTask{},
		Warnings:    slices.Concat(c.Warnings, tagWarnings(c.Tasks), o.volumeWarnings(c.Tasks), o.rebootWarnings(c.Tasks)),
		Conflict:    c.Conflict,
		Risk:        describeRisk(c.Tasks),
	}

	if !o.NewMachine {
		out.Planned = c.Tasks
	}

	for i := range c.Tasks {
		task := o.describeTask(c, &c.Tasks[i])
		if task.Type == resourcetype.Playbooks {
			o.describePlaybook(&c.Tasks[i], &task)
		}

		out.Tasks = append(out.Tasks, task)
	}

	return out
}

// describeTask converts a task of a change to its dry-run document, with a diff of what it would change and any drift
// (a modification made on the machine) that it would overwrite.
func (o *HostPlan) describeTask(change *model.Change, task *model.Task) model.PlanTask {
	doc := model.PlanTask{
		OrderNum:    task.OrderNum,
		Description: task.Description,
		Application: task.Origin.Application,
		Type:        task.Type,
		Resource:    task.Resource,
		Action:      cmp.Or(task.Action, task.Verb),
	}

	// A rendering error may depend on the value of a secret. A caller who may not see it gets the result of rendering with
	// masks instead.
	doc.HidesSecret = task.Secret && !o.See.Secrets(change.Secrets)
	if !doc.HidesSecret {
		doc.Error = task.Fail
	}

	if task.Type == model.TypeFiles && task.Verb == VerbApply && doc.Error == "" {
		doc.Diff, doc.Note = o.diff(task)
		doc.File = task.Origin.Name
		if doc.Diff != "" && o.hasApplied(task) {
			doc.Diff = ""
			doc.Note = "the host has already applied this content"
		}

		if bytes.Contains(task.Want, []byte(`"keepContent":true`)) {
			doc.Note = cmp.Or(doc.Note, "the content is written only if the file is missing")
		}
	} else if task.Place != "" && doc.Error == "" { // only entries of the "resources" list have a place
		doc.Diff, doc.Note = o.diff(task)
	}

	if patch.IsVerb(task.Verb) {
		doc.Diff = patchDetails(task)
	}

	if row, ok := o.drift(task); ok {
		doc.Drift = strings.Join(Differences(row), ", ")
		doc.ContentDrifted = expects(row, "content")
	}

	if o.NewMachine && strings.Contains(doc.Error, unknownSystem) {
		doc.Error = ""
		doc.Note = "its steps are planned once the machine has reported its operating system"
	} else if o.NewMachine && doc.Error != "" && o.readsUnknownValues(task.AppID) {
		doc.Note = "this may still work, because the application reads facts, properties or host lists that are not known yet"
	}

	return doc
}

// readsUnknownValues reports whether an application may render differently once a new machine has enrolled.
func (o *HostPlan) readsUnknownValues(appID string) bool {
	app, ok := state.Get[model.ApplicationRow](o.After, appID)
	return !ok || readsAny(o.After, app, o.UnknownKeys())
}

// patchDetails returns the lines that a plan shows below a task that patches. The server encoded the task's arguments
// itself, so they are valid.
func patchDetails(task *model.Task) string {
	var details strings.Builder
	switch task.Verb {
	case patch.VerbUpgrade:
		upgrades, _ := patch.ParseUpgrades(task.Args)
		return patch.Format(upgrades)
	case patch.VerbRestart:
		args, _ := patch.ParseRestart(task.Args)
		for _, unit := range args.Known {
			fmt.Fprintln(&details, unit)
		}

		if task.OrderNum > 0 {
			fmt.Fprintln(&details, "any service that these updates make stale")
		}

		if args.Except != "" {
			fmt.Fprintln(&details, "except", args.Except)
		}
	case patch.VerbVerify:
		args, _ := patch.ParseVerify(task.Args)
		for _, update := range args.Open {
			fmt.Fprintln(&details, "not installed:", update)
		}
	}

	return details.String()
}

// hasApplied reports whether a task writes the content that the machine has last applied. The earlier view can differ
// from that, for example if a failure has kept its version from being written. The result is false for a file that
// reads a secret, because it would confirm a guess.
func (o *HostPlan) hasApplied(task *model.Task) bool {
	isSent := func(change *model.Change) bool { return change.Order != "" }
	hasNothing := o.NewMachine || o.Host.Observed
	if hasNothing || slices.ContainsFunc(state.List[model.Change](o.Before, model.OpenChangesOf(o.Host.ID)), isSent) {
		return false
	}

	if o.applied == nil {
		o.applied = appliedTo(o.Before, o.Host.ID)
	}

	last, ok := o.applied[keyOfTask(task)]
	return ok && !last.Secret && !task.Secret && last.Content == task.Content
}

// diff renders a task's file, or the attributes of another kind of resource, in the states before and after the
// request, with secrets masked, and returns a unified diff. If there is no diff to show, note may say why.
func (o *HostPlan) diff(task *model.Task) (diff, note string) {
	state.Admit(o.After, o.Host.OrgID)
	before, after := o.sidesOf(task)
	old, existed, err := o.text(before, task)
	if err != nil {
		return "", "the current file cannot be rendered: " + err.Error()
	}

	cur, exists, err := o.text(after, task)
	if err != nil {
		return "", "not shown: " + err.Error()
	}

	// Only items of the application's "resources" list, such as cron jobs, have a Place.
	name := task.Resource
	if task.Place != "" {
		name = task.Type + "/" + nameDigest.ReplaceAllString(task.Origin.Name, "")
	}

	diff, note = o.unifiedDiff(name, old, cur, existed, exists)
	unchanged := existed && exists && bytes.Equal(old, cur)
	if diff == "" && unchanged && !task.Secret {
		note = "" // no mask can be hiding a difference
	}

	if task.Secret && existed && exists {
		if keys := o.replacedSecrets(task); len(keys) > 0 {
			note = "it gets a new value for the secret " + strings.Join(keys, ", ")
		}
	}

	return diff, note
}

// replacedSecrets returns the keys of the secrets that a task's file reads and that the request rewrites or takes from
// another setting. It compares the settings and not their values, or the result would confirm a guess.
func (o *HostPlan) replacedSecrets(task *model.Task) (keys []string) {
	before, after := o.sidesOf(task)
	file := after.app.Document.File(task.Origin.Name)
	if task.Type != model.TypeFiles || file == nil {
		return nil
	}

	uses := usesOf(o.After, after.app, file)
	marked := resolve.NewMarks(o.After, o.Host.OrgID)
	for _, setting := range after.chain.All(o.After) {
		if !uses.Reads(setting.Key) || marked.Secrecy(after.chain, setting.Key) == nil {
			continue
		}

		earlier, _ := before.chain.Get(o.Before, setting.Key)
		if usageOf(o.Before, before.chain.Application()).uses(setting.Key) && earlier.Version != setting.Version {
			keys = append(keys, setting.Key)
		}
	}

	return keys
}

// nameDigest matches the end of a derived name, which only makes the name unique.
var nameDigest = regexp.MustCompile(`-[0-9a-f]{8}$`)

// unifiedDiff returns the unified diff between two versions of a file, and subtracts its size from o.Budget. existed
// and exists say whether the file exists before and after. If the file is binary or unchanged, or the diff is too long,
// it returns a note instead.
func (o *HostPlan) unifiedDiff(path string, prev, cur []byte, existed, exists bool) (diff, note string) {
	if !IsText(prev) || !IsText(cur) {
		return "", "binary file"
	}

	from := "a/" + strings.TrimPrefix(path, "/")
	to := "b/" + strings.TrimPrefix(path, "/")
	if !existed {
		from = "/dev/null"
	}

	if !exists {
		to = "/dev/null"
	}

	if !bytes.Equal(prev, cur) {
		if *o.Budget <= 0 {
			return "", fmt.Sprintf("not shown: the diffs have reached their limit of %d MiB", MaxDryRunDiffs>>20)
		}

		lines := bytes.Count(prev, []byte("\n")) + bytes.Count(cur, []byte("\n"))
		defer func() { *o.Budget -= lines }() // afterward, so that this diff is still shown
	}

	diff, err := textdiff.Unified(from, to, string(prev), string(cur))
	switch {
	case err != nil:
		return "", "not shown: " + err.Error()
	case diff == "" && existed && exists:
		return "", "its desired state stays the same, except perhaps for masked secrets"
	case len(diff) > maxFileDiff || len(diff) > *o.Budget:
		return "", "the diff is too long"
	}

	*o.Budget -= len(diff)
	return diff, ""
}

// text renders a task's file, or the attributes of an item in the application's "resources" list, with secrets masked.
// The boolean is false if s is nil, does not declare the resource, or declares the file absent.
func (o *HostPlan) text(s *side, task *model.Task) ([]byte, bool, error) {
	if s == nil {
		return nil, false, nil
	}

	if s.renderer == nil {
		s.renderer = newChainRenderer(s.view, o.Host, s.chain, o.masked)
	}

	app := s.app
	renderer := s.renderer

	// Only items of the "resources" list have a Place.
	if task.Place != "" {
		return entryText(renderer, app, task)
	}

	file := app.Document.File(task.Origin.Name)
	if file == nil || file.Path != task.Resource { // it may have another name in this state
		all := app.Document.AllFiles()
		i := slices.IndexFunc(all, func(file *model.File) bool { return file.Path == task.Resource })
		if i < 0 {
			return nil, false, nil
		}

		file = all[i]
	}

	if file.Ensure == model.Absent {
		return nil, false, nil
	}

	content, _, err := renderer.file(app, file)
	return content, true, err
}

// side is an application on the host, either as it was sent or as it is after the write.
type side struct {
	view     revision.View
	chain    resolve.Chain
	app      *model.ApplicationRow // expanded
	renderer *Renderer             // created on first use
}

// sidesOf returns the two sides of a task's application. A side is nil if the host doesn't have the application there.
func (o *HostPlan) sidesOf(task *model.Task) (before, after *side) {
	if known, ok := o.sides[task.AppID]; ok {
		return known[0], known[1]
	}

	if sent, _ := o.Baseline.find(task.AppID); sent.working() != "" && !o.NewMachine {
		rec := loadRecording(o.After, o.Host, task.AppID, sent.working())
		before = &side{view: o.Before, chain: rec.chain(o.Before)}
		before.app, _ = rec.expansion(o.Before) // after an error, it declares nothing
	}

	if installed, ok := state.Find[model.InstallationRow](o.After, model.InstallationOf(o.Host.ID, task.AppID)); ok {
		if app, ok := ApplicationOn(o.After, installed); ok {
			after = &side{view: o.After, chain: resolve.ListedChain(o.After, lookup.OwnerOf(installed)), app: app}
		}
	}

	if o.sides == nil {
		o.sides = map[string][2]*side{}
	}

	o.sides[task.AppID] = [2]*side{before, after}
	return before, after
}
