package resourcetype

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"strings"
)

// SSHKeys is a set of public keys with which a user can log in.
type SSHKeys struct {
	// Ensure is whether the keys are authorized.
	Ensure string `json:"ensure,omitempty" enum:"present,absent"`
	// User is the user whose ~/.ssh/authorized_keys contains the keys.
	User string `json:"user" id:"true"`
	// Keys is a list of lines for that file, each with optional options, a type, a key and an optional comment. An
	// empty list authorizes nobody.
	Keys []string `json:"keys,omitzero"`
	// Exclusive is whether to remove the keys that no resource lists.
	Exclusive bool `json:"exclusive,omitempty" id:"true"`
}

func sshKeys() Definition {
	return Definition{
		Name: "sshkeys",
		Noun: "set of SSH keys",
		New:  func() Attributes { return new(SSHKeys) },
		Example: `{"user": "deploy", ` +
			`"keys": ["ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f ci"]}`,
	}
}

// ID returns USER#NAME, or the user alone for an exclusive set.
func (s *SSHKeys) ID(name string) string {
	if s.Exclusive {
		return s.User
	}

	return s.User + "#" + name
}

// Validate implements Attributes. Each key must be a complete, unique public key with options that sshd accepts. Errors
// refer to keys by position, so that a private key pasted by mistake is never echoed.
func (s *SSHKeys) Validate(string) error {
	if removeAll := s.Exclusive && s.Ensure == "absent"; removeAll && len(s.Keys) > 0 {
		return about("exclusive", "keys").errorf("an exclusive set that is absent removes all keys: omit keys or exclusive")
	} else if !removeAll && s.Keys == nil {
		return about("keys").errorf("keys is missing: specify at least one public key")
	}

	seen := map[string]bool{}
	for i, line := range s.Keys {
		key, ok := ParseAuthorizedKey(line)
		switch {
		case strings.Contains(line, "PRIVATE KEY"):
			return about("keys").errorf("keys: item %d is a private key; use the content of its .pub file", i+1)
		case !ok || !key.isComplete():
			return about("keys").errorf(
				"keys: item %d is not a complete public key of the form [OPTIONS] TYPE BASE64 [COMMENT]", i+1)
		case seen[key.Data]:
			return about("keys").errorf("keys: item %d repeats an earlier key", i+1)
		}

		if err := checkOneLine("it", strings.TrimSpace(line)); err != nil {
			return about("keys").errorf("keys: item %d: %w", i+1, err)
		}

		if err := checkKeyOptions(key.Options); err != nil {
			return about("keys").errorf("keys: item %d: %w", i+1, err)
		}

		seen[key.Data] = true
	}

	return checkLogin(s.User)
}

// checkKeyOptions refuses options with which sshd would ignore the key.
func checkKeyOptions(options string) error {
	const (
		flag   = `restrict|cert-authority|(no-)?((agent|port|x11)-forwarding|pty|user-rc|(touch|verify)-required)`
		valued = `(command|environment|expiry-time|from|permitlisten|permitopen|principals|tunnel)="(\\"|[^"])*"`
	)
	if options != "" && !matchesWhole(`(?i)((`+flag+`|`+valued+`),)+`, options+",") {
		return errors.New("an option is unknown to sshd, or its value is not in double quotes")
	}

	return nil
}

// AuthorizedKey is a line of authorized_keys. Data is decoded, and identifies the key.
type AuthorizedKey struct{ Options, Type, Data, Comment string }

// ParseAuthorizedKey parses a line in the format of sshd(8). It returns false for comments and for lines without a key.
func ParseAuthorizedKey(line string) (AuthorizedKey, bool) {
	line = strings.TrimSpace(line)
	if strings.HasPrefix(line, "#") {
		return AuthorizedKey{}, false
	}

	var key AuthorizedKey
	key.Type, line = cutKeyField(line)
	if !strings.HasPrefix(line, "AAAA") { // every key begins with a small length
		key.Options = key.Type
		key.Type, line = cutKeyField(line)
	}

	encoded, comment := cutKeyField(line)
	data, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil || !strings.HasPrefix(encoded, "AAAA") {
		return AuthorizedKey{}, false
	}

	key.Data = string(data)
	key.Comment = comment
	return key, true
}

// cutKeyField cuts a string at the first space outside of quotes.
func cutKeyField(text string) (field, rest string) {
	quoted := false
	for i := 0; i < len(text); i++ {
		switch {
		case strings.HasPrefix(text[i:], `\"`):
			i++
		case text[i] == '"':
			quoted = !quoted
		case !quoted && (text[i] == ' ' || text[i] == '\t'):
			return text[:i], strings.TrimSpace(text[i:])
		}
	}

	return text, ""
}

// isComplete reports whether the key's data is well formed: a sequence of length-prefixed strings (RFC 4251), of which
// the first repeats the key's type. A truncated key fails this test.
func (k AuthorizedKey) isComplete() bool {
	var fields []string
	data := []byte(k.Data)
	for len(data) >= 4 {
		size := binary.BigEndian.Uint32(data)
		data = data[4:]
		if int64(size) > int64(len(data)) {
			return false
		}

		fields = append(fields, string(data[:size]))
		data = data[size:]
	}

	return len(data) == 0 && len(fields) > 1 && fields[0] == k.Type
}
