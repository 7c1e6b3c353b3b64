package playbooks

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/atomicfile"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// The resource types that watch what tasks name.
const (
	filesType       = "files"
	directoriesType = "directories"
	linksType       = "links"
	packagesType    = "packages"
	servicesType    = "services"
)

// Limits in bytes.
const (
	maxWatchedContent = 64 << 20  // of a larger file, only the owner, group and mode are watched
	maxCopy           = 256 << 10 // a larger file has no diff
	maxCopies         = 8 << 20   // for all files of a playbook
)

// subject is a path, package or service that the agent watches for a playbook.
type subject struct {
	Kind string `json:"kind"`
	Name string `json:"name"`
	Task string `json:"task"` // label of the task that named it

	// TaskKeys identify the tasks that have named a path. IsDormant is set if the last run has skipped them.
	TaskKeys  []string `json:"taskKeys,omitempty"`
	IsDormant bool     `json:"isDormant,omitempty"`

	// Want is the desired state for the resource Name of Type. Both are empty for a path that must be absent, and
	// for one that only a check can judge.
	Type     string          `json:"collection,omitempty"`
	Want     json.RawMessage `json:"want,omitempty"`
	IsAbsent bool            `json:"isAbsent,omitempty"`
	Digest   string          `json:"digest,omitempty"` // of a file whose content is watched

	// Fingerprint is set for a path whose changes only a check can judge, such as a file of which tasks edit some lines.
	// It describes the path at the start of the last check.
	Fingerprint string `json:"fingerprint,omitempty"`
}

func (s subject) key() claimKey { return claimKey{s.Kind, s.Name} }

// snapshot turns claims into subjects, according to the current state of the machine.
type snapshot struct {
	*Type
	secrets   resourcetype.Secrets
	copies    map[string]string // see copiesExtension
	copyBytes int
}

// recordSubjects sets the subjects of r to what the tasks named, and stores the copies of their files. The
// dormant subjects are kept, unless a task has said more about their paths.
func (c *Type) recordSubjects(ctx context.Context, r *record, w *wanted, tasks []task, dormant []subject) error {
	s := &snapshot{Type: c, secrets: w.secrets, copies: map[string]string{}}
	r.Subjects = nil
	r.Boot = sys.BootID()
	for _, cl := range collectClaims(tasks) {
		// The agent itself restores the tree before every run.
		isInTree := cl.kind == kindPath && strings.HasPrefix(cl.name+"/", w.Directory+"/")
		if isInTree || len(r.Subjects) == resource.MaxPaths {
			continue
		}

		if found, ok := s.subjectOf(ctx, cl); ok {
			r.Subjects = append(r.Subjects, found)
		}
	}

	oldCopies := c.readCopies(r.ID)
	index := indexSubjects(r)
	for _, old := range dormant {
		current, isNamed := index[old.key()]
		hasOnlyAttributes := current.Type == filesType && current.Digest+current.Fingerprint == ""
		if isNamed && (old.Digest == "" || !hasOnlyAttributes) {
			continue
		}

		r.Subjects = append(r.Subjects, old)
		if text, ok := oldCopies[old.Digest]; ok {
			s.copies[old.Digest] = text
		}
	}

	if err := c.writeJSON(c.stateFile(r.ID, copiesExtension), s.copies); err != nil {
		return fmt.Errorf("store what to watch: %w", err)
	}

	return nil
}

// driftedPaths returns the set of the watched paths that differ from a record.
func (c *Type) driftedPaths(ctx context.Context, r *record) map[string]bool {
	drifted := map[string]bool{}
	for _, s := range r.Subjects {
		if s.Kind == kindPath {
			d, _ := c.checkSubject(ctx, s) // it fails only if ctx has ended
			drifted[s.Name] = !d.Empty()
		}
	}

	return drifted
}

// dormantSubjects returns the paths of an earlier run whose tasks a new run has skipped, such as those that run only at
// the first installation. Forgetting them would end their drift without repairing it. driftedBefore is the result of
// driftedPaths before the new run.
func (c *Type) dormantSubjects(
	ctx context.Context, old *record, dormantKeys []string, driftedBefore map[string]bool,
) (dormant []subject) {
	drifted := c.driftedPaths(ctx, old)
	for _, s := range old.Subjects {
		isSkipped := slices.ContainsFunc(s.TaskKeys, func(key string) bool { return slices.Contains(dormantKeys, key) })
		isChangedByRun := drifted[s.Name] && !driftedBefore[s.Name]
		if isSkipped && !isChangedByRun && !isVolatile(s.Name) {
			s.IsDormant = true
			s.Fingerprint = "" // a check skips the task too
			dormant = append(dormant, s)
		}
	}

	return dormant
}

// readCopies returns the masked texts of a playbook's files by their digests. Without them, drift has no diffs.
func (c *Type) readCopies(id string) (texts map[string]string) {
	_ = atomicfile.ReadJSON(c.stateFile(id, copiesExtension), &texts)
	return texts
}

// subjectOf returns what to watch for a claim. It returns false if the agent's resource types cannot watch it, which
// leaves it to the periodic check.
func (s *snapshot) subjectOf(ctx context.Context, cl *claim) (found subject, ok bool) {
	found = subject{Kind: cl.kind, Name: cl.name, Task: s.secrets.MaskText(cl.task)}
	switch cl.kind {
	case kindPackage:
		ok = s.addPackage(ctx, cl, &found)
	case kindService:
		ok = s.addService(ctx, cl, &found)
	default:
		found.TaskKeys = slices.Compact(slices.Sorted(slices.Values(cl.taskKeys)))
		ok = s.addPath(ctx, cl, &found)
	}

	return found, ok
}

// setWant sets the desired state of a subject, and compares it with the machine.
func (s *snapshot) setWant(
	ctx context.Context, found *subject, kind string, want resource.State,
) (resource.Diff, error) {
	found.Type = kind
	found.Want, _ = json.Marshal(want) // it has only strings and booleans
	return s.checkWant(ctx, *found)
}

// checkWant compares the desired state of a subject with the machine, by asking its resource type.
func (c *Type) checkWant(ctx context.Context, s subject) (resource.Diff, error) {
	d, err := c.options.Types[s.Type].Check(ctx, s.Name, s.Want)

	// Ansible is satisfied with a package that was installed as a dependency.
	delete(d.Expected, "automatic")
	return d, err
}

// addPackage watches a package as the task specified it. If it differs although the task is satisfied, the name means
// more to Ansible than to the agent, as a pattern or a group does.
func (s *snapshot) addPackage(ctx context.Context, cl *claim, found *subject) bool {
	want := resource.State{"ensure": resource.Present, "version": cl.version}
	if cl.isAbsent {
		want = resource.State{"ensure": resource.Absent}
	}

	d, err := s.setWant(ctx, found, packagesType, want)
	return err == nil && (d.Empty() || cl.wouldChange)
}

// addService watches a service as the tasks specified it. It must run even if it doesn't now: a service that dies right
// after its start is drift.
func (s *snapshot) addService(ctx context.Context, cl *claim, found *subject) bool {
	state, err := s.options.Types[servicesType].Read(ctx, cl.name)
	if err != nil || (state["present"] != true && !cl.wouldChange) {
		return false
	}

	want := resource.State{"running": cl.running, "enabled": cl.enabled}

	// A one-shot unit is inactive after its work, and systemd forgets that Ansible has started it.
	if state["oneshot"] == true {
		if cl.enabled == nil {
			return false
		}

		delete(want, "running")
	}

	d, err := s.setWant(ctx, found, servicesType, want)
	if err != nil {
		return false
	}

	// Ansible accepts some units as enabled that the agent does not, such as ones that are enabled only until a reboot.
	if d.Expected["enabled"] != nil && !cl.wouldChange {
		delete(want, "enabled")
		_, err = s.setWant(ctx, found, servicesType, want)
	}

	return err == nil
}

// addPath watches a path as the run left it.
func (s *snapshot) addPath(ctx context.Context, cl *claim, found *subject) bool {
	info, err := s.machine.Lstat(cl.name)
	isMissing := errors.Is(err, fs.ErrNotExist)
	switch {
	case sys.CheckPath(cl.name) != nil, err != nil && !isMissing:
		return false
	// A task that copies a directory names only the top of what it writes.
	case info.Type.IsDir() && cl.ownsContent:
		return false
	// The desired state is unknown, but a change of the path may end the drift.
	case cl.wouldChange:
		found.Fingerprint = s.fingerprint(ctx, cl.name)
		return true
	// A path that the run has created and removed again was temporary.
	case isMissing:
		found.IsAbsent = true
		return !cl.wasPresent
	case cl.isAbsent:
		return false
	}

	kind, want := s.describePath(ctx, cl, info, found)
	if kind == "" {
		return false
	}

	d, err := s.setWant(ctx, found, kind, want)
	return err == nil && d.Empty()
}

// describePath returns the resource type and the desired state for an existing path, and completes found. The type is
// "" if none can watch it.
func (s *snapshot) describePath(
	ctx context.Context, cl *claim, info sys.Info, found *subject,
) (kind string, want resource.State) {
	// If no task writes the whole file, it belongs to somebody else too, who may change what the tasks don't specify.
	want = resource.State{}
	for name, value := range map[string]string{
		"owner": s.machine.UserName(int(info.UID)),
		"group": s.machine.GroupName(int(info.GID)),
		"mode":  posix.FormatMode(info.Perm),
	} {
		if cl.ownsContent || slices.Contains(cl.attributes, name) {
			want[name] = value
		}
	}

	switch {
	case info.Type.IsDir():
		return directoriesType, want
	case info.Type == fs.ModeSymlink:
		target, _, _ := s.machine.Readlink(cl.name) // the resource type refuses an empty target
		return linksType, resource.State{"path": cl.name, "target": target}
	case !info.Type.IsRegular():
		return "", nil
	case cl.ownsContent && info.Size <= maxWatchedContent:
		digest, err := s.machine.Digest(ctx, cl.name)
		if err != nil {
			return "", nil
		}

		want["digest"] = digest
		found.Digest = digest
		s.keepCopy(cl, digest)
	case cl.isEdited:
		found.Fingerprint = s.fingerprint(ctx, cl.name)
	}

	return filesType, want
}

// keepCopy keeps the masked text of a file for later diffs, if there is room.
func (s *snapshot) keepCopy(cl *claim, digest string) {
	text, ok := s.readText(cl.name)
	if ok && !cl.isPrivate && s.copyBytes+len(text) <= maxCopies {
		s.copies[digest] = s.secrets.MaskText(text)
		s.copyBytes += len(text)
	}
}

// readText returns the content of a small text file. It returns false for any other file.
func (c *Type) readText(name string) (string, bool) {
	file, err := c.machine.Open(name)
	if err != nil {
		return "", false
	}

	defer file.Close()

	content, err := io.ReadAll(io.LimitReader(file, maxCopy+1))
	isText := utf8.Valid(content) && bytes.IndexByte(content, 0) < 0
	return string(content), err == nil && len(content) <= maxCopy && isText
}

// describeInode returns a string that changes with the type, owner, group and mode of a path. It is never empty.
func (c *Type) describeInode(name string) string {
	info, err := c.machine.Lstat(name)
	if err != nil {
		return "missing"
	}

	target, _, _ := c.machine.Readlink(name) // only a link has one
	return fmt.Sprint(info.Type, info.UID, info.GID, info.Perm, target)
}

// fingerprint is like describeInode, but also changes with the content of a file.
func (c *Type) fingerprint(ctx context.Context, name string) string {
	digest, _ := c.machine.Digest(ctx, name) // only a regular file has one
	return c.describeInode(name) + digest
}

// isVolatile reports whether a reboot removes a path.
func isVolatile(name string) bool {
	return slices.ContainsFunc([]string{"/run/", "/tmp/", "/dev/"}, func(dir string) bool {
		return strings.HasPrefix(name, dir)
	})
}
