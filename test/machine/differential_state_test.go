//go:build lab

package machine

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/muster-hq/muster/test/lab/guest"
)

// comparedDirs are read completely. The rest of /usr belongs to packages, which are compared by name and version.
var comparedDirs = []string{"/etc", "/home", "/mnt", "/opt", "/root", "/srv", "/usr/local", "/var"}

// exemptPaths matches the files and directories that may differ between twins.
var exemptPaths = regexp.MustCompile("^(" + strings.Join([]string{
	// Only Muster's hosts have an agent and a copy of the repository.
	`/var/lib/muster-agent`, projectsDir,
	// These record when and how something was done.
	`/var/(log|cache)`, `/var/lib/(apt|dpkg|sudo|systemd|wtmpdb)`,
	// Ansible's and systemd's temporary files have random names.
	`(/root|/home/[^/]+)/\.ansible(_async)?`, `/var/tmp/systemd-private-.*`,
	// listEntries compares these files line by line, so that one case's accounts don't affect the next case.
	`/etc/(passwd|group|shadow|gshadow|subuid|subgid)-?`,
}, "|") + ")$")

// listEntries prints a line "KEY:VALUE" for each package, account, group and active or failed service. It omits the
// day of a password's last change, and the services that systemd starts on demand.
const listEntries = `
dpkg-query -W -f 'package ${Package}:${Version} ${Status}\n'
sed 's/^/user /' /etc/passwd
sed 's/^/group /' /etc/group
cut -d: -f1,2,4- /etc/shadow | sed 's/^/password /'
systemctl list-units --type=service --state=active,failed --plain --no-legend |
	awk '$1 !~ /^(systemd-|user)/ { print "service " $1 ":" $3 " " $4 }'
`

// machineState maps a path, or a key such as "package shop", to everything that is compared about it. It is read
// without any of Muster's or Ansible's code.
type machineState map[string]string

// differingKeys returns the sorted keys that only one of the states has, or that have different values.
func (s machineState) differingKeys(other machineState) []string {
	var keys []string
	for key, value := range s {
		if other[key] != value {
			keys = append(keys, key)
		}
	}

	for key := range other {
		if _, ok := s[key]; !ok {
			keys = append(keys, key)
		}
	}

	slices.Sort(keys)
	return keys
}

func (s machineState) describe(key string) string {
	value, ok := s[key]
	if !ok {
		return "absent"
	}

	return fmt.Sprintf("%.1500q", value)
}

func readMachines(t *testing.T, guests map[string]*guest.Guest) map[string]machineState {
	t.Helper()
	states := map[string]machineState{}
	for name, g := range guests {
		state := machineState{}
		for line := range strings.Lines(g.MustRun(t, "bash", "-o", "pipefail", "-ec", listEntries)) {
			key, value, _ := strings.Cut(strings.TrimSpace(line), ":")
			state[key] = value
		}

		for _, dir := range comparedDirs {
			if err := state.addFiles(g.Root, dir); err != nil {
				t.Fatalf("read the files of %s: %v", name, err)
			}
		}

		states[name] = state
	}

	return states
}

// addFiles adds the files below dir in the guest whose file system is root.
func (s machineState) addFiles(root, dir string) error {
	return filepath.WalkDir(root+dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		name := strings.TrimPrefix(path, root)
		switch {
		case !exemptPaths.MatchString(name):
			s[name], err = describeFile(path)
			return err
		case entry.IsDir():
			return filepath.SkipDir
		default:
			return nil
		}
	})
}

// describeFile returns a file's type, mode and owner, followed by its content or the target of a link.
func describeFile(path string) (string, error) {
	info, err := os.Lstat(path)
	if err != nil {
		return "", err
	}

	stat := info.Sys().(*syscall.Stat_t)
	attributes := fmt.Sprintf("%s %d:%d ", info.Mode(), stat.Uid, stat.Gid)
	switch {
	case info.Mode().IsRegular():
		content, err := os.ReadFile(path)
		return attributes + string(content), err
	case info.Mode()&fs.ModeSymlink != 0:
		target, err := os.Readlink(path)
		return attributes + target, err
	default:
		return attributes, nil
	}
}
