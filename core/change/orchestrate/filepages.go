package orchestrate

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// An application with more than pageSize files stores them outside its row, as contents in two levels: the row names
// indexes, and an index names pages. A file's number decides its page, so changing one file writes one page, one index
// and the row. Readers always receive the row with all its files.
const (
	pageSize     = 32      // files in a page, and pages in an index
	maxPageBytes = 4 << 20 // total size of one application's pages
)

// applications defines the table of applications.
func applications() state.TableDef {
	o := objectOptions[model.ApplicationRow](sealed)
	o.Load = loadApplication
	o.Store = storeApplication
	return state.Define(o)
}

// loadApplication completes an application row that was read from storage: it loads the files that storeApplication
// moved into pages, and expands the application's trees into files and directories.
func loadApplication(r state.Reader, app *model.ApplicationRow) error {
	files := 0

	// The row names indexes, each index names pages, and each page holds up to pageSize files.
	for _, digest := range app.FileIndexes {
		index, err := state.DecodedContent[[]model.PageRef](r, app.OrgID, digest)
		if err != nil {
			return fmt.Errorf("read an index of files: %w", err)
		}

		for _, ref := range *index {
			if ref.Page, err = state.DecodedContent[model.FilePage](r, app.OrgID, ref.Digest); err != nil {
				return fmt.Errorf("read a page of files: %w", err)
			}

			app.Pages = append(app.Pages, ref)
			files += len(ref.Page.Files)
		}
	}

	if files > 0 {
		app.Document.Files = make([]model.File, 0, files)
		app.Files = make(map[string]model.FileState, files)
	}

	for _, ref := range app.Pages {
		app.Document.Files = append(app.Document.Files, ref.Page.Files...)
		for i, st := range ref.Page.States {
			app.Files[ref.Page.Files[i].Name] = st
		}
	}

	return expandTrees(r, app)
}

// storeApplication returns the form in which an application row is stored. With more than pageSize files, it moves the
// files into pages and leaves only the digests of the indexes in the row. Files that come from trees are never stored
// in the row. It can fail with a TooLarge error.
//
// Paging lets an edit of one file rewrite one page and one index, instead of thousands of file definitions.
func storeApplication(tx *state.Tx, app *model.ApplicationRow) (*model.ApplicationRow, error) {
	// Work on a copy, because the caller continues to use the complete row.
	row := *app
	row.FileIndexes = nil
	row.Files = map[string]model.FileState{}
	if len(app.Document.Files) <= pageSize {
		for _, f := range app.Document.Files {
			row.Files[f.Name] = app.Files[f.Name]
		}

		return &row, nil
	}

	row.Document.Files = nil
	pages, err := storePages(tx, app)
	if err != nil {
		return nil, err
	}

	for index := range slices.Chunk(pages, pageSize) {
		digest, err := state.PutList(tx, app.OrgID, model.ToJSON(index))
		if err != nil {
			return nil, err
		}

		row.FileIndexes = append(row.FileIndexes, digest)
	}

	return &row, nil
}

// storePages splits an application's files into pages and returns references to them. It writes only the pages that
// differ from the ones that the row was loaded from. It returns a TooLarge error if all pages together exceed
// maxPageBytes.
func storePages(tx *state.Tx, app *model.ApplicationRow) (pages []model.PageRef, err error) {
	loaded := map[int]model.PageRef{} // by the number of the first file
	for _, ref := range app.Pages {
		loaded[ref.Page.States[0].Number] = ref
	}

	size := 0
	for files := app.Document.Files; len(files) > 0; {
		page := firstPage(files, app.Files)
		files = files[len(page.Files):]
		ref, ok := loaded[page.States[0].Number]
		if !ok || !slices.Equal(ref.Page.States, page.States) || !reflect.DeepEqual(ref.Page.Files, page.Files) {
			text := model.ToJSON(page)
			ref = model.PageRef{Size: len(text)}
			if ref.Digest, err = state.PutList(tx, app.OrgID, text); err != nil {
				return nil, err
			}
		}

		pages = append(pages, ref)
		size += ref.Size
	}

	if size > maxPageBytes {
		return nil, model.Errorf(model.TooLarge, "the descriptions of the files of application %q take %d bytes, "+
			"but the maximum is %d: move files into a tree, or to another application",
			app.Name, size, maxPageBytes)
	}

	return pages, nil
}

// firstPage returns the page that contains files[0]: the leading files whose numbers fall into the same block of
// pageSize.
func firstPage(files []model.File, states map[string]model.FileState) model.FilePage {
	page := model.FilePage{States: make([]model.FileState, 0, pageSize)}
	for i := range files {
		st := states[files[i].Name]
		if i > 0 && st.Number/pageSize != page.States[0].Number/pageSize {
			break
		}

		page.Files = files[:i+1]
		page.States = append(page.States, st)
	}

	return page
}
