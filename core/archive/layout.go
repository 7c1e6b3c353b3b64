// Package archive defines where an organization's objects and their files are in a directory, and how a document shows
// that a secret is missing. Sites share these conventions with the directories that ComodIT's client exports, which the
// standalone agent reads.
package archive

import (
	"fmt"
	"hash/fnv"
	"path"
	"runtime"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

// Files in the layout that are not named after an object.
const (
	Definition  = "definition.json" // the document of an object that ComodIT's client has exported
	PictureFile = "thumb"
	FilesDir    = "files" // contents of the object's files
	TreesDir    = "trees" // contents of an application's trees: a directory or an archive for each

)

// Layout defines the paths of objects, from the object types.
type Layout struct{ under map[string][]model.Type }

// NewSiteLayout returns the layout of a site.
func NewSiteLayout() Layout {
	l := Layout{map[string][]model.Type{}}
	for _, t := range model.Types() {
		if !t.Local {
			l.under[t.Owner] = append(l.under[t.Owner], t)
		}
	}

	return l
}

// Organization returns the organization's type.
func (l Layout) Organization() model.Type { return l.under[""][0] }

// Children returns the types whose objects belong to an object of type t, in the order of creation.
func (l Layout) Children(t model.Type) []model.Type { return l.under[t.Name] }

// Path returns the directory for an object's files and children. owner is the path of the object's owner.
func Path(t model.Type, owner, name string) string {
	switch {
	case t.Owner == "":
		return owner
	case t.Single:
		return path.Join(owner, t.Path)
	}

	return path.Join(owner, t.Path, FileName(name, ""))
}

// maxFileName is the longest file name in bytes.
const maxFileName = 255

// FileName returns the file or directory name of an object on this system: its name and the ending. Names that the
// system does not allow are escaped with %, which no object name contains.
func FileName(name, ending string) string { return fileNameOn(runtime.GOOS, name, ending) }

// fileNameOn is FileName for the given operating system. A name that is too long is truncated, and gets a hash of the
// full name to keep it unique.
func fileNameOn(system, name, ending string) string {
	if system == "windows" {
		name = windowsName(name)
	}

	if len(name)+len(ending) <= maxFileName {
		return name + ending
	}

	h := fnv.New64a()
	_, _ = h.Write([]byte(name)) // a hash takes everything

	// The percent sign and the 16 digits of the hash take 17 bytes.
	return fmt.Sprintf("%s%%%016x%s", strings.ToValidUTF8(name[:maxFileName-len(ending)-17], ""), h.Sum64(), ending)
}

// windowsName escapes what Windows does not allow: some characters, a dot at the end, and device names.
func windowsName(name string) string {
	var b strings.Builder
	for i, c := range []byte(name) {
		if strings.IndexByte(`<>:"\|?*`, c) >= 0 || (c == '.' && i == len(name)-1) {
			fmt.Fprintf(&b, "%%%02X", c)
			continue
		}

		b.WriteByte(c)
	}

	out := b.String()
	base, _, _ := strings.Cut(strings.ToUpper(out), ".")
	base = strings.TrimRight(base, " ")
	if isWindowsDevice(base) {
		return fmt.Sprintf("%%%02X%s", out[0], out[1:])
	}

	return out
}

// isWindowsDevice reports whether Windows reserves the uppercase name for a device.
func isWindowsDevice(name string) bool {
	if strings.HasPrefix(name, "COM") || strings.HasPrefix(name, "LPT") {
		return len(name) == 4 && name[3] >= '0' && name[3] <= '9'
	}

	return slices.Contains([]string{"CON", "PRN", "AUX", "NUL"}, name)
}
