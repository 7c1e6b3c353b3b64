package repos

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/edits"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/resourcetype/aptsource"
	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
)

// entries is the provider for all managers but apt. A repository is an entry in a file that may have others.
type entries struct {
	dialect
	sys      System
	manager  string
	lockWait time.Duration
}

// dialect is what differs between these managers.
type dialect interface {
	// file returns the path of the file with a repository's entry.
	file(id string) string
	// cut splits that file around the entry.
	cut(text, id string) (before, entry, after string)
	// options lists the options of a location that the manager has.
	options() []string
	// render returns an entry. notes are comment lines to include.
	render(id string, s aptsource.Source, notes string) string
	// try fetches and verifies the index of an entry that the manager does not know yet. dir is an empty directory.
	try(ctx context.Context, id, entry, dir string) error
}

// Comments in an entry.
const (
	noteSignedBy = "# signed-by="
	noteDigest   = "# key-digest=" // of the key files when they were imported
	noteImported = "# imported="   // keys that the machine trusts only because of Muster's repositories
)

// notes returns the words of all comment lines in text that start with kind, such as noteImported.
func notes(text, kind string) (words []string) {
	for line := range strings.Lines(text) {
		if value, ok := strings.CutPrefix(line, kind); ok {
			words = append(words, strings.Fields(value)...)
		}
	}

	return words
}

// check implements provider. It rejects names that the manager reserves, locations in apt's format, and keys and
// options that the manager cannot use.
func (e entries) check(id string, s aptsource.Source) error {
	reserved := map[string]string{"main": pkgname.Dnf, "options": pkgname.Pacman, "local": pkgname.Pacman}
	if reserved[id] == e.manager {
		return fmt.Errorf("%s reserves this name; choose another one", e.manager)
	}

	// No location is declared, so there is nothing more to check.
	if s.URL == "" {
		return nil
	}

	// Only apt has suites. A location that is just a URL has the suite Flat.
	if scheme, _, _ := strings.Cut(s.URL, ":"); s.Suite != aptsource.Flat ||
		!slices.Contains([]string{"http", "https", "ftp", "file"}, scheme) {
		return fmt.Errorf(
			`its location is one for apt, but this machine uses %s; `+
				`specify only a URL, or "managers": ["apt"] to skip it here`,
			e.manager)
	}

	for _, key := range strings.FieldsFunc(s.Option(aptsource.SignedBy), func(r rune) bool { return r == ',' }) {
		if !path.IsAbs(key) && (e.manager != pkgname.Dnf || !strings.HasPrefix(key, "https:")) {
			return fmt.Errorf("for %s, signed-by must be the path of a key file; make the key a file of the application",
				e.manager)
		}
	}

	return checkOptions(s, e.manager, e.options())
}

func (entries) format(s aptsource.Source) string {
	s.Options = slices.DeleteFunc(slices.Clone(s.Options), func(o aptsource.Option) bool {
		return o.Name == aptsource.Trusted && o.Value == "no"
	})
	return strings.TrimSuffix(s.String(), " "+s.Suite)
}

func (e entries) entry(id string) (string, error) {
	text, err := pkgmgr.ReadFile(e.sys, e.file(id))
	_, entry, _ := e.cut(text, id)
	return entry, err
}

func (e entries) find(id string) (f sourceFile, exists bool, err error) {
	entry, err := e.entry(id)
	if err != nil || entry == "" {
		return f, false, err
	}

	s := parseEntry(entry)
	f.location = e.format(s)
	if imported := notes(entry, noteDigest); len(imported) > 0 {
		var digest string
		digest, err = e.keyDigest(s)
		f.oldKey = digest != imported[0]
	}

	return f, true, err
}

var entryURL = regexp.MustCompile(`^(@\w+ +)?([a-z]+:)?/`)

// parseEntry converts a repository's entry in the configuration of dnf, zypper, pacman or apk to a Source, so that it
// can be compared with the declared location. Harmless settings are ignored. Settings that a location cannot express
// become extra options, which makes the comparison fail. The values of unknown settings are hidden, because they may be
// passwords.
func parseEntry(entry string) (s aptsource.Source) {
	options := map[string]string{}
	var urls []string
	for line := range strings.Lines(entry) {
		line = strings.TrimSpace(line)
		key, value, assigns := strings.Cut(line, "=")
		key = strings.ToLower(strings.TrimSpace(key))
		value = aptsource.Redact(strings.TrimSpace(value))
		off := slices.Contains([]string{"0", "no", "false", "off", "never"}, strings.ToLower(value))
		switch {
		// apk lists bare URLs.
		case entryURL.MatchString(line):
			urls = append(urls, aptsource.Redact(line))
		case key+"=" == noteSignedBy, key == "gpgkey":
			options[aptsource.SignedBy] = strings.Join(strings.Fields(strings.ReplaceAll(value, "file://", "")), ",")
		// Ignore comments, headings and settings that do not affect what is installed.
		case !assigns, line[0] == '#', line[0] == ';', line == "path=/",
			slices.Contains([]string{"name", "type", "autorefresh", "keeppackages"}, key):
		case key == "baseurl", key == "server":
			urls = append(urls, value)
		case key == "mirrorlist", key == "metalink":
			urls = append(urls, value)
			options[aptsource.Mirrors] = key
		case off && (key == "gpgcheck" || key == "siglevel"):
			options[aptsource.Trusted] = "yes"
		// These are the values that the agent writes itself.
		case !off && (key == "gpgcheck" || key == "enabled"), key == "siglevel" && value == pacmanSigned:
		case key == aptsource.Priority, key == "enabled", key == "siglevel":
			options[key] = value
		default:
			options[key] = "***"
		}
	}

	// A section without a signature setting inherits a default that may turn verification off.
	if strings.HasPrefix(entry, "[") && !signatureSetting.MatchString(entry) {
		options[aptsource.Trusted] = "(the machine's default)"
	}

	for _, name := range slices.Sorted(maps.Keys(options)) {
		s.Options = append(s.Options, aptsource.Option{Name: name, Value: options[name]})
	}

	s.URL = strings.Join(urls, " + ")
	return s
}

var signatureSetting = regexp.MustCompile(`(?m)^\s*(gpgcheck|SigLevel)\s*=`)

// others returns the text of the files that may define repositories other than id, by path. It includes id's own file
// without its entry and, for dnf and zypper, the other .repo files in that directory.
func (e entries) others(id string) (map[string]string, error) {
	own := e.file(id)
	text, err := pkgmgr.ReadFile(e.sys, own)
	before, _, after := e.cut(text, id)
	texts := map[string]string{own: before + after}
	if err != nil || path.Ext(own) != repoSuffix {
		return texts, err
	}

	names, err := e.sys.ReadDir(path.Dir(own))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	for _, name := range names {
		name = path.Join(path.Dir(own), name)
		if name != own && path.Ext(name) == repoSuffix {
			if texts[name], err = pkgmgr.ReadFile(e.sys, name); err != nil {
				return nil, err
			}
		}
	}

	return texts, nil
}

// add implements provider. It imports the repository's signing keys, tests the new entry (its section or line in the
// package manager's configuration) in a temporary directory, and only then writes it. If anything fails, it deletes the
// keys that it has just imported, unless the entry may have been written. A name that another file already uses is an
// error.
func (e entries) add(ctx context.Context, id string, s aptsource.Source) (err error) {
	if err := pkgmgr.Wait(ctx, e.sys, e.manager, e.lockWait); err != nil {
		return err
	}

	others, err := e.others(id)
	old, readErr := e.entry(id)
	if err = errors.Join(err, readErr); err != nil {
		return err
	}

	// Comments in the entries record which keys the agent has imported, as opposed to the machine's own keys.
	importedKeys := notes(old, noteImported)
	for name, text := range others {
		if _, entry, _ := e.cut(text, id); entry != "" {
			return fmt.Errorf("%s has a repository of this name already; choose another name", name)
		}

		importedKeys = append(importedKeys, notes(text, noteImported)...)
	}

	comments, newKeys, err := e.importKeys(ctx, s, importedKeys)

	// This comes before the error check, because importKeys may have added some keys before it failed.
	defer func() {
		if err != nil {
			err = errors.Join(err, e.deleteKeys(context.WithoutCancel(ctx), newKeys))
		}
	}()

	if err != nil {
		return err
	}

	dir, err := os.MkdirTemp("/var/tmp", "muster-repository-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	entry := e.render(id, s, comments)
	if err := e.try(ctx, id, entry, dir); err != nil {
		if !aboutSignature().MatchString(err.Error()) {
			err = resource.DownloadError(err)
		}

		return fmt.Errorf(
			"it is not added, because %s cannot fetch or verify its index; check the URL, and the key in [signed-by=FILE]: %w",
			e.manager, err)
	}

	if err = e.put(ctx, id, entry); err != nil {
		if current, readErr := e.entry(id); readErr != nil || current != old {
			newKeys = nil // the entry may be in place, and then needs its keys
		}
	}

	return err
}

func (e entries) remove(ctx context.Context, id string) error { return e.put(ctx, id, "") }

// put replaces a repository's entry, or removes it if entry is empty. Only the entry's comments record which keys the
// agent imported, so put first deletes the keys that no remaining entry needs. A .repo file that becomes empty is
// deleted.
func (e entries) put(ctx context.Context, id, entry string) error {
	others, err := e.others(id)
	old, readErr := e.entry(id)
	if err = errors.Join(err, readErr); err != nil {
		return err
	}

	if old != "" {
		if err := edits.From(ctx).SaveIfDrifted(e.sys, e.file(id)); err != nil {
			return err
		}
	}

	needed := notes(entry+strings.Join(slices.Collect(maps.Values(others)), "\n"), noteImported)
	unneeded := slices.DeleteFunc(notes(old, noteImported), func(key string) bool { return slices.Contains(needed, key) })
	if err := e.deleteKeys(ctx, unneeded); err != nil {
		return err
	}

	name := e.file(id)
	if entry+others[name] == "" && path.Ext(name) == repoSuffix {
		return removeFile(e.sys, name)
	}

	return pkgmgr.Edit(e.sys, name, func(text string) string {
		before, _, after := e.cut(text, id)
		return before + entry + after
	})
}

func (e entries) record(_ context.Context, id string, _ resource.Copies) (resource.Original, error) {
	entry, err := e.entry(id)
	if err != nil || entry == "" {
		return resource.Original{}, err
	}

	return resource.Found(entry)
}

// restore implements provider. It plans to write the recorded entry back, or to remove the entry if there was none or
// the release is a purge.
//
// A release means that no application declares the repository any more.
func (e entries) restore(_ context.Context, id string, r resource.Release) (resource.Plan, error) {
	current, err := e.entry(id)
	if err != nil {
		return resource.Plan{Effect: resource.Missing}, err
	}

	var old string
	if !r.Purge {
		if err := r.Decode(&old); err != nil {
			return resource.Plan{Effect: resource.Missing}, err
		}
	}

	plan := resource.Plan{
		Effect: resource.Restored,
		Detail: "location",
		Do:     func(ctx context.Context) error { return e.put(ctx, id, old) },
	}

	switch {
	case current+old == "":
		return resource.Plan{Effect: resource.Missing}, nil
	case current == old:
		return resource.Unchanged(), nil
	case old == "":
		plan.Effect = resource.Removed
		plan.Detail = ""
	case len(notes(old, noteImported)) > 0:
		// Comments in the recorded entry say that the agent imported signing keys for it. They may have been deleted since,
		// so add the repository from scratch, which imports them again.
		plan.Do = func(ctx context.Context) error { return e.add(ctx, id, parseEntry(old)) }
	}

	return plan, nil
}

// aboutSignature matches the errors of package managers about an index that has arrived, but can't be trusted.
var aboutSignature = pattern.Lazy(`(?i)signature|unsigned|untrusted`)
