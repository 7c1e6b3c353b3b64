// Package pkgmgr detects the machine's package manager and provides the operations that several resource types share:
// checking its locks, running its tools, and listing the files of its packages.
package pkgmgr

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/osrelease"
	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
	"github.com/muster-hq/muster/internal/systems"
)

// Files reads the machine's files.
type Files interface {
	Lstat(name string) (sys.Info, error)
	OpenContent(name string) (f *os.File, real string, err error)
}

// The databases and settings of package managers.
const (
	DpkgStatus   = "/var/lib/dpkg/status"
	ApkInstalled = "/lib/apk/db/installed"
	PacmanLocal  = "/var/lib/pacman/local"
	PacmanLock   = "/var/lib/pacman/db.lck"
	PacmanConf   = "/etc/pacman.conf"
)

// inRPMDirs returns the paths of the named files in every directory where rpm may keep its database. Debian's build of
// rpm uses the last one.
func inRPMDirs(names ...string) (paths []string) {
	for _, dir := range []string{"/usr/lib/sysimage/rpm", "/var/lib/rpm", "/root/.rpmdb"} {
		for _, name := range names {
			paths = append(paths, path.Join(dir, name))
		}
	}

	return paths
}

// RPMFiles returns the files of rpm's database that a transaction changes, for all locations and formats. Queries touch
// one of them too, but leave it empty, so Stamp ignores it.
func RPMFiles() []string {
	return inRPMDirs("rpmdb.sqlite", "rpmdb.sqlite-wal", "Packages", "Packages.db")
}

// Manager is the package manager of a machine.
type Manager struct {
	Name    string // one of package pkgname
	Program string // "dnf5", "yum"
	Reason  string // why it was chosen
}

// kind says how to recognize a package manager.
type kind struct {
	name, family        string
	programs, databases []string
}

func kinds() []kind {
	return []kind{
		{pkgname.Apt, systems.Debian, []string{"apt-get"}, []string{DpkgStatus}},
		{pkgname.Dnf, systems.RedHat, []string{"dnf", "dnf5", "yum"}, RPMFiles()},
		{pkgname.Zypper, systems.SUSE, []string{"zypper"}, RPMFiles()},
		{pkgname.Pacman, systems.Arch, []string{"pacman"}, []string{PacmanLocal + "/ALPM_DB_VERSION"}},
		{pkgname.Apk, systems.Alpine, []string{"apk"}, []string{ApkInstalled}},
	}
}

// ErrNone is returned by Detect for a machine without a package manager.
var ErrNone = errors.New("this machine has none of apt, dnf, yum, zypper, pacman and apk")

// Detect returns the package manager that setting names. If setting is empty, it chooses among the installed managers
// in this order: the distribution's own, one whose database is in use, any other. It returns ErrNone if none is
// installed. It starts no program.
func Detect(f Files, setting string) (Manager, error) {
	all := kinds()
	if i := slices.IndexFunc(all, func(k kind) bool { return k.name == setting }); i >= 0 {
		// The second argument becomes part of Manager.Reason, which tells the user why this manager was chosen.
		m, err := all[i].find(f, "the agent's setting package-manager names "+setting)
		if errors.Is(err, ErrNone) {
			err = fmt.Errorf("the agent's setting package-manager names %s, which is not installed; "+
				"install it or remove the setting", setting)
		}

		return m, err
	}

	if m, err := detectByDistribution(f, all); !errors.Is(err, ErrNone) {
		return m, err
	}

	if m, err := detectByDatabase(f, all); !errors.Is(err, ErrNone) {
		return m, err
	}

	for _, k := range all {
		m, err := k.find(f, "neither /etc/os-release nor a database points to a package manager")
		if !errors.Is(err, ErrNone) {
			return m, err
		}
	}

	return Manager{}, ErrNone
}

// detectByDistribution returns the installed manager of a distribution that /etc/os-release names, or ErrNone.
func detectByDistribution(f Files, all []kind) (Manager, error) {
	release, err := ReadFile(f, "/etc/os-release")
	if err != nil {
		return Manager{}, err
	}

	for _, system := range osrelease.Parse(release).IDs() {
		i := slices.IndexFunc(all, func(k kind) bool { return k.family == systems.Family(system) })
		if i < 0 {
			continue
		}

		if m, err := all[i].find(f, "/etc/os-release names "+system); !errors.Is(err, ErrNone) {
			return m, err
		}
	}

	return Manager{}, ErrNone
}

// detectByDatabase returns the first installed manager whose database is not empty, or ErrNone.
func detectByDatabase(f Files, all []kind) (Manager, error) {
	for _, k := range all {
		database, err := firstFile(f, k.databases)
		if err != nil {
			return Manager{}, err
		}

		if database == "" {
			continue
		}

		if m, err := k.find(f, "the database "+database+" is in use"); !errors.Is(err, ErrNone) {
			return m, err
		}
	}

	return Manager{}, ErrNone
}

// Provider returns the result of Detect for a resource.Detector.
func Provider(m Manager, err error) resource.Provider {
	if err != nil {
		return resource.Provider{Reason: err.Error()}
	}

	return resource.Provider{Name: m.Name, Reason: m.Reason}
}

// find returns the manager if one of its programs is installed, else ErrNone.
func (k kind) find(f Files, why string) (Manager, error) {
	var paths []string
	for _, program := range k.programs {
		for dir := range strings.SplitSeq(sys.SearchPath, ":") {
			paths = append(paths, path.Join(dir, program))
		}
	}

	found, err := firstFile(f, paths)
	if err != nil {
		return Manager{}, err
	}

	if found == "" {
		return Manager{}, ErrNone
	}

	return Manager{k.name, path.Base(found), why + ", and " + found + " exists"}, nil
}

// firstFile returns the first of the files that exists and is not empty, or "".
func firstFile(f Files, names []string) (string, error) {
	for _, name := range names {
		if stamp, err := Stamp(f, name); err != nil || stamp != "" {
			return name, err
		}
	}

	return "", nil
}

// Stamp returns a string that changes when one of the files is written. Empty files and those that the agent may not
// use count as missing.
func Stamp(f Files, names ...string) (string, error) {
	var stamp strings.Builder
	for _, name := range names {
		switch i, err := f.Lstat(name); {
		case errors.Is(err, fs.ErrNotExist), errors.Is(err, fs.ErrPermission), errors.Is(err, sys.ErrUnsafePath):
		case err != nil:
			return "", err
		case i.Size > 0:
			fmt.Fprintln(&stamp, name, i.Size, i.Modified.UnixNano())
		}
	}

	return stamp.String(), nil
}

// ReadFile returns a small file, or "" if it is missing.
func ReadFile(f Files, name string) (string, error) {
	const limit = 4 << 20
	file, _, err := f.OpenContent(name)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	} else if err != nil {
		return "", err
	}

	defer file.Close()

	text, err := io.ReadAll(io.LimitReader(file, limit))
	if len(text) == limit {
		return "", fmt.Errorf("%s is larger than %d MiB", name, limit>>20)
	}

	return string(text), err
}
