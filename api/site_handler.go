package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// maxSiteWrites is how many writes one transaction of a site may have.
const maxSiteWrites = 1000

// siteUse says what an endpoint does as a write of a site.
type siteUse int

const (
	notInSite     siteUse = iota
	editsInSite           // the settings in its body belong to the owner in the path
	createsInSite         // the response is the new object
)

func siteEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"sites.apply": {need: auth.Operate, secrets: noSecrets, body: largeBody, write: withBody(applySite)},
		"sites.list": reading(auth.Read, noSecrets, func(_ *call, r state.Reader, at scope) (any, error) {
			var sites []model.Site
			for _, row := range state.List[model.SiteRow](r, model.ObjectsOf(at.org.ID)) {
				sites = append(sites, row.Site)
			}

			return list(sites), nil
		}),
	}
}

// allowInSites marks the endpoints that describe what a folder can hold.
func allowInSites(all map[string]endpoint) {
	mark := func(use siteUse, names ...string) {
		for _, name := range names {
			if e, ok := all[name]; ok {
				e.inSite = use
				all[name] = e
			}
		}
	}

	mark(editsInSite, "settings.bulk", "settings.delete", "files.create",
		"files.update", "files.delete", "files.content.set",
		"parameters.create", "parameters.update", "parameters.delete", "thumb.set", "trees.content.set")
	for _, t := range model.Types() {
		if t.Local {
			continue
		}

		mark(editsInSite, t.Route+".update", t.Route+".rename", t.Route+".settings.bulk", t.Route+".settings.delete")
		if t.Owner != "" {
			mark(editsInSite, t.Route+".delete")
			mark(createsInSite, t.Route+".create", t.Route+".set")
		}
	}
}

// applySite runs each write through its own endpoint, with its rights and checks.
func applySite(c *call, tx *state.Tx, at scope, doc model.SiteWrites) (any, error) {
	if err := model.CheckName("site", doc.Site); err != nil {
		return nil, err
	}

	if len(doc.Writes) > maxSiteWrites {
		return nil, model.Errorf(model.TooLarge, "these are %d writes, and the limit is %d: apply the site in parts",
			len(doc.Writes), maxSiteWrites)
	}

	calls := make([]*call, len(doc.Writes))
	for i, w := range doc.Writes {
		var err error
		if calls[i], err = siteCall(c, tx, w); err != nil {
			return nil, titled(i, w, err)
		}
	}

	var created []string
	unpacked := 0
	err := orchestrate.Together(tx, at.org.ID, doc.Site, func() error {
		for i, sub := range calls {
			if err := c.req.Context().Err(); err != nil {
				return err
			}

			where, result, err := checkedWrite(sub, tx, sub.endpoint.write)
			if err != nil {
				return titled(i, doc.Writes[i], err)
			}

			unpacked += sub.unpackedBytes
			if unpacked > filetree.MaxArchive {
				return model.Errorf(model.TooLarge, "the trees have more than %d bytes together: apply the site in parts",
					filetree.MaxArchive)
			}

			created = append(created, createdIDs(sub, tx, where, result)...)
		}

		return nil
	})
	if err != nil {
		return nil, err
	}

	c.site = doc.Site
	c.rolloutTitle = "Apply site " + doc.Site
	c.summary = "applied site " + doc.Site
	return orchestrate.RecordSite(tx, at.org.ID, doc.Site, created, doc.Forget)
}

// siteCall returns the call for a write of a site. It checks the body, and the condition against the state before the
// first write.
func siteCall(c *call, tx *state.Tx, w model.SiteWrite) (*call, error) {
	path, query, _ := strings.Cut(w.Path, "?")
	target, err := url.ParseRequestURI(c.srv.cfg.Root + path)
	if err != nil || isRead(w.Method) {
		return nil, model.Errorf(model.Invalid, "give a method that writes, and a path below the root of the API")
	}

	target.RawQuery = query
	sub := &call{srv: c.srv, request: c.request, caller: c.caller, held: c.held}
	sub.partOfSite = true
	sub.outcome = outcome{writer: c.writer, header: c.header, charged: c.charged}
	sub.req = c.req.WithContext(c.req.Context())
	sub.req.Method = w.Method
	sub.req.URL = target
	sub.req.Header = http.Header{"Prefer": c.req.Header.Values("Prefer")}
	if err := findEndpoint(sub); err != nil {
		return nil, err
	}

	if sub.endpoint.inSite == notInSite || sub.params["org"] != c.params["org"] {
		return nil, model.Errorf(model.Invalid,
			"a site only creates, updates and deletes objects of its organization: send this request on its own")
	}

	for name := range sub.query {
		if name != "parts" && name != "no_delete" {
			return nil, model.Errorf(model.Invalid, "the query may have only parts and no_delete, not %.40q", name)
		}
	}

	kind := sub.endpoint.body
	sub.body = w.Body
	if kind.isUpload() {
		sub.body = w.Content
	}

	switch limit := kind.limit(&c.srv.cfg); {
	case len(w.Body)+len(w.Content) > len(sub.body), kind == noBody && len(sub.body) > 0:
		return nil, model.Errorf(model.Invalid, "give content for an upload, neither for a deletion, and else body")
	case int64(len(sub.body)) > limit:
		return nil, model.Errorf(model.TooLarge, "the body is larger than %d bytes", limit)
	case kind != noBody && !kind.isUpload():
		err = checkDocument(sub, '{')
	}

	if err != nil || w.IfMatch == "" {
		return sub, err
	}

	sub.req.Header.Set("If-Match", w.IfMatch)
	defer sub.req.Header.Del("If-Match")
	if _, err := sub.scope(tx); err != nil {
		return nil, err
	}

	return sub, checkConditions(sub, tx)
}

// createdIDs returns the ids of the object and the settings that a write has stated and created. What follows from it,
// such as the applications of a role on its hosts, does not count.
func createdIDs(c *call, tx *state.Tx, at scope, result any) (ids []string) {
	type keyed struct{ Key string }
	var doc struct {
		UUID                           string
		Settings, NewOrUpdatedSettings []keyed
	}

	ownerID := at.owner.ID
	if c.endpoint.inSite == createsInSite {
		_ = json.Unmarshal(model.ToJSON(result), &doc) // it is a document
		ownerID = doc.UUID
		ids = []string{doc.UUID}
		doc.Settings = nil
	}

	if !c.endpoint.body.isUpload() {
		_ = json.Unmarshal(c.body, &doc) // a deletion has none
	}

	for _, s := range slices.Concat(doc.Settings, doc.NewOrUpdatedSettings) {
		key := model.SettingKey(ownerID, s.Key)
		_, older := state.Get[model.SettingRow](tx.Before(), key)
		if row, ok := state.Get[model.SettingRow](tx, key); ok && !older {
			ids = append(ids, row.ID)
		}
	}

	return slices.DeleteFunc(ids, func(id string) bool { return id == "" })
}

// titled begins the error of a write with its title.
func titled(i int, w model.SiteWrite, err error) error {
	var e *model.Error
	if !errors.As(err, &e) || len(e.Messages) == 0 {
		return err
	}

	title := fmt.Sprintf("%.300s", w.Title)
	if title == "" {
		title = fmt.Sprintf("writes[%d]", i)
	}

	out := *e
	out.Messages = append([]string{title + ": " + e.Messages[0]}, e.Messages[1:]...)
	return &out
}
