package bus

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
)

// Role is the role of an AMQP user.
type Role string

// The roles.
const (
	RoleOrchestrator Role = "orchestrator" // may do everything
	RoleAgent        Role = "agent"
	RoleEnrolling    Role = "enrolling" // logged in with an enrollment token
)

// Identity is an AMQP user. ID is the id of the agent or the token.
type Identity struct {
	User string
	Role Role
	ID   string
}

// Permission is an operation as RabbitMQ names them. Configure is to declare and delete; write is to publish
// to an exchange and to bind a queue; read is to consume, get from and purge a queue and to bind to an
// exchange.
type Permission string

// The permissions.
const (
	Configure Permission = "configure"
	Write     Permission = "write"
	Read      Permission = "read"
)

// Resource is what a permission applies to. For topic exchanges, the broker checks ResourceTopic with the
// routing key in addition to ResourceExchange.
type Resource string

// The resources.
const (
	ResourceExchange Resource = "exchange"
	ResourceQueue    Resource = "queue"
	ResourceTopic    Resource = "topic"
)

// DefaultExchange is the name of the default exchange in permission checks.
const DefaultExchange = "amq.default"

var (
	// ErrNoKey means that the agent or token is unknown or revoked.
	ErrNoKey = errors.New("no such key")
	// ErrLogin means that a login is refused. The error that wraps it contains the reason, for the log and
	// not for the peer.
	ErrLogin = errors.New("login refused")
)

// Keys looks up the public keys that verify logins. TokenKey also returns the keys of used and expired tokens, so that
// their holders can log in and learn why they cannot enroll. Errors wrap ErrNoKey if there is no key. Implementations
// are safe for concurrent use.
type Keys interface {
	AgentKey(ctx context.Context, id string) (ed25519.PublicKey, error)
	TokenKey(ctx context.Context, id string) (ed25519.PublicKey, error)
}

// PolicyOptions configures a Policy. The zero value means the defaults.
type PolicyOptions struct {
	// Window is the maximum difference between the time of a login and Now; default 6 h, as the clock of a
	// machine that has just booted can be wrong by a time zone.
	Window time.Duration
	// Now returns the time. Nil means time.Now.
	Now func() time.Time
}

// DefaultWindow is how far the clock of a machine may be off when it logs in or enrolls.
const DefaultWindow = 6 * time.Hour

// Policy decides who may log in; Allow decides who may do what. Policy is safe for concurrent use. It keeps
// the highest login counter of each agent in memory, so a login cannot be replayed while the process runs.
// After a restart, only Window limits replays.
type Policy struct {
	keys   Keys
	window time.Duration
	now    func() time.Time

	mu   sync.Mutex
	last map[string]lastLogin // by agent id
}

type lastLogin struct {
	counter  uint64
	at       time.Time // by the agent's clock
	received time.Time // by the clock of this node
}

// repeatWindow is how long AuthenticateRepeated accepts the same login again.
const repeatWindow = 15 * time.Second

// NewPolicy returns a policy that uses keys.
func NewPolicy(keys Keys, opts PolicyOptions) *Policy {
	p := &Policy{keys: keys, window: opts.Window, now: opts.Now, last: make(map[string]lastLogin)}
	if p.window == 0 {
		p.window = DefaultWindow
	}

	if p.now == nil {
		p.now = time.Now
	}

	return p
}

// ParseUser parses an AMQP user name. ok is false if the name is invalid.
func ParseUser(user string) (id Identity, ok bool) {
	if user == UserOrchestrator {
		return Identity{User: user, Role: RoleOrchestrator}, true
	}

	if rest, found := strings.CutPrefix(user, agentPrefix); found && isValidID(rest) {
		return Identity{User: user, Role: RoleAgent, ID: rest}, true
	}

	if rest, found := strings.CutPrefix(user, enrollPrefix); found && isValidID(rest) {
		return Identity{User: user, Role: RoleEnrolling, ID: rest}, true
	}

	return Identity{}, false
}

// Authenticate checks a login whose password was made by wire.SignLogin. The orchestrator does not log in
// this way. Errors wrap ErrLogin, or come from Keys; both mean that the login is refused.
//
// Counters are checked for agents only: many machines may use one enrollment token at once, and a replayed
// login gives access only to answers that are useless to others.
func (p *Policy) Authenticate(ctx context.Context, user, password string) (Identity, error) {
	return p.authenticate(ctx, user, password, false)
}

// AuthenticateRepeated is Authenticate for RabbitMQ, which can ask more than once about one login. It accepts
// the last login of an agent again for some seconds.
func (p *Policy) AuthenticateRepeated(ctx context.Context, user, password string) (Identity, error) {
	return p.authenticate(ctx, user, password, true)
}

// authenticate verifies that password is a recent login statement, signed with the key of the agent or enrollment token
// that user names. For agents it also rejects replays. If repeated is true, the agent's latest login is accepted again
// within repeatWindow. Errors wrap ErrLogin unless the key could not be looked up.
func (p *Policy) authenticate(ctx context.Context, user, password string, repeated bool) (Identity, error) {
	id, ok := ParseUser(user)

	// The orchestrator never logs in this way: the cluster port or RabbitMQ's own password authenticates it.
	if !ok || id.Role == RoleOrchestrator {
		return Identity{}, fmt.Errorf("%w: invalid user name %.80q", ErrLogin, user)
	}

	key, err := p.key(ctx, id)
	if errors.Is(err, ErrNoKey) {
		return Identity{}, fmt.Errorf("%w: %s: %w", ErrLogin, user, err)
	}

	if err != nil {
		return Identity{}, fmt.Errorf("login of %s: %w", user, err)
	}

	login, err := wire.VerifyLogin(user, password, key, p.now(), p.window)
	if err != nil {
		return Identity{}, fmt.Errorf("%w: %s: %w", ErrLogin, user, err)
	}

	// Tokens have no counter check, because many machines may share one.
	if id.Role == RoleAgent && !p.acceptCounter(id.ID, login, repeated) {
		return Identity{}, fmt.Errorf("%w: %s: the login was used before (counter %d)", ErrLogin, user, login.Counter)
	}

	return id, nil
}

// key returns the public key of an agent or token.
func (p *Policy) key(ctx context.Context, id Identity) (ed25519.PublicKey, error) {
	if id.Role == RoleEnrolling {
		return p.keys.TokenKey(ctx, id.ID)
	}

	return p.keys.AgentKey(ctx, id.ID)
}

// Deleted reports whether an agent or token does not exist any more. It is false if that is not known.
func (p *Policy) Deleted(ctx context.Context, id Identity) bool {
	_, err := p.key(ctx, id)
	return errors.Is(err, ErrNoKey)
}

// acceptCounter stores the counter of a login. It returns false if the counter has not grown.
func (p *Policy) acceptCounter(id string, login wire.Login, repeated bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	now := p.now()
	if last, ok := p.last[id]; ok && login.Counter <= last.counter {
		same := login.Counter == last.counter && login.At.Equal(last.at)
		return repeated && same && now.Sub(last.received) <= repeatWindow
	}

	p.last[id] = lastLogin{counter: login.Counter, at: login.At, received: now}
	return true
}

// Allow reports whether a user has a permission on a resource. routingKey is used for ResourceTopic only.
func Allow(id Identity, perm Permission, res Resource, name, routingKey string) bool {
	switch id.Role {
	case RoleOrchestrator:
		return true
	case RoleAgent:
		return allowAgent(id.ID, perm, res, name, routingKey)
	case RoleEnrolling:
		return allowEnrolling(id.ID, perm, res, name)
	default:
		return false
	}
}

func allowAgent(id string, perm Permission, res Resource, name, routingKey string) bool {
	switch res {
	case ResourceQueue:
		return perm == Read && name == AgentQueue(id)
	case ResourceExchange:
		return perm == Write && name == ExchangeAgents
	case ResourceTopic:
		owner, _, ok := ParseRoutingKey(routingKey)
		return perm == Write && name == ExchangeAgents && ok && owner == id
	default:
		return false
	}
}

func allowEnrolling(tokenID string, perm Permission, res Resource, name string) bool {
	switch res {
	case ResourceQueue:
		agentID, ok := strings.CutPrefix(name, enrollPrefix+tokenID+".")
		return ok && isValidID(agentID) && (perm == Configure || perm == Read)
	case ResourceExchange:
		return perm == Write && name == ExchangeEnroll
	default:
		return false
	}
}
