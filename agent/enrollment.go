package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
)

// enrollRetry is how long an enrolling agent waits for a response before it repeats its request: there may be no
// leader.
const enrollRetry = 10 * time.Second

// RefusedError is the organization's final refusal of an enrollment.
type RefusedError struct {
	Reason string // says what to do about it
	// deleted is set in the response to EnrollOptions.again if the agent was deleted and the machine may enroll again.
	deleted bool
}

// Error implements error.
func (e *RefusedError) Error() string { return "the enrollment was refused: " + e.Reason }

// maxEnrollFacts is how many bytes of inventory facts an enrollment carries. Larger ones follow when the agent is
// connected.
const maxEnrollFacts = 16 << 10

// EnrollOptions configures Enroll.
type EnrollOptions struct {
	Log   *slog.Logger
	URLs  []string // of the bus
	Proxy string   // as in bus.Config
	Token wire.EnrollToken
	// Name is the name that the new host gets.
	Name  string
	Facts map[string]string // about the machine
	// Inventory holds the inventory's facts, from which the host's first change is planned. It may be nil.
	Inventory map[string]any
	// NetDial opens connections to the bus, as in bus.Config.
	NetDial func(ctx context.Context, network, addr string) (net.Conn, error)

	again bool // only ask whether the agent is unknown and the machine may enroll
}

// Enroll registers the machine as a host of the token's organization, and stores its identity in s. It retries until it
// gets a response or ctx ends. A *RefusedError is final. An interrupted Enroll may be repeated, even with the same
// token.
func Enroll(ctx context.Context, s *State, o EnrollOptions) error {
	pinned := &bus.Pin{Digest: o.Token.CA}
	conn, err := bus.New(s.enrollConfig(o, pinned))
	if err != nil {
		return fmt.Errorf("enroll: %w", err)
	}

	var id *Identity
	err = conn.Run(ctx, func(ctx context.Context, session *bus.Session) error {
		id, err = requestMembership(ctx, s, o, session)
		return err
	})
	if err != nil {
		return fmt.Errorf("enroll: %w", err)
	}

	// The caller only asked whether the agent was deleted. Being welcomed means that the cluster still knows it.
	if o.again {
		return errors.New("this agent was not deleted")
	}

	id.Bus = o.URLs
	return s.saveIdentity(*id, pinned.PEM())
}

// enrollConfig returns how a machine that is not enrolled connects.
func (s *State) enrollConfig(o EnrollOptions, pinned *bus.Pin) bus.Config {
	cfg := bus.Config{
		URLs:    o.URLs,
		Proxy:   o.Proxy,
		NetDial: o.NetDial,
		Log:     o.Log,
		Name:    "muster-agent " + s.AgentID() + " (enrolling)",
	}

	if pinned.Digest != "" || pinned.Learn {
		cfg.TLS = pinned.Config()
	}

	cfg.Login = tokenLogin(o.Token, time.Now)
	return cfg
}

// tokenLogin returns the bus.Config.Login of a machine that is not enrolled.
func tokenLogin(token wire.EnrollToken, now func() time.Time) func(context.Context) (string, string, error) {
	return func(context.Context) (string, string, error) {
		user := bus.EnrollUser(token.ID)
		at := now()
		statement, err := wire.SignLogin(user, uint64(max(0, at.UnixNano())), at, token.PrivateKey())
		return user, statement, err
	}
}

// ErrDeleted is returned by LeaveIfDeleted.
var ErrDeleted = errors.New("the host of this agent was forgotten")

// LeaveIfDeleted is meant for Options.Refused. It asks whether the agent was deleted and may enroll again with o.Token.
// If so, it deletes the identity and returns ErrDeleted, and the caller should close the agent and enroll a new one in
// the same state directory. Otherwise it returns nil.
//
// The token that the agent enrolled with is ignored, so that a deleted host does not come back by itself.
func LeaveIfDeleted(ctx context.Context, s *State, o EnrollOptions) error {
	if o.Token.ID == s.Identity.Token {
		return nil
	}

	err := errors.New("it is of another organization. " + s.Identity.MoveAdvice(s.Dir))
	if o.Token.OrgID == s.Identity.OrgID {
		if err = leaveIfUnknown(ctx, s, o); errors.Is(err, ErrDeleted) {
			return err
		}
	}

	o.Log.Warn("the bus refuses this agent, and the new enrollment token was not used", "error", err)
	return nil
}

// MoveAdvice tells a person how to enroll the agent with the state directory dir in another organization. Deleting the
// whole directory would also work, but would lose the machine's original files.
func (id *Identity) MoveAdvice(dir string) string {
	return fmt.Sprintf("To move this machine from organization %s, stop the agent, delete %s, "+
		"and paste the line from muster token create again", id.Organization, filepath.Join(dir, identityFile))
}

// leaveIfUnknown deletes the identity and returns ErrDeleted if the token's organization does not know the agent, and
// would enroll the machine. Otherwise it returns why not.
func leaveIfUnknown(ctx context.Context, s *State, o EnrollOptions) error {
	ctx, cancel := context.WithTimeout(ctx, 2*enrollRetry)
	defer cancel()

	o.again = true
	err := Enroll(ctx, s, o)
	if r := (*RefusedError)(nil); !errors.As(err, &r) || !r.deleted {
		return err
	}

	return cmp.Or(os.Remove(filepath.Join(s.Dir, identityFile)), ErrDeleted) // see clearFormerIdentity
}

// requestMembership asks the orchestrator to enroll this machine, over one connection. It repeats the request until a
// valid response arrives, because the cluster may have no leader at the moment. It returns the new identity, the
// refusal (see openEnrollResponse), or an error of the connection or of ctx.
func requestMembership(ctx context.Context, s *State, o EnrollOptions, session *bus.Session) (*Identity, error) {
	queue, err := bus.DeclareEnrollReplyQueue(ctx, session, o.Token.ID, s.AgentID())
	if err != nil {
		return nil, fmt.Errorf("declare the queue for the response: %w", err)
	}

	responses, err := session.Consume(ctx, queue, 8)
	if err != nil {
		return nil, fmt.Errorf("wait for the response: %w", err)
	}

	for {
		envelope, err := wire.SignEnroll(o.Token, s.Key, s.newEnrollRequest(o, queue))
		if err != nil {
			return nil, bus.Stop(fmt.Errorf("sign the enrollment: %w", err))
		}

		// The bus returns a request that it cannot route yet. That is treated like a missing response.
		err = session.Publish(ctx, bus.ExchangeEnroll, bus.KeyEnroll, true, envelope)
		if err != nil && !errors.Is(err, bus.ErrReturned) {
			return nil, fmt.Errorf("request membership: %w", err)
		}

		id, err := s.awaitEnrollResponse(ctx, o, responses)
		if !errors.Is(err, errNoEnrollResponse) {
			return id, err
		}

		o.Log.Info("no response to the enrollment yet; repeating the request")
	}
}

// newEnrollRequest returns a request to enroll, whose response goes to the queue replyTo.
func (s *State) newEnrollRequest(o EnrollOptions, replyTo string) wire.Enroll {
	request := wire.Enroll{
		Name:       o.Name,
		SealingKey: s.sealing.public(),
		Facts:      o.Facts,
		ReplyTo:    replyTo,
		At:         time.Now().UTC(),
		Again:      o.again,
	}

	if facts, err := json.Marshal(o.Inventory); err == nil && len(o.Inventory) > 0 && len(facts) <= maxEnrollFacts {
		request.Inventory = facts
	}

	return request
}

var errNoEnrollResponse = errors.New("no response to the enrollment")

// awaitEnrollResponse returns the first valid response to an enrollment request, and drops invalid ones. It returns
// errNoEnrollResponse when it is time to repeat the request.
func (s *State) awaitEnrollResponse(
	ctx context.Context, o EnrollOptions, responses <-chan bus.Delivery,
) (*Identity, error) {
	timeout := time.After(jitter(enrollRetry))

	for {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-timeout:
			return nil, errNoEnrollResponse
		case delivery, ok := <-responses:
			if !ok {
				return nil, errors.New("the bus closed the queue for the response")
			}

			id, err := s.openEnrollResponse(delivery.Body, o.Token)
			_ = delivery.Ack() // the queue is deleted with this connection anyway

			// These results are real responses. Any other error means that the message was invalid, so keep waiting.
			if id != nil || isRefusal(err) || errors.As(err, new(notYetError)) || errors.As(err, new(*otherKeyError)) {
				return id, err
			}

			o.Log.Warn("dropped a response to the enrollment", "error", err)
		}
	}
}

func isRefusal(err error) bool {
	return errors.As(err, new(*RefusedError))
}

// openEnrollResponse decrypts the response to an enrollment request, and returns the agent's new identity. The response
// must be signed with the organization's key that the token pins, or with a successor of that key.
//
// A final refusal is a *RefusedError, wrapped so that the bus does not reconnect. A machine that uses discovery instead
// of a token may also get a notYetError or an *otherKeyError. Any other error means that the caller should ignore this
// response.
func (s *State) openEnrollResponse(data []byte, token wire.EnrollToken) (*Identity, error) {
	kind, err := wire.PeekKind(data)
	if err != nil {
		return nil, err
	}

	if kind == wire.KindIntroduction && token.IsDiscovery() {
		keys, err := wire.OpenIntroduction(data)
		if err != nil {
			return nil, err
		}

		// An organization introduces its keys when the request pinned other keys, or none.
		return nil, &otherKeyError{keys}
	}

	agent := wire.Agent{Key: s.Key, SealingKeys: s.sealing.private(), Organization: token.Trusted()}
	if kind == wire.KindRefusal {
		var r wire.Refusal
		if _, err := agent.Open(data, kind, &r); err != nil {
			return nil, err
		}

		// NotYet is a temporary refusal. With a token, the caller ignores it and repeats the request.
		if r.NotYet && !token.IsDiscovery() {
			return nil, fmt.Errorf("the enrollment has to wait: %s", r.Reason)
		}

		if r.NotYet {
			return nil, notYetError(r.Reason)
		}

		return nil, bus.Stop(&RefusedError{Reason: r.Reason, deleted: r.Deleted})
	}

	var w wire.Welcome
	keys, err := agent.Open(data, wire.KindWelcome, &w)
	if err != nil {
		return nil, err
	}

	// The agent will encrypt its messages with this key.
	if err := wire.CheckSealingKey(keys.Sealing); err != nil {
		return nil, err
	}

	return &Identity{
		Agent:        s.AgentID(),
		Organization: w.Organization,
		Environment:  w.Environment,
		Host:         w.Host,
		OrgID:        cmp.Or(token.OrgID, w.OrgID),
		Keys:         keys,
		Epoch:        w.Epoch,
		Token:        token.ID,
	}, nil
}
