package cluster

import (
	"context"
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

// siteTables returns the tables of the cluster's identity towards machines. Unlike ownTables they are restored, so
// agents and platforms recognize any cluster that has the data.
func siteTables() []state.TableDef {
	return []state.TableDef{
		state.Define[site](state.TableOptions[site]{}),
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
	Since   time.Time `json:"since,omitzero"`    // when the authority was created
	From    string    `json:"from,omitempty"`    // id of the cluster key from which it is derived; "" for the first, which is random
	Version int       `json:"version,omitempty"` // rises with each change of the busAuthority
}

func (*site) Table() string            { return "site" }
func (*site) Key() string              { return siteKey }
func (*site) Ranges() []string         { return nil }
func (*site) Parent() (string, string) { return "", "" }

// busAuthority is the authority that agents pin. Nodes do not trust it, so a snapshot makes nobody a member.
type busAuthority struct {
	CertPEM []byte `json:"cert"`
	KeyPEM  []byte `json:"key"`
	Others  []byte `json:"others,omitempty"` // those that agents and tokens may still pin, newest first; see pki.Authorities.PEM
	Seed    []byte `json:"seed"`             // never changes; successors are derived from it
}

// maxBusAuthorities bounds the certificates in a handshake, of which each authority adds 1 KiB.
const maxBusAuthorities = 100

// all returns the current authority, followed by the others.
func (b *busAuthority) all() (pki.Authorities, error) {
	return pki.ParseAuthorities(slices.Concat(b.KeyPEM, b.CertPEM, b.Others))
}

// derive returns the authority that a rotation creates with a cluster key. It is not random: after the restore of a
// snapshot from before that rotation, the cluster would lack the authority that the agents pin.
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
	s.Version = s.Version + 1
	return errors.Join(state.Put(tx, &s), state.Put(tx, &busAuthority{
		CertPEM: all[0].CertPEM(),
		KeyPEM:  key,
		Others:  others,
		Seed:    seed,
	}))
}

// busAuthoritiesWith returns the row of the bus and its authorities, followed by those that the keys of a ring derive.
func busAuthoritiesWith(r state.Reader, ring *seal.Keyring) (*busAuthority, pki.Authorities, error) {
	row, err := getSealed[busAuthority](r, siteKey)
	if err != nil {
		return nil, nil, err
	}

	all, err := row.all()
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

// deriveBusAuthority makes the authority of a cluster key the current one, and marks all others as replaced. They
// include those of the node's other keys, since a restore may have lost rotations.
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

// RememberBusAuthorities lets agents connect that pin an authority from a rotation after the restored snapshot. ring
// has the keys of the snapshot's cluster, which are not stored. These agents keep their pin until the next rotation.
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

// ClusterID returns the id of the cluster. After a restore it is that of the snapshot's cluster.
func (n *Node) ClusterID() string {
	if s, ok := state.Get[site](n.Local(), siteKey); ok {
		return s.ID
	}

	return n.id.Identity().ClusterID
}

// BusFingerprint returns the SHA-256 in hex of the authority that agents pin. It is "" until the first leader starts
// its duties.
func BusFingerprint(r state.Reader) string { return siteOf(r).Pin }

// BusCA returns the authority that agents pin, and those that it has replaced.
func BusCA(r state.Reader) model.BusCA { return siteOf(r).BusCA }

// BusTLS returns the TLS configuration for the bus. The certificate has the name pki.BusName, and follows the
// authorities in the state. It does not expire, so no clock can lock agents out; its key never leaves this process.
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
			v := n.Local()
			now := issued{epoch: v.Epoch(), version: siteOf(v).Version}
			if last := current.Load(); last != nil && last.epoch == now.epoch && last.version == now.version {
				return last.chain, nil
			}

			row, err := getSealed[busAuthority](v, siteKey)
			if err != nil {
				return nil, err
			}

			all, err := row.all()
			if err != nil {
				return nil, err
			}

			if now.chain, err = all.IssueForAll(pki.Subject{Name: n.cfg.Name, Instance: n.instance}); err != nil {
				return nil, err
			}

			current.Store(&now)
			return now.chain, nil
		},
	}
}

// getSealed returns an encrypted row that storeSecrets writes. The error's code is Unavailable before that, and while
// this node lacks the cluster's key.
func getSealed[T any, P interface {
	*T
	state.Row
}](r state.Reader, key string) (row *T, err error) {
	defer func() {
		if p := recover(); p != nil {
			var ok bool
			if err, ok = state.Unreadable(p); !ok {
				panic(p)
			}
		}
	}()

	row, ok := state.Get[T, P](r, key)
	if !ok {
		return nil, model.Errorf(model.Unavailable, "the cluster is still starting; try again in a moment")
	}

	return row, nil
}
