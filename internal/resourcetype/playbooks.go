package resourcetype

import (
	"encoding/json"
	"errors"
	"io/fs"
	"slices"
	"strings"
)

// Playbooks is the name of the resource type of Playbook.
const Playbooks = "playbooks"

// Defaults of a Playbook, in seconds.
const (
	DefaultPlaybookTimeout  = 1800
	DefaultPlaybookInterval = 24 * 3600
)

// Playbook is an Ansible playbook that runs on the host itself. Afterward, the agent watches the files, packages and
// services that its tasks named.
type Playbook struct {
	// Tree is the name of the application's tree that has the Ansible project. It is the working directory, so its
	// ansible.cfg applies.
	Tree string `json:"tree" id:"true"`
	// Playbook is the path of the playbook in the tree. Set either this or roles.
	Playbook string `json:"playbook,omitempty"`
	// Roles is a list of roles to run without a playbook.
	Roles []string `json:"roles,omitempty"`
	// Inventory is the path of a static inventory in the tree. The default is the one in ansible.cfg.
	Inventory string `json:"inventory,omitempty"`
	// Host is the host's name in the inventory. The default is its name in Muster.
	Host string `json:"host,omitempty"`
	// Groups is a list of additional inventory groups for the host.
	Groups []string `json:"groups,omitempty"`
	// Vars is a set of extra variables. Ansible never evaluates them as Jinja.
	Vars map[string]json.RawMessage `json:"vars,omitempty"`
	// Vault has the decrypted contents of Ansible Vault, by the SHA-256 of their ciphertext. Set it to a setting that a
	// site declares with !vault.
	Vault map[string]VaultSecret `json:"vault,omitempty"`
	// Tags is a list of tags. Only tasks with one of them run.
	Tags []string `json:"tags,omitempty"`
	// SkipTags is a list of tags whose tasks are skipped.
	SkipTags []string `json:"skipTags,omitempty"`
	// Timeout is the number of seconds that a run may take. The default is 1800.
	Timeout *int `json:"timeout,omitempty"`
	// Interval is the maximum number of seconds between two runs with --check. The default is one day, and 0 turns these
	// runs off.
	Interval *int `json:"interval,omitempty"`
	// Observe runs the playbook only with --check, and reports what it would change as drift. Tasks with
	// `check_mode: false`, `register` and `changed_when: false` still run.
	Observe bool `json:"observe,omitempty"`
}

// VaultSecret is a decrypted file or inline value of Ansible Vault.
type VaultSecret struct {
	// Content is the plaintext in base64.
	Content string `json:"content"`
	// Texts is a list of the values in the plaintext, which Muster masks in output.
	Texts []string `json:"texts,omitempty"`
}

func playbooks() Definition {
	return Definition{
		Name:    Playbooks,
		Noun:    "playbook",
		New:     func() Attributes { return new(Playbook) },
		Example: `{"tree": "project", "playbook": "site.yml", "inventory": "hosts", "vars": {"nginx_port": 8080}}`,
	}
}

// ID returns the name and the tree, because two applications may use the same name for different playbooks.
func (p *Playbook) ID(name string) string { return name + "#" + p.Tree }

// Validate implements Attributes. It does not look into the tree.
func (p *Playbook) Validate(string) error {
	switch {
	case (p.Playbook == "") == (len(p.Roles) == 0):
		return about("playbook", "roles").errorf("playbook or roles must be set, but not both")
	case p.Timeout != nil && (*p.Timeout < 1 || *p.Timeout > maxCommandTimeout):
		return about("timeout").errorf("timeout must be 1 to %d seconds", maxCommandTimeout)
	case p.Interval != nil && (*p.Interval < 0 || *p.Interval > maxCommandInterval):
		return about("interval").errorf("interval must be 0 to %d seconds", maxCommandInterval)
	case p.Host != "" && !matchesWhole(`\w[\w.-]*`, p.Host):
		return about("host").errorf("host must be one name of letters, digits and . _ -")
	case slices.ContainsFunc(p.Groups, func(group string) bool { return !matchesWhole(`\w[\w.-]*`, group) }):
		return about("groups").errorf("groups must be names of letters, digits and . _ -")
	}

	return errors.Join(
		checkTreePath("playbook", p.Playbook),
		checkTreePath("inventory", p.Inventory),
		checkPlainWords("roles", p.Roles),
		checkPlainWords("tags", p.Tags),
		checkPlainWords("skipTags", p.SkipTags),
		checkVariableKeys(p.Vars),
	)
}

// checkVariableKeys returns an error if a key anywhere in vars contains Jinja. Only values can be marked as data, and
// Ansible evaluates a key as soon as a loop makes it a variable.
func checkVariableKeys(vars map[string]json.RawMessage) error {
	var plain any
	_ = json.Unmarshal(encode(vars), &plain) // a number that is too large is skipped
	if hasJinjaKey(plain) {
		return about("vars").errorf(
			"a key in vars contains {{ or {%%, which Ansible would evaluate: use it as a value instead")
	}

	return nil
}

func hasJinjaKey(value any) bool {
	switch value := value.(type) {
	case []any:
		return slices.ContainsFunc(value, hasJinjaKey)
	case map[string]any:
		for key, member := range value {
			// The header #jinja2: would choose other delimiters.
			isJinja := strings.Contains(key, "{{") || strings.Contains(key, "{%") || strings.HasPrefix(key, "#jinja2:")
			if isJinja || hasJinjaKey(member) {
				return true
			}
		}
	}

	return false
}

// checkTreePath returns an error unless name is empty or a clean path inside a tree. Ansible would take a name with a
// comma for a list of hosts.
func checkTreePath(attribute, name string) error {
	if name != "" && (!fs.ValidPath(name) || strings.ContainsAny(name, ",{\x00")) {
		return about(attribute).errorf(
			"%s must be a relative path inside the tree, without ./, .., a comma or a brace", attribute)
	}

	return nil
}

// checkPlainWords returns an error if Ansible could take one of the words for Jinja or for a list.
func checkPlainWords(attribute string, words []string) error {
	for _, word := range words {
		if !matchesWhole(`\w[\w.:/@+ -]*`, word) {
			return about(attribute).errorf("%s must be names of letters, digits and . _ - : / @ +", attribute)
		}
	}

	return nil
}

// AnsibleConfig is the name of Ansible's configuration file at the top of a tree.
const AnsibleConfig = "ansible.cfg"

// AnsibleOption returns the comma-separated values of an option in the text of an ansible.cfg.
func AnsibleOption(config []byte, name string) (values []string) {
	for line := range strings.Lines(string(config)) {
		separator := strings.IndexAny(line, "=:")
		if separator < 0 || !strings.EqualFold(strings.TrimSpace(line[:separator]), name) {
			continue
		}

		list, _, _ := strings.Cut(line[separator+1:], " ;")
		for value := range strings.SplitSeq(list, ",") {
			values = append(values, strings.Trim(value, " \t\r\n\"'"))
		}
	}

	return values
}
