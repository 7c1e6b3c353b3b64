package selinux

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// The values of a boolean, as the kernel and the store write them.
const (
	on  = "1"
	off = "0"
)

const booleansFile = "booleans.local"

// boolean is a switch of the policy.
type boolean struct {
	store
	name string
}

func (b boolean) read() (found setting, err error) {
	text, err := os.ReadFile(path.Join(sys.SELinuxDir, "booleans", path.Base(b.name)))
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // a package may still add the boolean, or have removed it
		return found, err
	}

	found.Active, _, _ = strings.Cut(string(text), " ") // the pending value follows

	lines, err := b.lines(booleansFile)
	for _, line := range lines {
		if value, ok := strings.CutPrefix(line, b.name+"="); ok {
			found.Stored = value
		}
	}

	return found, err
}

func (b boolean) compare(found, wanted setting) (d resource.Diff, err error) {
	switch {
	case found.Active == "" && wanted.Stored != "":
		return d, fmt.Errorf("the SELinux policy has no boolean %s; see getsebool -a", b.name)
	case found.Active != "" && wanted.Active != "" && found.Active != wanted.Active:
		d.Add("value", wanted.Active == on, found.Active == on)
	case found.Stored != wanted.Stored:
		d.Add(resourcetype.Differs, false, "the value is not set permanently")
	}

	return d, nil
}

func (b boolean) change(ctx context.Context, found, wanted setting) (err error) {
	switch {
	case found.Stored == wanted.Stored:
	case wanted.Stored == "":
		err = b.forget(ctx)
	default:
		err = b.semanage(ctx, "", "boolean", "--modify", "-"+wanted.Stored, b.name)
	}

	if err != nil || wanted.Active == "" || found.Active == "" {
		return err
	}

	return b.run(ctx, "", "setsebool", b.name, wanted.Active)
}

// forget removes the boolean from the store. semanage can only remove all booleans, so the same transaction adds the
// others again.
func (b boolean) forget(ctx context.Context) error {
	lines, err := b.lines(booleansFile)
	if err != nil {
		return err
	}

	commands := "boolean -D\n"
	for _, line := range lines {
		if name, value, _ := strings.Cut(line, "="); name != b.name {
			commands += fmt.Sprintf("boolean -m -%s %s\n", value, name)
		}
	}

	return b.semanage(ctx, commands, "import")
}

// port is one TCP or UDP port.
type port struct {
	store
	number, protocol string
}

func (p port) read() (setting, error) {
	return p.readType("ports.local", "portcon", p.protocol, p.number)
}

func (p port) compare(found, wanted setting) (resource.Diff, error) {
	return compareType(found, wanted), nil
}

func (p port) change(ctx context.Context, _, wanted setting) error {
	if wanted.Stored == "" {
		return p.semanage(ctx, "", "port", "--delete", "--proto", p.protocol, p.number)
	}

	return p.setType(ctx, "port", wanted.Stored, "--proto", p.protocol, p.number)
}

func compareType(found, wanted setting) (d resource.Diff) {
	switch {
	case found == wanted:
	case found.Stored == "" || wanted.Stored == "":
		d.Add("present", wanted.Stored != "", found.Stored != "")
	default:
		d.Add("type", wanted.Stored, found.Stored)
	}

	return d
}

// setType stores the type of a port or path. Before version 3.7, semanage refuses to add what the policy or the store
// already defines.
func (s store) setType(ctx context.Context, object, newType string, key ...string) error {
	err := s.semanage(ctx, "", append([]string{object, "--add", "--type", newType}, key...)...)
	if err != nil && strings.Contains(err.Error(), "already defined") {
		return s.semanage(ctx, "", append([]string{object, "--modify", "--type", newType}, key...)...)
	}

	return err
}

// tree is a path with everything below it.
type tree struct {
	store
	path string
}

func (t tree) pattern() string { return regexp.QuoteMeta(t.path) + "(/.*)?" }

func (t tree) read() (setting, error) { return t.readType("file_contexts.local", t.pattern()) }

// compare also checks that the rule takes effect, and that the top of the tree has its label. Reading all files below
// it would be too slow for a check.
func (t tree) compare(found, wanted setting) (d resource.Diff, err error) {
	if found != wanted {
		return compareType(found, wanted), nil
	}

	other, err := t.overridingType(wanted)
	if err != nil {
		return d, err
	}

	if other != "" {
		d.Add(resourcetype.Differs, false, fmt.Sprintf(
			"the policy specifies %s for %s, because another rule takes precedence or the path has a link", other, t.path))
		return d, nil
	}

	wrong, err := t.sys.SELinux().FindWrongLabels([]string{t.path})
	return resource.LabelDiff(wrong), err
}

// overridingType returns the type that the policy specifies for the tree if it is not the wanted type, and otherwise
// "".
func (t tree) overridingType(wanted setting) (string, error) {
	if wanted.Stored == "" {
		return "", nil
	}

	fileType := fs.ModeDir
	if info, err := t.sys.Lstat(t.path); err == nil && info.Type.IsRegular() {
		fileType = info.Type
	}

	// Follow a link at the path too, because the rule would not cover its target.
	name := path.Dir(t.sys.RealPath(t.path + "/x"))
	effective, err := t.sys.SELinux().TypeOf(name, fileType)
	if effective == wanted.Stored {
		return "", err
	}

	return effective, err
}

func (t tree) change(ctx context.Context, found, wanted setting) error {
	other, err := t.overridingType(wanted)
	if err != nil {
		return err
	}

	// Change the type in place first, so that a type that the policy rejects doesn't cost the existing rule.
	if found.Stored != "" && wanted.Stored != "" && found != wanted {
		if err := t.setType(ctx, "fcontext", wanted.Stored, t.pattern()); err != nil {
			return err
		}
	}

	// The rule that was added last takes precedence, so an overridden rule is deleted and added again.
	isCurrent := found == wanted && other == ""
	if !isCurrent && found.Stored != "" {
		if err := t.semanage(ctx, "", "fcontext", "--delete", t.pattern()); err != nil {
			return err
		}
	}

	if !isCurrent && wanted.Stored != "" {
		if err := t.setType(ctx, "fcontext", wanted.Stored, t.pattern()); err != nil {
			return err
		}
	}

	// Without -F, files would keep the previous rule's type if the policy counts it as customizable. -i ignores a missing
	// path.
	return t.run(ctx, "", "restorecon", "-R", "-F", "-i", t.path)
}
