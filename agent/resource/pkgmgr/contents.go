package pkgmgr

import (
	"bufio"
	"compress/gzip"
	"context"
	"crypto/sha1" //nolint:gosec // apk identifies contents by SHA-1
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/agent/resource/apt"
	"github.com/muster-hq/muster/agent/sys"
)

// System is the part of the machine that Contents uses.
type System interface {
	Files
	apt.Runner
	Confined() bool
	ReadDir(name string) ([]string, error)
}

// File is a file or directory of an installed package.
type File struct {
	Package, Path string
	Digest        string // in hexadecimal; "" if unknown
}

// Verify returns an error unless content matches the digest that the package has for the file.
func (f File) Verify(content io.Reader) error {
	long := sha256.New()
	short := sha1.New()
	if _, err := io.Copy(io.MultiWriter(long, short), content); err != nil {
		return err
	}

	// apk 3 shortens SHA-256.
	if (f.Digest != "" && strings.HasPrefix(hex.EncodeToString(long.Sum(nil)), f.Digest)) ||
		hex.EncodeToString(short.Sum(nil)) == f.Digest {
		return nil
	}

	return fmt.Errorf("it is not the version of package %s", f.Package)
}

// Owner returns the package that contains one of the paths, whichever package manager installed it. It returns "" if
// there is none or the lookup fails.
func Owner(ctx context.Context, s System, paths ...string) string {
	r, _ := Query(ctx, s, append([]string{"dpkg-query", "--search", "--"}, paths...)...) // the machine may have no dpkg
	owner, _, _ := strings.Cut(r.Stdout, ":")
	if owner == "" {
		_ = Contents(ctx, s, nil, paths, func(f File) {
			if slices.Contains(paths, f.Path) {
				owner = f.Package
			}
		})
	}

	return owner
}

// Contents calls each for the files of packages of rpm, pacman and apk. It covers at least the named packages and the
// owners of the paths.
func Contents(ctx context.Context, s System, packages, paths []string, each func(File)) error {
	if s.Confined() {
		return nil
	}

	return errors.Join(rpmContents(ctx, s, "-q", packages, each), rpmContents(ctx, s, "-qf", paths, each),
		pacmanContents(s, each), Lines(s, ApkInstalled, apkParser(each)))
}

// Configuration returns the configuration files of the packages of rpm, pacman and apk, by path.
func Configuration(ctx context.Context, s System) (map[string]File, error) {
	all := map[string]File{}
	add := func(f File) {
		if strings.HasPrefix(f.Path, "/etc/") {
			all[f.Path] = f
		}
	}

	database, err := firstFile(s, RPMFiles())
	if database != "" && err == nil {
		var r sys.Result
		r, err = Query(ctx, s, "rpm", "-qa", "--configfiles", "--dump")
		for line := range strings.Lines(r.Stdout) {
			if f := strings.Fields(line); len(f) == 11 { // PATH SIZE TIME DIGEST ...
				add(File{Path: f[0], Digest: f[3]})
			}
		}
	}

	return all, errors.Join(err, Contents(ctx, s, nil, nil, add))
}

// rpmContents calls each for the files of the rpm packages that a query selects. query is "-q" if names are packages,
// and "-qf" if they are paths. It does nothing on a machine without an rpm database.
func rpmContents(ctx context.Context, s System, query string, names []string, each func(File)) error {
	if database, err := firstFile(s, RPMFiles()); err != nil || database == "" {
		return err
	}

	owners, err := rpmPackages(ctx, s, query, names)
	if err != nil {
		return err
	}

	for _, owner := range owners {
		r, err := Query(ctx, s, "rpm", "-q", "--qf", `[%{FILENAMES}\t%{FILEDIGESTS}\n]`, "--", owner)
		if err != nil {
			return err
		}

		for line := range strings.SplitSeq(r.Stdout, "\n") {
			if name, digest, ok := strings.Cut(line, "\t"); ok {
				each(File{owner, name, digest})
			}
		}
	}

	return nil
}

// rpmPackages returns the installed packages that a query selects, once each. It skips names that rpm does not know.
func rpmPackages(ctx context.Context, s System, query string, names []string) (packages []string, _ error) {
	// rpm's exit status counts the unknown names. Small batches keep that count apart from real failures.
	for batch := range slices.Chunk(names, 100) {
		r, err := Query(ctx, s, append([]string{"rpm", query, "--qf", `\t%{NAME}\n`, "--"}, batch...)...)
		if errors.Is(err, fs.ErrNotExist) { // rpm was removed and left its database
			return nil, nil
		}

		hasUnknownNames := r.ExitCode != 0 && r.ExitCode <= len(batch) &&
			!strings.Contains(r.Stderr, "cannot open Packages")
		if err != nil && !hasUnknownNames {
			return nil, err
		}

		// The tab tells a result from rpm's message about an unknown name.
		for line := range strings.SplitSeq(r.Stdout, "\n") {
			if name, ok := strings.CutPrefix(line, "\t"); ok && !slices.Contains(packages, name) {
				packages = append(packages, name)
			}
		}
	}

	return packages, nil
}

// CutVersion splits NAME-VERSION-RELEASE. Both results are "" for other strings.
func CutVersion(text string) (name, version string) {
	parts := strings.Split(text, "-")
	if at := len(parts) - 2; at > 0 {
		return strings.Join(parts[:at], "-"), strings.Join(parts[at:], "-")
	}

	return "", ""
}

// pacmanContents calls each for the files of all packages in pacman's local database. A package's "files" entry lists
// its paths, and its "mtree" entry has their digests.
func pacmanContents(s System, each func(File)) error {
	entries, err := s.ReadDir(PacmanLocal)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	for _, entry := range entries {
		name, _ := CutVersion(entry)
		if name == "" {
			continue
		}

		digests := map[string]string{}
		inFileList := false
		if err := Lines(s, path.Join(PacmanLocal, entry, "mtree"), mtreeParser(digests)); err != nil {
			return err
		}

		err := Lines(s, path.Join(PacmanLocal, entry, "files"), func(line string) {
			// The paths are between the line %FILES% and the next empty line.
			if line == "" || line == "%FILES%" {
				inFileList = line != ""
			} else if inFileList {
				each(File{name, path.Join("/", line), digests["./"+line]})
			}
		})
		if err != nil {
			return err
		}
	}

	return nil
}

// mtreeParser returns a function that consumes the lines of an mtree file, and adds each path's SHA-256 to digests.
func mtreeParser(digests map[string]string) func(line string) {
	return func(line string) {
		escaped, _, _ := strings.Cut(line, " ")
		_, rest, _ := strings.Cut(line, " sha256digest=")
		if name, err := strconv.Unquote(`"` + escaped + `"`); err == nil {
			digests[name], _, _ = strings.Cut(rest, " ")
		}
	}
}

// apkParser returns a function that consumes the lines of apk's database, and calls each for every directory (F:) and
// file (R:). A file's checksum (Z:) follows its name, so a file is reported only when the next entry or an empty line
// arrives.
func apkParser(each func(File)) func(line string) {
	var f File
	var dir string
	return func(line string) {
		key, value, _ := strings.Cut(line, ":")
		if f.Path != "" && (key == "" || key == "F" || key == "R") {
			each(f)
			f.Path = ""
			f.Digest = ""
		}

		switch key {
		case "P":
			f.Package = value
		case "F":
			dir = path.Join("/", value)
			f.Path = dir
		case "R":
			f.Path = path.Join(dir, value)
		case "Z": // two characters for the encoding and the algorithm come first
			if digest, err := base64.StdEncoding.DecodeString(value[min(2, len(value)):]); err == nil {
				f.Digest = hex.EncodeToString(digest)
			}
		}
	}
}

// Lines calls each with the lines of a file of a database. A missing file has none.
func Lines(f Files, name string, each func(line string)) error {
	file, _, err := f.OpenContent(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}

	defer file.Close()

	var text io.Reader = file
	if path.Base(name) == "mtree" {
		if text, err = gzip.NewReader(file); err != nil {
			return err
		}
	}

	s := bufio.NewScanner(text)
	for s.Buffer(nil, 1<<20); s.Scan(); {
		each(s.Text())
	}

	return s.Err()
}
