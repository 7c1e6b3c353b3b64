package sys

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"time"
	"unique"

	"golang.org/x/sys/unix"
)

// SELinuxDir is where the kernel shows the state of SELinux.
const SELinuxDir = "/sys/fs/selinux"

const (
	// maxCachedLabels bounds the cache, which is emptied when it is full.
	maxCachedLabels = 100_000
	// lookupBatch is how many paths one call of matchpathcon receives. It keeps the arguments below the kernel's limit.
	lookupBatch   = 250
	lookupTimeout = time.Minute
)

// errNoMatchpathcon means that the policy cannot be asked for labels.
var errNoMatchpathcon = errors.New("SELinux is enabled, but matchpathcon is missing, so labels cannot be checked; " +
	"install the package selinux-utils (Debian) or libselinux-utils (Red Hat)")

// SELinux is the SELinux policy of a machine. It is safe for concurrent use.
//
// The policy's own matchpathcon says which label a path should have. Its results are cached until the policy's files
// change, so that checking an unchanged file starts no program.
type SELinux struct {
	m    *Machine
	name string // of the policy, such as "targeted"

	mu           sync.Mutex
	version      [2]unix.Timespec // of the files from which labels and customizable come
	labels       map[labelKey]unique.Handle[string]
	customizable []string // types that stay, whatever the policy says about the path
}

// labelKey is what the policy's label depends on: a path without links, and the type of the file.
type labelKey struct {
	path     string
	fileType fs.FileMode
}

// SELinux returns the machine's policy. It returns nil if SELinux is disabled, or if the agent is confined or not root.
func (m *Machine) SELinux() *SELinux { return m.selinux }

// hasSELinux reports whether SELinux is enforcing or permissive. Like libselinux, it takes a read-only SELinuxDir to
// mean disabled, which is how containers are told to leave the host's policy alone.
func hasSELinux() bool {
	var st unix.Statfs_t
	return unix.Statfs(SELinuxDir, &st) == nil && uint32(st.Type) == unix.SELINUX_MAGIC && st.Flags&unix.ST_RDONLY == 0
}

func detectSELinux(m *Machine) *SELinux {
	if os.Geteuid() != 0 || !hasSELinux() {
		return nil
	}

	name := readSetting("/etc/selinux/config", "SELINUXTYPE")
	if name == "" {
		return nil
	}

	return &SELinux{m: m, name: name}
}

// readSetting returns the value of a line KEY=VALUE in a file, or "".
func readSetting(file, key string) string {
	text, _ := os.ReadFile(file) // a missing file sets nothing
	for line := range strings.Lines(string(text)) {
		if name, value, _ := strings.Cut(line, "="); strings.TrimSpace(name) == key {
			return strings.TrimSpace(value)
		}
	}

	return ""
}

// StoreDir returns the directory in which semanage keeps the local changes to the policy.
func (s *SELinux) StoreDir() string {
	root := cmp.Or(readSetting("/etc/selinux/semanage.conf", "store-root"), "/var/lib/selinux")
	return path.Join(root, s.name, "active")
}

// LabelType returns the type in a label, such as etc_t in system_u:object_r:etc_t:s0. It returns "" if there is none.
func LabelType(label string) string {
	if parts := strings.SplitN(label, ":", 4); len(parts) >= 3 {
		return parts[2]
	}

	return ""
}

// TypeOf returns the type that the policy specifies for a file at name, or "" if it specifies none. fileType is 0 for a
// regular file. The file need not exist.
func (s *SELinux) TypeOf(name string, fileType fs.FileMode) (string, error) {
	key := labelKey{s.m.RealPath(name), fileType}
	labels, err := s.lookup(key)
	return LabelType(labels[key]), err
}

// Prefetch looks up the labels of files that are about to be created, which is much faster than one at a time. It does
// nothing if s is nil.
func (s *SELinux) Prefetch(fileTypes map[string]fs.FileMode) {
	if s == nil {
		return
	}

	var keys []labelKey
	for name, fileType := range fileTypes {
		keys = append(keys, labelKey{s.m.RealPath(name), fileType})
	}

	_, _ = s.lookup(keys...) // creating the files reports the error
}

// lookup returns the policy's labels. A label is "" if the policy specifies none, as for the files in /tmp.
func (s *SELinux) lookup(keys ...labelKey) (map[labelKey]string, error) {
	labels, version, err := s.cached(keys)
	if err != nil {
		return nil, err
	}

	missing := map[fs.FileMode][]string{}
	for _, key := range keys {
		if _, ok := labels[key]; !ok {
			missing[key.fileType] = append(missing[key.fileType], key.path)
		}
	}

	for _, fileType := range slices.Sorted(maps.Keys(missing)) {
		for batch := range slices.Chunk(missing[fileType], lookupBatch) {
			found, err := s.runMatchpathcon(fileType, batch)
			if err != nil {
				return nil, err
			}

			s.remember(version, found)
			maps.Copy(labels, found)
		}
	}

	return labels, nil
}

// cached returns the labels that are in the cache, and the version of the policy to which they belong. It empties the
// cache first if the policy has changed.
func (s *SELinux) cached(keys []labelKey) (labels map[labelKey]string, version [2]unix.Timespec, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	// The policy's tools rename new files into place, which changes their directories.
	contexts := path.Join("/etc/selinux", s.name, "contexts")
	for i, dir := range []string{contexts, contexts + "/files"} {
		var st unix.Stat_t
		if err := unix.Stat(dir, &st); err != nil {
			return nil, version, fmt.Errorf("read the SELinux policy in %s: %w", dir, err)
		}

		version[i] = st.Ctim
	}

	if version != s.version {
		text, err := os.ReadFile(contexts + "/customizable_types")
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, version, fmt.Errorf("read the SELinux policy: %w", err)
		}

		s.version = version
		s.customizable = strings.Fields(string(text))
		s.labels = map[labelKey]unique.Handle[string]{}
	}

	labels = map[labelKey]string{}
	for _, key := range keys {
		if label, ok := s.labels[key]; ok {
			labels[key] = label.Value()
		}
	}

	return labels, version, nil
}

// remember caches labels, unless the policy has changed since version.
func (s *SELinux) remember(version [2]unix.Timespec, labels map[labelKey]string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if version != s.version {
		return
	}

	if len(s.labels) >= maxCachedLabels {
		clear(s.labels)
	}

	for key, label := range labels {
		s.labels[key] = unique.Make(label)
	}
}

func (s *SELinux) runMatchpathcon(fileType fs.FileMode, paths []string) (map[labelKey]string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()

	class := "file"
	switch fileType {
	case fs.ModeDir:
		class = "dir"
	case fs.ModeSymlink:
		class = "lnk_file"
	}

	// -n omits the paths, which may contain line breaks. -N prints labels as the kernel knows them.
	argv := append([]string{"matchpathcon", "-n", "-N", "-m", class, "--"}, paths...)
	result, err := s.m.Run(ctx, Command{Argv: argv, Limit: 1 << 20})
	lines := strings.Fields(result.Stdout)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, errNoMatchpathcon
	case err != nil:
		return nil, err
	case result.ExitCode != 0 || len(lines) != len(paths):
		return nil, fmt.Errorf("look up the SELinux label: matchpathcon failed: %.500s", result.Stderr)
	}

	labels := map[labelKey]string{}
	for i, name := range paths {
		labels[labelKey{name, fileType}] = strings.TrimPrefix(lines[i], "<<none>>")
	}

	return labels, nil
}

// accepts reports whether a file may keep its label although the policy specifies the label wanted. The rules are the
// same as restorecon's: only the type matters, and a customizable type stays. Containers, for example, put such a type
// on the files that they mount.
func (s *SELinux) accepts(label, wanted string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return wanted == "" || LabelType(label) == LabelType(wanted) || slices.Contains(s.customizable, LabelType(label))
}
