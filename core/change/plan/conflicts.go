package plan

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Limits of planner.conflicts.
const (
	maxConflicts = 5   // warnings
	maxShared    = 100 // resources that are compared
)

// resourceIndex finds the resources of an application.
type resourceIndex struct {
	byKey  map[resourceKey]model.Resource
	edited map[string]bool // paths of the files that its entries edit

	footprint *model.Footprint
}

// bytesPerIndexEntry is the approximate memory of one resource in a resourceIndex.
const bytesPerIndexEntry = 256

// indexKey is the cache key of resourceIndex.
type indexKey struct {
	app     *model.ApplicationRow
	version int
}

func indexOf(r state.Reader, app *model.ApplicationRow) resourceIndex {
	return state.CachedBySize(r, indexKey{app, app.Version}, func() (resourceIndex, int) {
		x := resourceIndex{map[resourceKey]model.Resource{}, map[string]bool{}, app.Document.Footprint()}
		for _, res := range app.Document.Resources() {
			ref := res.Ref()
			x.byKey[sharedKey(ref.Type, ref.Key)] = res
			if e, ok := res.(*model.Entry); ok {
				x.edited[e.EditedFile()] = true
			}
		}

		// The index keeps the application in memory, and each host may have its own expansion.
		return x, expansion{app: app}.size() + bytesPerIndexEntry*len(x.byKey)
	})
}

// conflicts returns warnings about resources in the draft that another application on the host declares differently, so
// that each would undo the other. Its reads are untracked, because a warning is not worth retrying a transaction.
func (p *planner) conflicts() []Conflict {
	r := p.r
	if tx, ok := revision.Latest(r).(*state.Tx); ok {
		r = revision.ViewOf(tx.Untracked(), p.host.ID)
	}

	var found conflictList
	for _, installed := range InstallationsByPosition(r, p.host.ID) {
		if installed.ID == p.installation.ID {
			continue
		}

		other := newPlanner(r, installed)
		if other == nil {
			continue
		}

		index := indexOf(r, other.app)
		own := indexOf(r, p.app).footprint

		// Footprints reveal clashes between different resources. compareTasks then compares the resources that both
		// applications declare.
		overlap := cmp.Or(own.Overlap(index.footprint), index.footprint.Overlap(own))
		if overlap != nil && len(found.all) < maxConflicts {
			found.add(other, "in the applications "+sortedNames(p.app, other.app)+", "+overlap.Reason, overlap.Subjects...)
		}

		found.compareTasks(p, other, index)
		p.draft.rendersOthers = p.draft.rendersOthers || other.data != nil
	}

	return found.all
}

// Conflict is a resource that another application of the same host describes differently.
type Conflict struct {
	Warning  string   // the same for both applications
	Other    string   // the name of the other application
	Subjects []string // the paths or keys of the resources
}

// Conflicts returns the conflicts of an installation with the other applications of its host.
func Conflicts(r revision.View, installation *model.InstallationRow) []Conflict {
	p := newPlanner(r, installation)
	if p == nil || p.failed != nil {
		return nil
	}

	p.draft = Install(r, installation)
	return p.conflicts()
}

// conflictList collects the results of planner.conflicts.
type conflictList struct {
	all      []Conflict
	compared int // shared resources that were rendered for comparison, up to maxShared
}

// add appends a conflict, unless it repeats the last one, as several edits of one file do.
func (l *conflictList) add(other *planner, warning string, subjects ...string) {
	conflict := Conflict{Warning: model.PlainText(warning), Other: other.app.Name, Subjects: subjects}
	if len(l.all) == 0 || l.all[len(l.all)-1].Warning != conflict.Warning {
		l.all = append(l.all, conflict)
	}
}

// compareTasks adds a warning for each task in p's draft that contradicts the application of other, whose resources are
// in index.
func (l *conflictList) compareTasks(p, other *planner, index resourceIndex) {
	const format = "applications %s describe %.200s differently, so each undoes the other: describe it in one of them"
	for i := range p.draft.Tasks {
		t := &p.draft.Tasks[i]
		if t.Verb != VerbApply || t.Origin.Application != p.app.Name || len(l.all) == maxConflicts {
			continue
		}

		subject := p.editConflict(t, index)
		if res := index.byKey[sharedKey(t.Type, t.Resource)]; res != nil && l.compared < maxShared {
			l.compared++
			if other.contradicts(res, t, p.draft.templates[doneKey(t)]) {
				subject = ResourceTitle(t.Type, t.Resource)
			}
		}

		if subject != "" {
			place, _, _ := strings.Cut(t.Resource, "#")
			l.add(other, fmt.Sprintf(format, sortedNames(p.app, other.app), subject), place)
		}
	}
}

// sortedNames returns "A and B" in alphabetical order, so that both applications produce the same warning.
func sortedNames(a, b *model.ApplicationRow) string {
	return min(a.Name, b.Name) + " and " + max(a.Name, b.Name)
}

// editConflict returns the path of a file that one application edits while the other writes it as a whole, if t is one
// of those two tasks. Otherwise it returns "".
func (p *planner) editConflict(t *model.Task, other resourceIndex) string {
	if t.Type == model.TypeFiles && other.edited[t.Resource] {
		return t.Resource
	}

	if t.Place == "" {
		return ""
	}

	file := p.app.Document.Entry(t.Type + "/" + t.Origin.Name).EditedFile()
	if other.byKey[resourceKey{model.TypeFiles, file}] == nil {
		return ""
	}

	return file
}

// contradicts reports whether res, a resource of the planner's application, conflicts with the task t of another
// application for the same resource. template identifies what t was rendered from. An attribute that only one side
// specifies is not a conflict. If secrets are involved, only the templates are compared, because the warning would
// otherwise tell an author whether a guess is right.
func (p *planner) contradicts(res model.Resource, t *model.Task, template string) bool {
	own := p.plan(res)
	if own.Secret || t.Secret {
		return p.draft.templates[doneKey(&own)] != template
	}

	if own.Fail != "" || t.Fail != "" {
		return false
	}

	a := comparableAttributes(&own)
	b := comparableAttributes(t)
	maps.DeleteFunc(a, func(name string, value any) bool { return b[name] == nil || reflect.DeepEqual(value, b[name]) })
	return len(a) > 0 || !sameContent(&own, t)
}

// comparableAttributes returns the attributes of a task in a normalized form, without the password hash.
func comparableAttributes(t *model.Task) map[string]any {
	want, _ := resourcetype.ParseObject(t.Want) // the planner has encoded it
	delete(want, "password")
	if want["ensure"] == nil {
		want["ensure"] = "present"
	}

	if t.Type == model.TypeUsers || t.Type == model.TypeGroups {
		delete(want, "joining")
		for _, attribute := range []string{"groups", "members"} {
			names, _ := want[attribute].([]any)
			slices.SortFunc(names, func(a, b any) int { return cmp.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
		}
	}

	if mode, ok := want["mode"].(string); ok {
		want["mode"] = strings.TrimLeft(mode, "0")
	}

	return want
}
