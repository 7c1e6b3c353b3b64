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
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/cluster/transport"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

const tokenPrefix = "muster-join-1."

// token is the decoded form of a join token.
type token struct {
	ID     string   `json:"id"`
	Secret []byte   `json:"secret"`
	CA     string   `json:"ca"` // fingerprint of the cluster's authority
	Addrs  []string `json:"addrs"`
}

func (t token) encode() string {
	return tokenPrefix + base64.RawURLEncoding.EncodeToString(model.ToJSON(t))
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

// joinResponse is the response to a joinRequest. It is a refusal (Code and Error), a notice that the responder has no
// cluster yet (Waiting), or an acceptance (the remaining fields).
type joinResponse struct {
	Code      model.Code   `json:"code,omitempty"`
	Error     string       `json:"error,omitempty"`
	Proof     []byte       `json:"proof,omitempty"` // set only if the request had a valid proof
	Waiting   *waitingNode `json:"waiting,omitempty"`
	CAs       []byte       `json:"cas,omitempty"`    // see pki.Authorities.PEM; the active one first
	CAStep    int          `json:"caStep,omitempty"` // see authorityStore
	Clock     time.Time    `json:"clock,omitzero"`
	GossipKey []byte       `json:"gossipKey,omitempty"`
	Keys      []byte       `json:"keys,omitempty"` // the cluster's keys, in the format of their file
	Peers     []peerAddr   `json:"peers,omitempty"`
}

// err returns the error that the response reports, or nil.
func (a *joinResponse) err() error {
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

// joinHandler returns the response to a join request from the given remote address.
type joinHandler func(req joinRequest, remote string) *joinResponse

// maxConcurrentJoins limits the join requests that a node handles at a time. Any client can open a Join connection.
const maxConcurrentJoins = 8

// serveJoin accepts Join connections until ln is closed, and then waits for the requests in progress. Connections
// beyond maxConcurrentJoins are closed immediately; a joining node retries.
func serveJoin(ln net.Listener, cfg Config, secret *joinSecret, handle joinHandler) {
	var wg sync.WaitGroup
	defer wg.Wait()

	// Anybody can connect without a certificate, so bound the work that strangers can cause.
	slots := make(chan struct{}, maxConcurrentJoins)
	for {
		conn, err := ln.Accept()
		if err != nil {
			return
		}

		select {
		case slots <- struct{}{}:
		default:
			_ = conn.Close()
			continue
		}

		wg.Go(func() {
			defer func() {
				_ = conn.Close()
				<-slots
			}()

			serveJoinConn(conn, cfg, secret, handle)
		})
	}
}

// serveJoinConn reads one join request from conn, passes it to handle, and writes the response. If the request carries
// a valid proof of the join secret, the request is marked as proven and the response carries this node's proof.
func serveJoinConn(conn net.Conn, cfg Config, secret *joinSecret, handle joinHandler) {
	remote := conn.RemoteAddr().String()

	// The request must arrive quickly, while handling it may take longer. Setting a deadline fails only on a closed
	// connection, which the read reports.
	_ = conn.SetDeadline(time.Now().Add(cfg.Timing.Deadline))
	_ = conn.SetReadDeadline(time.Now().Add(joinTimeout))

	var req joinRequest
	if err := readJoin(conn, &req); err != nil {
		cfg.Log.Debug("a join request cannot be read", "remote", remote, "error", err)
		return
	}

	// Reveal our proof only to a client that has proven the secret. Anyone else could use it to test guesses offline.
	var ownProof []byte
	if len(req.Proof) > 0 {
		clientProof, serverProof, err := secret.proofs(conn)
		if err != nil {
			cfg.Log.Warn("a node wants to join with a secret, and this node has none", "remote", remote, "error", err)
		} else if hmac.Equal(req.Proof, clientProof) {
			req.proven = true
			ownProof = serverProof
		}
	}

	resp := handle(req, remote)
	resp.Proof = ownProof
	if err := json.NewEncoder(conn).Encode(resp); err != nil {
		cfg.Log.Info("a joining node did not get its response", "member", req.Member.Name, "error", err)
	}
}

// admitNodes handles join requests until the cluster port is closed, and logs each refusal.
func (n *Node) admitNodes(ctx context.Context) {
	serveJoin(n.mux.Listener(transport.Join), n.cfg, n.secret, func(req joinRequest, remote string) *joinResponse {
		// Leave a quarter of the connection's deadline for sending the response.
		ctx, cancel := context.WithTimeout(ctx, n.cfg.Timing.Deadline*3/4)
		defer cancel()

		// A request without a proof uses a token, which acceptNode checks. A wrong proof is refused here.
		var resp *joinResponse
		err := errOtherSecret
		if req.proven || len(req.Proof) == 0 {
			resp, err = n.acceptNode(ctx, req)
		}

		if err == nil {
			return resp
		}

		level := slog.LevelWarn
		if model.CodeOf(err) == model.Unavailable { // it asks again
			level = slog.LevelInfo
		}

		n.log.Log(ctx, level, "a node was refused", "member", req.Member.Name, "remote", remote, "error", err)
		return &joinResponse{Code: cmp.Or(model.CodeOf(err), model.Internal), Error: err.Error()}
	})
}

// acceptNode admits a joining node: it checks the node's token or proof, writes its member row, and returns the keys
// and addresses that the node needs to start. Any member can do this. The leader adds the node to raft later.
//
// If an existing member has the same name, acceptNode has the leader remove it first, which fails with Conflict if that
// member is running. The code Unavailable tells the joining node to retry.
func (n *Node) acceptNode(ctx context.Context, req joinRequest) (*joinResponse, error) {
	if err := validateJoiningMember(req.Member); err != nil {
		return nil, err
	}

	// Fail early, so that the joining node can log the reason before it retries.
	if !n.awaitLeader(ctx) {
		return nil, model.Errorf(model.Unavailable,
			"it has no leader: start a majority of its voters, or see `muster cluster recover` if they are lost")
	}

	var resp *joinResponse
	err := n.Update(ctx, func(tx *state.Tx) (err error) {
		resp, err = addJoiningMember(tx, req)
		return err
	})

	if taken, ok := errors.AsType[*nameTakenError](err); ok {
		return n.replaceAndAcceptNode(ctx, req, taken.by)
	}

	if err != nil {
		return nil, err
	}

	// Read the CAs and the cluster keys only after the commit. From then on, rotations take the new member into account.
	if resp.CAs, resp.CAStep, err = n.authoritiesForJoin(); err != nil {
		return nil, err
	}

	// The new node issues its own certificate, which must also be valid by this node's clock.
	resp.Clock = n.cfg.Now()
	if len(n.keys.ring.IDs()) > 0 {
		resp.Keys = n.keys.ring.Text()
	}

	// If this node leads, it adds the new member to raft right away.
	n.wakeReconcile()
	return resp, nil
}

// validateJoiningMember returns Invalid if the row that a joining node has sent is malformed.
func validateJoiningMember(m Member) error {
	if err := validName(m.Name); err != nil {
		return model.Errorf(model.Invalid, "%v", err)
	}

	if m.Instance == "" {
		return model.Errorf(model.Invalid, "the node did not name its data directory")
	}

	if err := CheckAddress(m.ClusterAddr); err != nil {
		return model.Errorf(model.Invalid, "the cluster address %v", err)
	}

	return nil
}

// addJoiningMember checks a join request against the state and writes the node's member row. It returns the part of the
// response that comes from the state: the gossip key and the members' addresses. The error is a *nameTakenError if a
// member with another data directory has the node's name.
func addJoiningMember(tx *state.Tx, req joinRequest) (*joinResponse, error) {
	member := req.Member
	if err := useToken(tx, req); err != nil {
		return nil, err
	}

	// The node's software must be able to read the cluster's data format.
	if err := checkSchema(tx, &member); err != nil {
		return nil, err
	}

	gossipKey, err := currentGossipKey(tx)
	if err != nil {
		return nil, err
	}

	resp := &joinResponse{GossipKey: gossipKey}
	for _, peer := range state.List[Member](tx, allMembers) {
		if peer.Name != member.Name && peer.ClusterAddr == member.ClusterAddr {
			return nil, model.Errorf(model.Conflict, "the cluster address %s is already used by the member %s",
				member.ClusterAddr, peer.Name)
		}

		resp.Peers = append(resp.Peers, peerAddr{Name: peer.Name, Cluster: peer.ClusterAddr, Gossip: peer.GossipAddr})
	}

	// Instance identifies a data directory. The same instance is a node that repeats its request, for example because the
	// response was lost.
	if old, ok := state.Get[Member](tx, member.Name); ok && old.Instance != member.Instance {
		return nil, &nameTakenError{old.serverID()}
	}

	member.Joined = tx.Now()
	return resp, state.Put(tx, &member)
}

// replaceAndAcceptNode has the leader remove old, the member whose name a joining node wants, and then handles the join
// request again.
func (n *Node) replaceAndAcceptNode(ctx context.Context, req joinRequest, old raft.ServerID) (*joinResponse, error) {
	_, err := n.callLeaderWithRetry(ctx, opReplace, []byte(old))
	if model.CodeOf(err) == model.Unknown {
		// The removal is safe to repeat, so tell the joining node to retry.
		return nil, model.Errorf(model.Unavailable, "the earlier member called %s may not be removed yet", req.Member.Name)
	}

	if err != nil {
		return nil, err
	}

	return n.acceptNode(ctx, req)
}

// authoritiesForJoin returns this node's CAs, with the issuer of its certificate first, and the rotation step that it
// has reached. A joining node continues from that step. Call it only after the joining node's row is committed, because
// from then on no phase of a rotation ends without that node.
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

// joiningMember returns the member row that a joining node sends in its request.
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

// join joins a cluster with the token in cfg.Bootstrap, and returns the identity that a member has sent. instance is
// the random ID of this node's new data directory. join writes nothing to disk. It keeps trying the configured
// addresses, or else the token's, for twice Timing.Deadline.
func join(ctx context.Context, cfg Config, self peerAddr, instance string) (*identity, error) {
	decoded, err := decodeToken(cfg.Bootstrap.Token)
	if err != nil {
		return nil, err
	}

	addrs := cfg.Bootstrap.Join
	if len(addrs) == 0 {
		addrs = decoded.Addrs
	}

	req := joinRequest{Token: decoded.ID, Secret: decoded.Secret, Member: joiningMember(cfg, self, instance)}
	ctx, cancel := context.WithTimeout(ctx, 2*cfg.Timing.Deadline)
	defer cancel()
	for {
		var errs []error
		for _, addr := range addrs {
			// The token carries the fingerprint of the cluster's CA, which authenticates the member at addr.
			resp, err := joinAt(ctx, cfg, addr, decoded.CA, req)
			if err == nil {
				return resp.identity(cfg.Name)
			}

			// A definite refusal or the wrong cluster won't go away with another attempt. Network errors and Unavailable may.
			var refusal *model.Error
			if (errors.As(err, &refusal) && refusal.Code != model.Unavailable) || errors.Is(err, pki.ErrOtherCluster) {
				return nil, fmt.Errorf("joining the cluster at %s: %w", addr, err)
			}

			errs = append(errs, fmt.Errorf("%s: %w", addr, err))
		}

		if !sleep.For(ctx, 500*time.Millisecond) {
			return nil, fmt.Errorf("joining the cluster: no member answered: %w", errors.Join(errs...))
		}
	}
}

// joinAt sends a join request to the member at addr, whose CA must have the given fingerprint. A refusal is returned as
// an error.
func joinAt(ctx context.Context, cfg Config, addr, fingerprint string, req joinRequest) (*joinResponse, error) {
	c, err := transport.DialJoin(ctx, addr, fingerprint, cfg.Transport)
	if err != nil {
		return nil, err
	}

	defer c.Close()

	resp, err := exchangeJoin(ctx, cfg, c, req)
	if err != nil {
		return nil, err
	}

	return resp, resp.err()
}

// exchangeJoin sends a request and reads its response.
func exchangeJoin(ctx context.Context, cfg Config, c net.Conn, req joinRequest) (*joinResponse, error) {
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()

	if err := c.SetDeadline(time.Now().Add(cfg.Timing.Deadline)); err != nil {
		return nil, fmt.Errorf("setting a deadline: %w", err)
	}

	if err := json.NewEncoder(c).Encode(req); err != nil {
		return nil, fmt.Errorf("sending a join message: %w", err)
	}

	var resp joinResponse
	if err := readJoin(c, &resp); err != nil {
		return nil, err
	}

	return &resp, nil
}

func (a *joinResponse) identity(name string) (*identity, error) {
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
		if b.receivedKeys, err = seal.ParseKeyring(a.Keys); err != nil {
			return nil, fmt.Errorf("the cluster's keys: %w", err)
		}
	}

	return b, nil
}

func (n *Node) gossipKey() ([]byte, error) {
	b, err := n.cfg.keyDir().Read(gossipKeyFile)
	if err != nil {
		return nil, fmt.Errorf("reading the gossip key: %w", err)
	}

	return b, nil
}
