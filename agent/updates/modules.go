package updates

import (
	"io/fs"
	"path"
	"strings"
	"time"

	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// modulePackages matches the packages of an interpreter's modules, as Debian and the rpm distributions name them. The
// name of each group is the interpreter's.
var modulePackages = pattern.Lazy(`^(?:(?P<python>(?:lib)?python[\d.]*-.*)|(?P<perl>perl-.*|lib.*-perl)|` +
	`(?P<ruby>ruby(?:gem)?-.*)|(?P<node>node(?:js)?-.*)|(?P<java>lib.*-java))$`)

// interpreters returns the services' processes that run an interpreter. boot is the time of the boot.
//
// An interpreter closes the modules that it has imported, so nothing shows which ones a process has.
func interpreters(root fs.FS, boot time.Time) (files []staleFile) {
	for _, p := range serviceProcesses(root) {
		program, _ := fs.ReadLink(root, p.dir+"/exe") // the process may have ended
		language := strings.TrimRight(path.Base(strings.TrimSuffix(program, " (deleted)")), "0123456789.")
		if modulePackages().SubexpIndex(language) >= 0 {
			files = append(files, staleFile{unit: p.unit, started: startOf(root, p.dir, boot), language: language})
		}
	}

	return files
}

// hasModules reports whether a package has modules for the interpreter of a language.
func hasModules(name, language string) bool {
	match := modulePackages().FindStringSubmatch(name)
	return match != nil && language != "" && match[modulePackages().SubexpIndex(language)] != ""
}

// replacedModules returns the versions of the modules that were replaced since an interpreter started.
func (h history) replacedModules(interpreter staleFile) (all []patch.OldCode) {
	for name := range h {
		p, ok := h.versionAt(name, interpreter.started)
		if ok && !h.isCurrent(p) && hasModules(name, interpreter.language) {
			all = append(all, patch.OldCode{Package: p, Unsure: true})
		}
	}

	return all
}
