package check

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/freemarker"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/slicesx"
	"github.com/muster-hq/muster/internal/systems"
)

// installation is an application on a sample host with one operating system.
type installation struct {
	*checker
	sample *sample
	app    *application
	system systems.System
	row    *model.InstallationRow
	// isRealSystem is false if the application or its role is for none of the supported systems, so that the facts about
	// the system are only stand-ins.
	isRealSystem bool

	doubts  map[string]doubt
	active  map[string]*setting // the site's settings that are in effect
	lacking []string            // keys that the application declares or reads, and that have no value

	expanded *model.Application
	problems []problem
}

// problem is something that is wrong with an installation.
type problem struct {
	at        *yamldoc.Node
	message   string
	isWarning bool
	// mayBeUnsupported means that the problem could be the application's way of not supporting a system.
	mayBeUnsupported bool
	kind             freemarker.Kind // of an error in a template
}

// occurrences lists where one problem was found.
type occurrences struct {
	problem
	in []*installation
}

// checkSamples renders all samples, and reports each distinct problem once.
func (c *checker) checkSamples() {
	samples := c.samples()
	digests := map[systems.System]string{}
	for _, system := range systems.Supported() {
		digests[system] = c.rows.AddContent(model.ToJSON(c.sampleFacts(system)))
	}

	byApplication := map[*application][]*installation{}
	for _, s := range samples {
		for _, system := range systems.Supported() {
			if c.ctx.Err() != nil {
				return
			}

			for _, in := range c.render(s, system, digests[system]) {
				byApplication[in.app] = append(byApplication[in.app], in)
			}
		}
	}

	failedLines := c.failedLines()
	for _, app := range c.applications {
		for _, found := range mergeProblems(byApplication[app]) {
			if app.FromLibrary || !failedLines[found.at.At()] {
				c.report(found, byApplication[app])
			}
		}
	}
}

// render installs the applications of a sample that are meant for a system, and finds their problems.
func (c *checker) render(s *sample, system systems.System, factsDigest string) []*installation {
	var all []*installation
	var row *model.HostRow
	for _, app := range s.applications {
		wanted := slices.DeleteFunc(s.systems(), func(other systems.System) bool { return !app.row.Document.Supports(other) })
		isFallback := len(wanted) == 0 && system == systems.Supported()[0]
		if !isFallback && !slices.Contains(wanted, system) {
			continue
		}

		if row == nil {
			row = c.addSampleHost(s, factsDigest)
		}

		in := &installation{checker: c, sample: s, app: app, system: system, isRealSystem: !isFallback}
		in.install(row)
		in.check()
		all = append(all, in)
	}

	for _, in := range all {
		in.checkConflicts(all)
		in.checkTargets()
		if !in.app.FromLibrary {
			in.checkOnMachine()
			in.checkSecretFiles()
			in.checkPackageSources(all)
			in.checkConfiguredPrograms()
			in.checkPodman()
			in.checkOtherBranches(c.addSampleHost(s, factsDigest))
		}
	}

	return all
}

// install adds the application to a host.
func (in *installation) install(to *model.HostRow) {
	in.row = &model.InstallationRow{ID: model.NewID(), OrgID: to.OrgID, HostID: to.ID, AppID: in.app.row.ID}
	in.rows.Add(in.row)
	if in.sample.host != nil {
		in.copySettings(in.sample.host.byApplication[in.app.Name], lookup.OwnerOf(in.row))
	}

	in.doubts = map[string]doubt{}
	in.active = map[string]*setting{}
	in.lacking = nil
	in.problems = nil
	in.resolve()
}

// set adds a made-up setting for this installation alone.
func (in *installation) set(key string, value json.RawMessage, level doubt) {
	row := &model.SettingRow{Owner: lookup.OwnerOf(in.row), Name: key, Value: value}
	if param := in.app.row.Document.Parameter(key); param != nil && param.Generate != 0 {
		row.Schema = model.SecretSchema(nil)
	}

	in.rows.Add(row)
	in.doubts[key] = level
}

func (in *installation) view() revision.View { return revision.ViewOf(in.rows, in.row.HostID) }

// check renders the application, and records its problems. A template stops at a key without a value, so check makes up
// that value and tries again, in order to reach the rest.
func (in *installation) check() {
	for {
		result := plan.Inspect(in.view(), in.row)
		failures := in.failuresOf(result)
		if slices.ContainsFunc(failures, in.fillLacking) {
			continue
		}

		in.expanded = &result.Application.Document
		for _, f := range failures {
			in.judge(f)
		}

		return
	}
}

// checkOtherBranches renders the application again with all its options switched on. Options may depend on other
// settings, so only type errors count.
func (in *installation) checkOtherBranches(to *model.HostRow) {
	isOff := func(p model.Parameter) bool { return string(p.Value) == "false" && in.active[p.Key] == nil }
	if !slices.ContainsFunc(in.app.row.Document.Parameters, isOff) {
		return
	}

	other := *in
	other.install(to)
	for _, param := range in.app.row.Document.Parameters {
		if isOff(param) {
			other.set(param.Key, []byte("true"), certain)
		}
	}

	other.check()
	for _, p := range other.problems {
		if p.kind == freemarker.Type && !slices.ContainsFunc(in.problems, p.isSame) {
			p.message += " (once an option is switched on)"
			p.isWarning = true
			in.problems = append(in.problems, p)
		}
	}
}

func (p problem) isSame(other problem) bool {
	return p.at.At() == other.at.At() && p.message == other.message
}

// failure is an error of the server, with the part of the YAML that it is about.
type failure struct {
	err       error
	label     string // such as "file motd"; "" if the error is not about one part
	key       string // of the parameter that it is about, or ""
	at        *yamldoc.Node
	templates []*template // that may have caused it
}

// failuresOf locates the errors of an inspection.
func (in *installation) failuresOf(result plan.Inspection) []failure {
	app := in.app
	var all []failure
	for _, e := range result.Unexpanded {
		switch {
		case e.Parameter != "":
			f := app.failureIn(app.parameterNode(e.Parameter), failedField(e), e.Part, e.Err)
			f.key = e.Parameter
			all = append(all, f)
		case e.Place != "":
			all = append(all, app.failureIn(app.Node.Follow(e.Place), failedField(e), e.Part, e.Err))
		default:
			all = append(all, failure{err: e, at: app.Node.Follow(e.Path), templates: app.templates})
		}
	}

	for _, e := range result.Unrendered {
		f := app.failureIn(app.nodeOf(e.Resource), resourcetype.AttributeAtFault(e.Err), e.Resource.Ref().Label(), e.Err)
		if file, ok := e.Resource.(*model.File); ok {
			f.templates = slices.DeleteFunc(slices.Clone(app.templates), func(t *template) bool {
				return t.file != model.InstanceOf(file.Name)
			})
		}

		all = append(all, f)
	}

	return all
}

// failedField returns the name of the field or attribute that could not be expanded, or "".
func failedField(e *model.ExpansionError) string {
	_, field, _ := strings.Cut(e.Path, ".")
	return cmp.Or(field, resourcetype.AttributeAtFault(e.Err))
}

// failureIn returns the failure for an error in an item of one of the application's lists. name is the field or
// attribute at fault, or "" if that is unknown.
func (app *application) failureIn(item *yamldoc.Node, name, label string, err error) failure {
	field := cmp.Or(item.Get("attributes").Get(name), item.Get(name))
	if field != nil {
		return failure{err: err, label: label, at: field, templates: app.templatesOf(item, name)}
	}

	// Validation names one field, but the templates in the others may have contributed.
	at := item.Follow(model.FieldAtFault(err))
	templates := slices.DeleteFunc(app.templatesOf(item, ""), func(t *template) bool { return t.file != "" })
	return failure{err: err, label: label, at: at, templates: templates}
}

// templatesOf returns the templates in a field of an item, or in all of its fields if field is "".
func (app *application) templatesOf(item *yamldoc.Node, field string) []*template {
	return slicesx.Filter(app.templates, func(t *template) bool {
		return t.Item == item && (field == "" || t.Field == field)
	})
}

func (app *application) parameterNode(key string) *yamldoc.Node {
	return app.Node.List("parameters")[slices.Index(app.keys, key)]
}

// nodeOf returns the YAML that declares an expanded resource. If the resource's name is a template, that is a guess.
func (app *application) nodeOf(res model.Resource) *yamldoc.Node {
	ref := res.Ref()
	list := cmp.Or(model.ListOf(ref.Type), "resources")
	name := model.InstanceOf(ref.Name)
	if tree, inTree := model.TreeOf(name); list != "resources" && inTree {
		list = "trees"
		name = tree
	}

	guess := app.Node
	for _, item := range slices.Backward(app.Node.List(list)) {
		if item.Get("name").Text() == name && cmp.Or(item.Get("collection").Text(), ref.Type) == ref.Type {
			return item
		}

		if len(app.templatesOf(item, "name")) > 0 {
			guess = item
		}
	}

	return guess
}

// position returns the line of the YAML, or of a file with a template, that the failure is about.
func (f failure) position() *yamldoc.Node {
	inner, ok := errors.AsType[*freemarker.Error](f.err)
	if !ok || len(f.templates) == 0 || f.label == "" {
		return f.at
	}

	i := slices.IndexFunc(f.templates, func(t *template) bool { return strings.Contains(t.source(), inner.Variable) })
	return f.templates[max(i, 0)].AtLine(inner.Line)
}

// fillLacking reports whether a failure is due to a key without a value. If so, it makes up a value.
func (in *installation) fillLacking(f failure) bool {
	inner, ok := errors.AsType[*freemarker.Error](f.err)
	if !ok {
		return false
	}

	// A macro's argument fails where the macro is defined, and the error doesn't name the variable.
	key := inner.Variable
	if errors.Is(inner, freemarker.ErrMissingArgument) {
		key = in.firstLacking(f.templates)
	}

	if !slices.Contains(in.lacking, key) {
		return false
	}

	in.lacking = slices.DeleteFunc(in.lacking, func(other string) bool { return other == key })
	in.set(key, in.app.standIn(key), unknownType)
	if in.sample.title != "" && in.isKey(in.app, key) && !in.mayBeSetElsewhere(key) {
		in.warnAt(f.position(), "the setting %s has no value: set it, unless each host gets it outside the site", key)
	}

	return true
}

// firstLacking returns the first key without a value that one of the templates requires, or "".
func (in *installation) firstLacking(templates []*template) string {
	for _, t := range templates {
		for _, ref := range t.references {
			if !ref.IsOptional && slices.Contains(in.lacking, ref.Name) {
				return ref.Name
			}
		}
	}

	return ""
}

// standIn returns a value for a key, with the type of its parameter if it has one.
func (app *application) standIn(key string) json.RawMessage {
	var schema model.Schema
	if param := app.row.Document.Parameter(key); param != nil {
		schema, _ = model.ParseSchema(param.Schema) // without a type, any value will do
	}

	values := map[string]string{"integer": "1", "number": "1", "boolean": "true", "array": "[]", "object": "{}"}
	return []byte(cmp.Or(values[schema.Type], `"`+sampleName+`"`))
}

func (in *installation) warnAt(at *yamldoc.Node, format string, args ...any) {
	in.problems = append(in.problems, problem{at: at, message: fmt.Sprintf(format, args...), isWarning: true})
}

// judge records a failure as a problem, unless a stand-in may have caused it.
func (in *installation) judge(f failure) {
	p := problem{at: f.position(), message: f.err.Error()}
	level := in.doubtOfAll(f.templates, 0)
	inner, inTemplate := errors.AsType[*freemarker.Error](f.err)
	switch {
	case inTemplate && inner.Phase == freemarker.ParsePhase:
		return // checkTexts or checkAsServer has reported it
	case inTemplate:
		p.message = inner.Message
		p.kind = inner.Kind
		p.mayBeUnsupported = inner.Kind == freemarker.Missing || inner.Kind == freemarker.Stop
		level = in.doubtOfFailure(inner, f.templates)
	case in.app.IsInvalid && len(f.templates) == 0, in.app.IsInvalid && f.label == "":
		return // ReadSite has reported it
	case f.key != "":
		level = in.doubtOfValue(f, level)
		p.message = f.label + ": " + p.message
		if s := in.settingAtFault(f.key, f.err); s != nil {
			p.at = s.node
		}
	case errors.Is(f.err, resourcetype.ErrReadsSecret):
		level = certain // the server sees only a mask here, too
	case errors.Is(f.err, model.ErrNotBoolean) && level < unknownType:
		level = certain
	}

	if level > blank || (level == blank && in.sample.title == "") {
		return
	}

	// A library application has no lines of its own in the site, so name the resource.
	if in.app.FromLibrary && f.key == "" && f.label != "" {
		p.message = f.label + ": " + p.message
	}

	p.isWarning = level == blank
	in.problems = append(in.problems, p)
}

// checkConflicts records the resources that another application of the same host declares differently. The server only
// warns about them, but the host could never be in sync.
func (in *installation) checkConflicts(all []*installation) {
	if len(all) < 2 || in.app.IsInvalid {
		return
	}

	for _, conflict := range plan.Conflicts(in.view(), in.row) {
		// Both applications get the same warning. Report it once, and if possible in the user's own YAML.
		isForOther := func(other *installation) bool {
			isBetter := in.app.FromLibrary && !other.app.FromLibrary
			isEqual := in.app.FromLibrary == other.app.FromLibrary
			return other.app.Name == conflict.Other && (isBetter || (isEqual && other.app.Name > in.app.Name))
		}
		if slices.ContainsFunc(all, isForOther) {
			continue
		}

		at := in.app.Node
		for _, res := range in.expanded.Resources() {
			if file, _, _ := strings.Cut(res.Ref().Key, "#"); slices.Contains(conflict.Subjects, file) {
				at = in.app.nodeOf(res)
			}
		}

		in.problems = append(in.problems, problem{at: at, message: conflict.Warning})
	}
}

// mergeProblems groups the equal problems of an application's installations.
func mergeProblems(all []*installation) []*occurrences {
	var merged []*occurrences
	for _, in := range all {
		for _, p := range in.problems {
			i := slices.IndexFunc(merged, func(found *occurrences) bool { return found.isSame(p) })
			if i < 0 {
				i = len(merged)
				merged = append(merged, &occurrences{problem: p})
			}

			merged[i].in = append(merged[i].in, in)
			merged[i].isWarning = merged[i].isWarning && p.isWarning
		}
	}

	return merged
}

// report adds a problem to the findings. It names the samples and systems that have the problem, unless all do.
func (c *checker) report(found *occurrences, all []*installation) {
	app := all[0].app
	message := app.Title() + ": " + found.message

	title := func(in *installation) string {
		return cmp.Or(in.sample.title, "environment "+in.sample.environment.Name)
	}
	titles := distinct(found.in, title)
	if len(titles) < len(distinct(all, title)) {
		const maxNamed = 3
		message += " (for " + model.FirstNames(titles, maxNamed) + ")"
	}

	affected := slices.DeleteFunc(slices.Clone(all), func(in *installation) bool {
		return !slices.Contains(titles, title(in))
	})
	systemName := func(in *installation) string { return in.system.Name }
	if names := distinct(found.in, systemName); len(names) < len(distinct(affected, systemName)) {
		message += " (on " + strings.Join(names, ", ") + ")"
		if found.mayBeUnsupported && len(app.row.Document.Compatibility) == 0 {
			found.isWarning = true
			message += "; if the application is not meant for that, list its systems under compatibility"
		}
	}

	if found.isWarning {
		c.warn(found.at, "%s", message)
	} else {
		c.fail(found.at, "%s", message)
	}
}

// distinct returns the different names of installations, in their order.
func distinct(all []*installation, nameOf func(*installation) string) []string {
	var names []string
	for _, in := range all {
		if name := nameOf(in); !slices.Contains(names, name) {
			names = append(names, name)
		}
	}

	return names
}
