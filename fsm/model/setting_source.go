package model

import (
	"crypto/rand"
	"encoding/json"
	"strings"
)

// Limits of generate, in characters.
const (
	minGenerated = 8
	maxGenerated = 256
)

// secretAlphabet has the characters of generated secrets. They need no quoting in any file.
const secretAlphabet = "aA0bB1cC2dD3eE4fF5gG6hH7iI8jJ9kKlLmMnNoOpPqQrRsStTuUvVwWxXyYzZ"

// GenerateSecret returns a JSON string of n random letters and digits.
func GenerateSecret(n int) json.RawMessage {
	text := make([]byte, 0, n)
	for b := make([]byte, 1); len(text) < n; {
		_, _ = rand.Read(b) // never fails
		if i := int(b[0] % 64); i < len(secretAlphabet) {
			text = append(text, secretAlphabet[i])
		}
	}

	return ToJSON(string(text))
}

// SampleSecret returns a fixed value with the same form as GenerateSecret's, for checking a schema.
func SampleSecret(n int) json.RawMessage {
	return ToJSON(strings.Repeat(secretAlphabet, n/len(secretAlphabet)+1)[:n])
}

// SecretSchema returns a schema that also marks the whole value as secret. The schema must be empty or an object.
func SecretSchema(schema json.RawMessage) json.RawMessage {
	if ParseSecrecy(schema).Whole() {
		return schema
	}

	fields, ok := objectIn(schema)
	if !ok {
		fields = map[string]json.RawMessage{}
	}

	fields["secret"] = json.RawMessage("true")
	return ToJSON(fields)
}

// SettingSchema returns the schema for the settings of a parameter. If the parameter has "generate", its settings are
// secret, including those that users set themselves.
func (p *Parameter) SettingSchema() json.RawMessage {
	if p.Generate == 0 {
		return p.Schema
	}

	return SecretSchema(p.Schema)
}

func checkGenerate(kind, name string, n int) error {
	if n != 0 && (n < minGenerated || n > maxGenerated) {
		return Errorf(Invalid, "%s %q: generate is %d: specify a length from %d to %d",
			kind, name, n, minGenerated, maxGenerated)
	}

	return nil
}

// validateGenerate validates the "generate" field of a parameter.
func (p *Parameter) validateGenerate() error {
	if p.Generate != 0 && len(p.Value) > 0 && string(p.Value) != "null" {
		return Errorf(Invalid, "parameter %q has generate and a value: keep one", p.Name)
	}

	if p.Generate == GenerateSSH {
		return nil
	}

	return checkGenerate("parameter", p.Name, int(p.Generate))
}

// validateSource checks that the setting takes its value from only one source, and that a sealed value, host selector
// or generated length is well formed.
func (s *Setting) validateSource() error {
	// The field "value" counts as a source only together with "generate". Next to any other source, it holds a default or
	// the current result, and is allowed.
	var sources []string
	for _, source := range []struct {
		name string
		set  bool
	}{
		{"hosts", s.Hosts != ""}, {"sealed", s.Sealed != ""}, {"generate", s.Generate != 0},
		{"link", s.Link != ""}, {"property", s.Property != ""},
		{"value", s.Generate != 0 && len(s.Value) > 0},
	} {
		if source.set {
			sources = append(sources, source.name)
		}
	}

	// Given the order above, several sources that start with "link" can only be "link" and "property". ComodIT's API
	// allows that pair and ignores both, so it is accepted for compatibility.
	switch {
	case len(sources) > 1 && sources[0] != "link":
		return Errorf(Invalid, "setting %q has %s: keep one", s.Key, strings.Join(sources, " and "))
	case s.Sealed != "" && !looksSealed(s.Sealed):
		return Errorf(Invalid, "setting %q: this is not a sealed value: use the output of muster secret seal", s.Key)
	case len(s.Hosts) > maxRoleSelector || (s.Hosts != "" && strings.TrimSpace(s.Hosts) == ""):
		return Errorf(Invalid, "setting %q: hosts: specify a selector of at most %d bytes, like role:web env:Prod",
			s.Key, maxRoleSelector)
	}

	if err := s.validatePublicKey(); err != nil {
		return err
	}

	return checkGenerate("setting", s.Key, s.Generate)
}

func (s *Setting) validatePublicKey() error {
	switch application, key := SplitKey(s.PublicKey); {
	case s.PublicKey == "":
	case s.Hosts == "":
		return Errorf(Invalid, "setting %q: only a host list can have publicKey: add a selector", s.Key)
	case application == "" || key == "":
		return Errorf(Invalid, "setting %q: publicKey must be APPLICATION:PARAMETER, such as backup:backup_key", s.Key)
	}

	return nil
}

// looksSealed reports whether a string has the form of a sealed value: a number, a dot, and at least the header of age.
func looksSealed(text string) bool {
	number, file, _ := strings.Cut(text, ".")
	return number != "" && strings.Trim(number, "0123456789") == "" && len(file) >= 200
}

// ListedHost is one element in the value of a setting that lists the hosts matching a selector.
type ListedHost struct {
	Name        string `json:"name"`
	Environment string `json:"environment"`
	Address     string `json:"address"`             // an IP address
	PublicKey   string `json:"publicKey,omitempty"` // "ssh-ed25519 BASE64", if the list asks for it
}

// ListSource identifies a host list. Lists with equal sources have the same members.
type ListSource struct {
	Selector  string `json:"selector"`
	PublicKey string `json:"publicKey,omitempty"` // see Setting
}

// ListSource returns the source of a host list, or the zero value for any other setting.
func (s *SettingRow) ListSource() ListSource {
	return ListSource{Selector: s.Hosts, PublicKey: s.PublicKey}
}

// AllHostLists is the range of all settings that list hosts, in all organizations.
const AllHostLists = "hostlists"

// HostListsOf returns the range of an organization's settings that list hosts, at all levels.
func HostListsOf(orgID string) string { return AllHostLists + "/" + orgID }

// SealingKey is the public key to which the secret settings of an organization are sealed.
type SealingKey struct {
	Recipient  string `json:"recipient"`  // an X25519 public key of age
	Generation uint64 `json:"generation"` // begins the sealed text, so that the server finds the key after a rotation
	// Place identifies the requested setting by its owner's ID. It is sealed together with the value.
	Place string `json:"place,omitempty"`
}

// SealedPlace returns the string that binds a sealed value to one setting. It has the owner's ID rather than its name,
// because someone could otherwise rename another owner to that name and open the value there.
func SealedPlace(setting SecretRef) string { return setting.Owner.ID + "/settings/" + setting.Key }
