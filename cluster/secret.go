package cluster

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/argon2"

	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/cluster/transport"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/sleep"
)

// joinSecret computes proofs that a node knows the join secret, the shared secret from Bootstrap.Secret. Nothing else
// is derived from that secret. It is safe for concurrent use.
type joinSecret struct {
	read func() ([]byte, error) // may be nil

	mu   sync.Mutex
	text []byte // the secret that key belongs to
	key  []byte
}

var errOtherSecret error = model.Errorf(model.Unauthenticated,
	"it has another join secret, or none: put the same one into --token-file on all nodes")

// currentKey reads and validates the join secret, and returns its Argon2 hash, which is cached until the secret
// changes. A node shows its proof to anything that listens at an address in Bootstrap.Join, so guessing the secret from
// a proof must be expensive.
func (s *joinSecret) currentKey() ([]byte, error) {
	if s.read == nil {
		return nil, errors.New("it was started without --bootstrap-expect")
	}

	text, err := s.read()
	switch {
	case err != nil:
		return nil, err
	case len(text) < 16:
		return nil, errors.New("the join secret is too short: put at least 16 random characters into the file")
	case bytes.HasPrefix(text, []byte(tokenPrefix)):
		return nil, errors.New(
			"--token-file holds a join token instead of the shared secret: to join with it, leave out --bootstrap-expect")
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if !bytes.Equal(text, s.text) {
		s.text = text

		// 3 passes over 19 MiB in one thread yield a key of 32 bytes. The salt is fixed, because all nodes must derive the
		// same key.
		s.key = argon2.IDKey(text, []byte("muster-join-secret-1"), 3, 19<<10, 1, 32)
	}

	return s.key, nil
}

// proofs returns the values with which the client and the server of c prove that they know the secret. The proofs are
// bound to the TLS session, so they can't be replayed on another connection.
func (s *joinSecret) proofs(c net.Conn) (clientProof, serverProof []byte, err error) {
	key, err := s.currentKey()
	if err != nil {
		return nil, nil, err
	}

	binding, err := transport.Binding(c)
	if err != nil {
		return nil, nil, fmt.Errorf("binding a proof to its connection: %w", err)
	}

	sum := func(role string) []byte {
		mac := hmac.New(sha256.New, key)
		mac.Write(append([]byte(role), binding...))
		return mac.Sum(nil)
	}

	return sum("ask"), sum("answer"), nil
}

// waitingNode is the join response of a node that doesn't belong to a cluster yet. Its fields are empty unless the
// request had a valid proof.
type waitingNode struct {
	Name     string   `json:"name,omitempty"`
	Instance string   `json:"instance,omitempty"`
	Founders []string `json:"founders,omitempty"` // sorted addresses of the nodes that create a cluster together
}

// search is the state of a new node that has the join secret and is looking for its cluster.
type search struct {
	cfg    Config
	secret *joinSecret
	member Member
	self   waitingNode
}

// Pauses between two rounds of a search.
const (
	searchPause  = 200 * time.Millisecond
	refusedPause = 2 * time.Second // after a member has refused this node, which it logs
)

// joinOrCreate implements Bootstrap.Expect, in which several identically configured nodes, the founders, form a
// cluster. It polls the addresses in Bootstrap.Join, and joins the first cluster that accepts this node. If there is no
// cluster and all founders are waiting, the founder with the smallest address creates one, which the others join in a
// later round.
//
// It keeps trying until ctx ends or a member refuses the node.
func joinOrCreate(ctx context.Context, cfg Config, self peerAddr, instance string) (*identity, error) {
	boot := cfg.Bootstrap
	s := &search{cfg: cfg, secret: &joinSecret{read: boot.Secret}, member: joiningMember(cfg, self, instance)}

	// Fail right away if the secret is unusable.
	if _, err := s.secret.currentKey(); err != nil {
		return nil, err
	}

	if len(boot.Join) < boot.Expect {
		return nil, fmt.Errorf("--join has too few addresses: list the cluster addresses of all %d nodes, this one included",
			boot.Expect)
	}

	s.self = waitingNode{
		Name:     cfg.Name,
		Instance: instance,
		Founders: slices.Sorted(slices.Values(boot.Join[:boot.Expect])),
	}

	// The other founders poll this node too, and must learn that it is waiting.
	stop, err := s.serveWhileWaiting()
	if err != nil {
		return nil, err
	}
	defer stop()
	for logged := []string(nil); ; {
		ident, wait, err := s.round(ctx)
		if ident != nil || err != nil {
			return ident, err
		}

		// Log only when the reasons change.
		if ctx.Err() == nil && !slices.Equal(wait.keys, logged) {
			cfg.Log.Info("this node waits to join or create a cluster", "reason", strings.Join(wait.reasons, "; "))
			logged = wait.keys
		}

		if !sleep.For(ctx, wait.pause) {
			return nil, fmt.Errorf("waiting for the other nodes (%s): %w", strings.Join(wait.reasons, "; "), ctx.Err())
		}
	}
}

// waitReasons lists why a round of a search neither joined nor created a cluster.
type waitReasons struct {
	reasons []string
	keys    []string // the reasons without the parts that differ between connections
	pause   time.Duration
}

func (o *waitReasons) add(addr, reason string) {
	o.reasons = append(o.reasons, addr+" "+reason)
	o.keys = append(o.keys, addr+" "+reason)
}

// round asks every address in Bootstrap.Join once. It returns an identity if this node has joined or created a cluster,
// an error if a member has refused it definitively, and otherwise the reasons to keep waiting.
//
// The founders are the nodes that are configured to create the cluster together. Creating a second cluster by accident
// would split the installation. So this node creates one only if every founder responded, has the same secret and list
// of founders, and is waiting too.
func (s *search) round(ctx context.Context) (*identity, waitReasons, error) {
	wait := waitReasons{pause: searchPause}
	byName := map[string]string{} // addresses of the waiting founders
	creatorInstance := ""         // instance of the founder with the smallest address
	for _, addr := range s.cfg.Bootstrap.Join {
		isFounder := slices.Contains(s.self.Founders, addr)

		// proven means that the responder knows the join secret. resp.Waiting means that it has no cluster yet.
		resp, proven, err := s.ask(ctx, addr)
		switch {
		case err != nil && isFounder: // it may already have a cluster
			wait.reasons = append(wait.reasons, fmt.Sprintf("%s does not answer: %v", addr, err))

			// The keys decide whether to log again, so leave out the error, whose text varies.
			wait.keys = append(wait.keys, addr)
		case err != nil, resp.Waiting != nil && !isFounder: // only founders can hold up a new cluster this way
		case !proven && resp.Waiting != nil:
			wait.add(addr, "waits too, but "+errOtherSecret.Error())
		case !proven:
			wait.add(addr, "is a member of a cluster, but "+errOtherSecret.Error())
			wait.pause = refusedPause
		case resp.Code == model.Unavailable || resp.Code == model.Unknown:
			wait.add(addr, "is a member of a cluster that cannot accept this node yet: "+resp.Error)
		case resp.Code != "":
			return nil, wait, fmt.Errorf("joining the cluster at %s: %w", addr, resp.err())
		case resp.Waiting == nil: // a member has accepted this node
			ident, err := resp.identity(s.cfg.Name)
			return ident, wait, err
		case !slices.Equal(resp.Waiting.Founders, s.self.Founders):
			wait.add(addr, "was started with another --join or --bootstrap-expect: use the same values on all nodes")
		case byName[resp.Waiting.Name] != "":
			wait.add(addr, "has the same name as "+byName[resp.Waiting.Name]+
				": each address must belong to a different node with its own name")
		default:
			byName[resp.Waiting.Name] = addr
			if addr == s.self.Founders[0] {
				creatorInstance = resp.Waiting.Instance
			}
		}
	}

	if len(wait.reasons) > 0 {
		return nil, wait, nil
	}

	// A node doesn't know which of the addresses is its own, so it recognizes itself by its instance.
	if creatorInstance != s.self.Instance {
		wait.add(s.self.Founders[0], "is about to create the cluster")
		return nil, wait, nil
	}

	s.cfg.Log.Info("all expected nodes wait and none is a member: creating a new cluster", "nodes", s.self.Founders)
	ident, err := newClusterIdentity(s.cfg.Name)
	return ident, wait, err
}

// ask sends a join request to addr. proven reports whether the responder has proven the secret; if not, the response
// must not be trusted.
func (s *search) ask(ctx context.Context, addr string) (resp *joinResponse, proven bool, err error) {
	c, err := transport.DialUnverified(ctx, addr, s.cfg.Transport)
	if err != nil {
		return nil, false, err
	}

	defer c.Close()

	clientProof, serverProof, err := s.secret.proofs(c)
	if err != nil {
		return nil, false, err
	}

	if resp, err = exchangeJoin(ctx, s.cfg, c, joinRequest{Proof: clientProof, Member: s.member}); err != nil {
		return nil, false, err
	}

	return resp, hmac.Equal(resp.Proof, serverProof), nil
}

// serveWhileWaiting responds to join requests on the cluster port, telling other nodes that this one is waiting, until
// stop is called. The port stays open afterwards, for the node proper.
func (s *search) serveWhileWaiting() (stop func(), err error) {
	ln, ok := s.cfg.Listener.(*net.TCPListener)
	if !ok {
		return nil, fmt.Errorf("the cluster port is a %T instead of a TCP port", s.cfg.Listener)
	}

	// TLS needs a certificate, but this node has none yet. Clients check the proof instead, so a throwaway one will do.
	ca, err := pki.NewAuthority("none")
	if err != nil {
		return nil, err
	}

	id, err := ca.Issue(pki.Subject{Name: s.cfg.Name}, pki.Never())
	if err != nil {
		return nil, err
	}

	// Closing a borrowedListener only sets a past deadline, which ends Accept but keeps the port. stop clears that
	// deadline.
	mux := transport.New(borrowedListener{ln}, pki.NewHolder(id, nil), s.cfg.Transport)
	var wg sync.WaitGroup
	wg.Go(func() {
		serveJoin(mux.Listener(transport.Join), s.cfg, s.secret, func(req joinRequest, _ string) *joinResponse {
			// Don't reveal this node's name or the list of founders to a client that lacks the secret.
			if !req.proven {
				return &joinResponse{Waiting: &waitingNode{}}
			}

			return &joinResponse{Waiting: &s.self}
		})
	})

	return func() {
		_ = mux.Close()
		wg.Wait()
		_ = ln.SetDeadline(time.Time{})
	}, nil
}

// borrowedListener is a listener whose Close leaves the port open. The next user must clear the deadline.
type borrowedListener struct{ *net.TCPListener }

// Close makes Accept fail.
func (l borrowedListener) Close() error { return l.SetDeadline(time.Unix(1, 0)) }
