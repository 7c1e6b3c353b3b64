package permissions

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"syscall"

	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

const (
	// maxEntries is how many directory entries one resource may examine.
	maxEntries = 100_000
	// wildcards has the characters that are special in a pattern.
	wildcards = `*?[\`
)

// match is a regular file or a directory.
type match struct {
	path string
	sys.Info
}

// search is the state and the result of looking for the matches of a resource.
type search struct {
	sys     System
	want    resourcetype.Permissions
	entries int
	seen    map[string]bool
	matches []match  // a directory precedes its entries
	watched []string // the paths whose changes may add a match or alter one
}

// search returns the matches of a resource.
func (c *Type) search(ctx context.Context, want resourcetype.Permissions) (*search, error) {
	s := &search{sys: c.sys, want: want, seen: map[string]bool{}}
	return s, s.expand(ctx, "/", strings.Split(want.Path[1:], "/"))
}

// isMissing reports whether an error means that nothing is at a path.
func isMissing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// expand adds the matches of the remaining parts of the pattern below dir.
func (s *search) expand(ctx context.Context, dir string, parts []string) error {
	names := []string{parts[0]}
	if strings.ContainsAny(parts[0], wildcards) {
		all, err := s.list(ctx, dir)
		if err != nil {
			return err
		}

		s.watched = append(s.watched, path.Join(dir, sys.AnyEntry))
		names = slices.DeleteFunc(all, func(name string) bool {
			matches, _ := path.Match(parts[0], name) // Decode has validated the pattern
			return !matches
		})
	}

	for _, name := range names {
		m, ok, err := s.resolve(path.Join(dir, name))
		if len(parts) == 1 || !ok {
			s.watched = append(s.watched, m.path)
		}

		switch {
		case err != nil || !ok:
		case len(parts) == 1:
			err = s.add(ctx, m)
		case m.Type.IsDir():
			err = s.expand(ctx, m.path, parts[1:])
		}

		if err != nil {
			return err
		}
	}

	return nil
}

// resolve returns what a path leads to. ok is false if that is missing, or if the path is a link to skip.
func (s *search) resolve(name string) (m match, ok bool, err error) {
	m.path = name
	m.Info, err = s.sys.Lstat(name)
	if isMissing(err) {
		return m, false, nil
	}

	if err != nil || m.Type != fs.ModeSymlink {
		return m, err == nil, err
	}

	// An unsafe link is an error only if root made it and the resource names it. Other links must not shield the
	// remaining matches.
	isNamedByRoot := m.UID == 0 && !strings.ContainsAny(s.want.Path, wildcards)
	target, err := s.sys.Resolve(name)
	switch {
	case isMissing(err), errors.Is(err, syscall.ELOOP), errors.Is(err, sys.ErrUnsafePath) && !isNamedByRoot:
		return m, false, nil
	case err != nil:
		return m, false, err
	}

	m.path = target
	m.Info, err = s.sys.Lstat(target)
	return m, err == nil, sys.UnlessMissing(err)
}

// list returns the sorted names in a directory.
func (s *search) list(ctx context.Context, dir string) ([]string, error) {
	names, err := s.sys.ReadDir(dir)
	if err != nil && !isMissing(err) {
		return nil, err
	}

	s.entries += len(names)
	if s.entries > maxEntries {
		return nil, fmt.Errorf("the directories have more than %d entries: use a narrower path", maxEntries)
	}

	slices.Sort(names)
	return names, ctx.Err()
}

// add adds a match if it has the declared type, and for a recursive resource also the entries below it. Links and
// special files are skipped.
func (s *search) add(ctx context.Context, m match) error {
	if s.seen[m.path] {
		return nil
	}

	s.seen[m.path] = true
	if (m.Type.IsRegular() && s.want.Type != "directory") || (m.Type.IsDir() && s.want.Type != "file") {
		s.matches = append(s.matches, m)
	}

	if !m.Type.IsDir() || !s.want.Recursive {
		return nil
	}

	names, err := s.list(ctx, m.path)
	if err != nil {
		return err
	}

	for _, name := range names {
		if err := s.addPath(ctx, path.Join(m.path, name)); err != nil && !isMissing(err) {
			return err
		}
	}

	return nil
}

func (s *search) addPath(ctx context.Context, name string) error {
	info, err := s.sys.Lstat(name)
	if err != nil {
		return err
	}

	return s.add(ctx, match{Info: info, path: name})
}
