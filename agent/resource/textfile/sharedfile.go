package textfile

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/sleep"
)

// An edit waits this long for another program to close the file.
const (
	writerTimeout = 30 * time.Second
	writerPoll    = 50 * time.Millisecond
)

// isShared reports whether other programs write the file of a part, too.
func (p Part) isShared() bool { return p.Select != nil && !p.Private }

// checkClosed returns an error while a program is writing the file of a part: what it writes after an edit would be
// lost.
func (e *Editor) checkClosed(p Part) (open bool, _ error) {
	if !p.isShared() {
		return false, nil
	}

	at, info, err := e.locate(p)
	if err != nil || info == nil || info.Type != 0 {
		return false, err
	}

	open, err = at.m.IsOpenForWriting(at.name)
	if open {
		err = fmt.Errorf("another program has %s open for writing", p.Path)
	}

	return open, err
}

// waitUntilClosed waits up to writerTimeout until no other program has the part's file open for writing. A timeout is
// an error, unless the part revokes access: a user must not be able to keep a key by holding the file open.
func (e *Editor) waitUntilClosed(ctx context.Context, p Part) error {
	for deadline := time.Now().Add(writerTimeout); ; {
		switch open, err := e.checkClosed(p); {
		case !open:
			return err
		case time.Now().Before(deadline):
		case p.Revokes:
			return nil
		default:
			return fmt.Errorf("%w: retry when it has closed the file", err)
		}

		if !sleep.For(ctx, writerPoll) {
			return fmt.Errorf("wait until %s is closed: %w", p.Path, context.Cause(ctx))
		}
	}
}

// CheckCorrection implements resource.Corrector. A correction must wait while another program is writing one of the
// files. It also must not recreate a shared file that existed before the agent and is now missing, because the new file
// would lack all other lines and the mode that protected them.
//
// A correction is the agent's automatic repair of drift. found is the resource as it was recorded.
func (c *Type[A]) CheckCorrection(
	ctx context.Context, id string, _ json.RawMessage, found resource.Original, copies resource.Copies,
) error {
	r, err := c.load(resource.Release{History: resource.History{Original: found}, Copies: copies})
	if err != nil {
		return err
	}

	parts, err := c.kind.Parts(ctx, id, r.Want)
	if err != nil {
		return nil //nolint:nilerr // the correction itself reports the error
	}

	for i, p := range parts {
		if open, err := c.editor.checkClosed(p); open {
			return err
		}

		// A Disposable file is deleted and recreated with its lines anyway, and a Complete one needs no other lines.
		needsOtherLines := p.isShared() && r.Parts[i].File.Exists && !p.Disposable && !p.Complete
		if _, info, err := c.editor.locate(p); err == nil && info == nil && needsOtherLines {
			return fmt.Errorf("%s is missing, and the agent has not created it: "+
				"restore the file, or reapply to create it with only the described lines", p.Path)
		}
	}

	return nil
}

// Paths implements resource.Locator.
func (c *Type[A]) Paths(ctx context.Context, id string) (names []string) {
	parts, _ := c.kind.Parts(ctx, id, c.newAttributes()) // Check reports the error
	for _, p := range parts {
		if !p.Private {
			names = append(names, c.editor.Machine.RealPath(p.Path))
		}
	}

	return names
}

// withoutRevoked returns the saved part without the lines that are no longer in f, so that restoring it grants no
// access that was revoked. A line that is still there in another form, such as a key with new options, keeps its
// current form.
func (p Part) withoutRevoked(f File, s savedPart) (savedPart, error) {
	// The part is a whole file that was deleted, so it stays deleted.
	if p.Select == nil && !f.Exists {
		return savedPart{}, nil
	}

	if !p.isShared() {
		return s, nil
	}

	d, err := parse(p.Path, f.Data)
	if err != nil {
		return s, err
	}

	// identity maps all forms of one entry to the same string, such as an SSH key with different options.
	identity := p.Identity
	if identity == nil {
		identity = func(line string) string { return line }
	}

	currentLines := map[string][]string{}
	for _, line := range d.pick(p.Select(d.lines)) {
		currentLines[identity(line)] = append(currentLines[identity(line)], line)
	}

	var kept []savedLine
	for _, line := range s.Lines {
		if key := identity(string(line.Text)); len(currentLines[key]) > 0 {
			line.Text = []byte(currentLines[key][0])
			currentLines[key] = currentLines[key][1:]
			kept = append(kept, line)
		}
	}

	s.Lines = kept
	return s, nil
}

// created is a note about a shared file. It says that a resource which has since been released created the file or some
// of its headings, and that other resources still use them. The last of those resources removes them.
type created struct {
	File     bool     `json:"file,omitempty"`
	Headings []string `json:"headings,omitempty"`
}

func createdNote(p Part) Part {
	return Part{Path: fmt.Sprintf("created-%.16x", sha256.Sum256([]byte(p.Path))), Private: true}
}

func (e *Editor) getCreated(p Part) (c created, err error) {
	if !p.isShared() || p.Disposable {
		return c, nil
	}

	f, err := e.Get(createdNote(p))
	if err == nil && f.Exists {
		_ = json.Unmarshal(f.Data, &c) // without the note, an empty file stays
	}

	return c, err
}

// inherit returns the saved part as if its resource had created the file or its heading, too.
func (c created) inherit(p Part, s savedPart) savedPart {
	s.File.Exists = s.File.Exists && !c.File
	if len(c.Headings) > 0 && p.Place != nil {
		if _, heading := p.Place(nil); slices.Contains(c.Headings, heading) {
			s.Heading = heading
		}
	}

	return s
}

// noteCreated records that the agent created a shared file or a section heading which is still in use after a part was
// restored, so that the last resource in it can remove it. The record is a note, a private file of the agent. missing
// is the file's state before the agent added to it. A note with nothing left to remember is deleted.
func (e *Editor) noteCreated(ctx context.Context, p Part, missing savedPart) error {
	// A file that only one resource uses needs no note, and neither does a Disposable one, which is always deleted with
	// its last line.
	if !p.isShared() || p.Disposable {
		return nil
	}

	record, err := e.getCreated(p)
	record.File = record.File || !missing.File.Exists
	if missing.Heading != "" && !slices.Contains(record.Headings, missing.Heading) {
		record.Headings = append(record.Headings, missing.Heading)
	}

	if err != nil || (!record.File && len(record.Headings) == 0) {
		return err
	}

	lines, err := e.Lines(AllLines(p.Path))
	if err != nil {
		return err
	}

	// Forget the file and the headings that are gone by now.
	record.File = record.File && len(lines) > 0
	record.Headings = slices.DeleteFunc(record.Headings, func(heading string) bool {
		return !slices.Contains(lines, heading)
	})
	var note File
	if record.File || len(record.Headings) > 0 {
		data, _ := json.Marshal(record) // strings can be encoded
		note = Regular(string(data), 0o600)
	}

	return e.Put(ctx, createdNote(p), note)
}

// SELinux implements resource.FileOwner.
func (c *Type[A]) SELinux() *sys.SELinux { return c.editor.Machine.SELinux() }

// Files implements resource.FileOwner. It includes the files of which a resource has only some lines.
func (c *Type[A]) Files(ctx context.Context, id string, _ json.RawMessage) ([]string, error) {
	parts, err := c.kind.Parts(ctx, id, c.newAttributes())
	if err != nil {
		return nil, err
	}

	var names []string
	for _, p := range parts {
		if loc, info, err := c.editor.locate(p); err == nil && info != nil && !p.Private {
			names = append(names, loc.name)
		}
	}

	return slices.Compact(names), nil
}
