package agent

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
)

// probeFile holds the counter of the last login by Diagnose, which cannot write the journal of a running agent. The bus
// refuses a login whose counter has not grown, so the agent and Diagnose each read the other's counter and exceed it.
const probeFile = "probe-login"

// Advice for a failed permission check.
const (
	leaderAdvice   = "The leader has not prepared this broker, or does not answer. Run: muster cluster status"
	exchangeAdvice = "Check with muster cluster status that the cluster has a leader, and that it supports this " +
		"agent's version. If the agent is stopped, start it, so that it can update its keys."
	permissionAdvice = "The broker accepts the login but denies the agent permission. " +
		"Check that it asks the nodes for permissions, as docs/integrations/rabbitmq.md describes."
)

// DiagnoseOptions configures Diagnose.
type DiagnoseOptions struct {
	EnrollOptions               // Token, Name and Facts are only used before the enrollment
	State         string        // the state directory
	Root          string        // the directory that the agent is confined to, or ""
	Identity      *Identity     // nil before the enrollment
	Timeout       time.Duration // of each stage
	Now           func() time.Time
}

// Diagnose implements "muster-agent doctor". It tests each stage of the connection to each address of the message bus,
// and returns the results. It logs in as the enrolled agent, or with the enrollment token if there is no identity yet.
//
// It does not enroll, take orders or send heartbeats, so it is safe while an agent is running. An error means that the
// configuration or the state directory is invalid.
func Diagnose(ctx context.Context, o DiagnoseOptions) ([]bus.Check, error) {
	cfg := bus.Config{URLs: o.URLs, Proxy: o.Proxy, Timeout: o.Timeout, Name: "muster-agent doctor"}
	d := bus.Diagnosis{Now: o.Now}

	// Choose the credentials, the test of their permissions, and the advice (d.Unknown) for a bus that does not know them.
	switch id := o.Identity; {
	case id == nil && o.Token.ID == "":
		d.Unknown = "This machine needs a token to trust the bus and to log in. " +
			"Save the output of muster token create --token-only to a file, and pass it with --token-file."
	case id == nil:
		if o.Token.CA != "" {
			cfg.TLS = (&bus.Pin{Digest: o.Token.CA}).Config()
		}

		cfg.Login = tokenLogin(o.Token, o.Now)
		d.Permission = o.checkEnrollment
		d.Unknown = "The token may be deleted, or of another cluster. Get a new one with: muster token create"
		if o.Token.IsDiscovery() {
			d.Unknown = "Discovery may be off, or its name misspelled. Compare the settings with: muster agent discovery"
		}
	default:
		bound, actual, err := machineIDs(o.State, o.Root)
		if err != nil {
			return nil, err
		}

		// The state directory was copied from another machine. Logging in with its keys could lock that machine out.
		if bound != "" && bound != actual {
			check := bus.Failed(errOtherMachine, id.otherMachineAdvice())
			check.Name = "identity"
			return []bus.Check{check}, nil
		}

		if cfg.TLS, err = memberTLS(o.State, *id, o.Now); err != nil {
			return nil, err
		}

		cfg.Login = o.login
		cfg.Fallbacks = func() []string { return readAddresses(o.State).URLs }
		d.Permission = o.checkExchange
		d.Unknown = "The host may be deleted, forgotten or enrolled again. Paste the line from muster token create, " +
			"or if the host still has a machine, from: " + id.reenrollCommand()
		if o.Token.ID != "" && o.Token.OrgID != id.OrgID {
			d.Unknown = "The agent doesn't use the token, which is of another organization. " + id.MoveAdvice(o.State)
		}
	}

	conn, err := bus.New(cfg)
	if err != nil {
		return nil, err
	}

	return conn.Diagnose(ctx, d), nil
}

// login signs a login of the enrolled agent.
func (o DiagnoseOptions) login(context.Context) (user, statement string, err error) {
	k, err := readKeys(o.State)
	if err != nil {
		return "", "", err
	}

	last, err := journal.LastLogin(o.State)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", "", err
	}

	n := max(last+1, lastProbe(o.State)+1, uint64(max(0, o.Now().UnixNano())))
	if dir, err := os.OpenRoot(o.State); err == nil { // root may be testing the agent of another user
		_ = dir.WriteFile(probeFile, strconv.AppendUint(nil, n, 10), 0o644) // on a full disk both go by the clock
		_ = dir.Close()
	}

	user = bus.AgentUser(o.Identity.Agent)
	statement, err = wire.Agent{Key: k.signing(), Chain: k.Chain}.SignLogin(user, n, o.Now())
	return user, statement, err
}

// lastProbe returns the counter in probeFile, or 0.
func lastProbe(dir string) uint64 {
	data, _ := os.ReadFile(filepath.Join(dir, probeFile))
	n, err := strconv.ParseUint(string(data), 10, 63)
	if err != nil {
		return 0
	}

	return n
}

// checkExchange sends an encrypted request, as pingOrchestrator does, and waits for the response.
//
// It shares the queue with a running agent, and the broker alternates between them. So it repeats the request, and
// acknowledges only its own responses. The broker requeues the other messages when the session ends.
func (o DiagnoseOptions) checkExchange(ctx context.Context, s *bus.Session) bus.Check {
	ring, err := openKeyring(o.Log, o.State, *o.Identity, nil)
	if err != nil {
		return bus.Failed(err, "Check that the agent's state directory can be read.")
	}

	keys := ring.current() // unlike the ring, it never writes to the state directory
	ping := wire.Fetch{Agent: o.Identity.Agent, Order: rand.Text()}
	request, err := keys.Seal(wire.KindFetch, ping)
	if err != nil {
		return bus.Failed(err, "Run: "+o.Identity.reenrollCommand())
	}

	deliveries, err := s.Consume(ctx, bus.AgentQueue(ping.Agent), 0)
	if err != nil {
		return denied(err)
	}

	for repeat := time.After(0); ; {
		select {
		case <-repeat:
			repeat = time.After(reachRepeat)
			err := (&busPublisher{session: s, agent: ping.Agent}).Publish(ctx, wire.KindFetch, request)
			if err != nil && ctx.Err() == nil {
				return denied(err)
			}

		case d, ok := <-deliveries: // closed when ctx ends
			if !ok {
				return bus.Failed(errors.New("no readable response to an encrypted request has arrived"), exchangeAdvice)
			}

			var response wire.Contents
			if _, err := keys.Open(d.Body, wire.KindContents, &response); err == nil && response.Order == ping.Order {
				_ = d.Ack() // otherwise the agent ignores it
				return bus.Passed("the agent has its queue, and the cluster responds to encrypted requests")
			}
		}
	}
}

// checkEnrollment asks the orchestrator whether it would enroll this machine, with keys that are not kept.
func (o DiagnoseOptions) checkEnrollment(ctx context.Context, session *bus.Session) bus.Check {
	var s State
	_, s.Key, _ = ed25519.GenerateKey(rand.Reader) // rand.Reader never fails
	s.sealing = sealingKeys{}.next(0)
	o.again = true
	_, err := requestMembership(ctx, &s, o.EnrollOptions, session)
	var refused *RefusedError
	switch {
	case errors.As(err, new(notYetError)), errors.As(err, new(*otherKeyError)):
		return bus.Failed(err, "Compare the settings with: muster agent discovery")
	case !errors.As(err, &refused):
		return denied(fmt.Errorf("ask for the enrollment: %w", err))
	case !refused.deleted:
		return bus.Failed(errors.New("the orchestrator would refuse this machine"), refused.Reason)
	case o.Token.IsDiscovery():
		return bus.Passed("this machine may ask to be accepted")
	}

	return bus.Passed("the token can enroll this machine")
}

func denied(err error) bus.Check {
	if bus.IsRefused(err) {
		return bus.Failed(err, permissionAdvice)
	}

	return bus.Failed(err, leaderAdvice)
}

// Running reports whether an agent uses the state directory.
func Running(dir string) bool {
	f, err := os.Open(filepath.Join(dir, lockFile))
	if err != nil {
		return false
	}

	defer f.Close() // a starting agent waits for this
	return errors.Is(syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB), syscall.EWOULDBLOCK)
}
