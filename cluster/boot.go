package cluster

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
)

// peerAddr is the address of a node.
type peerAddr struct {
	Name    string `json:"name"`
	Cluster string `json:"cluster"`
	Gossip  string `json:"gossip,omitempty"`
	Since   int64  `json:"since,omitempty"` // when the node started there, in nanoseconds by its clock
}

// peerBook holds the addresses of nodes, by name, that were learned by joining or from opPeers. Unlike the member rows,
// it can be updated while there is no leader.
type peerBook struct{ sync.Map }

func (b *peerBook) add(peers ...peerAddr) {
	for _, p := range peers {
		b.Store(p.Name, p)
	}
}

// get returns a node's addresses, or the zero value if they are not known.
func (b *peerBook) get(name string) peerAddr {
	p, _ := b.Load(name)
	peer, _ := p.(peerAddr)
	return peer
}

func (b *peerBook) list() (out []peerAddr) {
	for _, p := range b.Range {
		out = append(out, p.(peerAddr))
	}

	return out
}

// announced implements transport.Options.Announced. If addr has a host name and belongs to a known peer, it returns the
// peer's name, and addr with the host replaced by the IP address from the peer's gossip address.
func (b *peerBook) announced(addr string) (node, direct string) {
	host, port, _ := net.SplitHostPort(addr)
	if net.ParseIP(host) != nil {
		return "", ""
	}

	for _, p := range b.list() {
		if ip, _, err := net.SplitHostPort(p.Gossip); err == nil && p.Cluster == addr {
			return p.Name, net.JoinHostPort(ip, port)
		}
	}

	return "", ""
}

// record is the content of DATA/node.json. It says which member the directory belongs to and how that member was
// created. It is written after the files that it depends on, so its presence marks a complete identity.
type record struct {
	Node      string     `json:"node"`
	Instance  string     `json:"instance"` // see Member
	ClusterID string     `json:"clusterId"`
	Mode      string     `json:"mode"`
	Expect    int        `json:"expect,omitempty"` // see Bootstrap; 0 on the first node once all have had a vote
	Seeds     []string   `json:"seeds,omitempty"`
	Peers     []peerAddr `json:"peers,omitempty"`

	// HasLog records that the node has had a raft log, so an empty log means that data was lost. Starting anyway could
	// create a second cluster without the acknowledged writes, or let the node vote twice in one term.
	HasLog  bool   `json:"hasLog,omitempty"`
	Schema  int    `json:"schema,omitempty"`  // the cluster's schema
	Version string `json:"version,omitempty"` // version of the software that raised the schema

	AuthorityStep int `json:"authorityStep,omitempty"` // see authorityStore
}

const (
	modeAlone = "alone"
	modeJoin  = "join"
)

func recordPath(dir string) string { return filepath.Join(dir, "node.json") }

func (r record) write(dir string) error {
	text, err := json.Marshal(r)
	if err != nil {
		return fmt.Errorf("encoding node.json: %w", err)
	}

	return storage.WriteFile(recordPath(dir), text)
}

func decodeRecord(text []byte) (record, error) {
	var r record
	if err := json.Unmarshal(text, &r); err != nil {
		return record{}, fmt.Errorf("decoding: %w", err)
	}

	if r.Mode != modeAlone && r.Mode != modeJoin {
		return record{}, fmt.Errorf("unknown bootstrap mode %q", r.Mode)
	}

	return r, validName(r.Node)
}

// savedRecord is the record of a running node.
type savedRecord struct {
	record
	mu sync.Mutex
}

// updateRecord changes the record, and writes it if it differs.
func (n *Node) updateRecord(change func(r *record)) error {
	n.record.mu.Lock()
	defer n.record.mu.Unlock()

	next := n.record.record
	change(&next)
	if reflect.DeepEqual(next, n.record.record) {
		return nil
	}

	if err := next.write(n.cfg.DataDir); err != nil {
		return err
	}

	n.record.record = next
	return nil
}

// identity is everything that a node must know before it can start raft: its record, certificates and keys.
type identity struct {
	record
	id           *pki.Identity
	cas          pki.Authorities // a new node's certificate is issued by the first
	gossipKey    []byte
	keys         *keyStore
	receivedKeys *seal.Keyring // keys that the cluster gave to this joining node, or nil
	clock        time.Time     // the accepting member's time, if this node has just joined
	fresh        bool          // created by this start
}

// loadOrCreateIdentity returns the node's identity: its record, certificates and keys. If the data directory has no
// node.json, it joins or creates a cluster and saves the new identity. Otherwise it loads the identity, and fails if
// the directory is damaged, belongs to another node, or needs newer software.
func loadOrCreateIdentity(ctx context.Context, cfg Config, self peerAddr) (*identity, error) {
	path := recordPath(cfg.DataDir)
	pkiDir := cfg.keyDir()
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		// A new identity must never adopt an old log.
		if _, err := os.Stat(filepath.Join(cfg.DataDir, "raft")); err == nil {
			return nil, fmt.Errorf(
				"the data directory %s has a raft log but no node.json: "+
					"restore that file, or start the node with an empty directory",
				cfg.DataDir)
		}

		ident, err := newIdentity(ctx, cfg, self, pkiDir)
		if err != nil {
			return nil, err
		}

		// Write node.json last, because its presence marks a complete identity. If that fails, delete the certificates again.
		if err := ident.write(cfg.DataDir); err != nil {
			return nil, errors.Join(err, forget(cfg.DataDir))
		}

		return ident, nil
	}

	if err != nil {
		return nil, fmt.Errorf("reading node.json: %w", err)
	}

	// Check the schema before decoding, so that a newer format isn't reported as damage.
	if err := checkDirectorySchema(cfg, text); err != nil {
		return nil, err
	}

	ident := &identity{}
	if ident.record, err = decodeRecord(text); err != nil {
		return nil, fmt.Errorf("%s is damaged: %s: %w", path, storage.RepairAdvice, err)
	}

	if ident.Node != cfg.Name {
		return nil, fmt.Errorf(
			"the data directory %s belongs to the node %q: start it under that name, or give %q a directory of its own",
			cfg.DataDir, ident.Node, cfg.Name)
	}

	if ident.id, err = pki.Load(pkiDir); err != nil {
		return nil, fmt.Errorf("the node's certificates in %s: %w", pkiDir.Path, err)
	}

	if ident.cas, err = pki.LoadAuthorities(pkiDir, ident.id); err != nil {
		return nil, fmt.Errorf("the node's certificates in %s: %w", pkiDir.Path, err)
	}

	// Other nodes know this one by its certificate, and would never reach it under another instance.
	if ident.Instance != ident.id.Certificate().Leaf.Subject.SerialNumber {
		return nil, fmt.Errorf("%s is damaged, or belongs to other certificates: %s", path, storage.RepairAdvice)
	}

	if ident.gossipKey, err = pkiDir.Read(gossipKeyFile); err != nil {
		return nil, fmt.Errorf("reading the gossip key: %w", err)
	}

	ident.keys, err = loadKeys(pkiDir)
	return ident, err
}

const gossipKeyFile = "gossip-key"

// newIdentity joins or creates a cluster, as cfg.Bootstrap specifies, issues this node's certificate, and saves the
// certificates and keys. The caller writes node.json afterwards.
func newIdentity(ctx context.Context, cfg Config, self peerAddr, pkiDir pki.Dir) (ident *identity, err error) {
	// The instance identifies this data directory, and tells the node apart from earlier nodes with the same name.
	instance := rand.Text()
	switch boot := cfg.Bootstrap; {
	case boot.Token != "":
		ident, err = join(ctx, cfg, self, instance)
	// Several identically configured nodes form a cluster together.
	case boot.Expect > 0:
		if ident, err = joinOrCreate(ctx, cfg, self, instance); err == nil {
			ident.Expect = boot.Expect
			ident.Seeds = boot.Join
		}
	default:
		ident, err = newClusterIdentity(cfg.Name)
	}

	if err != nil {
		return nil, err
	}

	// The certificate must be valid by both our clock and the accepting member's, so count its life from the later one.
	if now := cfg.Now(); now.After(ident.clock) {
		ident.clock = now
	}

	// Every member holds the CA's key, so a node signs its own certificate.
	ident.id, err = ident.cas[0].Issue(pki.Subject{Name: cfg.Name, Instance: instance}, ident.clock.Add(cfg.CertLife))
	if err != nil {
		return nil, err
	}

	ident.ClusterID = ident.id.ClusterID
	ident.Instance = instance
	ident.fresh = true
	if err := errors.Join(ident.cas.Save(pkiDir), ident.id.Save(pkiDir)); err != nil {
		return nil, err
	}

	// A joining node has received the keys that encrypt the state. A new cluster has none until its first leader creates
	// one.
	if ident.keys, err = loadKeys(pkiDir); err != nil {
		return nil, err
	}

	if ident.receivedKeys != nil {
		if err := ident.keys.add(ident.receivedKeys.Keys()...); err != nil {
			return nil, err
		}
	}

	return ident, pkiDir.Write(gossipKeyFile, ident.gossipKey)
}

// newClusterIdentity returns the identity of the first node of a new cluster, whose id and keys are random.
func newClusterIdentity(name string) (*identity, error) {
	raw := make([]byte, 16+32)
	_, _ = rand.Read(raw) // never fails
	ca, err := pki.NewAuthority(hex.EncodeToString(raw[:16]))
	return &identity{record: record{Node: name, Mode: modeAlone}, cas: pki.Authorities{ca}, gossipKey: raw[16:]}, err
}

func forget(dir string) error {
	for _, name := range []string{"raft", storeDir, restoreDir, "node.json", "pki"} {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("emptying the data directory: %w", err)
		}
	}

	return nil
}

// startCluster finishes the startup once raft is running. On the first start of a node that creates a cluster, it
// bootstraps raft with this node as the only voter. It refuses to continue if the log is empty although the node has
// had one, and records in node.json when the log gets its first entry.
func (n *Node) startCluster(ctx context.Context, boot *identity) error {
	if n.raft.LastIndex() == 0 {
		if boot.HasLog {
			return fmt.Errorf("the raft log in %s is gone, and with it what this node had stored: %s",
				n.cfg.DataDir, storage.RepairAdvice)
		}

		// modeAlone means that this node creates the cluster instead of joining one.
		if boot.Mode == modeAlone {
			if err := n.bootstrap(); err != nil {
				return err
			}
		}
	}

	// A sole voter has no other leader to wait for.
	if servers := n.servers(); len(servers) == 1 && servers[0].ID == n.serverID() {
		n.electImmediately()
	}

	recordHasLog := func() error { return n.updateRecord(func(r *record) { r.HasLog = true }) }
	if n.raft.LastIndex() > 0 {
		return recordHasLog()
	}

	// A joining node has no entries until the leader sends some.
	n.spawn(func() {
		if n.store.WaitIndex(ctx, 1) == nil {
			if err := recordHasLog(); err != nil {
				n.log.Error("node.json could not be updated", "error", err)
			}
		}
	})

	return nil
}

// bootstrap creates a cluster whose only voter is this node.
func (n *Node) bootstrap() error {
	rc := raft.Configuration{Servers: []raft.Server{{ID: n.serverID(), Address: raft.ServerAddress(n.self.Cluster)}}}
	if err := n.raft.BootstrapCluster(rc).Error(); err != nil && !errors.Is(err, raft.ErrCantBootstrap) {
		return fmt.Errorf("beginning the cluster: %w", err)
	}

	return nil
}

// exchangePeers exchanges the list of known nodes with another node.
func (n *Node) exchangePeers(ctx context.Context, addr string) {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Timing.Attempt)
	defer cancel()

	out, err := n.rpc.call(ctx, addr, opPeers, model.ToJSON(n.peers.list()))
	if err != nil {
		n.log.Debug("a node does not answer", "addr", addr, "error", err)
		n.checkRemoved(err)
		return
	}

	n.addPeers(out, "")
}

// addPeers merges a JSON list of peers into the address book. It accepts unknown nodes, newer addresses of known nodes,
// and whatever the sender, named from, says about itself.
func (n *Node) addPeers(text []byte, from string) {
	peers, err := decodePeers(text)
	if err != nil {
		n.log.Warn("a node's list of peers cannot be decoded", "error", err)
		return
	}

	for _, p := range peers {
		known := n.peers.get(p.Name)
		if p.Name != n.cfg.Name && (p.Name == from || known.Cluster == "" || p.Since > known.Since) {
			n.peers.add(p)
		}
	}
}

func decodePeers(text []byte) ([]peerAddr, error) {
	peers, err := decodeMessage[[]peerAddr]("list of peers", text)
	if err != nil {
		return nil, err
	}

	for _, p := range peers {
		if err := validName(p.Name); err != nil {
			return nil, err
		}

		if _, _, err := net.SplitHostPort(p.Cluster); err != nil {
			return nil, fmt.Errorf("%w: list of peers: %w", errFrame, err)
		}
	}

	return peers, nil
}

// advertised returns the address that other nodes should dial: configured if it is set, otherwise the bound address.
// For a wildcard listener, it uses the machine's first global unicast IPv4 address, or else the loopback address.
func advertised(bound net.Addr, configured string) string {
	if configured != "" {
		return configured
	}

	ta, ok := bound.(*net.TCPAddr)
	if !ok || !ta.IP.IsUnspecified() {
		return bound.String()
	}

	host := "127.0.0.1"
	addrs, _ := net.InterfaceAddrs()
	for _, a := range addrs {
		if ipn, ok := a.(*net.IPNet); ok && ipn.IP.IsGlobalUnicast() && ipn.IP.To4() != nil {
			host = ipn.IP.String()
			break
		}
	}

	return net.JoinHostPort(host, strconv.Itoa(ta.Port))
}
