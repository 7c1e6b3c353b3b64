package sitedir

import (
	"bytes"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
)

// emptyFile is the error for a YAML file without a document. A full disk or a shell redirection can leave one behind.
const emptyFile = "the file is empty: restore it, or to declare nothing, delete it or write {}"

// omittedKeys returns model.SiteRequest.Omitted. A key without a value counts, because the file may have been cut off.
func omittedKeys(top *yamldoc.Node) []string {
	return slices.DeleteFunc([]string{site.KeyRoles, site.KeyHosts}, func(key string) bool { return top.Get(key) != nil })
}

// checkContentsMerged records a mistake for each file of an object that has an unresolved merge conflict.
func (r *siteReader) checkContentsMerged(o *site.Object, n *yamldoc.Node) {
	for _, name := range slices.Sorted(maps.Keys(o.Contents)) {
		r.checkMerged(n, o.Title()+": "+name, o.Contents[name])
	}
}

// checkMerged records a mistake at n if a file has all three of Git's conflict markers. In YAML, they are a syntax
// error already.
func (r *siteReader) checkMerged(n *yamldoc.Node, title string, text []byte) {
	markers := []string{"<<<<<<< ", "=======", ">>>>>>> "}
	number := 0
	for line := range bytes.Lines(text) {
		number++
		if bytes.HasPrefix(line, []byte(markers[0])) {
			markers = markers[1:]
		}

		if len(markers) == 0 {
			r.Add(n, "%s has a merge conflict that ends in line %d: resolve it, or if the markers are intended, "+
				"put the file into a tree", title, number)
			return
		}
	}
}
