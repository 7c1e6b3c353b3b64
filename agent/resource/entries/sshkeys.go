package entries

import (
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
	"github.com/muster-hq/muster/internal/resourcetype"
)

type sshKeys struct{ editor *textfile.Editor }

type keyType struct {
	*textfile.Type[*resourcetype.SSHKeys]
	kind sshKeys
}

// Claim implements resource.Claimer. It records a set's claims even if its keys are already in the file, so that an
// exclusive set does not remove them.
func (c keyType) Claim(ctx context.Context, id string, want json.RawMessage) error {
	var a resourcetype.SSHKeys
	if err := resourcetype.Decode(id, want, &a); err != nil || a.Ensure == resource.Absent {
		return err
	}

	_, apply, err := c.kind.Plan(ctx, id, &a)
	if err != nil {
		return err
	}

	return apply()
}

// Files implements resource.FileOwner. It adds the directory .ssh, which sshd must be allowed to search.
func (c keyType) Files(ctx context.Context, id string, want json.RawMessage) ([]string, error) {
	names, err := c.Type.Files(ctx, id, want)
	if len(names) > 0 && path.Base(path.Dir(names[0])) == ".ssh" {
		names = append(names, path.Dir(names[0]))
	}

	return names, err
}

// triggers returns the additional paths to watch: /etc/passwd and, for a local user, the home and its .ssh directory.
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

// set returns the set of keys in a user's authorized_keys, or nil if the user does not exist or has no home. An id of
// the form USER#NAME manages only its own keys. A plain USER is exclusive, and also removes every key that no other set
// claims.
func (k sshKeys) set(ctx context.Context, id string, a *resourcetype.SSHKeys) (*lineSet, error) {
	name, _, named := strings.Cut(id, "#")
	user, found, err := k.editor.Machine.LookupUser(ctx, name)
	if err != nil || !found || !path.IsAbs(user.Home) {
		return nil, err
	}

	s := &lineSet{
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
		// Lines with the same key data are the same entry, whatever their options and comment.
		identity: func(line string) string {
			key, _ := resourcetype.ParseAuthorizedKey(line)
			return key.Data
		},
		replaces: func(line string) bool { // also lines that only sshd can read
			line = strings.TrimSpace(line)
			return !named && line != "" && line[0] != '#'
		},
	}

	s.part.Identity = s.identity
	s.part.CreateDirectory = func() error { return k.createDirectory(&user) }
	for _, line := range a.Keys {
		s.declared = append(s.declared, strings.TrimSpace(line))
	}

	return s, s.load(id)
}

func sameKey(declared, line string) bool {
	wanted, _ := resourcetype.ParseAuthorizedKey(declared)
	found, _ := resourcetype.ParseAuthorizedKey(line)
	if wanted.Comment == "" {
		found.Comment = ""
	}

	return wanted == found
}

// reportedKeys shortens the lines of a key file for a report, because the file's user can make them arbitrarily many
// and long.
func reportedKeys(lines []string) []string {
	return strings.FieldsFunc(textfile.Clip(strings.Join(lines, "\n")), func(r rune) bool { return r == '\n' })
}

func (k sshKeys) Parts(ctx context.Context, id string, a *resourcetype.SSHKeys) ([]textfile.Part, error) {
	s, err := k.set(ctx, id, a)
	if err != nil {
		return nil, err
	}

	if s == nil { // the user is gone, but its claims must not outlive the resource
		s = &lineSet{editor: k.editor, part: textfile.Part{Path: "missing", Private: true}}
		err = s.load(id)
	}

	return s.parts(), err
}

func (k sshKeys) Read(ctx context.Context, id string) (resource.State, error) {
	s, err := k.set(ctx, id, new(resourcetype.SSHKeys))
	if err != nil || s == nil {
		return resource.State{"present": false}, err
	}

	found, err := k.editor.Lines(s.part)
	return resource.State{"present": len(found) > 0}, err
}

// Plan implements textfile.Kind. Besides the keys, it checks the owners and modes that would make sshd ignore the file.
// The returned function fixes the modes and writes the keys. If an obstacle remains that it cannot fix, it still writes
// the keys and then returns the obstacle as its error.
func (k sshKeys) Plan(ctx context.Context, id string, want *resourcetype.SSHKeys) (resource.Diff, func() error, error) {
	set, err := k.set(ctx, id, want)

	// A missing user has no keys. That is only an error once keys have to be written.
	if err != nil || set == nil {
		return textfile.Presence(want.Ensure, false), func() error {
			return fmt.Errorf("user %s does not exist or has no home: declare it", want.User)
		}, err
	}

	old, diff, err := set.compare(func(diff *resource.Diff, old []string) {
		diff.Add("keys", want.Keys, reportedKeys(old))
	})
	if err != nil {
		return resource.Diff{}, nil, err
	}

	var modes map[string]uint32
	var obstacle error
	if !set.absent && len(want.Keys) > 0 {
		modes, obstacle, err = k.checkAccess(set.part.Path, set.part.Owner)
		if err != nil {
			return resource.Diff{}, nil, err
		}
	}

	if diff.Empty() && obstacle != nil {
		diff = textfile.Ineffective(obstacle.Error())
	} else if diff.Empty() && len(modes) > 0 {
		diff = textfile.Ineffective(
			"sshd ignores " + set.part.Path + " while others may write to it, its directory or the home")
	}

	return diff, func() error {
		if err := k.write(ctx, set, old, modes); err != nil {
			return err
		}

		return obstacle
	}, nil
}

// write sets the modes, creates ~/.ssh if necessary, and replaces the keys old with the declared ones.
func (k sshKeys) write(ctx context.Context, s *lineSet, old []string, modes map[string]uint32) error {
	for name, perm := range modes {
		if err := k.editor.Machine.Chmod(name, perm); err != nil {
			return err
		}
	}

	if len(old) == 0 && len(s.declared) > 0 {
		if err := k.createDirectory(s.part.Owner); err != nil {
			return err
		}
	}

	return s.apply(ctx, old)
}

// checkAccess finds out whether sshd would ignore a key file because of the permissions of the file, its directory or
// the home. modes holds corrected modes for the paths that others can write to.
//
// obstacle is a problem that the agent must not fix. It does not change an owner, because the user may have moved
// somebody else's file there, and it does not restrict a home that may be shared. Root is an acceptable owner only if
// others have access, because sshd reads the keys as their user.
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

		ownedByOther := int(info.UID) != user.UID && !k.editor.Machine.Unprivileged()
		if ownedByOther && (info.UID != 0 || info.Perm&0o055 == 0) {
			obstacle = fmt.Errorf("sshd ignores %s because of the owner of %s: review it, and use chown %s",
				file, name, user.Name)
		}

		switch {
		// Neither the group nor others can write to it, as sshd requires.
		case info.Perm&0o022 == 0:
		// A home that belongs to somebody else or has the sticky bit is probably shared.
		case name == home && (ownedByOther || info.Perm&0o1000 != 0):
			obstacle = fmt.Errorf("sshd ignores %s because others may write to %s: use a separate home for the user", file, name)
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
		return fmt.Errorf("the home of %s is missing; set createHome for the user: %w", user.Name, err)
	}

	return err
}
