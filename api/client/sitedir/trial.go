package sitedir

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// Try does a dry run of each request that Apply would send, and returns the first error that Apply would also get.
//
// The server evaluates each dry run against its current state, so Try ignores a rejection if an earlier step may remove
// its cause. If report is not nil, it is called with the plan of each request, or with a nil plan if the rejection was
// ignored.
func Try(
	ctx context.Context,
	c *client.Client,
	org string,
	all []Difference,
	prune bool,
	report func(d *Difference, p *client.PlanError),
) error {
	t := &trial{report: report, names: map[string]bool{}, changed: map[string]*Difference{}}
	for i := range all {
		d := &all[i]

		// Some mistakes only show in an application as a whole, so check that locally.
		err := d.validate(prune)
		t.started = false

		// The server cannot try a request for an object whose owner does not exist yet.
		if err == nil && !t.hasNewOwner(d) {
			err = (&applier{c: c.DryRun(), org: org, how: ApplyOptions{Prune: prune}, d: d, trial: t}).apply(ctx)
		}

		if err != nil {
			return fmt.Errorf("%s: %w", d.Title(), err)
		}

		t.record(d)
	}

	return nil
}

// trial tracks what the earlier steps of Try would have changed if they had been real.
type trial struct {
	report  func(d *Difference, p *client.PlanError)
	names   map[string]bool        // names of changed objects and keys, which later steps may need
	changed map[string]*Difference // by path
	started bool                   // the current difference has had a write
}

// hasNewOwner reports whether an object belongs to one that does not exist yet.
func (t *trial) hasNewOwner(d *Difference) bool {
	if d.local == nil || d.local.owner == nil {
		return false
	}

	earlier := t.changed[d.local.owner.home]
	return earlier != nil && earlier.Action == Create
}

// record notes that d would have been applied, along with the names that later requests may depend on.
func (t *trial) record(d *Difference) {
	t.changed[d.Path] = d
	if d.local != nil {
		isScope := slices.Contains([]string{"organization", "environment", "host"}, d.local.Type.Name)
		if d.Action == Create || !isScope {
			t.names[d.local.name] = true
		}
	}

	for _, o := range []*Object{d.local, d.server} {
		if o != nil {
			t.recordKeys(d, o.Doc, "parameters")
			t.recordKeys(d, o.Doc, "settings")
		}
	}
}

// recordKeys notes the keys of the items in one list of doc that d changes and that have a schema or a link. Such an
// item may restrict other settings with the same key.
func (t *trial) recordKeys(d *Difference, doc *ordered.Object, list string) {
	for name, item := range items(doc, list) {
		isChanged := d.Action != Update || slices.ContainsFunc(d.Fields, func(f Field) bool {
			return f.list == list && f.item == name
		})
		restrictsOthers := item.Get("schema") != nil || item.Get("link") != nil
		if key, ok := item.Get("key").(string); ok && isChanged && restrictsOthers {
			t.names[key] = true
		}
	}
}

// filterError takes the result of a dry run and returns it only if the real request would fail too. A plan is a
// success, and so is a rejection that an earlier step may resolve. Both are passed to t.report.
func (t *trial) filterError(d *Difference, err error) error {
	var plan *client.PlanError
	refused := slices.Contains([]model.Code{model.Invalid, model.NotFound, model.Conflict}, model.CodeOf(err))
	if err != nil && !errors.As(err, &plan) && !(refused && t.dependsOnEarlier(d)) {
		return err
	}

	t.started = true
	if t.report != nil && err != nil {
		t.report(d, plan)
	}

	return nil
}

// dependsOnEarlier reports whether an earlier step may affect whether the server accepts d. Objects only refer to each
// other by name, so it searches the values that d sends for the names that earlier steps changed. It errs on the side
// of true.
//
// Try calls it when the server rejects a dry run, which does not see the effects of the earlier steps.
func (t *trial) dependsOnEarlier(d *Difference) bool {
	// An object that is in use cannot be deleted, but the earlier steps may remove all of its uses.
	if d.Action == Delete {
		return t.releases(d)
	}

	// An earlier request for the same object may have added a file or parameter that this one refers to.
	if t.started && d.local.Type.Files {
		return true
	}

	// A creation sends the whole document. An update sends only the fields and list items that differ, including the
	// target of a setting that links to another one. An application, platform or distribution on a host also refers to the
	// organization's object with the same name.
	sent := []any{d.local.Doc}
	if d.Action == Update {
		sent = nil
		if d.local.Type.Owner == "host" {
			sent = append(sent, d.local.name)
		}

		for _, f := range d.Fields {
			sent = append(sent, d.local.Doc.Get(f.Name), f.item)
			if setting := items(d.local.Doc, "settings")[f.item]; setting != nil {
				sent = append(sent, setting.Get("link"))
			}
		}
	}

	for name := range t.names {
		if mentions(sent, name) {
			return true
		}
	}

	return false
}

// releases reports whether the object that d deletes is in use, and earlier steps remove all those uses. It returns
// false for a locked object, which cannot be deleted anyway.
func (t *trial) releases(d *Difference) bool {
	used := false
	for _, o := range d.all {
		if !uses(o, d.server) {
			continue
		}

		used = true
		earlier := t.changed[o.home]
		for at := o.owner; at != nil; at = at.owner {
			if above := t.changed[at.home]; above != nil && above.Action == Delete {
				earlier = above
			}
		}

		if earlier == nil || (earlier.local != nil && uses(earlier.local, d.server)) {
			return false
		}
	}

	return used && d.server.Doc.Get("locked") != true
}

// uses reports whether o refers to used in a way that prevents deleting used.
func uses(o, used *Object) bool {
	switch {
	case o.Type.Owner == "host":
		return o.Type.NameField == used.Type.Name && o.name == used.name
	case o.Type.Name == "orchestration" && used.Type.Name == "application":
		steps, _ := o.Doc.Get("applicationsOperations").([]any)
		return slices.ContainsFunc(steps, func(step any) bool { return field(step, "application") == used.name })
	case o.Type.Name == "orchestration" && used.Type.Name == "hostgroup":
		groups, _ := o.plain("orderedHostGroup").([]any)
		return slices.Contains(groups, any(used.name))
	}

	return used.Type.Name == "role" && o.home != used.home && mentions(o.Doc.Get("q"), used.name)
}

// mentions reports whether a string in a value has a name as a word.
func mentions(v any, name string) bool {
	word := regexp.MustCompile(`(^|[^\pL\pN])` + regexp.QuoteMeta(name) + `($|[^\pL\pN])`)
	doc := ordered.New()
	doc.SetValueForKey("", v)
	for _, v := range flatten(doc) {
		if text, ok := v.(string); ok && word.MatchString(text) {
			return true
		}
	}

	return false
}

// validate checks an application as it will be after all of d's requests, which no dry run of a single request can do.
// It returns nil for other types of objects.
func (d *Difference) validate(prune bool) error {
	if d.local == nil || d.local.Type.Name != "application" {
		return nil
	}

	doc := d.local.Doc
	if d.server != nil {
		doc = overlay(d.server.Doc, doc)
		for _, list := range []string{"files", "parameters"} {
			doc.SetValueForKey(list, d.mergedList(list, prune))
		}
	}

	isOutsideParameters := func(at string) bool { return !strings.HasPrefix(at, "parameters/") }
	if slices.ContainsFunc(archive.MaskedFields("", doc), isOutsideParameters) {
		return nil // the mask could fail a check that the real value passes
	}

	app, err := model.Decode[model.Application](model.ToJSON(doc))
	if err != nil {
		return err
	}

	return app.Validate()
}

// mergedList returns the files or parameters that the server will have after the update d.
func (d *Difference) mergedList(list string, prune bool) []any {
	current := items(d.server.Doc, list)
	desired := items(d.local.Doc, list)
	merged := []any{}
	for _, name := range itemNames(d.local.Doc, list) {
		merged = append(merged, overlay(current[name], desired[name]))
	}

	if prune && d.local.Doc.Get(list) != nil {
		return merged
	}

	for _, name := range itemNames(d.server.Doc, list) {
		if desired[name] == nil {
			merged = append(merged, current[name])
		}
	}

	return merged
}

// overlay returns base with top's fields added or replaced. It does not modify base, which may be nil.
func overlay(base, top *ordered.Object) *ordered.Object {
	if base == nil {
		return top
	}

	out := base.Clone()
	for _, key := range top.Keys() {
		out.SetValueForKey(key, top.Get(key))
	}

	return out
}
