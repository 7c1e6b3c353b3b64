package site

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/internal/jsonsize"
)

// maxMemory is how many bytes one comparison, apply or export may keep.
const maxMemory = 160 << 20

// The estimated memory of what a comparison keeps, in bytes and without its strings.
const (
	objectBytes = 1024
	entryBytes  = 400  // an entry of a tree
	fieldBytes  = 200  // a Field in a response
	maskBytes   = 1024 // the longest path that archive.MaskedFields returns
)

// encodingCopies is how many copies of a value exist while it is encoded as JSON and passed on.
const encodingCopies = 4

// budget counts the memory of one request, for both the site and the server's objects. Limits on single objects are not
// enough, because a short request can name thousands of them.
type budget struct {
	ctx   context.Context
	spent int
}

// check returns a TooLarge error unless size more bytes fit, and the context's error if the request has ended.
func (b *budget) check(size int) error {
	if b.spent+size > maxMemory {
		return model.Errorf(model.TooLarge, "the objects, files and differences of this request take more than %d MiB of "+
			"memory: select fewer applications with --only, or move large files into packages", maxMemory>>20)
	}

	return b.ctx.Err()
}

// spend is like check for memory that stays in use until the request ends.
func (b *budget) spend(size int) error {
	b.spent += size
	return b.check(0)
}

// checkEncoding is like check for the memory that encoding a value as JSON takes.
func (b *budget) checkEncoding(value any) error {
	return b.check(encodingCopies * jsonsize.Encoded(value, maxMemory))
}

// documentBytes estimates the memory of a decoded JSON document.
func documentBytes(doc []byte) int {
	return jsonsize.ValueBytes*jsonsize.Values(doc) + jsonsize.Escaped(doc) +
		maskBytes*bytes.Count(doc, []byte(archive.Mask))
}

// spendOnRequest counts a request before its documents are decoded. bodyBytes is the size of its JSON.
func (b *budget) spendOnRequest(req model.SiteRequest, bodyBytes int) error {
	size := bodyBytes + bodyBytes*3/4 // a large body consists of base64, and req has it in decoded form
	for _, o := range slices.Concat(req.Objects, req.Before) {
		size += objectBytes + documentBytes(o.Document) + documentBytes(o.Unmasked)
	}

	return b.spend(size)
}

// spendOnTree counts the entries of a tree, including the directories that its paths imply.
func (b *budget) spendOnTree(name string, tree *filetree.Tree) error {
	size := objectBytes
	for _, e := range tree.Entries {
		// The entry is repeated in a difference, after the tree's name, and in the operation that stores the tree.
		size += entryBytes + 3*(len(name)+jsonsize.Escaped(e.Path)+jsonsize.Escaped(e.Link))
	}

	return b.spend(size)
}

// spendOnDifferences counts what it takes to describe differences. The diffs of files have their own limit.
func (b *budget) spendOnDifferences(differences []Difference) error {
	for _, d := range differences {
		for _, f := range d.Fields {
			size := jsonsize.Escaped(f.Name+f.Diff) + len(optionalJSON(f.Server)) + len(optionalJSON(f.Folder))
			if err := b.spend(fieldBytes + encodingCopies*size); err != nil {
				return err
			}
		}
	}

	return b.ctx.Err() // an abandoned comparison has no differences
}

// spendOnWrite counts what writing an object adds: the resources that its trees expand to, and the contents that are
// copied into its document.
func (b *budget) spendOnWrite(o *Object) error {
	for name, declared := range Items(o.Doc, "trees") {
		top, _ := declared.Get("path").(string)
		for _, e := range cmp.Or(o.Trees[name], &filetree.Tree{}).Entries {
			b.spent += entryBytes + 2*(len(top)+len(e.Path))
		}
	}

	size := 0
	for name, content := range o.Contents {
		if o.IsInline(name) {
			size += jsonsize.Escaped(content)
		}
	}

	if err := b.spend(size); err != nil {
		return err
	}

	return b.check(encodingCopies * size) // objects are written one at a time
}
