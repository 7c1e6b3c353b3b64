package api

import (
	"cmp"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/api/views"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// designEndpoints returns the endpoints for design documents, which define CouchDB-style map/reduce views over the
// inventory. Like applications, they are visible to everyone in the organization.
func designEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"inventory.designs.list": reading(model.PermVisit, noSecrets, listDesigns),
		"inventory.designs.load": {
			need:    model.PermEdit,
			secrets: noSecrets,
			body:    objectBody,
			prepare: compileDesigns,
			write:   withBody(loadDesigns),
		},
		"inventory.designs.delete": acting(model.PermEdit, noSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
			row, err := inventory.GetDesign(tx, at.org.ID, c.params["design"])
			if err == nil {
				state.Delete[model.DesignRow](tx, row.ID)
			}

			return nil, err
		}),
		"inventory.designs.views.show": {need: model.PermVisit, secrets: marksSecrets, run: queryView},
	}
}

func listDesigns(_ *call, r state.Reader, at scope) (any, error) {
	var items []spec.Design
	for _, row := range state.List[model.DesignRow](r, model.ObjectsOf(at.org.ID)) {
		items = append(items, spec.Design{Name: row.Name, Views: row.Views})
	}

	slices.SortFunc(items, func(a, b spec.Design) int { return cmp.Compare(a.Name, b.Name) })
	return list(items), nil
}

// compileDesigns returns an error if a view's function in the body does not compile. It finds out by running the views
// over no documents.
func compileDesigns(c *call) error {
	body, err := model.Decode[spec.Designs](c.body)
	if err != nil || len(body.Designs) == 0 {
		return err
	}

	job := views.Job{Views: map[string]model.View{}}
	for _, d := range body.Designs {
		for name, v := range d.Views {
			job.Views[d.Name+"/views/"+name] = v
		}
	}

	_, err = runViews(c, job, func(func(views.Document) bool) {})
	return err
}

// runViews runs a job over documents, once the organization has a slot for views.
func runViews(c *call, job views.Job, documents iter.Seq[views.Document]) (spec.ViewResult, error) {
	release, err := c.acquireSlot(c.req.Context(), c.srv.shares.views, c.chargedOrgID, "views of this organization")
	if err != nil {
		return spec.ViewResult{}, err
	}

	defer release()
	return c.srv.cfg.Views.Run(c.req.Context(), job, documents)
}

func loadDesigns(_ *call, tx *state.Tx, at scope, body spec.Designs) (any, error) {
	if len(body.Designs) == 0 {
		return nil, model.Errorf(model.Invalid, "designs: specify at least one design document")
	}

	for _, d := range body.Designs {
		if err := inventory.PutDesign(tx, at.org.ID, d.Name, d.Views); err != nil {
			return nil, err
		}
	}

	return list(body.Designs), nil
}

// queryView computes a CouchDB-style map/reduce view, named in the path, over the inventory that the selected hosts
// have reported. The output of inventory plugins can contain secrets, so output that the caller may not see is omitted
// with a warning. If the view reads any plugin output, that is audited as a read of secrets.
func queryView(c *call, r *state.View, at scope) (any, error) {
	job, err := parseViewJob(c, r, at)
	if err != nil {
		return nil, err
	}

	selected, err := c.selectHosts(r, at, c.query.Get("q"))
	if err != nil {
		return nil, err
	}

	incompleteHosts := 0
	result, err := runViews(c, job, func(yield func(views.Document) bool) {
		for _, h := range selected.Hosts {
			doc, hidden := systemRecord(c, r, at, h.Row)
			if hidden {
				incompleteHosts++
			}

			if doc.Fields != nil && !yield(doc) {
				return
			}
		}
	})

	// auditSecretRead writes to the log of the organization in c.at.
	c.at = at

	// systemRecord sets showsSecret. The read is audited even if the view failed, because the error may quote documents.
	if c.showsSecret {
		if err := c.auditSecretRead(strings.Join(c.segments, "/")); err != nil {
			return nil, err
		}
	}

	if incompleteHosts > 0 {
		result.Warnings = append(result.Warnings,
			fmt.Sprintf("the output of plugins on %s is omitted: it may contain secrets that you may not see",
				model.Quantity(incompleteHosts, "host")))
	}

	return result, err
}

// parseViewJob returns the job that computes the view in the path, with CouchDB's query parameters such as key, group
// and limit. It returns NotFound for an unknown view, and Invalid for a bad parameter.
func parseViewJob(c *call, r state.Reader, at scope) (views.Job, error) {
	design, err := inventory.GetDesign(r, at.org.ID, c.params["design"])
	if err != nil {
		return views.Job{}, err
	}

	view, ok := design.Views[c.params["view"]]
	if !ok {
		return views.Job{}, model.Errorf(model.NotFound, "design document %q has no view %.64q; it has %s",
			design.Name, c.params["view"], strings.Join(slices.Sorted(maps.Keys(design.Views)), ", "))
	}

	if !c.flag("reduce", true) {
		view.Reduce = ""
	}

	name := design.Name + "/views/" + c.params["view"]
	job := views.Job{
		Views:      map[string]model.View{name: view},
		Query:      name,
		Descending: c.flag("descending", false),
		Limit:      math.MaxInt32,
		StartKey:   cmp.Or(c.query.Get("key"), c.query.Get("startkey")),
		EndKey:     cmp.Or(c.query.Get("key"), c.query.Get("endkey")),
	}

	// group=true groups rows by their whole key, however many elements it has.
	if c.flag("group", false) {
		job.GroupLevel = math.MaxInt32
	}

	for name, into := range map[string]*int{"group_level": &job.GroupLevel, "limit": &job.Limit} {
		if !c.query.Has(name) {
			continue
		}

		if *into, err = strconv.Atoi(c.query.Get(name)); err != nil || *into < 0 {
			return job, model.Errorf(model.Invalid, "%s: specify a number from 0", name)
		}
	}

	if job.GroupLevel > 0 && view.Reduce == "" {
		return job, model.Errorf(model.Invalid, "group: only the rows of a reduce function can be grouped")
	}

	return job, nil
}

// systemRecord merges a host's inventory documents into one record with a field for each command. That is the format
// which views written for the Vogeler inventory tool expect. hidden reports that some documents were omitted because
// the caller may not see them. A host without documents has nil Fields.
func systemRecord(c *call, r state.Reader, at scope, h *model.HostRow) (doc views.Document, hidden bool) {
	rows := state.List[model.DocumentRow](r, model.ObjectsOf(h.ID))
	if len(rows) == 0 {
		return doc, false
	}

	doc = views.Document{ID: h.Name, Fields: map[string][]byte{}}
	meta := map[string]any{
		"_id":         h.Name,
		"system_name": h.Name,
		"doc_type":    "SystemRecord",
		"environment": nameOfHost(r, h).Environment,
	}

	// Go from oldest to newest, so that updated_at and last_error end up with the latest values.
	slices.SortFunc(rows, func(a, b *model.DocumentRow) int { return a.Checked.At.Compare(b.Checked.At) })
	for _, row := range rows {
		if !canSeeOutput(c, at, h, row.Command) {
			hidden = true
			continue
		}

		// If the command is a plugin, this causes the read to be audited.
		noteOutputShown(c, row.Command)
		if content, ok := state.Content(r, h.OrgID, row.Latest.Digest); ok {
			doc.Fields[row.Command] = content
		}

		meta["updated_at"] = row.Checked.At.UTC().Format(time.RFC3339)
		if row.Error != "" {
			meta["last_error"] = map[string]any{"timestamp": meta["updated_at"], "message": row.Error}
		}
	}

	if agent, ok := state.Find[model.Agent](r, model.AgentOfHost(h.ID)); ok {
		meta["created_at"] = agent.Enrolled.UTC().Format(time.RFC3339)
	}

	// Also offer the built-in package list under the field name system_packages, unless a plugin provides that field.
	if packages, ok := doc.Fields[model.DocumentPackages]; ok && doc.Fields["system_packages"] == nil {
		doc.Fields["system_packages"] = packages
	}

	for name, value := range meta {
		doc.Fields[name], _ = json.Marshal(value) // strings and maps of strings always encode
	}

	return doc, hidden
}
