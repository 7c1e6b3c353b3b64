package packages

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
)

// isHeld reports whether a package is on hold.
func (db database) isHeld(name string) bool {
	return slices.ContainsFunc(db.holds, func(pattern string) bool {
		matches, _ := path.Match(pattern, name) // a malformed pattern holds nothing
		return matches
	})
}

// heldError returns the refusal to change a package that is on hold.
func heldError(manager, name string) error {
	advice := map[string]string{
		pkgname.Apt:    "run apt-mark unhold %s",
		pkgname.Dnf:    "take %s out of exclude in dnf.conf or yum.conf",
		pkgname.Zypper: "run zypper removelock %s",
		pkgname.Pacman: "take %s out of IgnorePkg in pacman.conf",
		pkgname.Apk:    "run apk add %s",
	}

	return fmt.Errorf("this would change packages that are on hold; to allow it, set hold in the application, or "+
		advice[manager]+" on the machine", name)
}

// setHold sets or lifts the hold on a package, unless it is already in that state. It returns an error if a pattern
// keeps the package on hold.
func (m manager) setHold(ctx context.Context, id string, on bool) error {
	db, s, err := m.find(ctx, id)
	if err != nil || db.isHeld(s.name) == on {
		return err
	}

	if err := m.hold(ctx, s, on); err != nil {
		return err
	}

	if db, err = m.read(ctx); err == nil && !on && db.isHeld(s.name) {
		return fmt.Errorf("it stays on hold by a pattern that may cover other packages; change that on the machine: %s",
			strings.Join(db.holds, " "))
	}

	return err
}

// withoutHolds lifts the holds on the given packages and calls change. If anything fails, it restores the holds, even
// if ctx has ended. After a success they stay lifted.
//
// A hold tells the package manager not to upgrade or remove a package.
func (m manager) withoutHolds(ctx context.Context, ids []string, change func() error) (err error) {
	db, err := m.read(ctx)
	if err != nil {
		return err
	}

	for _, id := range ids {
		if s, err := m.status(ctx, db, id); err != nil {
			return err
		} else if !db.isHeld(s.name) {
			continue
		}

		// This runs when the function returns, and sees its final error.
		defer func() {
			if err != nil {
				err = errors.Join(err, m.setHold(context.WithoutCancel(ctx), id, true))
			}
		}()
		if err := m.setHold(ctx, id, false); err != nil {
			return err
		}
	}

	return change()
}

// holdList is a setting in an INI file that lists the packages on hold.
type holdList struct {
	file, section string
	keys          []string // the name of the setting, then its aliases
}

// parse returns the key and the names of a line of the setting. For other lines, key is "".
func (l holdList) parse(line string) (key string, names []string) {
	key, value, ok := strings.Cut(line, "=")
	if !ok || !slices.Contains(l.keys, strings.TrimSpace(key)) {
		return "", nil
	}

	for part := range strings.Lines(value) {
		part, _, _ = strings.Cut(part, "#")
		names = append(names, strings.Fields(strings.ReplaceAll(part, ",", " "))...)
	}

	return key, names
}

// lines splits a section into lines. With dnf, indented lines continue the setting, and stay with it.
func (l holdList) lines(section string) (lines []string) {
	open := false
	for line := range strings.Lines(section) {
		if open && strings.ContainsAny(line[:1], " \t") && !strings.Contains(line, "=") {
			lines[len(lines)-1] += line
			continue
		}

		key, _ := l.parse(line)
		lines = append(lines, line)
		open = key != "" && l.file != pkgmgr.PacmanConf
	}

	return lines
}

func (l holdList) read(s System) (all []string, err error) {
	text, err := pkgmgr.ReadFile(s, l.file)
	_, section, _ := pkgmgr.CutSection(text, l.section)
	for _, line := range l.lines(section) {
		_, names := l.parse(line)
		all = append(all, names...)
	}

	return all, err
}

func (l holdList) set(s System, name string, on bool) error {
	return pkgmgr.Edit(s, l.file, func(text string) string { return l.edit(text, name, on) })
}

// edit returns the text of a package manager's configuration file, with the package name added to the setting that
// lists held packages if on is set, or else removed from it. It adds the name to the last line of the setting, because
// dnf ignores earlier ones, and removes it from every line. A line that becomes empty is deleted.
func (l holdList) edit(text, name string, on bool) string {
	before, section, after := pkgmgr.CutSection(text, l.section)
	section = cmp.Or(section, "["+l.section+"]\n")

	lines := l.lines(section)
	mustAdd := on
	for i, line := range slices.Backward(lines) {
		key, names := l.parse(line)
		switch {
		case key != "" && mustAdd:
			names = append(names, name)
			mustAdd = false
		case !on && slices.Contains(names, name):
			names = without(names, []string{name})
		default:
			continue
		}

		lines[i] = ""
		if len(names) > 0 {
			lines[i] = key + "=" + strings.Join(names, " ") + "\n"
		}
	}

	// The section does not have the setting yet.
	if mustAdd {
		lines = append(lines, l.keys[0]+"="+name+"\n")
	}

	return before + strings.Join(lines, "") + after
}
