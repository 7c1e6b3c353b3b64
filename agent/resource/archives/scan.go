package archives

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

const (
	maxMembers = 100_000
	maxNames   = 16 << 20 // bytes of all names and targets
	maxTarget  = 4095
)

var errTooMany = fmt.Errorf("it has more than %d members, or their names are too long", maxMembers)

// scanner lists and validates the members of an archive. It writes nothing.
type scanner struct {
	resourcetype.Archive
	left    int64 // bytes that members may still have
	entries int
	names   int                // bytes
	files   map[string]*member // by the name in the archive, for hard links
	members map[string]*member // by path
}

// scan returns the members by their paths on the machine, with the directories between them and the destination.
func (c *Type) scan(
	ctx context.Context, file string, a resourcetype.Archive, limit int64,
) (map[string]*member, error) {
	s := &scanner{Archive: a, left: limit, files: map[string]*member{}, members: map[string]*member{}}
	err := c.walk(ctx, file, a, limit, func(h *tar.Header, content io.Reader) error {
		if err := s.visit(h, &limitedReader{ctx, content, h.Size}); err != nil {
			return fmt.Errorf("member %.200q: %w", h.Name, err)
		}

		return nil
	})
	if err != nil {
		return s.members, err
	}

	if len(s.members) == 0 {
		return s.members, errors.New("no member is left to unpack: check strip and exclude")
	}

	return s.members, nil
}

// visit validates one archive entry and adds it as a member, unless strip or exclude drops it. It rejects names and
// links that lead out of the destination, special files, and archives that exceed the limits.
func (s *scanner) visit(h *tar.Header, content io.Reader) error {
	s.entries++
	s.names += len(h.Name) + len(h.Linkname)
	switch {
	case s.entries > maxMembers || s.names > maxNames:
		return errTooMany
	case path.IsAbs(h.Name) || slices.Contains(strings.Split(h.Name, "/"), ".."):
		return errors.New("its name leads out of the directory")
	}

	m, err := s.describe(h, content)
	relative := s.place(h.Name)
	switch {
	// An empty path means that strip or exclude drops the entry. It is still described, because a hard link may refer to
	// it.
	case err != nil || relative == "":
		return err
	case strings.ContainsFunc(relative+"/"+m.Target, unicode.IsControl):
		return errors.New("its name has control characters: rename or exclude it")
	case m.Type == fs.ModeIrregular:
		return errors.New("it is neither a file, a directory nor a link: exclude it")
	case m.Type == fs.ModeSymlink && !staysInside(relative, m.Target):
		return errors.New(
			"it is a link that leads out of the directory: exclude it, and describe it as a link if you need it")
	}

	return s.add(path.Join(s.Path, relative), m)
}

// describe returns the member for an archive entry, with the digest of its content, and charges its size against the
// limit. It drops setuid, setgid and write permission for anyone but the owner. A hard link becomes a copy of the file
// that it refers to.
func (s *scanner) describe(h *tar.Header, content io.Reader) (*member, error) {
	m := &member{Perm: uint32(h.Mode & 0o755), Modified: h.ModTime.Unix(), entry: s.entries}
	switch h.Typeflag {
	case tar.TypeDir:
		m.Type = fs.ModeDir
		m.Perm |= 0o700
	case tar.TypeSymlink:
		m.Type = fs.ModeSymlink
		m.Perm = 0o777
		m.Target = h.Linkname
	// A hard link has no content. Its member gets the entry number of the file that it refers to, so that it is later
	// written from that entry.
	case tar.TypeLink:
		first := s.files[path.Clean(h.Linkname)]
		if first == nil {
			return nil, errors.New("it is a hard link to a file outside the archive")
		}

		*m = *first
	case tar.TypeReg, tar.TypeGNUSparse:
		s.files[path.Clean(h.Name)] = m
		m.Size = h.Size
	// visit rejects this type, unless the entry is excluded.
	default:
		m.Type = fs.ModeIrregular
	}

	s.left -= m.Size
	if m.Size < 0 || s.left < 0 {
		return nil, errTooLarge
	}

	if m.Type.IsRegular() && m.Digest == "" {
		sum := sha256.New()
		if _, err := io.Copy(sum, content); err != nil {
			return nil, err
		}

		m.Digest = fmt.Sprintf("%x", sum.Sum(nil))
	}

	return m, nil
}

// place returns the path of an entry relative to the destination, or "" if strip or exclude drops it. As in tar, a
// leading "." counts as a path element for strip.
func (s *scanner) place(name string) string {
	parts := strings.FieldsFunc(name, func(r rune) bool { return r == '/' })
	relative := path.Join(parts[min(s.Strip, len(parts)):]...)
	if relative == "." || resourcetype.Excludes(s.Exclude, relative) {
		return ""
	}

	return relative
}

// staysInside reports whether a link's target is inside the destination. ".." is allowed only at the start of the
// target. After another path element, which might be a link itself, we could not tell where it leads.
func staysInside(link, target string) bool {
	descended := false
	for part := range strings.SplitSeq(target, "/") {
		if part == ".." && descended {
			return false
		}

		descended = descended || (part != ".." && part != ".")
	}

	return target != "" && len(target) <= maxTarget && !path.IsAbs(target) &&
		filepath.IsLocal(path.Join(path.Dir(link), target))
}

// add adds a member, and any directories above it that the archive does not list. A later entry replaces an earlier one
// of the same type. A member below a link or a file is an error.
func (s *scanner) add(name string, m *member) error {
	if err := sys.CheckPath(name); err != nil {
		return err
	}

	if earlier := s.members[name]; earlier != nil && earlier.Type != m.Type {
		return errors.New("an earlier member of another type has the same name")
	}

	s.members[name] = m
	for dir := path.Dir(name); dir != s.Path; dir = path.Dir(dir) {
		switch parent := s.members[dir]; {
		case parent == nil:
			s.members[dir] = &member{Type: fs.ModeDir, Perm: 0o755}
			s.names += len(dir)
		case !parent.Type.IsDir():
			return errors.New("it is below a link or a file")
		}
	}

	// The implied directories count towards the limit too.
	if len(s.members) > maxMembers {
		return errTooMany
	}

	return nil
}
