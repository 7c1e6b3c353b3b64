package collection

import (
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"strings"
)

// Certificate is a certificate authority in the trust store of the machine.
type Certificate struct {
	Ensure  string `json:"ensure,omitempty" enum:"present,absent"` // whether the store has a local certificate with the name of the resource
	Content string `json:"content,omitempty"`                      // one certificate in PEM format; required unless it is absent
}

func certificates() Definition {
	return Definition{
		Name: "certificates",
		Noun: "certificate",
		New:  func() Attributes { return new(Certificate) },
		Example: `{"content": "` +
			`-----BEGIN CERTIFICATE-----\n` +
			`MIIBBjCBuaADAgECAgEBMAUGAytlcDASMRAwDgYDVQQDDAdFeGFtcGxlMCAXDTI2\n` +
			`MTIyNTA5MDc0OVoYDzIxMjYxMjAxMDkwNzQ5WjASMRAwDgYDVQQDDAdFeGFtcGxl\n` +
			`MCowBQYDK2VwAyEAW0v//iS1qkdxuxua/u9M6ZnJWEWVNpYJ0ByLNq+z2FijMjAw\n` +
			`MA8GA1UdEwEB/wQFMAMBAf8wHQYDVR0OBBYEFINUoUopHlGBJ9kTplle754H+fbx\n` +
			`MAUGAytlcANBAIYRBtnxPtm8LCd6iAKkbgrRNT04SNazW+H054Q58rMs2KRNF47f\n` +
			`cPop3of/EO5ebBi3LG2la24EWEU7mP6NjAI=\n` +
			`-----END CERTIFICATE-----\n` + `"}`,
	}
}

// ID returns the name.
func (c *Certificate) ID(name string) string { return name }

// Validate implements Attributes.
func (c *Certificate) Validate(string) error {
	block, _ := pem.Decode([]byte(c.Content))
	switch {
	case strings.Contains(c.Content, "PRIVATE KEY"):
		return errors.New("content has a private key, which every user could read: state the certificate alone")
	case c.Ensure == "absent":
		return nil
	case block == nil || block.Type != "CERTIFICATE" || len(block.Headers) > 0:
		return errors.New("content must be a certificate in PEM format, which begins with -----BEGIN CERTIFICATE-----")
	case strings.Count(c.Content, "-----BEGIN") > 1:
		return errors.New("content has several certificates: give each a resource of its own")
	}

	// Package x509 refuses authorities that OpenSSL accepts, so the machine checks the rest.
	var outline struct {
		Body      []asn1.RawValue
		Algorithm []asn1.RawValue
		Signature asn1.BitString
	}

	if rest, err := asn1.Unmarshal(block.Bytes, &outline); err != nil || len(rest) > 0 || len(outline.Body) < 6 {
		return errors.New("content is not a valid certificate: check it with openssl x509")
	}

	return nil
}
