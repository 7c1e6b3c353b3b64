// Package gossip detects which nodes are alive, using memberlist.
//
// It makes no decisions about membership. A change only prompts the leader to check its members, so a missed change
// only delays that check.
package gossip

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// Meta is published by each node. Its JSON must be smaller than memberlist's limit of 512 bytes.
type Meta struct {
	Cluster     string `json:"c"`           // id of the cluster; nodes of other clusters are not listed
	ClusterAddr string `json:"a"`           // host:port of the cluster port
	APIAddr     string `json:"h,omitempty"` // host:port of the API
	Version     string `json:"v,omitempty"`
}

// Member is a node that is considered alive.
type Member struct {
	Name       string
	GossipAddr string
	Meta
}

// Config configures a node's gossip.
type Config struct {
	Name      string
	Bind      string // host:port; port 0 selects a free one
	Advertise string // host:port that others use; "": Bind
	Key       []byte // 32 bytes that encrypt all packets; see SetKeys
	Meta      Meta
	Changed   func()       // called after each change of Members; must not block; may be nil
	Log       *slog.Logger // may be nil
}

// Gossip is a running node. It is safe for concurrent use.
type Gossip struct {
	cfg  Config
	list *memberlist.Memberlist
	keys *memberlist.Keyring
	meta []byte
	once sync.Once

	mu      sync.Mutex
	alive   map[string]Member // a copy, since memberlist changes the nodes that it lists
	foreign map[string]bool   // other clusters that were logged
	closed  bool
}

// Start opens the gossip port, for both UDP and TCP, and returns the running node. The node doesn't contact any others
// until Join is called. An advertised host name is resolved once, here, because memberlist needs an IP address.
func Start(cfg Config) (*Gossip, error) {
	meta, err := json.Marshal(cfg.Meta)
	if err != nil {
		return nil, fmt.Errorf("encoding the gossip metadata: %w", err)
	}

	if len(meta) > memberlist.MetaMaxSize {
		return nil, fmt.Errorf("addresses are too long for gossip: %d bytes of at most %d", len(meta), memberlist.MetaMaxSize)
	}

	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))

	if cfg.Changed == nil {
		cfg.Changed = func() {}
	}

	g := &Gossip{cfg: cfg, meta: meta, alive: map[string]Member{}, foreign: map[string]bool{}}
	listConfig := memberlist.DefaultLANConfig()
	if listConfig.BindAddr, listConfig.BindPort, err = split(cfg.Bind); err != nil {
		return nil, fmt.Errorf("gossip address %q: %w", cfg.Bind, err)
	}

	listConfig.AdvertisePort = listConfig.BindPort
	if cfg.Advertise != "" {
		host, port, err := split(cfg.Advertise)
		if err != nil {
			return nil, fmt.Errorf("advertised gossip address %q: %w", cfg.Advertise, err)
		}

		ip, err := net.ResolveIPAddr("ip", host)
		if err != nil {
			return nil, fmt.Errorf("advertised gossip address %q: %w", cfg.Advertise, err)
		}

		listConfig.AdvertiseAddr = ip.String()
		listConfig.AdvertisePort = port
	}

	if g.keys, err = memberlist.NewKeyring(nil, cfg.Key); err != nil {
		return nil, fmt.Errorf("the gossip key: %w", err)
	}

	listConfig.Name = cfg.Name
	listConfig.Keyring = g.keys

	// The label makes memberlist reject packets from other clusters.
	listConfig.Label = cfg.Meta.Cluster
	listConfig.Events = g
	listConfig.Delegate = g
	listConfig.DeadNodeReclaimTime = time.Second // otherwise a node that returns with another address is refused forever

	// Memberlist accepts only one of LogOutput and Logger. Its lines go to Gossip.Write.
	listConfig.LogOutput = nil
	listConfig.Logger = log.New(g, "", 0)
	if g.list, err = memberlist.Create(listConfig); err != nil {
		return nil, fmt.Errorf("opening the gossip port %s: %w", cfg.Bind, err)
	}

	return g, nil
}

func split(addr string) (string, int, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return "", 0, err
	}

	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return "", 0, fmt.Errorf("port %q is not a number below 65536", port)
	}

	return cmp.Or(host, "0.0.0.0"), int(n), nil
}

// Addr returns the host:port that others use.
func (g *Gossip) Addr() string { return g.list.LocalNode().Address() }

// Join contacts the given gossip addresses. It fails only if none of them answers.
func (g *Gossip) Join(addrs []string) error {
	if n, err := g.list.Join(addrs); n == 0 && err != nil {
		return fmt.Errorf("joining the gossip: %w", err)
	}

	return nil
}

// SetKeys sets the keys for decryption. The first one also encrypts.
func (g *Gossip) SetKeys(keys [][]byte) error {
	if len(keys) == 0 {
		return errors.New("no gossip key is given")
	}

	var errs []error
	for _, k := range keys {
		errs = append(errs, g.keys.AddKey(k))
	}

	errs = append(errs, g.keys.UseKey(keys[0]))
	for _, old := range g.keys.GetKeys() {
		if !slices.ContainsFunc(keys, func(k []byte) bool { return bytes.Equal(k, old) }) {
			errs = append(errs, g.keys.RemoveKey(old))
		}
	}

	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("changing the gossip keys: %w", err)
	}

	return nil
}

// Members returns the nodes that are considered alive, including this one, sorted by name.
func (g *Gossip) Members() []Member {
	g.mu.Lock()
	out := slices.Collect(maps.Values(g.alive))
	g.mu.Unlock()
	slices.SortFunc(out, func(a, b Member) int { return strings.Compare(a.Name, b.Name) })
	return out
}

// Close closes the port. If leave is positive, it first spends up to that long telling the other nodes that this one is
// leaving.
func (g *Gossip) Close(leave time.Duration) error {
	var err error
	g.once.Do(func() {
		if leave > 0 {
			err = g.list.Leave(leave)
		}

		err = errors.Join(err, g.list.Shutdown())
		g.mu.Lock()
		defer g.mu.Unlock()
		g.closed = true
	})

	return err
}

func decodeMeta(b []byte) (Meta, error) {
	var m Meta
	if err := json.Unmarshal(b, &m); err != nil {
		return Meta{}, fmt.Errorf("gossip metadata: %w", err)
	}

	if _, _, err := net.SplitHostPort(m.ClusterAddr); err != nil {
		return Meta{}, fmt.Errorf("gossip metadata: cluster address: %w", err)
	}

	return m, nil
}

// update runs on memberlist's goroutines, which hold its lock, so n does not change meanwhile.
func (g *Gossip) update(n *memberlist.Node, alive bool) {
	meta, err := decodeMeta(n.Meta)
	known := err == nil && meta.Cluster == g.cfg.Meta.Cluster
	g.mu.Lock()
	if alive && known {
		g.alive[n.Name] = Member{Name: n.Name, GossipAddr: n.Address(), Meta: meta}
	} else {
		delete(g.alive, n.Name)
	}

	g.mu.Unlock()
	if known && n.Name != g.cfg.Name {
		g.cfg.Log.Info("gossip", "member", n.Name, "alive", alive)
		g.cfg.Changed()
	}
}

func (g *Gossip) NotifyJoin(n *memberlist.Node) { g.update(n, true) }

func (g *Gossip) NotifyUpdate(n *memberlist.Node) { g.update(n, true) }

func (g *Gossip) NotifyLeave(n *memberlist.Node) { g.update(n, false) }

// NodeMeta implements memberlist.Delegate.
func (g *Gossip) NodeMeta(int) []byte { return g.meta }

// NotifyMsg implements memberlist.Delegate. Muster sends no messages of its own.
func (g *Gossip) NotifyMsg([]byte) {}

func (g *Gossip) GetBroadcasts(int, int) [][]byte { return nil }

func (g *Gossip) LocalState(bool) []byte { return nil }

func (g *Gossip) MergeRemoteState([]byte, bool) {}

// maxForeign bounds how many other clusters are logged, since any client can send cluster ids.
const maxForeign = 8

// Write receives memberlist's log lines and passes them to the node's log. Memberlist's warnings and errors concern
// other nodes, so they are logged at the info level. Only the first packet from each foreign cluster causes a warning.
// Lines that arrive after Close are dropped.
func (g *Gossip) Write(p []byte) (int, error) {
	line := strings.TrimSpace(string(p))

	// Memberlist reports a packet from another cluster only as a log line, which contains that cluster's ID as the label.
	_, rest, foreign := strings.Cut(line, "unacceptable label ")
	id, from, _ := strings.Cut(rest, ": ")
	g.mu.Lock()
	closed := g.closed
	first := foreign && !g.foreign[id] && len(g.foreign) < maxForeign
	if first {
		g.foreign[id] = true
	}

	g.mu.Unlock()
	switch {
	case closed:
	case first:
		g.cfg.Log.Warn("a node of another cluster gossips to this one and is ignored: check its addresses",
			"cluster", id, "from", from)
	case !foreign && (strings.HasPrefix(line, "[ERR]") || strings.HasPrefix(line, "[WARN]")):
		g.cfg.Log.Info("gossip", "text", line)
	default:
		g.cfg.Log.Debug("gossip", "text", line)
	}

	return len(p), nil
}
