package entries

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/collection"
)

type sshKeys struct{ editor *textfile.Editor }

type keyCollection struct {
	*textfile.Collection[*collection.SSHKeys]
	kind sshKeys
}

// Claim implements resource.Claimer, so that an exclusive set keeps keys which were there before another set stated
// them.
func (c keyCollection) Claim(ctx context.Context, id string, want json.RawMessage) error {
	var a collection.SSHKeys
	if err := collection.Decode(id, want, &a); err != nil || a.Ensure == resource.Absent {
		return err
	}

	_, apply, err := c.kind.Plan(ctx, id, &a)
	if err != nil {
		return err
	}

	return apply()
}

// triggers returns the list of users, and a local user's home and directory of keys.
func (k sshKeys) triggers(id string) []string {
	name, _, _ := strings.Cut(id, "#")
	users, _ := k.editor.Machine.Users() // Check reports the error
	for _, user := range users {
		if user.Name == name && path.IsAbs(user.Home) {
			return []string{"/etc/passwd", path.Clean(user.Home), path.Join(user.Home, ".ssh")}
		}
	}

	return []string{"/etc/passwd"}
}

// set returns nil if the user does not exist.
func (k sshKeys) set(ctx context.Context, id string, a *collection.SSHKeys) (*set, error) {
	name, _, named := strings.Cut(id, "#")
	user, found, err := k.editor.Machine.LookupUser(ctx, name)
	if err != nil || !found || !path.IsAbs(user.Home) {
		return nil, err
	}

	s := &set{
		editor:   k.editor,
		absent:   a.Ensure == resource.Absent,
		protects: named,
		same:     sameKey,
		part: textfile.Part{
			Path:     path.Join(user.Home, ".ssh/authorized_keys"),
			Perm:     0o600,
			Owner:    &user,
			Revokes:  true,
			Complete: !named,
		},
		identity: func(line string) string {
			key, _ := collection.ParseAuthorizedKey(line)
			return key.Data
		},
		replaces: func(line string) bool { // also lines that only sshd can read
			line = strings.TrimSpace(line)
			return !named && line != "" && line[0] != '#'
		},
	}

	s.part.Identity = s.identity
	for _, line := range a.Keys {
		s.stated = append(s.stated, strings.TrimSpace(line))
	}

	return s, s.load(id)
}

func sameKey(stated, line string) bool {
	wanted, _ := collection.ParseAuthorizedKey(stated)
	found, _ := collection.ParseAuthorizedKey(line)
	if wanted.Comment == "" {
		found.Comment = ""
	}

	return wanted == found
}

// reportedKeys bounds the lines, which their user can make as many and as long as the file allows.
func reportedKeys(lines []string) []string {
	return strings.FieldsFunc(textfile.Clip(strings.Join(lines, "\n")), func(r rune) bool { return r == '\n' })
}

func (k sshKeys) Parts(ctx context.Context, id string, a *collection.SSHKeys) ([]textfile.Part, error) {
	s, err := k.set(ctx, id, a)
	if err != nil {
		return nil, err
	}

	if s == nil { // the user is gone, but its claims must not outlive the resource
		s = &set{editor: k.editor, part: textfile.Part{Path: "missing", Private: true}}
		err = s.load(id)
	}

	return s.parts(), err
}

func (k sshKeys) Read(ctx context.Context, id string) (resource.State, error) {
	s, err := k.set(ctx, id, new(collection.SSHKeys))
	if err != nil || s == nil {
		return resource.State{"present": false}, err
	}

	found, err := k.editor.Lines(s.part)
	return resource.State{"present": len(found) > 0}, err
}

func (k sshKeys) Plan(ctx context.Context, id string, a *collection.SSHKeys) (resource.Diff, func() error, error) {
	s, err := k.set(ctx, id, a)
	if err != nil || s == nil {
		return textfile.Presence(a.Ensure, false), func() error {
			return fmt.Errorf("user %s does not exist or has no home: declare it", a.User)
		}, err
	}

	old, d, err := s.compare(func(d *resource.Diff, old []string) { d.Add("keys", a.Keys, reportedKeys(old)) })
	var modes map[string]uint32
	var obstacle error
	if err == nil && !s.absent {
		modes, obstacle, err = k.checkAccess(s.part.Path, s.part.Owner)
	}

	if d.Empty() && obstacle != nil {
		d = textfile.Ineffective(obstacle.Error())
	} else if d.Empty() && len(modes) > 0 {
		d = textfile.Ineffective("sshd ignores " + s.part.Path + " while others may write to it, its directory or the home")
	}

	return d, func() error {
		for name, perm := range modes {
			if err := k.editor.Machine.Chmod(name, perm); err != nil {
				return err
			}
		}

		if len(old) == 0 {
			if err := k.createDirectory(s.part.Owner); err != nil {
				return err
			}
		}

		return cmp.Or(s.apply(ctx, old), obstacle)
	}, err
}

// checkAccess returns new modes for a file of keys, its directory and the home, as far as others than the owner may
// write to them. obstacle is a reason to ignore the keys that the agent does not remove: the user may have moved
// somebody else's file there, and a home of root may be shared. sshd reads the keys as their user, so what belongs to
// root must be open to others.
func (k sshKeys) checkAccess(file string, user *sys.User) (modes map[string]uint32, obstacle, _ error) {
	modes = map[string]uint32{}
	home := path.Dir(k.editor.Machine.RealPath(path.Dir(file)))
	for _, name := range []string{file, path.Dir(file), home} {
		info, err := k.editor.Machine.Lstat(name)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, nil, err
		}

		if err != nil || info.Type == fs.ModeSymlink || name == "/" {
			continue
		}

		other := int(info.UID) != user.UID && !k.editor.Machine.Unprivileged()
		if other && (info.UID != 0 || info.Perm&0o055 == 0) {
			obstacle = fmt.Errorf("sshd ignores %s because of the owner of %s: review it, and use chown %s",
				file, name, user.Name)
		}

		switch {
		case info.Perm&0o022 == 0:
		case name == home && (other || info.Perm&0o1000 != 0):
			obstacle = fmt.Errorf("sshd ignores %s because others may write to %s: give the user a home of its own", file, name)
		default:
			modes[name] = info.Perm &^ 0o022
		}
	}

	return modes, obstacle, nil
}

func (k sshKeys) createDirectory(user *sys.User) error {
	attr := sys.Attr{Perm: 0o700, UID: user.UID, GID: user.GID}
	if k.editor.Machine.Unprivileged() {
		attr.UID = -1
		attr.GID = -1
	}

	err := k.editor.Machine.Mkdir(path.Join(user.Home, ".ssh"), attr)
	switch {
	case errors.Is(err, fs.ErrExist):
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("the home of %s is missing; state createHome for the user: %w", user.Name, err)
	}

	return err
}
