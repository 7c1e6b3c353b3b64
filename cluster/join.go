package cluster

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/cluster/transport"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
)

const tokenPrefix = "muster-join-1."

// token is the content of a join token.
type token struct {
	ID     string   `json:"id"`
	Secret []byte   `json:"secret"`
	CA     string   `json:"ca"` // fingerprint of the cluster's authority
	Addrs  []string `json:"addrs"`
}

func (t token) encode() (string, error) {
	b, err := json.Marshal(t)
	if err != nil {
		return "", fmt.Errorf("encoding a join token: %w", err)
	}

	return tokenPrefix + base64.RawURLEncoding.EncodeToString(b), nil
}

var errToken = model.Errorf(model.Invalid,
	"this is not a join token: it must be the one line that `muster cluster token` printed, which begins with %q",
	tokenPrefix)

func decodeToken(text string) (token, error) {
	rest, ok := strings.CutPrefix(strings.TrimSpace(text), tokenPrefix)
	if !ok {
		return token{}, errToken
	}

	b, err := base64.RawURLEncoding.DecodeString(rest)
	if err != nil {
		return token{}, errToken
	}

	var t token
	if err := json.Unmarshal(b, &t); err != nil {
		return token{}, errToken
	}

	if fp, err := hex.DecodeString(t.CA); err != nil || len(fp) != sha256.Size || t.ID == "" || len(t.Secret) == 0 {
		return token{}, errToken
	}

	return t, nil
}

// joinRequest is sent by a joining node, with either a token or a proof of the join secret.
type joinRequest struct {
	Token  string `json:"token,omitempty"`  // id
	Secret []byte `json:"secret,omitempty"` // of the token
	Proof  []byte `json:"proof,omitempty"`
	Member Member `json:"member"`

	proven bool // the receiver has verified Proof
}

// joinAnswer is the response: a code and an error text, Waiting, or the other fields.
type joinAnswer struct {
	Code      model.Code `json:"code,omitempty"`
	Error     string     `json:"error,omitempty"`
	Proof     []byte     `json:"proof,omitempty"` // of the join secret, if that of the request was right
	Waiting   *waiting   `json:"waiting,omitempty"`
	CAs       []byte     `json:"cas,omitempty"`    // see pki.Authorities.PEM; the active one first
	CAStep    int        `json:"caStep,omitempty"` // see authorityStore
	Clock     time.Time  `json:"clock,omitzero"`
	GossipKey []byte     `json:"gossipKey,omitempty"`
	Keys      []byte     `json:"keys,omitempty"` // the cluster's keys, in the format of their file
	Peers     []peerAddr `json:"peers,omitempty"`
}

// err returns the error that the response reports, or nil.
func (a *joinAnswer) err() error {
	if a.Code == "" {
		return nil
	}

	return model.Errorf(a.Code, "%s", a.Error)
}

// maxJoin is the maximum size of a join message in bytes.
const maxJoin = 64 << 10

func readJoin(r io.Reader, v any) error {
	if err := json.NewDecoder(io.LimitReader(r, maxJoin)).Decode(v); err != nil {
		return fmt.Errorf("reading a join message: %w: %w", errFrame, err)
	}

	return nil
}

// joinTimeout is how long a joining node may take to send its request. Any client can connect to join.
const joinTimeout = 5 * time.Second

// serveJoin answers the requests on Join connections, a few at a time, until the listener is closed. It verifies the
// proof of a request, and adds its own only if that was right: a client without the secret learns nothing about it.
func serveJoin(
	ln net.Listener,
	cfg Config,
	secret *joinSecret,
	answer func(req joinRequest, remote string) *joinAnswer,
) {
	var wg sync.WaitGroup
	defer wg.Wait()
	slots := make(chan struct{}, 8)
	for {
		c, err := ln.Accept()
		if err != nil {
			return
		}

		select {
		case slots <- struct{}{}:
		default:
			_ = c.Close()
			continue
		}

		wg.Go(func() {
			defer func() {
				_ = c.Close()
				<-slots
			}()

			_ = c.SetDeadline(time.Now().Add(cfg.Timing.Deadline))
			_ = c.SetReadDeadline(time.Now().Add(joinTimeout))
			var req joinRequest
			if err := readJoin(c, &req); err != nil {
				cfg.Log.Debug("a join request cannot be read", "remote", c.RemoteAddr().String(), "error", err)
				return
			}

			var own []byte
			if len(req.Proof) > 0 {
				asker, answerer, err := secret.proofs(c)
				if err != nil {
					cfg.Log.Warn("a node wants to join with a secret, and this node has none",
						"remote", c.RemoteAddr().String(), "error", err)
				} else if hmac.Equal(req.Proof, asker) {
					req.proven = true
					own = answerer
				}
			}

			ans := answer(req, c.RemoteAddr().String())
			ans.Proof = own
			if err := json.NewEncoder(c).Encode(ans); err != nil {
				cfg.Log.Info("a joining node did not get its response", "member", req.Member.Name, "error", err)
			}
		})
	}
}

// admitNodes handles joining nodes until the port is closed.
func (n *Node) admitNodes(ctx context.Context) {
	serveJoin(n.mux.Listener(transport.Join), n.cfg, n.secret, func(req joinRequest, remote string) *joinAnswer {
		ctx, cancel := context.WithTimeout(ctx, n.cfg.Timing.Deadline*3/4)
		defer cancel()

		ans := (*joinAnswer)(nil)
		err := errOtherSecret
		if req.proven || len(req.Proof) == 0 {
			ans, err = n.acceptNode(ctx, req)
		}

		if err == nil {
			return ans
		}

		level := slog.LevelWarn
		if model.CodeOf(err) == model.Unavailable { // it asks again
			level = slog.LevelInfo
		}

		n.log.Log(ctx, level, "a node was refused", "member", req.Member.Name, "remote", remote, "error", err)
		return &joinAnswer{Code: cmp.Or(model.CodeOf(err), model.Internal), Error: err.Error()}
	})
}

// acceptNode checks a joining node's token or proof, writes its row and returns the cluster's keys. The leader
// gives it a vote later. An earlier member with its name is removed first, unless that one runs.
func (n *Node) acceptNode(ctx context.Context, req joinRequest) (*joinAnswer, error) {
	m := req.Member
	if err := validName(m.Name); err != nil {
		return nil, model.Errorf(model.Invalid, "%v", err)
	}

	if m.Instance == "" {
		return nil, model.Errorf(model.Invalid, "the node did not name its data directory")
	}

	if err := CheckAddress(m.ClusterAddr); err != nil {
		return nil, model.Errorf(model.Invalid, "the cluster address %v", err)
	}

	if !n.awaitLeader(ctx) { // the node logs the reason, and asks again
		return nil, model.Errorf(model.Unavailable,
			"it has no leader: start a majority of its voters, or see `muster cluster recover` if they are lost")
	}

	ans := &joinAnswer{}
	err := n.Update(ctx, func(tx *state.Tx) (err error) {
		if err := useToken(tx, req); err != nil {
			return err
		}

		if err := checkSchema(tx, &m); err != nil {
			return err
		}

		if ans.GossipKey, err = currentGossipKey(tx); err != nil {
			return err
		}

		ans.Peers = nil
		for _, p := range state.List[Member](tx, allMembers) {
			if p.Name != m.Name && p.ClusterAddr == m.ClusterAddr {
				return model.Errorf(model.Conflict, "the cluster address %s is that of the member %s", m.ClusterAddr, p.Name)
			}

			ans.Peers = append(ans.Peers, peerAddr{Name: p.Name, Cluster: p.ClusterAddr, Gossip: p.GossipAddr})
		}

		if old, ok := state.Get[Member](tx, m.Name); ok && old.Instance != m.Instance {
			return &nameTakenError{old.serverID()}
		}

		m.Joined = tx.Now()
		return state.Put(tx, &m)
	})

	if taken := (*nameTakenError)(nil); errors.As(err, &taken) {
		if _, err := n.callLeaderWithRetry(ctx, opReplace, []byte(taken.by)); model.CodeOf(err) == model.Unknown {
			return nil, model.Errorf(model.Unavailable, "the earlier member called %s may not be removed yet", m.Name)
		} else if err != nil {
			return nil, err
		}

		return n.acceptNode(ctx, req)
	}

	if err != nil {
		return nil, err
	}

	if ans.CAs, ans.CAStep, err = n.authoritiesForJoin(); err != nil {
		return nil, err
	}

	ans.Clock = n.cfg.Now()
	if len(n.keys.ring.IDs()) > 0 {
		ans.Keys = n.keys.ring.Text()
	}

	n.wakeReconcile()
	return ans, nil
}

// authoritiesForJoin returns what lets a node continue from the same step of a rotation as this one. Call it after the
// node's row is committed: from then on no phase ends without that node.
func (n *Node) authoritiesForJoin() (text []byte, step int, err error) {
	s := &n.authorities
	s.mu.Lock()
	defer s.mu.Unlock()
	text, err = pki.Authorities{s.all.Get(n.Fingerprint())}.With(s.all...).PEM()
	return text, s.step, err
}

// currentGossipKey returns the gossip key that encrypts. The error's code is Unavailable while this node lacks the
// cluster's key, and before the leader has written the row.
func currentGossipKey(r state.Reader) ([]byte, error) {
	ring, err := getSealed[gossipRing](r, gossipRingKey)
	if err != nil {
		return nil, err
	}

	return ring.Keys[0], nil
}

// joiningMember returns the row that a joining node asks for.
func joiningMember(cfg Config, self peerAddr, instance string) Member {
	return Member{
		Name:        cfg.Name,
		Instance:    instance,
		ClusterAddr: self.Cluster,
		APIAddr:     cfg.APIAddr,
		Version:     cfg.Version,
		Schema:      cfg.Schema,
	}
}

// join requests a node's identity from a cluster. It writes nothing.
func join(ctx context.Context, cfg Config, self peerAddr, instance string) (*identity, error) {
	t, err := decodeToken(cfg.Bootstrap.Token)
	if err != nil {
		return nil, err
	}

	addrs := cfg.Bootstrap.Join
	if len(addrs) == 0 {
		addrs = t.Addrs
	}

	body := joinRequest{Token: t.ID, Secret: t.Secret, Member: joiningMember(cfg, self, instance)}
	ctx, cancel := context.WithTimeout(ctx, 2*cfg.Timing.Deadline)
	defer cancel()
	for {
		var errs []error
		for _, addr := range addrs {
			ans, err := joinAt(ctx, cfg, addr, t.CA, body)
			if err == nil {
				return ans.identity(cfg.Name)
			}

			var me *model.Error
			if (errors.As(err, &me) && me.Code != model.Unavailable) || errors.Is(err, pki.ErrOtherCluster) {
				return nil, fmt.Errorf("joining the cluster at %s: %w", addr, err)
			}

			errs = append(errs, fmt.Errorf("%s: %w", addr, err))
		}

		select {
		case <-time.After(500 * time.Millisecond):
		case <-ctx.Done():
			return nil, fmt.Errorf("joining the cluster: no member answered: %w", errors.Join(errs...))
		}
	}
}

func joinAt(ctx context.Context, cfg Config, addr, fingerprint string, req joinRequest) (*joinAnswer, error) {
	c, err := transport.DialJoin(ctx, addr, fingerprint, cfg.Transport)
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close() }()

	ans, err := exchangeJoin(ctx, cfg, c, req)
	if err != nil {
		return nil, err
	}

	return ans, ans.err()
}

// exchangeJoin sends a request and reads its response.
func exchangeJoin(ctx context.Context, cfg Config, c net.Conn, req joinRequest) (*joinAnswer, error) {
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()

	if err := c.SetDeadline(time.Now().Add(cfg.Timing.Deadline)); err != nil {
		return nil, fmt.Errorf("setting a deadline: %w", err)
	}

	if err := json.NewEncoder(c).Encode(req); err != nil {
		return nil, fmt.Errorf("sending a join message: %w", err)
	}

	var ans joinAnswer
	if err := readJoin(c, &ans); err != nil {
		return nil, err
	}

	return &ans, nil
}

func (a *joinAnswer) identity(name string) (*identity, error) {
	cas, err := pki.ParseAuthorities(a.CAs)
	if len(cas) == 0 {
		return nil, fmt.Errorf("the cluster's authority: %w", cmp.Or(err, pki.ErrNotFound))
	}

	b := &identity{
		record:    record{Node: name, Mode: modeJoin, Peers: a.Peers, AuthorityStep: a.CAStep},
		cas:       cas,
		gossipKey: a.GossipKey,
		clock:     a.Clock,
	}

	if len(a.Keys) > 0 {
		if b.given, err = seal.ParseKeyring(a.Keys); err != nil {
			return nil, fmt.Errorf("the cluster's keys: %w", err)
		}
	}

	return b, nil
}

func (n *Node) pkiDir() string { return filepath.Join(n.cfg.DataDir, "pki") }

func (n *Node) gossipKey() ([]byte, error) {
	b, err := os.ReadFile(filepath.Join(n.pkiDir(), gossipKeyFile))
	if err != nil {
		return nil, fmt.Errorf("reading the gossip key: %w", err)
	}

	return b, nil
}
