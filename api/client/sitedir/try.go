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

// Try does a dry run of each write of Apply, and returns the first refusal that Apply would get, too. The server tries
// each write on its current state, so a refusal does not count if an earlier step may remove its cause. report, unless
// nil, is called for each write with its plan, or with nil if it could not be tried.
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
		err := d.validate(prune)
		t.started = false
		if err == nil && !t.hasNewOwner(d) {
			err = (&applier{c: c.Trying(), org: org, how: ApplyOptions{Prune: prune}, d: d, trial: t}).apply(ctx)
		}

		if err != nil {
			return fmt.Errorf("%s: %w", d.Title(), err)
		}

		t.record(d)
	}

	return nil
}

// trial is what the earlier steps of Try would have done.
type trial struct {
	report  func(d *Difference, p *client.PlanError)
	names   map[string]bool        // of objects and keys that later steps may need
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

func (t *trial) record(d *Difference) {
	t.changed[d.Path] = d
	if d.local != nil &&
		(d.Action == Create || !slices.Contains([]string{"organization", "environment", "host"}, d.local.Type.Name)) {
		t.names[d.local.name] = true
	}

	for _, o := range []*Object{d.local, d.server} {
		if o == nil {
			continue
		}

		for _, list := range []string{"parameters", "settings"} {
			for name, item := range items(o.Doc, list) {
				written := d.Action != Update || slices.ContainsFunc(d.Fields, func(f Field) bool {
					return f.list == list && f.item == name
				})
				if key, ok := item.Get("key").(string); ok && written && (item.Get("schema") != nil || item.Get("link") != nil) {
					t.names[key] = true // it may restrict other settings of this key
				}
			}
		}
	}
}

// judge returns the error of a dry run if the real write would get it, too.
func (t *trial) judge(d *Difference, err error) error {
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

// dependsOnEarlier reports whether an earlier step may decide if a write is accepted. Objects refer to one another only
// by name.
func (t *trial) dependsOnEarlier(d *Difference) bool {
	if d.Action == Delete {
		return t.releases(d)
	}

	if t.started && d.local.Type.Files { // its parts refer to one another
		return true
	}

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

// releases reports whether an object is in use, and earlier steps end all its uses.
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

// uses reports whether an object keeps another one from being deleted.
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
	for _, v := range values(doc) {
		if text, ok := v.(string); ok && word.MatchString(text) {
			return true
		}
	}

	return false
}

// validate checks an application as it is after all its writes, which no dry run of one of them can.
func (d *Difference) validate(prune bool) error {
	if d.local == nil || d.local.Type.Name != "application" {
		return nil
	}

	doc := d.local.Doc
	if d.server != nil {
		doc = overlay(d.server.Doc, doc)
		for _, list := range []string{"files", "parameters"} {
			old := items(d.server.Doc, list)
			is := items(d.local.Doc, list)
			all := []any{}
			for _, name := range order(d.local.Doc, list) {
				all = append(all, overlay(old[name], is[name]))
			}

			for _, name := range order(d.server.Doc, list) {
				if is[name] == nil && (!prune || d.local.Doc.Get(list) == nil) {
					all = append(all, old[name])
				}
			}

			doc.SetValueForKey(list, all)
		}
	}

	if slices.ContainsFunc(archive.MaskedFields("", doc), func(at string) bool {
		return !strings.HasPrefix(at, "parameters/")
	}) {
		return nil // a mask may not be a valid value
	}

	app, err := model.Decode[model.Application](model.ToJSON(doc))
	if err != nil {
		return err
	}

	return app.Validate()
}

// overlay returns the fields of base, which may be nil, replaced by those of top.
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
