package filetree

import (
	"bytes"
	"path"
	"regexp"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// markVaultFiles marks the files that Ansible Vault has encrypted, and the files that hold its password. A password
// file is one that ansible.cfg names, or one with a customary name such as .vault_pass.
func (b *builder) markVaultFiles() {
	passwordFiles := map[string]bool{}
	for name, e := range b.entries {
		if path.Base(name) != resourcetype.AnsibleConfig {
			continue
		}

		config := b.contents[e.Digest]
		for _, option := range []string{"vault_password_file", "vault_identity_list"} {
			for _, value := range resourcetype.AnsibleOption(config, option) {
				file := value[strings.Index(value, "@")+1:] // an identity has the form LABEL@FILE
				if named, ok := b.entries[path.Join(path.Dir(name), file)]; ok {
					passwordFiles[b.followLinks(named.Path)] = true
				}
			}
		}
	}

	customaryName := regexp.MustCompile(`(?i)^\.?(ansible[-_.])?vault[-_.]?(pass|passwd|password|pw|key)(\.txt)?$`)
	for name, e := range b.entries {
		switch {
		case !e.IsFile():
		case bytes.HasPrefix(b.contents[e.Digest], []byte("$ANSIBLE_VAULT;")):
			e.Vault = resourcetype.VaultEncrypted
		case passwordFiles[name] || customaryName.MatchString(path.Base(name)):
			e.Vault = resourcetype.VaultPassword
		}

		b.entries[name] = e
	}
}

// followLinks returns the path to which a link leads, or name if it is not a link.
func (b *builder) followLinks(name string) string {
	const maxLinks = 8 // links may form a loop
	for i := 0; i < maxLinks && b.entries[name].Link != ""; i++ {
		name = path.Join(path.Dir(name), b.entries[name].Link)
	}

	return name
}
