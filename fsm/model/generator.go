package model

import (
	"encoding/json"
	"strconv"

	"github.com/muster-hq/muster/fsm/model/sshkey"
)

// Generator says which secret Muster generates for a parameter: a number of letters and digits, or an SSH key. The zero
// value generates nothing.
type Generator int

// GenerateSSH generates an Ed25519 private key. In JSON, it is "ssh".
const GenerateSSH Generator = -1

// MarshalJSON writes a length or "ssh".
func (g Generator) MarshalJSON() ([]byte, error) {
	if g == GenerateSSH {
		return []byte(`"ssh"`), nil
	}

	return []byte(strconv.Itoa(int(g))), nil
}

// UnmarshalJSON reads a length or "ssh".
func (g *Generator) UnmarshalJSON(data []byte) error {
	var length int
	switch {
	case string(data) == `"ssh"`:
		*g = GenerateSSH
	case json.Unmarshal(data, &length) == nil && length >= 0:
		*g = Generator(length)
	default:
		return Errorf(Invalid, "generate must be ssh, or a length from %d to %d", minGenerated, maxGenerated)
	}

	return nil
}

// String describes the secrets, as in "an SSH private key".
func (g Generator) String() string {
	if g == GenerateSSH {
		return "an SSH private key"
	}

	return "a string of " + strconv.Itoa(int(g)) + " letters and digits"
}

// Secret returns a new random secret as a JSON string.
func (g Generator) Secret() json.RawMessage {
	if g == GenerateSSH {
		return ToJSON(sshkey.Generate())
	}

	return GenerateSecret(int(g))
}

// Sample returns a fixed value with the same form as a secret.
func (g Generator) Sample() json.RawMessage {
	if g == GenerateSSH {
		return ToJSON(sshkey.Sample())
	}

	return SampleSecret(int(g))
}

// PublicKeyOf returns the public key for a setting's value. It fails unless the value is an Ed25519 private key. The
// error doesn't contain the value.
func PublicKeyOf(value json.RawMessage) (string, error) {
	var private string
	_ = json.Unmarshal(value, &private) // any other type is refused like an empty string
	return sshkey.Public(private)
}

// GeneratesSSHKey reports whether an object has a parameter with a key and with "generate: ssh".
func GeneratesSSHKey(object TemplatedRow, key string) bool {
	param := ParameterFor(object, key)
	return param != nil && param.Generate == GenerateSSH
}
