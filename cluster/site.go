package cluster

import (
	"crypto/tls"
	"errors"
	"sync/atomic"

	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// siteTables returns the tables of the cluster's identity towards machines. Unlike ownTables they are restored, so agents
// and platforms recognize any cluster that has the data.
func siteTables() []state.TableDef {
	return []state.TableDef{
		state.Define[site](state.TableOptions[site]{}),
		state.Define[busAuthority](state.TableOptions[busAuthority]{Secret: true, Sealed: func(state.Reader, *busAuthority) string { return state.DomainSite }}),
	}
}

// siteKey is the key of the one row in each of siteTables.
const siteKey = "site"

// site is the public part of the cluster's identity.
type site struct {
	ID  string `json:"id"`
	Pin string `json:"pin"` // fingerprint of the busAuthority
}

func (*site) Table() string            { return "site" }
func (*site) Key() string              { return siteKey }
func (*site) Ranges() []string         { return nil }
func (*site) Parent() (string, string) { return "", "" }

// busAuthority is the authority that agents pin. Nodes do not trust it, so a snapshot makes nobody a member.
type busAuthority struct {
	CertPEM []byte `json:"cert"`
	KeyPEM  []byte `json:"key"`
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
	key, err := ca.KeyPEM()
	if err != nil {
		return err
	}
	return errors.Join(state.Put(tx, &site{ID: id, Pin: pki.Fingerprint(ca.Cert().Raw)}), state.Put(tx, &busAuthority{CertPEM: ca.CertPEM(), KeyPEM: key}))
}

// ClusterID returns the id of the cluster. After a restore it is that of the snapshot's cluster.
func (n *Node) ClusterID() string {
	if s, ok := state.Get[site](n.Local(), siteKey); ok {
		return s.ID
	}
	return n.ca.ClusterID()
}

// BusFingerprint returns the SHA-256 in hex of the authority that agents pin. It is "" until the first leader starts its
// duties.
func BusFingerprint(r state.Reader) string {
	if s, ok := state.Get[site](r, siteKey); ok {
		return s.Pin
	}
	return ""
}

// BusTLS returns the TLS configuration for the bus. The certificate has the name pki.BusName, and follows the authority in
// the state. It does not expire, so no clock can lock agents out; its key never leaves this process.
func (n *Node) BusTLS() *tls.Config {
	var current atomic.Pointer[pki.Identity]
	return &tls.Config{MinVersion: tls.VersionTLS13, GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		v, id := n.Local(), current.Load()
		if id != nil && id.Fingerprint() == BusFingerprint(v) {
			return id.Certificate(), nil
		}
		row, err := getSealed[busAuthority](v, siteKey)
		if err != nil {
			return nil, err
		}
		ca, err := pki.ParseAuthority(row.CertPEM, row.KeyPEM)
		if err != nil {
			return nil, err
		}
		if id, err = ca.Issue(pki.Subject{Name: n.cfg.Name, Instance: n.instance}, pki.Never()); err != nil {
			return nil, err
		}
		current.Store(id)
		return id.Certificate(), nil
	}}
}

// getSealed returns an encrypted row that storeSecrets writes. The error's code is Unavailable before that, and while this
// node lacks the cluster's key.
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
