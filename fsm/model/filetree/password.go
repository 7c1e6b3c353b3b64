package filetree

import (
	"bytes"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/resourcetype"
)

var passwordName = pattern.Lazy(`(?i)^\.?(ansible[-_.])?` +
	`(vault[-_.]?key|(vault|become)[-_.]?(pass|passwd|password|pw)([-_.]file)?)(\.txt)?$`)

// HasPasswordName reports whether a file has a customary name for a password of Ansible, such as .vault_pass.
func HasPasswordName(file string) bool { return passwordName().MatchString(path.Base(file)) }

// PasswordSources returns the paths of the files from which Ansible reads passwords. option returns the values of one
// of Ansible's options, by its name in ansible.cfg.
func PasswordSources(option func(name string) []string) (files []string) {
	files = slices.Concat(
		option("vault_password_file"), option("become_password_file"), option("connection_password_file"))
	for _, identity := range option("vault_identity_list") {
		files = append(files, identity[strings.Index(identity, "@")+1:]) // it has the form LABEL@FILE
	}

	return files
}

// checkConfigs refuses a large ansible.cfg, because each comma in it can become a string.
func (b *builder) checkConfigs() error {
	for name := range b.entries {
		if path.Base(name) == resourcetype.AnsibleConfig && len(b.content(name)) > maxConfig {
			return model.Errorf(model.TooLarge, "%q has more than %d bytes: shorten it", name, maxConfig)
		}
	}

	return nil
}

// removePasswords removes the files that hold a password of Ansible, and returns their paths. Those are the files that
// an ansible.cfg names, and the unencrypted files with a customary name.
func (b *builder) removePasswords() (removed []string) {
	passwords := map[string]bool{}
	for _, name := range b.configuredPasswords() {
		passwords[b.resolve(name)] = true
	}

	for name := range b.entries {
		if HasPasswordName(name) && !bytes.HasPrefix(b.content(name), []byte(resourcetype.VaultHeader)) {
			passwords[b.resolve(name)] = true
		}
	}

	// Files with the same content share it, so a content stays as long as one of them does.
	used := map[string]bool{}
	for name, e := range b.entries {
		if passwords[name] && e.IsFile() {
			removed = append(removed, name)
			delete(b.entries, name)
		} else {
			used[e.Digest] = true
		}
	}

	maps.DeleteFunc(b.contents, func(digest string, _ []byte) bool { return !used[digest] })
	slices.Sort(removed)
	return removed
}

// configuredPasswords returns the paths in the tree that an ansible.cfg names as the source of a password.
func (b *builder) configuredPasswords() (names []string) {
	// Links let a hostile archive repeat a large file many times. No real project comes near this limit.
	budget := maxBytes
	for _, name := range slices.Sorted(maps.Keys(b.entries)) {
		if path.Base(name) != resourcetype.AnsibleConfig || budget < 0 {
			continue
		}

		config := b.content(name)
		budget -= len(config)
		for _, file := range PasswordSources(func(key string) []string { return resourcetype.AnsibleOption(config, key) }) {
			budget -= len(file) + maxPath
			if budget >= 0 && !path.IsAbs(file) && len(file) <= maxPath {
				names = append(names, path.Join(path.Dir(name), strings.TrimPrefix(file, "{{CWD}}")))
			}
		}
	}

	return names
}

// content returns the content of a file, or of the file to which a link leads.
func (b *builder) content(name string) []byte { return b.contents[b.entries[b.resolve(name)].Digest] }

// resolve returns the path that name has after following the links in it.
func (b *builder) resolve(name string) string {
	const maxLinks = 8 // links may form a loop
	for range maxLinks {
		// Nothing is stored below a link, so only the longest start of the path that exists can be one.
		start := name
		for start != "" && b.entries[start].Path == "" {
			start = start[:max(strings.LastIndexByte(start, '/'), 0)]
		}

		target := b.entries[start].Link
		if target == "" {
			break
		}

		name = path.Join(path.Dir(start), target, name[len(start):])
	}

	return name
}
