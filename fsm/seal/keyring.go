package seal

import (
	"bytes"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/muster-hq/muster/internal/slicesx"
)

// Keyring contains the cluster keys of a node. It is safe for concurrent use.
type Keyring struct {
	mu   sync.RWMutex
	keys []*Key // in the order in which they were added
}

// Add adds keys and reports whether one of them was new.
func (r *Keyring) Add(keys ...*Key) (added bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, k := range keys {
		if !slices.ContainsFunc(r.keys, func(o *Key) bool { return o.id == k.id }) {
			r.keys = append(slices.Clip(r.keys), k)
			added = true
		}
	}

	return added
}

// Get returns the key with an id, or a *MissingKeyError.
func (r *Keyring) Get(id string) (*Key, error) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, k := range r.keys {
		if k.id == id {
			return k, nil
		}
	}

	return nil, &MissingKeyError{ID: id}
}

// Has reports whether the keyring contains a key.
func (r *Keyring) Has(id string) bool {
	_, err := r.Get(id)
	return err == nil
}

// Keys returns all keys in the order of their addition.
func (r *Keyring) Keys() []*Key {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.Clone(r.keys)
}

// IDs returns the ids of all keys in the order of their addition.
func (r *Keyring) IDs() []string {
	return slicesx.Map(r.Keys(), func(k *Key) string { return k.id })
}

// String returns the ids.
func (r *Keyring) String() string { return "cluster keys " + strings.Join(r.IDs(), " ") }

// LogValue returns the ids.
func (r *Keyring) LogValue() slog.Value { return slog.StringValue(r.String()) }

// fileHead is the first line of a key file.
const fileHead = "# Keys of a Muster cluster. They decrypt its backups: keep them secret, and apart from the backups."

// maxKeys bounds the number of keys in a file.
const maxKeys = 10_000

// Text returns the content of a key file, one key per line, for ParseKeyring. It is secret.
func (r *Keyring) Text() []byte {
	var b bytes.Buffer
	b.WriteString(fileHead + "\n")
	for _, k := range r.Keys() {
		b.WriteString(k.Text() + "\n")
	}

	return b.Bytes()
}

// ParseKeyring reads a key file: one key per line, and comments that begin with #. Errors wrap ErrForm; they name the
// line but do not quote it. A file without a key is an error.
func ParseKeyring(text []byte) (*Keyring, error) {
	r := &Keyring{}
	for n, line := range strings.Split(string(text), "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}

		k, err := ParseKey(line)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", n+1, err)
		}

		r.Add(k)
		if len(r.keys) > maxKeys {
			return nil, fmt.Errorf("%w: over %d keys", ErrForm, maxKeys)
		}
	}

	if len(r.keys) == 0 {
		return nil, fmt.Errorf("%w: it contains no cluster key", ErrForm)
	}

	return r, nil
}

// Wrapped is a data key encrypted with a cluster key.
type Wrapped struct {
	ID  string `json:"id"`  // ID of the data key: 16 random hex digits
	By  string `json:"by"`  // id of the cluster key
	Key []byte `json:"key"` // ciphertext, bound to the key's domain and ID
}

// DataKey seals the values of one domain. It is safe for concurrent use. Printed or logged, it shows only its id.
type DataKey struct {
	id     [idSize]byte
	domain string
	raw    [keySize]byte
	aead   interface {
		Seal(dst, nonce, plaintext, additionalData []byte) []byte
		Open(dst, nonce, ciphertext, additionalData []byte) ([]byte, error)
	}
}

// NewDataKey creates a random data key for a domain.
func NewDataKey(domain string) *DataKey {
	d := &DataKey{domain: domain}
	_, _ = rand.Read(d.id[:])
	_, _ = rand.Read(d.raw[:])
	d.aead = gcm(d.raw[:])
	return d
}

// ID returns the id of the data key in hex.
func (d *DataKey) ID() string { return hex.EncodeToString(d.id[:]) }

// Domain returns the domain whose values the key seals.
func (d *DataKey) Domain() string { return d.domain }

// String returns the id.
func (d *DataKey) String() string { return "data key " + d.ID() }

// Format writes the id, whatever the verb.
func (d *DataKey) Format(f fmt.State, _ rune) { _, _ = fmt.Fprint(f, d.String()) }

// LogValue returns the id.
func (d *DataKey) LogValue() slog.Value { return slog.StringValue(d.String()) }

// MarshalJSON returns an error, so that no key is written by accident.
func (d *DataKey) MarshalJSON() ([]byte, error) {
	return nil, errors.New("a data key is not written as JSON")
}

// wrapPlace returns the associated data that binds a wrapped data key to its domain, its ID and the cluster key by.
func wrapPlace(domain, id, by string) []byte { return bind("muster data key 1", domain, id, by) }

// Wrap encrypts a data key with the cluster key by. It returns a *MissingKeyError if the keyring lacks that key.
func (r *Keyring) Wrap(d *DataKey, by string) (Wrapped, error) {
	k, err := r.Get(by)
	if err != nil {
		return Wrapped{}, err
	}

	return Wrapped{ID: d.ID(), By: by, Key: k.aead.Seal(nil, nil, d.raw[:], wrapPlace(d.domain, d.ID(), by))}, nil
}

// Unwrap decrypts a data key of a domain. Errors are a *MissingKeyError, or wrap ErrAuth or ErrForm.
func (r *Keyring) Unwrap(w Wrapped, domain string) (*DataKey, error) {
	k, err := r.Get(w.By)
	if err != nil {
		return nil, err
	}

	id, err := hex.DecodeString(w.ID)
	if err != nil || len(id) != idSize {
		return nil, fmt.Errorf("the data key of %q: %w: its id", domain, ErrForm)
	}

	raw, err := k.aead.Open(nil, nil, w.Key, wrapPlace(domain, w.ID, w.By))
	if err != nil || len(raw) != keySize {
		return nil, fmt.Errorf("the data key %s of %q: %w", w.ID, domain, ErrAuth)
	}

	return &DataKey{id: [idSize]byte(id), domain: domain, raw: [keySize]byte(raw), aead: gcm(raw)}, nil
}
