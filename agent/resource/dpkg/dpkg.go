// Package dpkg finds the package that a file or directory belongs to. It reads dpkg's database directly, because
// starting a program for each of 10,000 files would take minutes. For other package managers it uses package pkgmgr.
package dpkg

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/apt"
	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/agent/sys"
)

// System is the part of the machine that the package uses.
type System interface {
	pkgmgr.System
	Open(name string) (*os.File, error)
}

const (
	statusFile = "/var/lib/dpkg/status"
	infoDir    = "/var/lib/dpkg/info"
)

// File is a file or directory of a package.
type File struct {
	Package  string // with ":arch" if dpkg needs that
	Path     string // as the package names it
	MD5      string // of the package's version; "" if unknown
	Conffile bool
	// Other is set for a file of another package manager. MD5 is then "", and a configuration file goes with its package.
	Other *pkgmgr.File
}

// Removed reports whether a change removes the package.
func (f File) Removed(ctx context.Context, c resource.Change) bool {
	name, _, _ := strings.Cut(f.Package, ":")
	return c.Effect(ctx, "packages", name).Gone() || c.Effect(ctx, "packages", f.Package).Gone()
}

// Database is dpkg's database. It is safe for concurrent use.
type Database struct {
	sys System

	mu        sync.Mutex
	status    sys.Info // of the file from which conffiles was read
	conffiles map[string]File
	stamp     string // of the databases from which others was read
	others    map[string]pkgmgr.File
}

// New returns the database of a machine.
func New(s System) *Database { return &Database{sys: s} }

// Conffile returns dpkg's record of the configuration file at a path, or the zero File. The configuration files of a
// removed package count until it is purged, because dpkg does not write them again when the package is reinstalled.
func (d *Database) Conffile(name string) (File, error) {
	status, err := d.sys.Lstat(statusFile)
	if errors.Is(err, fs.ErrNotExist) {
		return File{}, nil
	} else if err != nil {
		return File{}, err
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	if status != d.status {
		all := map[string]File{}
		if err := pkgmgr.Lines(d.sys, statusFile, statusParser(all)); err != nil {
			return File{}, err
		}

		d.status = status
		d.conffiles = all
	}

	return d.conffiles[name], nil
}

// OtherConffile returns the record that rpm, pacman or apk has of a file below /etc, or the zero File. It ignores
// errors, because their only effect is that a release restores the recorded file instead of the package's newer
// version.
func (d *Database) OtherConffile(ctx context.Context, name string) pkgmgr.File {
	if !strings.HasPrefix(name, "/etc/") || d.sys.Confined() {
		return pkgmgr.File{}
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	stamp, err := pkgmgr.Stamp(d.sys, append(pkgmgr.RPMFiles(), pkgmgr.PacmanLocal, pkgmgr.ApkInstalled)...)
	if err == nil && stamp != d.stamp {
		if d.others, err = pkgmgr.Configuration(ctx, d.sys); err == nil {
			d.stamp = stamp
		}
	}

	return d.others[name]
}

// statusParser returns a function that takes the lines of the status file and adds their configuration files to all.
func statusParser(all map[string]File) func(line string) {
	var pkg, field string
	return func(line string) {
		if !strings.HasPrefix(line, " ") {
			var value string
			field, value, _ = strings.Cut(line, ":")
			if field == "Package" {
				pkg = strings.TrimSpace(value)
			}

			return
		}

		// A flag such as "obsolete" after the digest says that the package no longer has the file.
		if at := strings.LastIndexByte(line, ' '); field == "Conffiles" && at > 1 && len(line[at+1:]) == 32 {
			all[line[1:at]] = File{Package: pkg, Path: line[1:at], MD5: line[at+1:], Conffile: true}
		}
	}
}

// usrMergedPath returns the place of a path on a machine whose /bin, /sbin and /lib are links into /usr.
func usrMergedPath(name string) string {
	for _, dir := range []string{"/bin/", "/sbin/", "/lib/", "/lib64/"} {
		if strings.HasPrefix(name, dir) {
			return "/usr" + name
		}
	}

	return name
}

// Owners returns the packages that contain name, which must be a file or directory that the change c knows. It reads
// the packages' file lists only once per change.
func (d *Database) Owners(ctx context.Context, c resource.Change, name string) ([]File, error) {
	all, err := c.Once("dpkg", func() (any, error) {
		return d.owners(ctx,
			slices.Concat(c.Recorded("files"), c.Recorded("directories"), c.Unwanted("files"), c.Unwanted("directories")))
	})
	if err != nil {
		return nil, fmt.Errorf("find its package: %w", err)
	}

	return all.(map[string][]File)[usrMergedPath(name)], nil
}

// PackageNames looks up some paths, and returns a function that returns the names of the packages that contain one of
// them. The names have no architecture.
func (d *Database) PackageNames(ctx context.Context, paths []string) (func(path string) []string, error) {
	byPath, err := d.owners(ctx, paths)
	return func(path string) (names []string) {
		for _, f := range byPath[usrMergedPath(path)] {
			name, _, _ := strings.Cut(f.Package, ":")
			names = append(names, name)
		}

		return names
	}, err
}

// owners returns the packages that contain each of the paths, from dpkg's file lists and from the other package
// managers. The keys are normalized with usrMergedPath, because a package may list /bin/x for /usr/bin/x.
func (d *Database) owners(ctx context.Context, paths []string) (map[string][]File, error) {
	byPath := map[string][]File{}

	// The keys of the map select which entries of the file lists are kept.
	for _, p := range paths {
		byPath[usrMergedPath(p)] = nil
	}

	lists, err := d.sys.ReadDir(infoDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	slices.Sort(lists)
	for _, list := range lists {
		pkg, ok := strings.CutSuffix(list, ".list")
		if !ok {
			continue
		}

		err := pkgmgr.Lines(d.sys, path.Join(infoDir, list), func(line string) {
			if others, ok := byPath[usrMergedPath(line)]; ok {
				byPath[usrMergedPath(line)] = append(others, File{Package: pkg, Path: line})
			}
		})
		if err != nil {
			return nil, err
		}
	}

	return byPath, pkgmgr.Contents(ctx, d.sys, nil, paths, func(f pkgmgr.File) {
		if others, ok := byPath[usrMergedPath(f.Path)]; ok {
			byPath[usrMergedPath(f.Path)] = append(others, File{
				Package:  f.Package,
				Path:     f.Path,
				Conffile: strings.HasPrefix(f.Path, "/etc/"),
				Other:    &f,
			})
		}
	})
}

// File returns the package's record of the file name, or the zero File if no package has it. name must be a file that
// the change c knows.
func (d *Database) File(ctx context.Context, c resource.Change, name string) (File, error) {
	if f, err := d.Conffile(name); err != nil || f.Conffile {
		return f, err
	}

	owners, err := d.Owners(ctx, c, name)
	if len(owners) == 0 {
		return File{}, err
	}

	f := owners[0]
	err = pkgmgr.Lines(d.sys, path.Join(infoDir, f.Package+".md5sums"), func(line string) {
		if sum, name, _ := strings.Cut(line, "  "); "/"+name == f.Path {
			f.MD5 = sum
		}
	})

	return f, err
}

// Unpack downloads the installed version of f's package with apt, extracts it into a temporary directory, and calls use
// with the path of f's copy. The directory is deleted when Unpack returns.
//
// It is used to restore the package's version of a file. It returns resource.ErrUnavailable if the agent is confined to
// a directory.
func (d *Database) Unpack(ctx context.Context, f File, use func(name string) error) error {
	if d.sys.Confined() {
		return resource.ErrUnavailable
	}

	dir, err := os.MkdirTemp("/var/tmp", "muster-package-")
	if err != nil {
		return err
	}

	defer os.RemoveAll(dir)

	// run runs a tool in the temporary directory, and returns the first line of its output.
	run := func(argv ...string) (string, error) {
		r, err := d.sys.Run(ctx, sys.Command{Argv: argv, Dir: dir})
		if err != nil {
			return "", err
		}

		if r.ExitCode != 0 {
			return "", fmt.Errorf("%s failed: %s", argv[0], apt.ErrorText(r))
		}

		line, _, _ := strings.Cut(r.Stdout, "\n")
		return line, nil
	}

	// The result is PACKAGE=VERSION, which makes apt download exactly the installed version.
	version, err := run("dpkg-query", "-W", `-f=${binary:Package}=${Version}\n`, "--", f.Package)
	if err != nil {
		return err
	}

	if _, err := run("apt-get", "-q", "download", "--", version); err != nil {
		return err
	}

	archives, err := d.sys.ReadDir(dir)
	if err != nil || len(archives) != 1 {
		return errors.Join(fmt.Errorf("apt-get did not download %s", version), err)
	}

	if _, err := run("dpkg-deb", "--extract", "./"+archives[0], "tree"); err != nil {
		return err
	}

	return use(path.Join(dir, "tree", f.Path))
}

// RemovedPaths returns a function that reports whether a path will be deleted along with a package that the change has
// yet to remove. dpkg's configuration files count only in a purge. The paths are listed once per change.
func (d *Database) RemovedPaths(ctx context.Context, r resource.Release) (func(name string) bool, error) {
	removedPaths, err := r.Change.Once("dpkg removes", func() (any, error) {
		paths := map[string]bool{}
		removed := r.Change.Removed(ctx, "packages")
		if len(removed) == 0 || d.sys.Confined() {
			return paths, nil
		}

		// The exit status does not matter: dpkg-query just prints no paths for a package that is already gone.
		list, err := d.sys.Run(ctx, sys.Command{
			Argv:  append([]string{"dpkg-query", "--listfiles", "--"}, removed...),
			Limit: 16 << 20,
		})

		for line := range strings.SplitSeq(list.Stdout, "\n") {
			paths[usrMergedPath(line)] = true
		}

		// ErrNotExist means that the machine has no dpkg. The other package managers are asked below.
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return paths, err
		}

		return paths, pkgmgr.Contents(ctx, d.sys, removed, nil, func(f pkgmgr.File) {
			if slices.Contains(removed, f.Package) {
				paths[usrMergedPath(f.Path)] = true
			}
		})
	})

	return func(name string) bool {
		if !removedPaths.(map[string]bool)[usrMergedPath(name)] {
			return false
		}

		f, err := d.Conffile(name)
		return err == nil && (!f.Conffile || r.Purge)
	}, err
}
