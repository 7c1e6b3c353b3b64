package updates

import (
	"encoding/json"
	"os"
	"slices"
	"time"

	"github.com/muster-hq/muster/internal/atomicfile"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// history has the versions of each package that processes may have loaded since the boot, the oldest first. It is kept
// in a file, and not in memory.
type history map[string][]period

// period is the time from which a version of a package was installed.
type period struct {
	Package patch.Package `json:"package,omitzero"` // zero while it is not installed
	Since   time.Time     `json:"since"`
}

// readHistory returns the history in a file. It is empty if the file is missing or damaged.
func readHistory(file string) history {
	var h history
	if data, err := os.ReadFile(file); err != nil || json.Unmarshal(data, &h) != nil || h == nil {
		return history{}
	}

	return h
}

func (h history) write(file string) {
	if data, err := json.Marshal(h); err == nil && file != "" {
		_ = atomicfile.Write(file, data) // without it, the versions of old code are only unknown
	}
}

// update records the installed packages, and forgets the versions that were replaced before the boot. It reports
// whether the history has changed.
func (h history) update(doc *patch.Sources, boot, now time.Time) (changed bool) {
	current := map[string]period{}
	for name := range h {
		current[name] = period{Since: now}
	}

	for _, p := range doc.Packages {
		current[p.Name] = period{Package: p, Since: doc.InstallTimes[p.Name]}
	}

	isFirst := len(h) == 0
	for name, next := range current {
		periods := h[name]
		if len(periods) == 0 && !isFirst {
			periods = []period{{}} // it is new, so no process has an earlier version
		}

		if last := len(periods) - 1; last >= 0 && periods[last].Package.Version == next.Package.Version {
			changed = changed || periods[last].Package != next.Package // its origin may have changed
			periods[last].Package = next.Package
		} else {
			periods = append(periods, next)
			changed = true
		}

		for len(periods) > 1 && periods[1].Since.Before(boot) {
			periods = periods[1:]
		}

		h[name] = periods
		if periods[0].Package.Name == "" && len(periods) == 1 {
			delete(h, name)
		}
	}

	return changed
}

// versionAt returns the version of a package that was installed at a time, or false if none is known.
func (h history) versionAt(name string, t time.Time) (patch.Package, bool) {
	for _, p := range slices.Backward(h[name]) {
		if !p.Since.After(t) {
			return p.Package, p.Package.Name != ""
		}
	}

	return patch.Package{}, false
}

// isUnknownAt reports whether a package may have had a version at a time that the agent has never seen.
func (h history) isUnknownAt(name string, t time.Time) bool {
	return len(h[name]) > 0 && h[name][0].Since.After(t)
}

// isCurrent reports whether p is the installed version of its package.
func (h history) isCurrent(p patch.Package) bool {
	periods := h[p.Name]
	return len(periods) > 0 && periods[len(periods)-1].Package.Version == p.Version
}
