package state

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
)

// Rows of tables with TableOptions.Sealed are encrypted ("sealed") with a key of their domain: an organization, the
// site or the cluster. A transaction seals them when it makes its commit, and readers open them, so the log, the
// snapshots and the trees hold only ciphertext. The keys of domains are stored in rows too, wrapped with a cluster key,
// which is never stored in a row.
const (
	tableDataKeys   = "_datakey"
	tableClusterKey = "_clusterkey"
	clusterKeysRow  = "keys"
	allDataKeys     = "all"

	// DomainSite is the domain of rows that belong to no organization. DomainCluster is the domain of rows that a restore
	// does not replace.
	DomainSite    = "_site"
	DomainCluster = "_cluster"
)

// ClusterKeys says which cluster keys are in use. It holds their IDs, not the keys.
type ClusterKeys struct {
	Active string    `json:"active,omitempty"` // wraps the keys of domains; "" before the first key exists
	Next   string    `json:"next,omitempty"`   // replaces Active once all members have it
	Round  int       `json:"round,omitempty"`  // number of rotations
	Asked  bool      `json:"asked,omitempty"`  // a rotation was requested
	Since  time.Time `json:"since,omitzero"`   // when Active was activated
}

// DataKeys are the encryption keys of a domain.
type DataKeys struct {
	Domain   string           `json:"domain"`
	Versions []DataKeyVersion `json:"versions"` // oldest first; the last one encrypts
	Names    DataKeyVersion   `json:"names"`    // derives the names of contents from their digests
}

// Each calls f with each wrapped key and the domain that it is wrapped for, until f returns an error.
func (d *DataKeys) Each(f func(w seal.Wrapped, domain string) error) error {
	for _, n := range d.Versions {
		if err := f(n.Wrapped, d.Domain); err != nil {
			return err
		}
	}

	return f(d.Names.Wrapped, contentNameDomain(d.Domain))
}

// rewrapped returns a copy of d with each key wrapped again by f.
func (d *DataKeys) rewrapped(f func(w seal.Wrapped, domain string) (seal.Wrapped, error)) (_ *DataKeys, err error) {
	out := &DataKeys{Domain: d.Domain, Versions: slices.Clone(d.Versions), Names: d.Names}
	for i := range out.Versions {
		if out.Versions[i].Wrapped, err = f(out.Versions[i].Wrapped, d.Domain); err != nil {
			return nil, err
		}
	}

	out.Names.Wrapped, err = f(d.Names.Wrapped, contentNameDomain(d.Domain))
	return out, err
}

// DataKeyVersion is one version of a domain's key.
type DataKeyVersion struct {
	seal.Wrapped
	Created time.Time `json:"created"`
}

// newest returns the version that encrypts new values.
func (d *DataKeys) newest() DataKeyVersion { return d.Versions[len(d.Versions)-1] }

// keyCache holds the cluster's keys and the unwrapped keys of domains.
type keyCache struct {
	ring *seal.Keyring

	mu        sync.RWMutex
	unwrapped map[string]*seal.DataKey // by id
}

// get returns a key that has been unwrapped before, or false.
func (c *keyCache) get(id string) (*seal.DataKey, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	k, ok := c.unwrapped[id]
	return k, ok
}

// dataKey returns an unwrapped key of a domain.
func (c *keyCache) dataKey(n DataKeyVersion, domain string) (*seal.DataKey, error) {
	if c.ring == nil {
		return nil, errNoKeys
	}

	if k, ok := c.get(n.ID); ok && k.Domain() == domain {
		return k, nil
	}

	k, err := c.ring.Unwrap(n.Wrapped, domain)
	if err == nil {
		c.mu.Lock()
		c.unwrapped[n.ID] = k
		c.mu.Unlock()
	}

	return k, err
}

// ClusterKeysOf returns which cluster keys are in use, or the zero value if there are none yet.
func ClusterKeysOf(r Reader) ClusterKeys { return clusterKeys(r.row(tableClusterKey, clusterKeysRow)) }

func clusterKeys(rec *record) ClusterKeys {
	if rec == nil {
		return ClusterKeys{}
	}

	return *sharedPlain[ClusterKeys](rec)
}

// sharedPlain is like the function shared, for rows that are never encrypted.
func sharedPlain[T any](rec *record) *T { return shared[T](nil, rec) }

// PutClusterKeys stores which cluster keys are in use.
func PutClusterKeys(tx *Tx, k ClusterKeys) error {
	return putJSON(tx, tableClusterKey, clusterKeysRow, k, nil)
}

func putJSON(tx *Tx, table, key string, row any, ranges []string) error {
	value, err := json.Marshal(row)
	if err != nil {
		return fmt.Errorf("write row %s %s as JSON: %w", table, key, err)
	}

	return tx.put(&record{table: table, key: key, ranges: ranges, value: value}, "", "")
}

// DataKeysOf returns the keys of a domain, or false if it has none yet.
func DataKeysOf(r Reader, domain string) (*DataKeys, bool) {
	rec := r.row(tableDataKeys, domain)
	if rec == nil {
		return nil, false
	}

	return sharedPlain[DataKeys](rec), true
}

// AllDataKeys returns the keys of all domains. Do not change them.
func AllDataKeys(r Reader) []*DataKeys {
	recs := r.members(tableDataKeys, allDataKeys)
	out := make([]*DataKeys, len(recs))
	for i, rec := range recs {
		out[i] = sharedPlain[DataKeys](rec)
	}

	return out
}

// ParseDataKeys returns the keys of a domain from a raw row, or false for any other row. Errors wrap ErrDecode.
func ParseDataKeys(r RawRow) (*DataKeys, bool, error) {
	if r.Table != tableDataKeys {
		return nil, false, nil
	}

	d, err := decodeDataKeys(r.Value)
	return d, true, err
}

func decodeDataKeys(value []byte) (*DataKeys, error) {
	d := new(DataKeys)
	if err := json.Unmarshal(value, d); err != nil {
		return nil, fmt.Errorf("%w: the keys of a domain: %w", ErrDecode, err)
	}

	if d.Domain == "" || len(d.Versions) == 0 {
		return nil, fmt.Errorf("%w: the keys of the domain %q: there is none", ErrDecode, d.Domain)
	}

	return d, nil
}

// IsClusterKeyRow reports whether a row holds keys of the cluster itself, which a restore does not replace.
func IsClusterKeyRow(table, key string) bool {
	return table == tableClusterKey || (table == tableDataKeys && key == DomainCluster)
}

// sealed reports whether the record's value is encrypted. Among the store's own tables, only the content tables are
// encrypted. The others hold binary values that could look like ciphertext by accident.
func (r *record) sealed() bool {
	return !r.plaintext && (r.table[0] != '_' || isContentTable(r.table)) && seal.Sealed(r.value)
}

// openValue returns a record's value, decrypted if it is sealed. Do not change it.
func openValue(r Reader, rec *record) ([]byte, error) {
	if !rec.sealed() {
		return rec.value, nil
	}

	value, err := unseal(r, rec)
	if err != nil {
		return nil, fmt.Errorf("row %s %q: %w", rec.table, rec.key, err)
	}

	return value, nil
}

// mustOpenValue is like openValue, but panics if the row cannot be read, as all readers do.
func mustOpenValue(r Reader, rec *record) []byte {
	value, err := openValue(r, rec)
	if err != nil {
		panic(corrupt{err})
	}

	return value
}

var (
	errKeyGone      = errors.New("its encryption key was deleted with the domain")
	errNoKeys       = errors.New("this store has no cluster keys")
	errNoClusterKey = &model.Error{
		Code:       model.Unavailable,
		RetryAfter: time.Second,
		Messages:   []string{"the cluster has no key yet, as it is still starting: try again in a moment"},
	}
)

// unseal decrypts the value of a record. The ciphertext's header names the domain (usually an organization) and which
// of its data keys was used. If that key is not cached yet, unseal reads it through r and unwraps it with a cluster
// key. The error wraps errKeyGone if the data key was deleted. The ciphertext is bound to its table and key, so a value
// that was copied to another row does not decrypt.
func unseal(r Reader, rec *record) ([]byte, error) {
	head, err := seal.ParseHead(rec.value)
	if err != nil {
		return nil, err
	}

	if r == nil {
		return nil, errNoKeys
	}

	cache := &r.store().keys
	dataKey, ok := cache.get(head.KeyID)
	if !ok {
		row := r.peek(tableDataKeys, head.Domain)
		if row == nil {
			return nil, fmt.Errorf("%w: %s of %q", errKeyGone, head.KeyID, head.Domain)
		}

		versions := sharedPlain[DataKeys](row).Versions
		i := slices.IndexFunc(versions, func(n DataKeyVersion) bool { return n.ID == head.KeyID })
		if i < 0 {
			return nil, fmt.Errorf("%w: %s of %q", errKeyGone, head.KeyID, head.Domain)
		}

		if dataKey, err = cache.dataKey(versions[i], head.Domain); err != nil {
			return nil, err
		}
	}

	return dataKey.Open(rec.value, seal.Place{Table: rec.table, Key: rec.key})
}

// unreadable returns the error for a stored row that cannot be read: model.Unavailable while this node lacks a key
// or its disk has failed, else model.Internal.
func unreadable(err error) error {
	if errors.Is(err, ErrStorage) {
		return &model.Error{
			Code:       model.Unavailable,
			Err:        err,
			RetryAfter: time.Second,
			Messages:   []string{"this node cannot read the data on its disk and stops: ask another node"},
		}
	}

	var missing *seal.MissingKeyError
	if errors.As(err, &missing) {
		return &model.Error{
			Code:       model.Unavailable,
			Err:        err,
			RetryAfter: time.Second,
			Messages: []string{fmt.Sprintf(
				"this node lacks the cluster key %s and fetches it from the others: ask another node, or try again", missing.ID)},
		}
	}

	return &model.Error{Code: model.Internal, Messages: []string{"stored data cannot be read"}, Err: err}
}

// Unreadable converts a recovered panic value into an error. It handles the panics of readers that cannot read a stored
// row and of Admit, and returns false for any other value.
func Unreadable(p any) (error, bool) {
	if r, ok := p.(admissionError); ok {
		return r.err, true
	}

	bad, ok := p.(corrupt)
	if !ok {
		return nil, false
	}

	return unreadable(bad.err), true
}

// CatchUnreadable recovers from the panics that Unreadable handles, and stores their error in *err. Any other panic
// continues. It works only if it is deferred directly.
func CatchUnreadable(err *error) {
	p := recover()
	if p == nil {
		return
	}

	cause, ok := Unreadable(p)
	if !ok {
		panic(p)
	}

	*err = cause
}

// sealingKeys returns the encryption key of each domain in which the transaction writes rows. It also reads the row of
// these keys, so the commit conflicts with a rotation of the key.
func (tx *Tx) sealingKeys() (map[string]*seal.DataKey, error) {
	out := map[string]*seal.DataKey{}
	for _, p := range tx.sorted(func(p *pending) bool { return p.domain != "" && p.rec != nil }) {
		if out[p.domain] != nil {
			continue
		}

		d, err := tx.dataKeysFor(p.domain)
		if err != nil {
			return nil, err
		}

		k, err := tx.base.st.keys.dataKey(d.newest(), p.domain)
		if err != nil {
			return nil, unreadable(err)
		}

		out[p.domain] = k
	}

	return out, nil
}

// dataKeysFor returns the keys of a domain. If there are none, it creates them in the same commit.
func (tx *Tx) dataKeysFor(domain string) (*DataKeys, error) {
	if d, ok := DataKeysOf(tx, domain); ok {
		return d, nil
	}

	names, err := tx.newDataKey(contentNameDomain(domain))
	if err != nil {
		return nil, err
	}

	return tx.addDataKey(&DataKeys{Domain: domain, Names: names})
}

func (tx *Tx) newDataKey(domain string) (DataKeyVersion, error) {
	ring := tx.base.st.keys.ring
	active := clusterKeys(tx.peek(tableClusterKey, clusterKeysRow)).Active
	switch {
	case ring == nil:
		return DataKeyVersion{}, unreadable(errNoKeys)
	case active == "":
		return DataKeyVersion{}, errNoClusterKey
	}

	w, err := ring.Wrap(seal.NewDataKey(domain), active)
	if err != nil {
		return DataKeyVersion{}, unreadable(err)
	}

	return DataKeyVersion{Wrapped: w, Created: tx.Now()}, nil
}

// addDataKey adds a new version of a domain's key. New writes are encrypted with that version.
func (tx *Tx) addDataKey(d *DataKeys) (*DataKeys, error) {
	k, err := tx.newDataKey(d.Domain)
	if err != nil {
		return nil, err
	}

	next := &DataKeys{Domain: d.Domain, Versions: append(slices.Clone(d.Versions), k), Names: d.Names}
	return next, putJSON(tx, tableDataKeys, d.Domain, next, []string{allDataKeys})
}

// DeleteDataKeys deletes the keys of a domain whose rows were deleted. What remains of them in the log and in later
// backups can no longer be decrypted.
func DeleteDataKeys(tx *Tx, domain string) {
	if tx.row(tableDataKeys, domain) != nil {
		tx.pending(tableDataKeys, domain).rec = nil
	}
}
