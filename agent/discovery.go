package agent

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/atomicfile"
	"github.com/muster-hq/muster/internal/sleep"
)

// TrustFirstUse is the Discovery.Trust that accepts the first cluster that responds, and no other afterwards.
const TrustFirstUse = "first-use"

// trustFile holds the name of the environment and the fingerprint that TrustFirstUse has accepted.
const trustFile = "trust"

const (
	// askInterval is the first pause between the requests of a machine that waits to be accepted. The pause grows by 2.5%
	// each time, up to askGrowth times its first value.
	askInterval = 10 * time.Second
	askGrowth   = 5
	// askTimeout limits one request with its connection.
	askTimeout = time.Minute
)

// Discovery configures how a machine without an enrollment token asks to join an environment.
type Discovery struct {
	Name  string // ORGANIZATION/ENVIRONMENT
	Trust string // the fingerprint of the CA and the organization, or TrustFirstUse
	// Waiting is called with a human-readable status after each request that did not enroll the machine. isListed
	// says whether the machine is on the waiting list. It may be nil.
	Waiting func(status string, isListed bool)
	// Interval replaces the first pause between requests, 10 seconds.
	Interval time.Duration
}

// Token returns the token with which the machine asks to join. The token pins the configured fingerprint or, with
// TrustFirstUse, the one stored in stateDir. trusted is false if no fingerprint is stored for this environment yet. An
// error means that the configuration or the stored fingerprint is invalid or unreadable.
func (d Discovery) Token(stateDir string) (token wire.EnrollToken, trusted bool, err error) {
	token = wire.DiscoveryToken(d.Name)
	if token.Organization == "" || token.Environment == "" || strings.Contains(token.Environment, "/") {
		return token, false, fmt.Errorf("discover: specify ORGANIZATION/ENVIRONMENT, not %q", d.Name)
	}

	trust := d.Trust
	source := "trust" // the setting or file to name in an error
	switch trust {
	case "":
		return token, false, errors.New(
			"trust is missing: specify the fingerprint that muster agent discovery prints, or " + TrustFirstUse)
	case TrustFirstUse:
		source = filepath.Join(stateDir, trustFile)
		data, err := os.ReadFile(source)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return token, false, err
		}

		// The file has the environment's name on its first line, and the fingerprint on the second.
		var ok bool
		if trust, ok = strings.CutPrefix(strings.TrimSpace(string(data)), d.Name+"\n"); !ok {
			return token, false, nil
		}
	}

	if token, err = token.WithTrust(trust); err != nil {
		return token, false, fmt.Errorf("%s: %w", source, err)
	}

	return token, true, nil
}

// ReadCode returns the short code by which an administrator accepts this machine. It is derived from the key in the
// state directory dir, and is "" if there is no key.
func ReadCode(dir string) string {
	k, err := readKeys(dir)
	if err != nil {
		return ""
	}

	return (&State{Key: ed25519.NewKeyFromSeed(k.Ed25519)}).code()
}

func (s *State) code() string { return wire.Code(s.Key.Public().(ed25519.PublicKey)) }

// notYetError is the response to a machine that is not accepted. It is "" if the machine is on the waiting list.
type notYetError string

func (e notYetError) Error() string { return "this machine is not on the waiting list: " + string(e) }

// otherKeyError is the response of an organization that has another key than the machine trusts.
type otherKeyError struct{ keys wire.OrganizationKeys }

func (*otherKeyError) Error() string {
	return "the organization has another key than this machine trusts: " +
		"set trust to the fingerprint that muster agent discovery prints"
}

// Discover enrolls a machine that has no enrollment token. It asks to join an environment, at growing intervals, until
// the machine is accepted, and then stores the identity in s. It disconnects between requests, and ignores o.Token.
//
// It returns an error if the configuration is invalid or ctx ends, and a *RefusedError if the machine is rejected.
// Other failures are logged and retried.
func Discover(ctx context.Context, s *State, o EnrollOptions, d Discovery) error {
	firstPause := askInterval
	if d.Interval > 0 {
		firstPause = d.Interval
	}

	// Report invalid bus settings now, because the loop would retry them forever.
	if _, err := bus.New(s.enrollConfig(o, &bus.Pin{})); err != nil {
		return err
	}

	lastStatus := ""
	for pause := firstPause; ; pause = min(pause+pause/40, askGrowth*firstPause) {
		token, trusted, err := d.Token(s.Dir)
		if err != nil {
			return err
		}

		o.Token = token
		err = s.tryToJoin(ctx, o, d.Name, trusted)
		if err == nil || isRefusal(err) {
			return err
		}

		if status := s.waitingStatus(d.Name, err); status != lastStatus && ctx.Err() == nil {
			lastStatus = status
			logWaitingStatus(o.Log, status, err)
		}

		if d.Waiting != nil {
			d.Waiting(lastStatus, errors.Is(err, notYetError("")))
		}

		// Up to 20% of jitter spreads the requests of machines that started together.
		if !sleep.For(ctx, pause+rand.N(pause/5+1)) {
			return ctx.Err()
		}
	}
}

// tryToJoin makes one request to join the named environment. Unless o.Token already pins a trusted cluster, it first
// learns the cluster's keys.
func (s *State) tryToJoin(ctx context.Context, o EnrollOptions, name string, trusted bool) error {
	if !trusted {
		token, err := s.trustFirstCluster(ctx, o, name)
		if err != nil {
			return err
		}

		o.Token = token
	}

	return s.requestOnce(ctx, o, &bus.Pin{Digest: o.Token.CA})
}

// logWaitingStatus logs why the machine is not enrolled yet. Being on the waiting list is normal, and anything else is
// a warning.
func logWaitingStatus(log *slog.Logger, status string, err error) {
	if errors.Is(err, notYetError("")) {
		log.Info(status)
	} else {
		log.Warn(status)
	}
}

// waitingStatus describes the outcome of a request.
func (s *State) waitingStatus(name string, err error) string {
	switch {
	case errors.Is(err, notYetError("")):
		return fmt.Sprintf("Waiting to be accepted; run: muster agent accept %s", s.code())
	case bus.IsRefused(err):
		err = errors.New("the bus refuses the login: discovery is off there, the name is misspelled, " +
			"or this machine's clock is wrong by hours")
	}

	return fmt.Sprintf("Not accepted in %s with the code %s: %v", name, s.code(), err)
}

// trustFirstCluster implements trust on first use. It learns the CA from the bus and the signing key from the
// organization, stores their fingerprint, and returns a token that pins both.
func (s *State) trustFirstCluster(ctx context.Context, o EnrollOptions, name string) (wire.EnrollToken, error) {
	var errs []error
	for _, p := range []*bus.Pin{{}, {Learn: true}} { // a broker with a certificate of the system's CAs, or else a hub
		var other *otherKeyError
		if err := s.requestOnce(ctx, o, p); !errors.As(err, &other) {
			errs = append(errs, err)
			continue
		}

		o.Token.CA = p.Learned()
		o.Token.Key = other.keys.Signing
		o.Token.Generation = other.keys.Generation
		o.Log.Warn("trusting the first cluster that has responded", "trust", o.Token.Trust())
		return o.Token, atomicfile.Write(filepath.Join(s.Dir, trustFile), []byte(name+"\n"+o.Token.Trust()+"\n"))
	}

	return o.Token, fmt.Errorf("no cluster has responded: %w", errors.Join(errs...))
}

// requestOnce connects once and asks to join. It stores the identity if the machine was accepted.
func (s *State) requestOnce(ctx context.Context, o EnrollOptions, pinned *bus.Pin) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()

	conn, err := bus.New(s.enrollConfig(o, pinned))
	if err != nil {
		return err
	}

	session, err := conn.Dial(ctx)
	if err != nil {
		return err
	}

	defer session.Close()

	id, err := requestMembership(ctx, s, o, session)
	if err != nil {
		return err
	}

	id.Bus = o.URLs
	return s.saveIdentity(*id, pinned.PEM())
}
