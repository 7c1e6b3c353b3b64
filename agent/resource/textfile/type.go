package textfile

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"reflect"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Kind implements one resource type on top of Type. A is a pointer to its attributes, so that the compiler
// generates only one Type for all kinds.
type Kind[A resourcetype.Attributes] interface {
	// Parts returns what a resource changes, always in the same order. The attributes are zero if only the id is known.
	Parts(ctx context.Context, id string, a A) ([]Part, error)
	// Read implements resource.Type.
	Read(ctx context.Context, id string) (resource.State, error)
	// Plan returns the difference, and a function that removes it. Only that function fails if a tool or user is
	// missing, because in a dry run an earlier step may not have created it yet.
	Plan(ctx context.Context, id string, a A) (resource.Diff, func() error, error)
}

// Live is a Kind that also has state outside its files, such as the current value of a kernel parameter.
type Live interface {
	// Current returns that state in any form.
	Current(ctx context.Context, id string) (string, error)
	// Revert returns to a result of Current, and calls restoreFiles at the right moment. For a purge, state is "".
	Revert(ctx context.Context, id, state string, restoreFiles func() error) error
}

// Verifier is a Kind that can have a tool validate its attributes without changing anything. Dry runs and Apply call
// Verify, but Check does not.
type Verifier[A resourcetype.Attributes] interface {
	Verify(ctx context.Context, a A) error
}

// Options describes a resource type.
type Options struct {
	Name string
	// WholeMachine says that the resource type is not available below a root directory.
	WholeMachine bool
	// Permanent says that a resource cannot be absent, so that a purge restores it.
	Permanent bool
	// Access says that a resource can grant access. If an edit drops a resource that was declared absent, the lines or
	// files that it removed are not restored.
	Access bool
	// Triggers, unless it is nil, returns further paths to watch.
	Triggers func(id string) []string
}

// Type implements resource.Type, Watcher, Previewer and Restorer for a Kind. If the Kind is a
// resource.Watcher, Watch reports its events as well as changes to the files.
type Type[A resourcetype.Attributes] struct {
	editor  *Editor
	kind    Kind[A]
	options Options
}

// New returns the resource type of a kind.
func New[A resourcetype.Attributes](e *Editor, kind Kind[A], o Options) *Type[A] {
	return &Type[A]{e, kind, o}
}

// Presence returns the difference of a resource that exists although it should not, or the reverse.
func Presence(ensure string, exists bool) (d resource.Diff) {
	if wanted := ensure != resource.Absent; wanted != exists {
		d.Add("present", wanted, exists)
	}

	return d
}

// Ineffective returns the difference for a resource that does not work as declared, for a reason that no attribute can
// express. It reports the resource as not present, with the reason as context.
func Ineffective(reason string) resource.Diff {
	d := Presence(resource.Present, false)
	d.Context = resource.State{"reason": reason}
	return d
}

// Name implements resource.Type.
func (c *Type[A]) Name() string { return c.options.Name }

func (c *Type[A]) checkAvailable() error {
	if c.options.WholeMachine && c.editor.Machine.Confined() {
		return fmt.Errorf("%s: %w", c.Name(), resource.ErrUnavailable)
	}

	return nil
}

func (c *Type[A]) newAttributes() A {
	return reflect.New(reflect.TypeFor[A]().Elem()).Interface().(A)
}

func (c *Type[A]) decode(id string, want json.RawMessage) (A, error) {
	a := c.newAttributes()
	if err := c.checkAvailable(); err != nil {
		return a, err
	}

	return a, resourcetype.Decode(id, want, a)
}

// Read implements resource.Type.
func (c *Type[A]) Read(ctx context.Context, id string) (resource.State, error) {
	if err := c.checkAvailable(); err != nil {
		return nil, err
	}

	return c.kind.Read(ctx, id)
}

// Check implements resource.Type.
func (c *Type[A]) Check(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	a, err := c.decode(id, want)
	if err != nil {
		return resource.Diff{}, err
	}

	d, _, err := c.kind.Plan(ctx, id, a)
	if err == nil && c.differsBeyond(ctx, id, want, d) {
		d.Context = resource.State{resourcetype.Incomplete: true}
	}

	return d, err
}

// differsBeyond reports whether the resource would still differ if the observed values in d became the desired state,
// in which case the drift cannot be adopted. A Live kind reports its live value in place of the stored one, so for such
// a kind only an Ineffective difference counts.
func (c *Type[A]) differsBeyond(ctx context.Context, id string, want json.RawMessage, d resource.Diff) bool {
	adopted, err := resourcetype.ParseObject(want)
	if err != nil || d.Empty() || d.Observed["present"] != nil {
		return false
	}

	maps.Copy(adopted, d.Observed)
	delete(adopted, "running") // no attribute: enabled describes it
	if want, err = json.Marshal(adopted); err != nil {
		return false
	}

	a, err := c.decode(id, want)
	if err != nil {
		return true
	}

	rest, _, err := c.kind.Plan(ctx, id, a)
	_, live := c.kind.(Live)
	return err == nil && !rest.Empty() && (!live || rest.Context["reason"] != nil)
}

func (c *Type[A]) verify(ctx context.Context, a A) error {
	if v, ok := c.kind.(Verifier[A]); ok {
		return v.Verify(ctx, a)
	}

	return nil
}

// Preview implements resource.Previewer.
func (c *Type[A]) Preview(ctx context.Context, id string, want json.RawMessage) error {
	a, err := c.decode(id, want)
	if err != nil {
		return err
	}

	if err := c.verify(ctx, a); !errors.Is(err, fs.ErrNotExist) { // an earlier step may install the tool
		return err
	}

	return nil
}

// Apply implements resource.Type.
func (c *Type[A]) Apply(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	a, err := c.decode(id, want)
	if err != nil {
		return resource.Diff{}, err
	}

	d, apply, err := c.kind.Plan(ctx, id, a)
	if err != nil {
		return resource.Diff{}, err
	}

	if d.Empty() {
		return resource.Diff{}, c.Claim(ctx, id, want)
	}

	if err := c.verify(ctx, a); err != nil {
		return resource.Diff{}, err
	}

	if err := apply(); err != nil {
		return resource.Diff{}, err
	}

	return d, nil
}

// Claim implements resource.Claimer. It notes the owners of shared files, in case a user replaces one later.
func (c *Type[A]) Claim(ctx context.Context, id string, want json.RawMessage) error {
	a, err := c.decode(id, want)
	if err != nil || isAbsent(want, a) {
		return err
	}

	parts, err := c.kind.Parts(ctx, id, a)
	if err != nil {
		return err
	}

	for _, part := range parts {
		if err := c.editor.rememberOwner(ctx, part); err != nil {
			return err
		}
	}

	return nil
}

// record is a resource as the agent found it. It is stored in resource.Copies, and the agent renews it until the step
// that changes the resource begins.
type record[A resourcetype.Attributes] struct {
	Want  A                 `json:"want"`
	Parts map[int]savedPart `json:"parts"`
	Live  string            `json:"live,omitempty"`
}

func (c *Type[A]) current(ctx context.Context, id string) (string, error) {
	if live, ok := c.kind.(Live); ok {
		return live.Current(ctx, id)
	}

	return "", nil
}

// Record implements resource.Restorer. It saves the resource as it is before the agent changes it, so that Restore can
// bring that back. It stores one copy with the attributes, each of the resource's parts (its lines in a file, or a
// whole file), and any state outside files, such as a kernel parameter. For a shared file it stores only the resource's
// own lines, so that restoring preserves other people's edits.
func (c *Type[A]) Record(
	ctx context.Context, id string, want json.RawMessage, copies resource.Copies,
) (original resource.Original, err error) {
	a, err := c.decode(id, want)
	if err != nil {
		return original, err
	}

	parts, err := c.kind.Parts(ctx, id, a)
	if err != nil {
		return original, err
	}

	saved := record[A]{Want: a, Parts: map[int]savedPart{}}
	for i, part := range parts {
		f, err := c.editor.Get(part)
		if err != nil {
			return original, err
		}

		if saved.Parts[i], err = part.save(f); err != nil {
			return original, err
		}

		original.Exists = original.Exists || part.existed(saved.Parts[i])

		// The first part is the resource's main file. Apply creates its directory if that is missing.
		if i == 0 {
			original.Dir = path.Dir(part.Path)
		}
	}

	if saved.Live, err = c.current(ctx, id); err != nil {
		return original, err
	}

	data, err := json.Marshal(saved)
	if err != nil {
		return original, err
	}

	original.Copy, err = copies.Keep(bytes.NewReader(data))
	return original, err
}

// load returns the record that Record stored. If there is none, it returns an empty record.
func (c *Type[A]) load(release resource.Release) (r record[A], err error) {
	r.Want = c.newAttributes() // a purge may have no record
	if err := c.checkAvailable(); err != nil || release.Copy == "" {
		return r, err
	}

	data, err := release.Copies.Copy(release.Copy)
	if err != nil {
		return r, fmt.Errorf("read the original: %w", err)
	}

	err = json.Unmarshal(data, &r)
	return r, err
}

// Restore implements resource.Restorer. The agent calls it when no application declares the resource any more. It plans
// to return each part (the resource's lines in a file, or a whole file) to what Record saved, and likewise any live
// state outside files, such as a kernel parameter. A purge removes the parts instead, unless the resource is Permanent,
// which means that it cannot be absent.
func (c *Type[A]) Restore(ctx context.Context, id string, release resource.Release) (resource.Plan, error) {
	saved, err := c.load(release)

	// An empty Copy means that nothing was recorded. A permanent resource, such as the hostname, then has no value to
	// return to.
	if err != nil || (release.Copy == "" && c.options.Permanent) {
		return resource.Unchanged(), err
	}

	parts, err := c.kind.Parts(ctx, id, saved.Want)
	if err != nil {
		return resource.Plan{}, err
	}

	purge := release.Purge && !c.options.Permanent

	// The empty live state means off: unmounted or stopped, for example.
	if purge {
		saved.Live = ""
	}

	current, err := c.current(ctx, id)
	if err != nil {
		return resource.Plan{}, err
	}

	restorations := make([]restoration, len(parts))
	for i, part := range parts {
		if restorations[i], err = c.planPart(part, saved, saved.Parts[i], release); err != nil {
			return resource.Plan{}, err
		}
	}

	do := func(ctx context.Context) error {
		// The kind decides whether its files or its live state change first.
		if live, ok := c.kind.(Live); ok {
			return live.Revert(ctx, id, saved.Live, func() error { return c.editor.restore(ctx, restorations, release.Undo) })
		}

		return c.editor.restore(ctx, restorations, release.Undo)
	}

	existed := !purge && (release.Exists || saved.Live != "" || c.options.Permanent)
	return planRelease(restorations, current != saved.Live, existed, do), nil
}

// planRelease summarizes the restorations of a resource's parts (its lines in a file, or a whole file) as a plan that
// runs do. liveDiffers says that state outside files has to change too. existed says that the resource returns to an
// earlier state instead of going away.
func planRelease(all []restoration, liveDiffers, existed bool, do func(context.Context) error) resource.Plan {
	var deleted []string
	differs := liveDiffers
	revoked := false
	for _, part := range all {
		differs = differs || !part.after.equal(part.before)
		revoked = revoked || part.revoked

		// Private files are the agent's own notes, and are not reported.
		if part.before.Exists && !part.after.Exists && !part.Private {
			deleted = append(deleted, part.Path)
		}
	}

	switch {
	// revoked means that some original lines stay removed, because restoring them would grant access again.
	case revoked && differs:
		return resource.Plan{Effect: resource.Restored, Detail: "except for what it has revoked", Files: deleted, Do: do}
	case revoked:
		return resource.Plan{Effect: resource.Missing, Detail: "what it has revoked does not return"}
	case differs && existed:
		return resource.Plan{Effect: resource.Restored, Detail: "as it was found", Do: do}
	case differs:
		return resource.Plan{Effect: resource.Removed, Files: deleted, Do: do}
	case existed:
		return resource.Unchanged()
	}

	return resource.Plan{Effect: resource.Missing}
}

// restoration describes how one part is restored: the saved part, and the file before and after.
type restoration struct {
	Part
	saved         savedPart
	missing       savedPart // for noteCreated
	before, after File
	recreates     bool // the file if it is missing
	revoked       bool // some of the original does not return
}

// planPart computes the file that results from releasing one part (a resource's lines in a file, or a whole file),
// without writing it. Normally the part returns to saved, which is its state before the agent managed it. A purge
// removes it instead. If an edit dropped a resource that controls access, lines that were revoked are not restored.
func (c *Type[A]) planPart(
	p Part, r record[A], saved savedPart, release resource.Release,
) (result restoration, err error) {
	result.Part = p

	// result.missing says whether the file or its section heading was missing before the agent added to it. If other
	// resources still use them after this release, that is noted, so that the last resource can delete them.
	result.missing = saved
	if result.before, err = c.editor.Get(p); err != nil {
		return result, err
	}

	switch {
	case release.Undo: // the rollback of a risky change, which may itself have deleted the file or the heading
		result.missing, err = p.save(result.before)
	case release.Purge && !c.options.Permanent:
		// Restoring a record without lines removes the part. A shared file that existed before stays.
		saved = savedPart{File: File{Exists: p.Select != nil && saved.File.Exists}, Heading: saved.Heading}
		result.missing.File.Exists = saved.File.Exists || release.Copy == ""
	case release.Dropped && (p.Revokes || (c.options.Access && isAbsent(release.Applied, r.Want))):
		// The resource granted or revoked access, as SSH keys and sudoers rules do, and was edited out of the application.
		// Original lines that it removed stay removed, so that nobody regains access.
		old := saved
		saved, err = p.withoutRevoked(result.before, saved)
		result.revoked = len(saved.Lines) < len(old.Lines) || saved.File.Exists != old.File.Exists
	}

	// If a resource that was released earlier created the file or the heading, this one has to clean it up.
	if !release.Undo && err == nil {
		var note created
		note, err = c.editor.getCreated(p)
		saved = note.inherit(p, saved)
	}

	if err != nil {
		return result, err
	}

	result.saved = saved

	// A missing shared file is normally not recreated. An undo does recreate it, because the undone change may have
	// deleted it.
	p.Disposable = p.Disposable || (release.Undo && !result.before.Exists)
	result.recreates = p.Disposable
	result.after, err = p.restore(result.before, saved)
	return result, err
}

// isAbsent reports whether a resource was last declared absent. applied is nil if the resource is no longer watched,
// and then the recorded attributes decide.
func isAbsent(applied json.RawMessage, recorded any) bool {
	if applied == nil {
		applied, _ = json.Marshal(recorded) // it was decoded
	}

	var want struct{ Ensure string }
	return json.Unmarshal(applied, &want) == nil && want.Ensure == resource.Absent
}

// restore carries out the restorations. It skips validation, because the validator may have been uninstalled, and may
// never have accepted the original.
func (e *Editor) restore(ctx context.Context, all []restoration, isUndo bool) error {
	for _, one := range all {
		p := one.Part
		p.Validate = nil
		p.Disposable = one.recreates
		if err := e.update(ctx, p, func(f File) (File, error) { return p.restore(f, one.saved) }); err != nil {
			return err
		}

		// After a rollback, the file may still be managed.
		if p.isShared() && !one.after.Exists && !isUndo {
			if err := e.Machine.ForgetOwner(p.Path); err != nil {
				return err
			}
		}

		if err := e.noteCreated(ctx, one.Part, one.missing); err != nil {
			return err
		}
	}

	return nil
}
