package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/muster-hq/muster/dispatch/bus"
)

// ErrNewCA is returned by FollowToken.
var ErrNewCA = errors.New("the agent trusts another CA now")

// FollowToken is meant for Options.Untrusted. It lets a new enrollment token replace the CA that the agent pins. It
// does nothing unless o.Token is new and names another CA, and the bus presents that CA and accepts the token. So a
// wrong token cannot break a working agent.
//
// If the token is from the agent's organization, FollowToken stores the CA and returns ErrNewCA, and the caller should
// close and reopen the agent. Otherwise another cluster has replaced the agent's, and it returns ErrDeleted if the
// machine may enroll there.
func FollowToken(ctx context.Context, s *State, o EnrollOptions) error {
	if o.Token.ID == s.Identity.Token || o.Token.CA == pinnedDigest(s.Dir, *s.Identity) {
		return nil
	}

	err := followToken(ctx, s, o)
	if errors.Is(err, ErrNewCA) || errors.Is(err, ErrDeleted) {
		return err
	}

	o.Log.Warn("the agent does not trust the bus, and the new enrollment token was not used", "error", err)
	return nil
}

// followToken recovers an agent that no longer trusts the certificate of the message bus. It tests a new enrollment
// token by logging in with it, trusting only the token's CA. If that works and the token is from the agent's
// organization, it pins that CA and returns ErrNewCA.
//
// If the token is from another organization that would enroll the machine, it deletes the agent's identity and returns
// ErrDeleted. Any other error says why the token was not used.
func followToken(ctx context.Context, s *State, o EnrollOptions) error {
	if wasReplaced(s.Dir, o.Token.CA) { // the CA may have been replaced because it was stolen
		return fmt.Errorf("it pins a CA that the cluster has replaced; if the cluster was restored without its newest keys, "+
			"stop the agent, delete %s, and paste the line from: %s",
			filepath.Join(s.Dir, identityFile), s.Identity.reenrollCommand())
	}

	pinned := &bus.Pin{Digest: o.Token.CA}
	cfg := bus.Config{
		URLs:    o.URLs,
		Proxy:   o.Proxy,
		NetDial: o.NetDial,
		Login:   tokenLogin(o.Token, time.Now),
		Name:    "muster-agent " + s.AgentID() + " (new token)",
	}

	if o.Token.CA != "" {
		cfg.TLS = pinned.Config()
	}

	conn, err := bus.New(cfg)
	if err != nil {
		return err
	}

	session, err := conn.Dial(ctx)
	if err != nil {
		return err
	}

	_ = session.Close() // the login was the test
	if o.Token.OrgID != s.Identity.OrgID {
		return leaveIfUnknown(ctx, s, o)
	}

	id, err := ReadIdentity(s.Dir) // the running agent may have changed it
	if id == nil {
		return cmp.Or(err, ErrDeleted)
	}

	id.PinnedCA = false // unless there is a CA to save
	if err := s.saveIdentity(*id, pinned.PEM()); err != nil {
		return err
	}

	return ErrNewCA
}
