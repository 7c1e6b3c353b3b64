package seal

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
)

// Place identifies the row in which a sealed value is stored. The value can't be opened for any other place.
type Place struct{ Table, Key string }

// mark begins a sealed value; no JSON begins with it. The version of the format follows.
const (
	mark    = 0xA5
	version = 1
)

// headSize is the size of the header before the domain.
const headSize = 2 + idSize

// Head is the plaintext header of a sealed value.
type Head struct {
	KeyID  string // ID of the data key
	Domain string // the domain that owns the key
	size   int
	id     [idSize]byte
}

// nonceAndTag is the overhead of AES-GCM.
const nonceAndTag = 12 + 16

// Sealed reports whether a value is sealed.
func Sealed(value []byte) bool { return len(value) > 0 && value[0] == mark }

// ParseHead reads the header of a sealed value. Errors wrap ErrForm.
func ParseHead(value []byte) (Head, error) {
	if !Sealed(value) || len(value) < headSize+1 {
		return Head{}, fmt.Errorf("a sealed value: %w", ErrForm)
	}

	if value[1] != version {
		return Head{}, fmt.Errorf("a sealed value: %w: this version does not know format %d", ErrForm, value[1])
	}

	domain, size, ok := domainIn(value)
	if !ok {
		return Head{}, fmt.Errorf("a sealed value: %w", ErrForm)
	}

	h := Head{id: [idSize]byte(value[2:headSize]), Domain: string(domain), size: size}
	h.KeyID = hex.EncodeToString(h.id[:])
	return h, nil
}

// DomainOf returns the domain in a sealed value's header, or false if there is no valid header. The result aliases
// value and is not authenticated.
func DomainOf(value []byte) ([]byte, bool) {
	if !Sealed(value) || len(value) < headSize+1 || value[1] != version {
		return nil, false
	}

	domain, _, ok := domainIn(value)
	return domain, ok
}

// domainIn returns the domain and the end of the header. value must be longer than headSize.
func domainIn(value []byte) (domain []byte, end int, ok bool) {
	n, w := binary.Uvarint(value[headSize:])
	if w <= 0 || n > uint64(len(value)-headSize-w) {
		return nil, 0, false
	}

	at := headSize + w
	return value[at : at+int(n)], at + int(n), true
}

// SealedSize returns the size of the result of sealing clear bytes of plaintext for a domain.
func SealedSize(domain string, clear int) int {
	n := 1
	for l := len(domain); l >= 0x80; l >>= 7 {
		n++
	}

	return headSize + n + len(domain) + clear + nonceAndTag
}

// Seal encrypts a value for its place.
func (d *DataKey) Seal(clear []byte, at Place) []byte {
	b := make([]byte, 0, headSize+binary.MaxVarintLen64+len(d.domain)+len(clear)+nonceAndTag)
	b = append(b, mark, version)
	b = append(b, d.id[:]...)
	b = binary.AppendUvarint(b, uint64(len(d.domain)))
	b = append(b, d.domain...)
	return d.aead.Seal(b, nil, clear, bind("muster value 1", d.domain, at.Table, at.Key, string(d.id[:])))
}

// Name returns an HMAC-SHA-256 of text in hex: a name that reveals nothing of the text without the key. Don't use the
// same key for sealing.
func (d *DataKey) Name(text string) string {
	m := hmac.New(sha256.New, d.raw[:])
	_, _ = m.Write(bind("muster name 1", text)) // a hash never returns an error
	return hex.EncodeToString(m.Sum(nil))
}

// Open decrypts a value that was sealed for this place. Errors wrap ErrForm or ErrAuth.
func (d *DataKey) Open(value []byte, at Place) ([]byte, error) {
	size, ok := d.sealed(value)
	if !ok {
		h, err := ParseHead(value)
		if err != nil {
			return nil, err
		}

		return nil, fmt.Errorf("a sealed value of %q: %w", h.Domain, ErrAuth)
	}

	clear, err := d.aead.Open(nil, nil, value[size:], bind("muster value 1", d.domain, at.Table, at.Key, string(d.id[:])))
	if err != nil {
		return nil, fmt.Errorf("a sealed value of %q: %w", d.domain, ErrAuth)
	}

	return clear, nil
}

// sealed reports whether the header of value names this key and its domain, and returns the header's size. It doesn't
// allocate.
func (d *DataKey) sealed(value []byte) (size int, ok bool) {
	if !Sealed(value) || len(value) < headSize+1 || value[1] != version || [idSize]byte(value[2:headSize]) != d.id {
		return 0, false
	}

	domain, size, ok := domainIn(value)
	return size, ok && string(domain) == d.domain
}

// bind encodes a list of strings for use as associated data. Each string is prefixed with its length, so different
// lists never have the same encoding.
func bind(texts ...string) []byte {
	n := 0
	for _, t := range texts {
		n += len(t) + 2
	}

	b := make([]byte, 0, n)
	for _, t := range texts {
		b = binary.AppendUvarint(b, uint64(len(t)))
		b = append(b, t...)
	}

	return b
}
