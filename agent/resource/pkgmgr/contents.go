package pkgmgr

import (
	"bufio"
	"compress/gzip"
	"context"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"io"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/agent/resource/apt"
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
	Digest        string // MD5, SHA-1 or SHA-256 in hexadecimal; "" if unknown
}

// Contents calls each for the files of packages of rpm, pacman and apk. It covers at least the named packages and the owners of the paths.
func Contents(ctx context.Context, s System, packages, paths []string, each func(File)) error {
	if s.Confined() {
		return nil
	}
	return errors.Join(rpmContents(ctx, s, "-q", packages, each), rpmContents(ctx, s, "-qf", paths, each),
		pacmanContents(s, each), Lines(s, ApkInstalled, apkParser(each)))
}

func rpmContents(ctx context.Context, s System, query string, names []string, each func(File)) error {
	if database, err := firstFile(s, RPMFiles()); err != nil || database == "" {
		return err
	}
	var owners []string
	for some := range slices.Chunk(names, 100) { // the exit status counts the names that rpm does not know
		r, err := Query(ctx, s, append([]string{"rpm", query, "--qf", `\t%{NAME}\n`, "--"}, some...)...)
		if errors.Is(err, fs.ErrNotExist) { // rpm was removed and left its database
			return nil
		}
		if err != nil && (r.ExitCode == 0 || r.ExitCode > len(some) || strings.Contains(r.Stderr, "cannot open Packages")) {
			return err
		}
		for line := range strings.SplitSeq(r.Stdout, "\n") {
			if name, ok := strings.CutPrefix(line, "\t"); ok && !slices.Contains(owners, name) {
				owners = append(owners, name)
			}
		}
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

// CutVersion splits NAME-VERSION-RELEASE. Both results are "" for other texts.
func CutVersion(text string) (name, version string) {
	parts := strings.Split(text, "-")
	if at := len(parts) - 2; at > 0 {
		return strings.Join(parts[:at], "-"), strings.Join(parts[at:], "-")
	}
	return "", ""
}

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
		digests, listing := map[string]string{}, false
		if err := Lines(s, path.Join(PacmanLocal, entry, "mtree"), mtreeParser(digests)); err != nil {
			return err
		}
		err := Lines(s, path.Join(PacmanLocal, entry, "files"), func(line string) {
			if line == "" || line == "%FILES%" {
				listing = line != ""
			} else if listing {
				each(File{name, path.Join("/", line), digests["./"+line]})
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func mtreeParser(digests map[string]string) func(line string) {
	return func(line string) {
		escaped, _, _ := strings.Cut(line, " ")
		_, rest, _ := strings.Cut(line, " sha256digest=")
		if name, err := strconv.Unquote(`"` + escaped + `"`); err == nil {
			digests[name], _, _ = strings.Cut(rest, " ")
		}
	}
}

// apkParser returns a function that takes the lines of apk's database.
func apkParser(each func(File)) func(line string) {
	var f File
	var dir string
	return func(line string) {
		key, value, _ := strings.Cut(line, ":")
		if f.Path != "" && (key == "" || key == "F" || key == "R") {
			each(f)
			f.Path, f.Digest = "", ""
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
