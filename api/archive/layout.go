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
	Definition  = "definition.json" // the document of the directory's object
	GroupsFile  = "groups.json"     // usernames by group, of an organization, environment or host
	QuotaFile   = "quota.json"      // of the organization
	SharesFile  = "shares.json"     // of the organization: its isolated environments and shared secrets
	PictureFile = "thumb"
	FilesDir    = "files" // contents of the object's files
	TreesDir    = "trees" // contents of an application's trees: a directory or an archive for each

	TracksDir = "tracks"     // a directory for each environment with promoteFrom that has its own released state
	TrackFile = "track.json" // what such an environment lacks, or has in another version
)

// Layout defines the paths of objects, from the object types.
type Layout struct{ under map[string][]model.Type }

// NewLayout returns the layout of an export.
func NewLayout() Layout { return layoutOf(model.Types()) }

// NewSiteLayout returns the layout of a site, which has workflows instead of orchestrations, pipelines and jobs.
func NewSiteLayout() Layout { return layoutOf(model.SiteTypes()) }

func layoutOf(types []model.Type) Layout {
	l := Layout{map[string][]model.Type{}}
	for _, t := range types {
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

// IsFlat reports whether an object of this type is a single file, not a directory.
func IsFlat(t model.Type) bool { return t.Owner == "host" }

// Paths returns the path of an object's document (file), and the directory for its files and children (home). owner is
// the home of the object's owner.
func Paths(t model.Type, owner, name string) (file, home string) {
	switch {
	case t.Owner == "":
		return path.Join(owner, Definition), owner
	case t.Single:
		home = path.Join(owner, t.Path)
		return home + ".json", home
	case IsFlat(t):
		file = path.Join(owner, t.Path, FileName(name, ".json"))
		return file, strings.TrimSuffix(file, ".json")
	}

	home = path.Join(owner, t.Path, FileName(name, ""))
	return path.Join(home, Definition), home
}

// Find returns the type of the object that a file describes. The path is relative to the directory of the object's
// owner. It returns false for other files.
func (l Layout) Find(owner model.Type, file string) (model.Type, bool) {
	for _, t := range l.Children(owner) {
		pattern := t.Path + "/*/" + Definition
		switch {
		case t.Single:
			pattern = t.Path + ".json"
		case IsFlat(t):
			pattern = t.Path + "/*.json"
		}

		if ok, _ := path.Match(pattern, file); ok {
			return t, true
		}
	}

	return model.Type{}, false
}

// SplitTrack splits a path into the directory of the track that it belongs to, or "", and the path within that
// directory.
func SplitTrack(file string) (track, rest string) {
	below, isInTrack := strings.CutPrefix(file, TracksDir+"/")
	if !isInTrack {
		return "", file
	}

	name, rest, _ := strings.Cut(below, "/")
	return TracksDir + "/" + name, rest
}

// IsDocument reports whether a file is the document of an object.
func IsDocument(file string) bool {
	_, file = SplitTrack(file)
	content, _ := path.Match("*/*/"+FilesDir+"/*", file)
	return !content && !isTree(file) && strings.HasSuffix(file, ".json") &&
		!slices.Contains([]string{GroupsFile, QuotaFile, TrackFile}, path.Base(file)) && file != SharesFile
}

// isTree reports whether a file is the archive of a tree.
func isTree(file string) bool {
	_, file = SplitTrack(file)
	ok, _ := path.Match("applications/*/"+TreesDir+"/*", file)
	return ok
}

// HasGroups reports whether objects of a type have user groups.
func HasGroups(t model.Type) bool {
	return slices.Contains([]string{"organization", "environment", "host"}, t.Name)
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
