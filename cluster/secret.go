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
)

// joinSecret proves that a node has the secret of Bootstrap. Nothing else is derived from the secret. It is safe for
// concurrent use.
type joinSecret struct {
	read func() ([]byte, error) // may be nil

	mu   sync.Mutex
	text []byte // the secret that key belongs to
	key  []byte
}

var errOtherSecret error = model.Errorf(model.Unauthenticated,
	"it has another join secret, or none: put the same one into --token-file on all nodes")

// currentKey returns a slow hash of the current secret. A node shows its proof to anything that listens at an address
// of Bootstrap.Join, so each guess must be expensive.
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
		s.key = argon2.IDKey(text, []byte("muster-join-secret-1"), 3, 19<<10, 1, 32)
	}

	return s.key, nil
}

// proofs returns what the two ends of a connection send to prove that they have the secret.
func (s *joinSecret) proofs(c net.Conn) (asker, answerer []byte, err error) {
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

// waitingNode is the response of a node that is no member of any cluster. It is empty for a request without a right
// proof.
type waitingNode struct {
	Name     string   `json:"name,omitempty"`
	Instance string   `json:"instance,omitempty"`
	Founders []string `json:"founders,omitempty"` // sorted addresses of the nodes that create a cluster together
}

// search is a node with an empty directory and the join secret that looks for its cluster.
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

// joinOrCreate joins the cluster at any address of Bootstrap.Join. If none has a cluster and all founders wait, the
// founder with the smallest address creates one, which the others then join. It waits until ctx ends, and logs why.
func joinOrCreate(ctx context.Context, cfg Config, self peerAddr, instance string) (*identity, error) {
	boot := cfg.Bootstrap
	s := &search{cfg: cfg, secret: &joinSecret{read: boot.Secret}, member: joiningMember(cfg, self, instance)}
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
	stop, err := s.serveWhileWaiting()
	if err != nil {
		return nil, err
	}
	defer stop()
	for logged := []string(nil); ; {
		b, wait, err := s.round(ctx)
		if b != nil || err != nil {
			return b, err
		}

		if ctx.Err() == nil && !slices.Equal(wait.keys, logged) {
			cfg.Log.Info("this node waits to join or create a cluster", "reason", strings.Join(wait.reasons, "; "))
			logged = wait.keys
		}

		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("waiting for the other nodes (%s): %w", strings.Join(wait.reasons, "; "), ctx.Err())
		case <-time.After(wait.pause):
		}
	}
}

// waitReasons say why a round of a search had no result.
type waitReasons struct {
	reasons []string
	keys    []string // the reasons without the parts that differ between connections
	pause   time.Duration
}

func (o *waitReasons) add(addr, reason string) {
	o.reasons = append(o.reasons, addr+" "+reason)
	o.keys = append(o.keys, addr+" "+reason)
}

// round asks every address once. It returns an identity, the final refusal of a member, or why the node must wait.
func (s *search) round(ctx context.Context) (*identity, waitReasons, error) {
	wait := waitReasons{pause: searchPause}
	byName := map[string]string{}
	first := ""
	for _, addr := range s.cfg.Bootstrap.Join {
		founder := slices.Contains(s.self.Founders, addr)
		ans, proven, err := s.ask(ctx, addr)
		switch {
		case err != nil && founder: // it may be a member
			wait.reasons = append(wait.reasons, fmt.Sprintf("%s does not answer: %v", addr, err))
			wait.keys = append(wait.keys, addr)
		case err != nil, ans.Waiting != nil && !founder:
		case !proven && ans.Waiting != nil:
			wait.add(addr, "waits too, but "+errOtherSecret.Error())
		case !proven:
			wait.add(addr, "is a member of a cluster, but "+errOtherSecret.Error())
			wait.pause = refusedPause
		case ans.Code == model.Unavailable || ans.Code == model.Unknown:
			wait.add(addr, "is a member of a cluster that cannot accept this node yet: "+ans.Error)
		case ans.Code != "":
			return nil, wait, fmt.Errorf("joining the cluster at %s: %w", addr, ans.err())
		case ans.Waiting == nil:
			b, err := ans.identity(s.cfg.Name)
			return b, wait, err
		case !slices.Equal(ans.Waiting.Founders, s.self.Founders):
			wait.add(addr, "was started with another --join or --bootstrap-expect: use the same values on all nodes")
		case byName[ans.Waiting.Name] != "":
			wait.add(addr, "has the same name as "+byName[ans.Waiting.Name]+
				": each address must belong to a different node with its own name")
		default:
			byName[ans.Waiting.Name] = addr
			if addr == s.self.Founders[0] {
				first = ans.Waiting.Instance
			}
		}
	}

	if len(wait.reasons) > 0 {
		return nil, wait, nil
	}

	if first != s.self.Instance {
		wait.add(s.self.Founders[0], "is about to create the cluster")
		return nil, wait, nil
	}

	s.cfg.Log.Info("all expected nodes wait and none is a member: creating a new cluster", "nodes", s.self.Founders)
	b, err := newClusterIdentity(s.cfg.Name)
	return b, wait, err
}

// ask asks the node at addr to accept this one. Only a proven response comes from a node with the secret.
func (s *search) ask(ctx context.Context, addr string) (ans *joinResponse, proven bool, err error) {
	c, err := transport.DialUnverified(ctx, addr, s.cfg.Transport)
	if err != nil {
		return nil, false, err
	}
	defer func() { _ = c.Close() }()

	asker, answerer, err := s.secret.proofs(c)
	if err != nil {
		return nil, false, err
	}

	if ans, err = exchangeJoin(ctx, s.cfg, c, joinRequest{Proof: asker, Member: s.member}); err != nil {
		return nil, false, err
	}

	return ans, hmac.Equal(ans.Proof, answerer), nil
}

// serveWhileWaiting tells other nodes that this one waits, until stop is called. It uses a certificate that nobody
// trusts.
func (s *search) serveWhileWaiting() (stop func(), err error) {
	ln, ok := s.cfg.Listener.(*net.TCPListener)
	if !ok {
		return nil, fmt.Errorf("the cluster port is a %T instead of a TCP port", s.cfg.Listener)
	}

	ca, err := pki.NewAuthority("none")
	if err != nil {
		return nil, err
	}

	id, err := ca.Issue(pki.Subject{Name: s.cfg.Name}, pki.Never())
	if err != nil {
		return nil, err
	}

	mux := transport.New(borrowedListener{ln}, pki.NewHolder(id, nil), s.cfg.Transport)
	var wg sync.WaitGroup
	wg.Go(func() {
		serveJoin(mux.Listener(transport.Join), s.cfg, s.secret, func(req joinRequest, _ string) *joinResponse {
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

// borrowedListener is a listener whose port stays open for its next user, who must clear the deadline.
type borrowedListener struct{ *net.TCPListener }

// Close makes Accept fail.
func (l borrowedListener) Close() error { return l.SetDeadline(time.Unix(1, 0)) }
