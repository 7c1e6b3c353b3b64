package system

import (
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/collection"
)

// sysctlDirs returns the directories of sysctl.d(5). A file hides those of its name in the later ones.
func sysctlDirs() []string {
	return []string{"/etc/sysctl.d/", "/run/sysctl.d/", "/usr/local/lib/sysctl.d/", "/usr/lib/sysctl.d/", "/lib/sysctl.d/"}
}

// parseAssignment returns the key of a line as the id of a resource, and its value. Other lines have no key.
func parseAssignment(line string) (key, value string) {
	name, value, ok := strings.Cut(line, "=")
	if !ok {
		return "", ""
	}

	return (&collection.Sysctl{Key: strings.TrimPrefix(strings.TrimSpace(name), "-")}).ID(""), value
}

// listOtherSysctlFiles returns the files that the boot reads and the agent does not edit, in their order, as far as
// their names sort after a string.
func listOtherSysctlFiles(after string) (names []string, err error) {
	byBase := map[string]string{}
	for _, dir := range slices.Backward(sysctlDirs()) {
		files, err := os.ReadDir(dir)
		if ignoreMissing(err) != nil {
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

// findOverride returns the file that defeats a description at boot, or "". For an absent key that is any file that sets
// it, also by a pattern. For a value it is one that is read after the agent's.
func findOverride(id string, a *collection.Sysctl) (file string, err error) {
	after := path.Base(ownSysctlFile)
	if a.Ensure == "absent" {
		after = ""
	} else if !trueByDefault(a.Persist) {
		return "", nil
	}

	names, err := listOtherSysctlFiles(after)
	for _, name := range names {
		text, err := os.ReadFile(name)
		if ignoreMissing(err) != nil {
			return "", err
		}

		for line := range strings.Lines(string(text)) {
			key, value := parseAssignment(line)
			if a.Ensure == "absent" {
				if matches, _ := path.Match(sysctlPath(key), sysctlPath(id)); matches { // the boot ignores an invalid pattern
					file = name
				}
			} else if key == id {
				file = name
				if sameValue(*a.Value, value) {
					file = ""
				}
			}
		}
	}

	return file, err
}

// isWriteOnly reports whether a parameter is an action, such as vm.drop_caches. Not even root can read one.
func isWriteOnly(id string) bool {
	info, err := os.Stat(sysctlPath(id))
	return err == nil && info.Mode()&0o444 == 0
}
