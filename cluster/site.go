package cluster

import (
	"context"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
)

// siteTables returns the tables that hold the cluster's identity as agents and platforms see it. Unlike ownTables, they
// are replaced by a restore, so that machines recognize whichever cluster has their data.
func siteTables() []state.TableDef {
	return []state.TableDef{
		state.Define[site](state.TableOptions[site]{}),
		state.Define[copyMark](state.TableOptions[copyMark]{}),
		state.Define[busAuthority](state.TableOptions[busAuthority]{
			Secret: true,
			Sealed: func(state.Reader, *busAuthority) string { return state.DomainSite },
		}),
	}
}

// siteKey is the key of the one row in each of siteTables.
const siteKey = "site"

// site is the public part of the cluster's identity.
type site struct {
	ID string `json:"id"`
	model.BusCA
	Since time.Time `json:"since,omitzero"` // when the authority was created
	// From is the ID of the cluster key from which the bus CA is derived. It is empty for the first CA, which is random.
	From    string `json:"from,omitempty"`
	Version int    `json:"version,omitempty"` // rises with each change of the busAuthority
}

func (*site) Table() string            { return "site" }
func (*site) Key() string              { return siteKey }
func (*site) Ranges() []string         { return nil }
func (*site) Parent() (string, string) { return "", "" }

// busAuthority is the row with the bus CA, which agents pin. Nodes don't trust this CA, so having a snapshot doesn't
// let anyone act as a member.
type busAuthority struct {
	CertPEM []byte `json:"cert"`
	KeyPEM  []byte `json:"key"`
	// Others holds the other CAs that agents and tokens may still pin, newest first, in the format of pki.Authorities.PEM.
	Others []byte `json:"others,omitempty"`
	Seed   []byte `json:"seed"` // never changes; successors are derived from it
}

// maxBusAuthorities bounds the certificates in a handshake, of which each authority adds 1 KiB.
const maxBusAuthorities = 100

// all returns the current authority, followed by the others.
func (b *busAuthority) all() (pki.Authorities, error) {
	return pki.ParseAuthorities(slices.Concat(b.KeyPEM, b.CertPEM, b.Others))
}

// derive returns the bus CA that belongs to a cluster key. It is derived instead of random, so that a cluster restored
// from a snapshot taken before a rotation can recreate the CA that agents pin.
func (b *busAuthority) derive(id string, key *seal.Key) (*pki.Authority, error) {
	return pki.DeriveAuthority(id, key.Derive(append([]byte("bus authority "), b.Seed...)))
}

func (*busAuthority) Table() string            { return "busauthority" }
func (*busAuthority) Key() string              { return siteKey }
func (*busAuthority) Ranges() []string         { return nil }
func (*busAuthority) Parent() (string, string) { return "", "" }

// createSite writes the identity of a new cluster, unless the state has one.
func createSite(tx *state.Tx, id string) error {
	if _, ok := state.Get[site](tx, siteKey); ok {
		return nil
	}

	ca, err := pki.NewAuthority(id)
	if err != nil {
		return err
	}

	return putBusAuthorities(tx, site{ID: id, Since: tx.Now()}, []byte(rand.Text()), pki.Authorities{ca})
}

func siteOf(r state.Reader) site {
	if s, ok := state.Get[site](r, siteKey); ok {
		return *s
	}

	return site{}
}

// putBusAuthorities writes the site with its authorities, of which the first is the current one.
func putBusAuthorities(tx *state.Tx, s site, seed []byte, all pki.Authorities) error {
	key, err := all[0].KeyPEM()
	if err != nil {
		return err
	}

	others, err := all[1:min(len(all), maxBusAuthorities)].PEM()
	if err != nil {
		return err
	}

	s.Pin = all[0].Fingerprint()
	s.Cert = all[0].Cert().Raw
	s.Version++
	return errors.Join(state.Put(tx, &s), state.Put(tx, &busAuthority{
		CertPEM: all[0].CertPEM(),
		KeyPEM:  key,
		Others:  others,
		Seed:    seed,
	}))
}

// busAuthorities returns the busAuthority row and its CAs. The row holds their private keys, so it is encrypted.
func busAuthorities(r state.Reader) (*busAuthority, pki.Authorities, error) {
	row, err := getSealed[busAuthority](r, siteKey)
	if err != nil {
		return nil, nil, err
	}

	all, err := row.all()
	return row, all, err
}

// busAuthoritiesWith returns the busAuthority row and its CAs, followed by the CAs derived from each key in ring.
func busAuthoritiesWith(r state.Reader, ring *seal.Keyring) (*busAuthority, pki.Authorities, error) {
	row, all, err := busAuthorities(r)
	if err != nil {
		return nil, nil, err
	}

	for _, key := range slices.Backward(ring.Keys()) {
		ca, err := row.derive(siteOf(r).ID, key)
		if err != nil {
			return nil, nil, err
		}

		all = all.With(ca)
	}

	return row, all, nil
}

// deriveBusAuthority makes the CA derived from the given cluster key the current bus CA, and marks all others as
// replaced. That includes the CAs derived from this node's other keys, because a restore may have lost the rotations
// that introduced them.
func (n *Node) deriveBusAuthority(tx *state.Tx, keyID string) error {
	s := siteOf(tx)
	key, err := n.keys.ring.Get(keyID)
	if err != nil || s.From == keyID {
		return err
	}

	row, all, err := busAuthoritiesWith(tx, n.keys.ring)
	if err != nil {
		return err
	}

	ca, err := row.derive(s.ID, key)
	if err != nil {
		return err
	}

	all = pki.Authorities{ca}.With(all...)
	s.From = keyID
	s.Since = tx.Now()
	s.Replaced = all[1:min(len(all), maxBusAuthorities)].Fingerprints()
	return putBusAuthorities(tx, s, row.Seed, all)
}

// RememberBusAuthorities is called after a restore, to let agents connect that pin a bus CA from a rotation after the
// snapshot. It derives those CAs from ring, the keys of the snapshot's cluster, and doesn't store the keys. The agents
// keep their pin until the next rotation.
func (n *Node) RememberBusAuthorities(ctx context.Context, ring *seal.Keyring) error {
	return n.Update(ctx, func(tx *state.Tx) error {
		if siteOf(tx).ID == "" { // the snapshot is from a cluster's first moments
			return nil
		}

		row, all, err := busAuthoritiesWith(tx, ring)
		if err != nil {
			return err
		}

		return putBusAuthorities(tx, siteOf(tx), row.Seed, all)
	})
}

// ClusterID returns the cluster's ID. A restore replaces it with the ID in the snapshot.
func (n *Node) ClusterID() string {
	if s, ok := state.Get[site](n.Local(), siteKey); ok {
		return s.ID
	}

	return n.id.Identity().ClusterID
}

// BusFingerprint returns the SHA-256 in hex of the authority that agents pin. It is "" until the first leader starts
// its duties.
func BusFingerprint(r state.Reader) string { return siteOf(r).Pin }

// InstallKey returns the key that signs the agent's installation script for the commands that were created under the
// bus CA with that fingerprint. It is derived from the CA, so a command works as long as its token does, and new
// commands don't trust a replaced CA. The CA's own Ed25519 key would need OpenSSL 3 on every machine.
func InstallKey(r state.Reader, fingerprint string) (*ecdsa.PrivateKey, error) {
	_, all, err := busAuthorities(r)
	if err != nil {
		return nil, err
	}

	ca := all.Get(fingerprint)
	if ca == nil {
		return nil, model.Errorf(model.NotFound, "the cluster has no such CA")
	}

	return ca.DeriveKey("install.sh")
}

// BusCA returns the authority that agents pin, and those that it has replaced.
func BusCA(r state.Reader) model.BusCA { return siteOf(r).BusCA }

// BusTLS returns the TLS configuration for serving agents. The node issues its own certificate for pki.BusName on
// demand, signed by each bus CA in the state (the CAs that agents pin), so agents that pin an older CA can still
// connect. The certificate doesn't expire, so a wrong clock can't lock agents out, and its key never leaves this
// process.
func (n *Node) BusTLS() *tls.Config {
	type issued struct {
		epoch   uint64
		version int
		chain   *tls.Certificate
	}

	var current atomic.Pointer[issued]
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			view := n.Local()

			// Reuse the chain until the CAs change. Versions can repeat after a restore, so compare the epoch too.
			fresh := issued{epoch: view.Epoch(), version: siteOf(view).Version}
			if last := current.Load(); last != nil && last.epoch == fresh.epoch && last.version == fresh.version {
				return last.chain, nil
			}

			_, all, err := busAuthorities(view)
			if err != nil {
				return nil, err
			}

			if fresh.chain, err = all.IssueForAll(pki.Subject{Name: n.cfg.Name, Instance: n.instance}); err != nil {
				return nil, err
			}

			current.Store(&fresh)
			return fresh.chain, nil
		},
	}
}

// getSealed returns an encrypted row that storeSecrets writes. The error's code is Unavailable before that, and while
// this node lacks the cluster's key.
func getSealed[T any, P interface {
	*T
	state.Row
}](r state.Reader, key string) (row *T, err error) {
	defer state.CatchUnreadable(&err)

	row, ok := state.Get[T, P](r, key)
	if !ok {
		return nil, model.Errorf(model.Unavailable, "the cluster is still starting; try again in a moment")
	}

	return row, nil
}
