package system

import (
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// sysctlDirs returns the directories of sysctl.d(5). A file hides files with the same name in later directories.
func sysctlDirs() []string {
	return []string{"/etc/sysctl.d/", "/run/sysctl.d/", "/usr/local/lib/sysctl.d/", "/usr/lib/sysctl.d/", "/lib/sysctl.d/"}
}

// parseAssignment returns the key of a line as the id of a resource, and its value. Other lines have no key.
func parseAssignment(line string) (key, value string) {
	name, value, ok := strings.Cut(line, "=")
	if !ok {
		return "", ""
	}

	return (&resourcetype.Sysctl{Key: strings.TrimPrefix(strings.TrimSpace(name), "-")}).ID(""), value
}

// listOtherSysctlFiles returns the sysctl.d files that are read at boot and whose names sort later than after, in the
// order in which they are read. It omits the two files that the agent edits, and links to them.
func listOtherSysctlFiles(after string) (names []string, err error) {
	byBase := map[string]string{}

	// Go from the lowest precedence to the highest, so that a file replaces the ones that it hides.
	for _, dir := range slices.Backward(sysctlDirs()) {
		files, err := os.ReadDir(dir)
		if sys.UnlessMissing(err) != nil {
			return nil, err
		}

		for _, f := range files {
			if base := f.Name(); strings.HasSuffix(base, ".conf") && base[0] != '.' && base > after && !f.IsDir() {
				byBase[base] = dir + base
			}
		}
	}

	for _, base := range slices.Sorted(maps.Keys(byBase)) {
		real, err := resolve(byBase[base])
		if err != nil {
			return nil, err
		}

		if real != ownSysctlFile && real != lastSysctlFile {
			names = append(names, byBase[base])
		}
	}

	return names, nil
}

// findOverride returns a file that would defeat the desired state at boot, or "". For an absent key, that is any file
// that sets it. For a value, it is a file that is read after the agent's and has the last word with a different value.
func findOverride(id string, a *resourcetype.Sysctl) (file string, err error) {
	switch {
	case a.Ensure == "absent":
		// The empty name sorts first, so this visits all files.
		err = visitAssignments("", func(name, key, _ string) {
			// A key may be a pattern. An invalid pattern is ignored, as it is at boot.
			if matches, _ := path.Match(sysctlPath(key), sysctlPath(id)); matches {
				file = name
			}
		})
	case trueByDefault(a.Persist):
		err = visitAssignments(path.Base(ownSysctlFile), func(name, key, value string) {
			switch {
			case key != id:
			// A later file restores the declared value, so earlier ones do not matter.
			case sameValue(*a.Value, value):
				file = ""
			default:
				file = name
			}
		})
	}

	if err != nil {
		return "", err
	}

	return file, nil
}

// visitAssignments calls visit for each line of the files that listOtherSysctlFiles returns, in order. The key is empty
// for a line that is not an assignment.
func visitAssignments(after string, visit func(file, key, value string)) error {
	names, err := listOtherSysctlFiles(after)
	if err != nil {
		return err
	}

	for _, name := range names {
		text, err := os.ReadFile(name)
		if sys.UnlessMissing(err) != nil {
			return err
		}

		for line := range strings.Lines(string(text)) {
			key, value := parseAssignment(line)
			visit(name, key, value)
		}
	}

	return nil
}

// isWriteOnly reports whether a parameter is an action, such as vm.drop_caches. Not even root can read one.
func isWriteOnly(id string) bool {
	info, err := os.Stat(sysctlPath(id))
	return err == nil && info.Mode()&0o444 == 0
}
