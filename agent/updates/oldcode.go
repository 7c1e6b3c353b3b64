package updates

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource/dpkg"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// staleFile is a deleted program or library that a service runs, or a replaced script.
type staleFile struct {
	unit, path string
	started    time.Time // when the service's oldest process with this file started
	owners     []string  // the packages that now have the path
	// isScript means that the file is on a command line, and has changed since the process started. It may also be data.
	isScript bool
	// language is set instead of path for an interpreter, which may have imported any module of its language.
	language string
}

// isInSystemDirectory reports whether only packages install files in the file's place.
func (f staleFile) isInSystemDirectory() bool {
	return !strings.HasPrefix(f.path, "/usr/local/") && !strings.HasPrefix(f.path, "/opt/") &&
		!strings.HasPrefix(f.path, "/srv/")
}

// isOrphan reports whether the file was probably part of a package, although none has its path now. The package may
// have been removed, or may have its version in the path.
func (f staleFile) isOrphan() bool {
	return len(f.owners) == 0 && !f.isScript && f.language == "" && f.isInSystemDirectory()
}

// temporarySuffix matches what dpkg and rpm append to the name of a file while they replace it.
var temporarySuffix = pattern.Lazy(`(\.dpkg-\w+|;[0-9a-f]{8})$`)

// staleFiles returns the replaced files that services run, without their owners. boot is the time of the boot.
func staleFiles(root fs.FS, boot time.Time) (files []staleFile) {
	positions := map[string]int{}
	for _, p := range serviceProcesses(root) {
		for _, f := range p.staleFiles(root, boot) {
			// A worker has the code that its parent loaded, so the oldest process counts.
			if i, ok := positions[f.unit+f.path]; !ok {
				positions[f.unit+f.path] = len(files)
				files = append(files, f)
			} else if f.started.Before(files[i].started) {
				files[i] = f
			}
		}
	}

	return files
}

// staleFiles returns the replaced files that one process runs.
func (p process) staleFiles(root fs.FS, boot time.Time) (files []staleFile) {
	started := startOf(root, p.dir, boot)
	maps := readText(root, p.dir+"/maps")
	if strings.Contains(maps, "(deleted)") { // this is much faster than the pattern
		for _, m := range deletedCode().FindAllStringSubmatch(maps, -1) {
			name := temporarySuffix().ReplaceAllString(m[1], "")
			files = append(files, staleFile{unit: p.unit, path: name, started: started})
		}
	}

	// An interpreter closes a script after reading it, so only the command line leads to the file.
	for _, name := range p.namedFiles(root) {
		if !strings.Contains(maps, name+"\n") && hasChangedSince(root, name, started) {
			files = append(files, staleFile{unit: p.unit, path: name, started: started, isScript: true})
		}
	}

	return files
}

// startOf returns when a process started, or the zero time if it has ended.
func startOf(root fs.FS, dir string, boot time.Time) time.Time {
	const (
		startField = 19 // counted after the program's name, which may contain spaces
		tick       = 10 * time.Millisecond
	)

	stat := readText(root, dir+"/stat")
	fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
	if len(fields) <= startField {
		return time.Time{}
	}

	ticks, _ := strconv.ParseInt(fields[startField], 10, 64) // the kernel prints a number
	return boot.Add(time.Duration(ticks) * tick)
}

// libraryVersion matches the end of a library's name that often changes with an upgrade, as in libssl.so.3.0.7.
var libraryVersion = pattern.Lazy(`(\.so\.\d+)(\.\w+)+$`)

// otherPath returns a second path by which the file's package may be found.
func (f staleFile) otherPath() string {
	if f.isScript {
		target, _ := filepath.EvalSymlinks(f.path) // the file may have been deleted meanwhile
		return cmp.Or(target, f.path)
	}

	// The link with the library's short name belongs to the same package, and outlasts upgrades.
	return libraryVersion().ReplaceAllString(f.path, "$1")
}

// ownedStaleFiles returns the replaced files that services run, with their owners, and their interpreters.
func (m *Machine) ownedStaleFiles(ctx context.Context) ([]staleFile, error) {
	root := os.DirFS("/")
	boot := time.Now().Add(-sys.SinceBoot())
	files := staleFiles(root, boot)
	if len(files) == 0 {
		return interpreters(root, boot), nil
	}

	var paths []string
	for _, f := range files {
		paths = append(paths, f.path, f.otherPath())
	}

	slices.Sort(paths)
	ownersOf, err := dpkg.New(m.sys).PackageNames(ctx, slices.Compact(paths))
	if err != nil {
		return nil, fmt.Errorf("find the packages of the files that services run: %w", err)
	}

	for i, f := range files {
		files[i].owners = append(ownersOf(f.path), ownersOf(f.otherPath())...)
	}

	return append(files, interpreters(root, boot)...), nil
}

// AddOldCode adds to doc the replaced versions of packages that services still run, and remembers the versions in doc
// for later calls. It must not be called concurrently.
func (m *Machine) AddOldCode(ctx context.Context, doc *patch.Sources) error {
	file := ""
	if m.file != "" {
		file = strings.TrimSuffix(m.file, ".json") + "-versions.json"
	}

	h := readHistory(file)
	if now := time.Now(); h.update(doc, now.Add(-sys.SinceBoot()), now) {
		h.write(file)
	}

	files, err := m.ownedStaleFiles(ctx)
	doc.OldCode = h.oldCode(files, doc.InstallTimes)
	return err
}

// oldCode returns the versions that stale files came from, sorted by package.
func (h history) oldCode(files []staleFile, installTimes map[string]time.Time) (all []patch.OldCode) {
	for _, f := range files {
		for _, old := range h.versionsOf(f, installTimes) {
			i, ok := slices.BinarySearchFunc(all, old, compareOldCode)
			if !ok {
				all = slices.Insert(all, i, old)
			}

			if j, ok := slices.BinarySearch(all[i].Units, f.unit); !ok {
				all[i].Units = slices.Insert(all[i].Units, j, f.unit)
			}
		}
	}

	return all
}

func compareOldCode(a, b patch.OldCode) int {
	key := func(old patch.OldCode) string {
		return old.Package.Name + " " + old.Package.Version + " " + strconv.FormatBool(old.Unsure)
	}

	return strings.Compare(key(a), key(b))
}

// versionsOf returns the replaced versions that a stale file may have come from, without their units.
func (h history) versionsOf(f staleFile, installTimes map[string]time.Time) (all []patch.OldCode) {
	for _, name := range f.owners {
		isYounger := f.started.After(installTimes[name])
		if isYounger && f.isScript { // something other than its package has changed the file
			continue
		}

		// A process that started after the last installation has inherited the file from one that has ended.
		if p, ok := h.versionAt(name, f.started); !ok || isYounger {
			all = append(all, patch.OldCode{Package: patch.Package{Name: name}})
		} else if !h.isCurrent(p) {
			all = append(all, patch.OldCode{Package: p})
		}
	}

	if f.language != "" {
		return h.replacedModules(f)
	}

	if !f.isOrphan() {
		return all
	}

	// Any package that was replaced since the process started may have had the file, even before the agent's first look.
	for name := range h {
		if p, ok := h.versionAt(name, f.started); ok && !h.isCurrent(p) {
			all = append(all, patch.OldCode{Package: p, Unsure: true})
		} else if !f.started.IsZero() && h.isUnknownAt(name, f.started) {
			all = append(all, patch.OldCode{Package: patch.Package{Name: name}, Unsure: true})
		}
	}

	return all
}

// StaleUnits returns the sorted services that run, or may run, a replaced file of one of the packages.
func (m *Machine) StaleUnits(ctx context.Context, packages []string) (units []string, err error) {
	files, err := m.ownedStaleFiles(ctx)
	for _, f := range files {
		mayBeFrom := func(name string) bool { return slices.Contains(f.owners, name) || hasModules(name, f.language) }
		if f.isOrphan() || slices.ContainsFunc(packages, mayBeFrom) {
			units = append(units, f.unit)
		}
	}

	slices.Sort(units)
	return slices.Compact(units), err
}
