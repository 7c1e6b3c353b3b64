package sitedir

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// treeTop matches the directory of a tree at the start of a path in a site.
var treeTop = pattern.Lazy(`^applications/[^/]+/trees/[^/]+/`)

// ciphertext is a file or an inline value that Ansible Vault has encrypted.
type ciphertext struct {
	text     []byte
	file     string // its path in the site
	isInline bool
}

// vaultSetting is a setting with !vault.
type vaultSetting struct {
	owner       *site.Object
	node        *yamldoc.Node
	doc         *ordered.Object
	files       []string // the files with ciphertexts, by their paths in the site
	ciphertexts []ciphertext
}

// addVault reads the files that the setting doc of owner names with the !vault node n. The setting's value is a mask
// until decryptVaults replaces it.
func (r *siteReader) addVault(owner *site.Object, n *yamldoc.Node, doc *ordered.Object) {
	doc.SetValueForKey("value", archive.Mask)
	markSecret(doc)
	r.tree.hasUnread = r.tree.hasUnread || r.how.Vault == nil

	setting := &vaultSetting{owner: owner, node: n, doc: doc}
	r.tree.vaults = append(r.tree.vaults, setting)
	for _, glob := range vaultPatterns(n) {
		found, err := r.readCiphertexts(path.Clean(glob))
		if err != nil {
			r.Add(n, "!vault: %v", err)
		}

		for _, c := range found {
			setting.files = append(setting.files, c.file)
		}

		setting.ciphertexts = append(setting.ciphertexts, found...)
	}
}

// vaultPatterns returns the paths after !vault. An item that is not a string is "".
func vaultPatterns(n *yamldoc.Node) (patterns []string) {
	for _, item := range n.Items {
		patterns = append(patterns, item.Text())
	}

	if patterns == nil {
		return []string{n.Text()}
	}

	return patterns
}

// readCiphertexts returns the ciphertexts in the site's files that match a pattern, or an error if there are none.
func (r *siteReader) readCiphertexts(glob string) (found []ciphertext, err error) {
	files, _ := fs.Glob(r.root.FS(), glob) // an invalid pattern matches nothing
	if len(files) == 0 {
		return nil, fmt.Errorf("no file in the site matches %s: specify a path from the directory of %s", glob, SiteFile)
	}

	for _, file := range files {
		// Projects often share a Vault file through a link, which the root keeps inside the site.
		if info, err := r.root.Stat(file); err != nil || !info.Mode().IsRegular() || info.Size() > maxDocument {
			return nil, fmt.Errorf("%s is a directory, or not a plain file of the site: name the files that these hosts "+
				"may read, such as group_vars/all/*.yml", file)
		}

		content, err := r.root.ReadFile(file)
		if err != nil {
			return nil, err
		}

		found = append(found, findCiphertexts(file, content)...)
	}

	if len(found) == 0 {
		return nil, fmt.Errorf("%s is neither encrypted with Ansible Vault nor valid YAML with !vault values: "+
			"remove it from the list, or correct it", glob)
	}

	return found, nil
}

// findCiphertexts returns the content of a file if it is encrypted, and otherwise its inline values.
func findCiphertexts(file string, content []byte) (found []ciphertext) {
	if bytes.HasPrefix(content, []byte(resourcetype.VaultHeader)) {
		return []ciphertext{{text: content, file: file}}
	}

	values, _ := yamlValues(content)
	for _, value := range values {
		if strings.HasPrefix(value, resourcetype.VaultHeader) {
			found = append(found, ciphertext{text: []byte(value), file: file, isInline: true})
		}
	}

	return found
}

// yamlValues returns the strings and numbers in YAML or JSON as they are written, without the keys. ok is false unless
// the text consists of mappings and lists. Unlike yamldoc, it accepts Ansible's tags and duplicate keys.
func yamlValues(text []byte) (values []string, ok bool) {
	var visit func(n *yaml.Node)
	visit = func(n *yaml.Node) {
		if n.Kind == yaml.ScalarNode && n.ShortTag() != "!!null" && n.ShortTag() != "!!bool" {
			values = append(values, n.Value)
		}

		for i, child := range n.Content {
			if n.Kind != yaml.MappingNode || i%2 == 1 {
				visit(child)
			}
		}
	}

	for decoder := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var doc yaml.Node
		if err := decoder.Decode(&doc); errors.Is(err, io.EOF) {
			return values, true
		} else if err != nil || (doc.Content[0].Kind == yaml.ScalarNode && doc.Content[0].Value != "") {
			return nil, false
		}

		visit(&doc)
	}
}

// secretTexts returns the strings that Muster must mask for the plaintext of c.
func (c ciphertext) secretTexts(plaintext []byte) []string {
	texts, isYAML := yamlValues(plaintext)
	mayBeYAML := !c.isInline && slices.Contains([]string{"", ".yml", ".yaml", ".json"}, path.Ext(c.file))
	switch {
	case isYAML && mayBeYAML:
	case bytes.IndexByte(plaintext, 0) >= 0: // a binary file appears in output only as base64
		return nil
	default: // masking also finds each line of a text
		texts = []string{trimSingleLine(strings.ToValidUTF8(string(plaintext), "\n"))}
	}

	// A value that has a mask in it would count as unknown.
	return slices.DeleteFunc(model.Union(texts), func(text string) bool {
		return strings.TrimSpace(text) == "" || text == archive.Mask || strings.HasPrefix(text, resourcetype.VaultHeader)
	})
}

// decryptVaults replaces the masks of the settings with !vault. It decrypts for all settings together, so that the user
// is asked for a project's password only once.
func (r *siteReader) decryptVaults(vault *Vault) {
	var all []ciphertext
	for _, setting := range r.tree.vaults {
		all = append(all, setting.ciphertexts...)
	}

	for _, setting := range r.tree.vaults {
		secrets := map[string]resourcetype.VaultSecret{}
		for i := 0; i < len(setting.ciphertexts); i++ {
			c := setting.ciphertexts[i]
			plaintext, err := vault.plaintext(c, all)
			if err != nil {
				r.Add(setting.node, "!vault: %v", err)
				return
			}

			// An encrypted file can have inline values too.
			nested := findCiphertexts(c.file, plaintext)
			setting.ciphertexts = append(setting.ciphertexts, nested...)
			all = append(all, nested...)

			secrets[resourcetype.VaultKey(c.text)] = resourcetype.VaultSecret{
				Content: base64.StdEncoding.EncodeToString(plaintext),
				Texts:   c.secretTexts(plaintext),
			}
		}

		encoded := model.ToJSON(secrets)
		if len(encoded) > resourcetype.MaxVaultBytes {
			r.Add(setting.node, "!vault: these files need %d KiB as a setting, but the maximum is %d KiB: "+
				"name only the files that these hosts need", len(encoded)>>10, resourcetype.MaxVaultBytes>>10)
		}

		value, _ := ordered.Decode(encoded) // it is valid JSON
		setting.doc.SetValueForKey("value", value)
	}
}

// VaultReaders returns a sentence for each setting with !vault that says which hosts can read which files.
func (s *Site) VaultReaders() (sentences []string) {
	for _, setting := range s.vaults {
		readers := "The hosts of " + setting.owner.Title()
		if setting.owner.Owner == nil {
			readers = "The hosts of all environments"
		} else if setting.owner.Type.Name == "host" || setting.owner.Owner.Type.Name == "host" {
			readers = "The " + setting.owner.Title()
		}

		sentences = append(sentences, fmt.Sprintf("%s can read these Vault files through the setting %s: %s",
			readers, setting.doc.Get("key"), strings.Join(model.Union(setting.files), ", ")))
	}

	return sentences
}
