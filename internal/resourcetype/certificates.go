package resourcetype

import (
	"encoding/asn1"
	"encoding/pem"
	"strings"
)

// Certificate is a certificate authority in the trust store of the machine.
type Certificate struct {
	// Ensure is whether the store contains a local certificate with the resource's name.
	Ensure string `json:"ensure,omitempty" enum:"present,absent"`
	// Content is one certificate in PEM format. It is required unless the certificate is absent.
	Content string `json:"content,omitempty"`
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

// Validate implements Attributes. It requires exactly one PEM certificate with a plausible ASN.1 structure, and rejects
// private keys even if the certificate is to be absent.
func (c *Certificate) Validate(string) error {
	block, _ := pem.Decode([]byte(c.Content))
	switch {
	case strings.Contains(c.Content, "PRIVATE KEY"):
		return about("content").errorf("content has a private key, which every user could read: specify only the certificate")
	case c.Ensure == "absent":
		return nil
	case block == nil || block.Type != "CERTIFICATE" || len(block.Headers) > 0:
		return about("content").errorf(
			"content must be a certificate in PEM format, which begins with -----BEGIN CERTIFICATE-----")
	case strings.Count(c.Content, "-----BEGIN") > 1:
		return about("content").errorf("content has several certificates: use a separate resource for each")
	}

	// Package x509 rejects some CA certificates that OpenSSL accepts, so check only the outer structure here.
	var outline struct {
		Body      []asn1.RawValue
		Algorithm []asn1.RawValue
		Signature asn1.BitString
	}

	// A certificate's body has at least six fields (RFC 5280).
	if rest, err := asn1.Unmarshal(block.Bytes, &outline); err != nil || len(rest) > 0 || len(outline.Body) < 6 {
		return about("content").errorf("content is not a valid certificate: check it with openssl x509")
	}

	return nil
}
