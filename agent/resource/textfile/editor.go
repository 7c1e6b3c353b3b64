// Package textfile is the base for resource types whose resources are lines in a shared file, or small files of their
// own. A resource may also have a live value. Editor changes these parts of files, and Type adds dry runs, watching and
// restoring.
package textfile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/slicesx"
)

// Limits of a file, which is edited in memory.
const (
	maxSize  = 8 << 20
	maxLines = 250_000
)

// Part is some lines of a file, or a whole file. Its functions get lines without their ends.
type Part struct {
	Path string
	// Select returns the ascending indexes of the part's lines. If it is nil, the part is the whole file, and a link is
	// not followed.
	Select func(lines []string) []int
	// Place returns where the first line is inserted, and a heading that must be inserted before it. Nil is the end of the
	// file.
	Place func(lines []string) (at int, heading string)
	// Moves says that Place applies to all added lines, so that an edit can move a line and a restore moves it back.
	Moves bool
	// Remainder returns what an edit leaves of a line that the part shares with others. It may be nil.
	Remainder func(line string) string
	// Validate, unless it is nil, must accept the new content before it is written. candidate is the path of a temporary
	// file with that content.
	Validate func(ctx context.Context, candidate string) error
	// Perm is the mode of a new file; 0 means 0644.
	Perm uint32
	// Owner, unless it is nil, is the owner of a new file.
	Owner *sys.User
	// CreateDirectory, unless it is nil, creates the directory of a new file if that is missing.
	CreateDirectory func() error
	// Disposable says that the file is deleted with its last line, and created again when lines are restored.
	Disposable bool
	// Complete says that drift may be corrected even if the file is missing, because the file needs no other lines or is
	// not created at all.
	Complete bool
	// Revokes says that the lines grant access. An edit then proceeds after a timeout even if the file is still open, so
	// that a user cannot block it.
	Revokes bool
	// Identity, unless it is nil, returns the same text for all forms of a line.
	Identity func(line string) string
	// Written is the content that the agent has last written to the file, if that is known. It needs no copy.
	Written []byte
	// Private says that the file is a note, which is the agent's own bookkeeping. Path is then relative to the notes
	// directory.
	Private bool
}

// File is a file or link as it was read. The zero value does not exist.
type File struct {
	Exists bool     `json:"exists,omitempty"`
	Data   []byte   `json:"data,omitempty"`
	Link   string   `json:"link,omitempty"`
	Attr   sys.Attr `json:"attr,omitzero"`
}

// Regular returns a file of the agent's user.
func Regular(content string, perm uint32) File {
	return File{Exists: true, Data: []byte(content), Attr: sys.Attr{Perm: perm, UID: -1, GID: -1}}
}

// Link returns a symbolic link of the agent's user.
func Link(target string) File {
	return File{Exists: true, Link: target, Attr: sys.Attr{UID: -1, GID: -1}}
}

func (f File) equal(other File) bool {
	return f.Exists == other.Exists && string(f.Data) == string(other.Data) && f.Link == other.Link && f.Attr == other.Attr
}

// Editor changes parts of files, one at a time. All resource types of an agent share one.
type Editor struct {
	Machine *sys.Machine
	host    *sys.Machine // not confined, since the notes may be outside the root
	notes   string
	lock    chan struct{}
}

// NewEditor returns an editor that keeps its notes below the state directory of the agent.
func NewEditor(m *sys.Machine, state string) (*Editor, error) {
	notes, err := filepath.Abs(filepath.Join(state, "notes"))
	if err != nil {
		return nil, fmt.Errorf("the state directory: %w", err)
	}

	host, err := sys.New(sys.Options{})
	return &Editor{Machine: m, host: host, notes: notes, lock: make(chan struct{}, 1)}, err
}

// location is a path on a machine.
type location struct {
	m    *sys.Machine
	name string
}

// locate returns where the file of a part is, and its metadata, which is nil if the file is missing. If the part is
// some lines of the file, locate follows a symbolic link, so that an edit changes the target and keeps the link.
//
// A private part is one of the agent's own notes, and is located in its notes directory.
func (e *Editor) locate(p Part) (loc location, info *sys.Info, err error) {
	loc = location{e.Machine, p.Path}
	if p.Private {
		loc = location{e.host, path.Join(e.notes, p.Path)}
	}

	if err := sys.CheckPath(loc.name); err != nil {
		return loc, nil, err
	}

	stat, err := loc.m.Lstat(loc.name)
	if errors.Is(err, fs.ErrNotExist) {
		return loc, nil, nil
	}

	if err != nil || stat.Type != fs.ModeSymlink || p.Select == nil {
		return loc, &stat, err
	}

	target, err := loc.m.Resolve(loc.name)
	if err != nil {
		return loc, nil, fmt.Errorf("follow the link: %w", err)
	}

	loc.name = target
	stat, err = loc.m.Lstat(loc.name)
	return loc, &stat, err
}

// read returns the whole file of a part and its location. A missing file is the zero File. Special files and files
// larger than maxSize are errors.
//
// The link itself is returned if the part is a whole file (p.Select is nil) and a link is at its path.
func (e *Editor) read(p Part) (File, location, error) {
	loc, info, err := e.locate(p)
	switch {
	case err != nil || info == nil:
		return File{}, loc, err
	case info.Type == fs.ModeSymlink && p.Select == nil:
		target, _, err := loc.m.Readlink(loc.name)
		return Link(target), loc, err
	case info.Type != 0:
		return File{}, loc, fmt.Errorf("%s %w", p.Path, sys.ErrNotRegular)
	}

	f, err := loc.m.Open(loc.name)
	if err != nil {
		return File{}, loc, err
	}

	defer f.Close()

	// Stat the open file, so that owner and content belong together even if the file was just replaced.
	opened, err := sys.Stat(f)
	if err != nil {
		return File{}, loc, err
	}

	var data []byte
	if opened.Size <= maxSize {
		// The extra byte detects a file that has grown beyond the limit since Stat.
		data, err = io.ReadAll(io.LimitReader(f, maxSize+1))
	}

	if max(opened.Size, int64(len(data))) > maxSize {
		err = fmt.Errorf("%s is larger than %d MiB, and is not edited", p.Path, maxSize>>20)
	}

	return File{
		Exists: true,
		Data:   data,
		Attr:   sys.Attr{Perm: opened.Perm, UID: int(opened.UID), GID: int(opened.GID)},
	}, loc, err
}

// Get returns the whole file of a part.
func (e *Editor) Get(p Part) (File, error) {
	f, _, err := e.read(p)
	return f, err
}

// ListNotes returns the names of the notes in a directory below the notes directory, which need not exist.
func (e *Editor) ListNotes(dir string) ([]string, error) {
	entries, err := os.ReadDir(path.Join(e.notes, dir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	return slicesx.Map(entries, os.DirEntry.Name), nil
}

// Put replaces the whole file of a part. The zero File deletes it.
func (e *Editor) Put(ctx context.Context, p Part, f File) error {
	return e.update(ctx, p, func(File) (File, error) { return f, nil })
}

// update replaces the file of a part with the result of change, holding the editor's lock. If the part has a validator,
// it must accept the new content. Validation can take long, so update reads the file again afterwards. If another
// program has changed it, update starts over, for at most three attempts.
func (e *Editor) update(ctx context.Context, p Part, change func(File) (File, error)) error {
	if err := e.acquire(ctx); err != nil {
		return err
	}

	defer e.release()

	for range 3 {
		// What another program writes to the old file after we replace it would be lost.
		if err := e.waitUntilClosed(ctx, p); err != nil {
			return err
		}

		old, loc, err := e.read(p)
		if err != nil {
			return err
		}

		updated, err := change(old)
		switch {
		case err != nil || updated.equal(old):
			return err
		case !updated.Exists || p.Validate == nil:
			return loc.replace(ctx, p, old, updated)
		}

		if err := e.WithCandidate(ctx, loc.name, updated.Data, p.Validate); err != nil {
			return fmt.Errorf("%s was not changed: %w", p.Path, err)
		}

		if err := e.waitUntilClosed(ctx, p); err != nil {
			return err
		}

		if current, err := e.Get(p); err != nil {
			return err
		} else if current.equal(old) {
			return loc.replace(ctx, p, old, updated)
		}
	}

	return fmt.Errorf("another program keeps changing %s", p.Path)
}

// replace turns the file old into updated, which may not exist.
func (at location) replace(ctx context.Context, p Part, old, updated File) error {
	if err := at.saveEdit(ctx, p, old, updated); err != nil {
		return err
	}

	if !updated.Exists {
		return at.m.Remove(at.name)
	}

	return at.writePart(p, updated, !old.Exists)
}

func (e *Editor) acquire(ctx context.Context) error {
	select {
	case e.lock <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for another edit: %w", context.Cause(ctx))
	}
}

func (e *Editor) release() { <-e.lock }

// needsOwnerNote reports whether an edit of the part depends on who has owned its file before.
func (p Part) needsOwnerNote(m *sys.Machine) bool {
	return p.isShared() && !p.Revokes && !m.Unprivileged()
}

// rememberOwner keeps the note that writePart would, for a part that needs no edit.
func (e *Editor) rememberOwner(ctx context.Context, p Part) error {
	if !p.needsOwnerNote(e.Machine) {
		return nil
	}

	if err := e.acquire(ctx); err != nil {
		return err
	}

	defer e.release()

	at, info, err := e.locate(p)
	if err != nil || info == nil {
		return err
	}

	return at.m.RememberOwner(ctx, at.name)
}

// writePart writes the file f, which has a part. Lines may be secret, so they don't go into a file that a user has
// swapped for a more open one. The agent can't just correct its attributes, because it doesn't know whose the other
// lines are.
func (at location) writePart(p Part, f File, isNew bool) error {
	if isNew && p.CreateDirectory != nil {
		if err := p.CreateDirectory(); err != nil {
			return err
		}
	}

	if !p.needsOwnerNote(at.m) {
		return at.write(f, isNew)
	}

	if isNew {
		if err := at.m.MkdirAll(path.Dir(at.name)); err != nil {
			return err
		}
	}

	return at.m.UpdateFile(at.name, f.Data, func(previous *sys.Info) (sys.Attr, error) {
		switch {
		case previous == nil:
			return f.Attr, nil
		case !isNew:
			return f.Attr, sys.CheckNotOpened(at.name, f.Attr, *previous)
		}

		declared := posix.Declared{UID: f.Attr.UID, GID: f.Attr.GID}
		if p.Perm != 0 {
			declared.Perm = &p.Perm
		}

		return declared.Inherit(at.m, at.name, *previous), nil
	})
}

func (at location) write(f File, isNew bool) error {
	if isNew {
		if err := at.m.MkdirAll(path.Dir(at.name)); err != nil {
			return err
		}
	}

	if at.m.Unprivileged() {
		f.Attr.UID = -1
		f.Attr.GID = -1
	}

	if f.Link != "" {
		return at.m.Symlink(f.Link, at.name, f.Attr)
	}

	return at.m.WriteFile(at.name, f.Data, f.Attr)
}

// WithCandidate writes content to a temporary hidden file, calls use with its path, and deletes it. The file is next to
// name, so that relative includes work. If that directory is missing or other users could replace the file there, it
// goes into the notes directory.
func (e *Editor) WithCandidate(
	ctx context.Context,
	name string,
	content []byte,
	use func(ctx context.Context, candidate string) error,
) error {
	dir := path.Dir(name)
	base := ".muster-check-" + path.Base(name)
	loc := location{e.Machine, path.Join(dir, base)}
	err := e.checkExistsProtected(dir)
	if errors.Is(err, sys.ErrUnsafePath) || errors.Is(err, fs.ErrNotExist) {
		loc = location{e.host, path.Join(e.notes, base)}
	} else if err != nil {
		return err
	}

	// The notes directory may not exist yet, so write creates it.
	if err := loc.write(Regular(string(content), 0o600), loc.m == e.host); err != nil {
		return err
	}

	err = use(ctx, loc.m.HostPath(loc.name))
	removeErr := loc.m.Remove(loc.name)
	if err != nil {
		return err
	}

	return removeErr
}

func (e *Editor) checkExistsProtected(dir string) error {
	if _, err := e.Machine.Lstat(dir); err != nil {
		return err
	}

	return e.Machine.CheckProtected(dir)
}

// RunValidator runs a program in whose arguments %s stands for the file to check.
func (e *Editor) RunValidator(ctx context.Context, command []string, candidate string) error {
	argv := []string{command[0]}
	for _, argument := range command[1:] {
		argv = append(argv, strings.ReplaceAll(argument, "%s", candidate))
	}

	_, err := e.Run(ctx, sys.Command{Argv: argv, Verify: true})
	return err
}

// Validate runs command on content, which is meant for the file name, and returns an error if the command rejects it.
// The file itself is not changed.
func (e *Editor) Validate(ctx context.Context, command []string, name string, content []byte) error {
	return e.WithCandidate(ctx, name, content, func(ctx context.Context, candidate string) error {
		err := e.RunValidator(ctx, command, candidate)

		// Without any output, the step would report only the exit status and not the program's name.
		if exit, ok := errors.AsType[*resource.ExitError](err); ok && exit.Stderr == "" {
			exit.Stderr = "no output"
			return fmt.Errorf("%s %w", command[0], exit)
		}

		return err
	})
}

// Run runs a program and returns its standard output. A status other than 0 is a *resource.ExitError.
func (e *Editor) Run(ctx context.Context, c sys.Command) (string, error) {
	c.Limit = 8 << 10
	r, err := e.Machine.Run(ctx, c)
	if err != nil {
		return r.Stdout, err
	}

	if r.ExitCode != 0 {
		exit := &resource.ExitError{Code: r.ExitCode, Stderr: cmp.Or(r.Stderr, r.Stdout)}
		return r.Stdout, fmt.Errorf("%s %w", c.Argv[0], exit)
	}

	return r.Stdout, nil
}
