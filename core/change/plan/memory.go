package plan

import (
	"weak"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/jsonsize"
)

// The estimated memory of the parts of an application, in bytes.
const (
	bytesPerValue        = 32  // a JSON value of its document, apart from its text
	bytesPerPageByte     = 6   // a byte in a page of files, which exist both in the page and in the document
	bytesPerTreeEntry    = 160 // apart from its path
	bytesPerTreeResource = 640 // the file or directory that an entry becomes, apart from its name and path
)

// ApplicationMemory estimates how many bytes a stored application takes once a node has read it. app may be nil, and
// must not come from state.Edit.
func ApplicationMemory(r state.Reader, app *model.ApplicationRow) int {
	if app == nil {
		return 0
	}

	// The key is weak, so that the cache keeps no replaced row alive.
	type key weak.Pointer[model.ApplicationRow]
	if size, ok := state.NodeCache(r).Get(key(weak.Make(app))).(int); ok {
		return size
	}

	doc := app.Document
	size := treeMemory(&doc)
	for _, page := range app.Pages {
		size += bytesPerPageByte * page.Size
		doc.Files = nil // encoding thousands of files would slow down the edit of one
	}

	size += documentMemory(model.ToJSON(doc))
	state.NodeCache(r).Put(key(weak.Make(app)), size, 0)
	return size
}

// versionKey identifies a version of an application in a transaction's cache, without keeping it in memory. A
// transaction may plan with another version for each host or revision.
type versionKey struct {
	app     weak.Pointer[model.ApplicationRow]
	version int
}

func versionKeyOf(app *model.ApplicationRow) versionKey {
	return versionKey{weak.Make(app), app.Version}
}

// recordedApplication returns the version of an application that storeApplication has stored under a digest.
func recordedApplication(r state.Reader, orgID, digest string) *model.ApplicationRow {
	type key struct{ orgID, digest string }
	if app, ok := state.TxCache(r).Get(key{orgID, digest}).(*model.ApplicationRow); ok {
		return app
	}

	rows := revision.PeekRows(r, orgID, digest)
	app := rows.Row(r, rows.Names()[0]).(*model.ApplicationRow)
	state.TxCache(r).Put(key{orgID, digest}, app, ApplicationMemory(r, app))
	return app
}

func documentMemory(document []byte) int {
	return len(document) + bytesPerValue*jsonsize.Values(document)
}

// treeMemory estimates the memory of an application's expanded trees, which its JSON doesn't show.
func treeMemory(doc *model.Application) (size int) {
	for i := range doc.Trees {
		tree := &doc.Trees[i]
		hasResources := len(tree.Resources()) > 0 // a playbook's tree has none
		for _, entry := range tree.Entries() {
			size += bytesPerTreeEntry + len(entry.Path) + len(entry.Link)
			if hasResources {
				size += bytesPerTreeResource + len(tree.Name) + len(tree.Path) + 2*len(entry.Path)
			}
		}
	}

	return size
}
