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

// FollowToken is for Options.Untrusted. It does nothing unless o.Token is new, names another CA than the agent trusts,
// and the bus has that CA and knows the token: a wrong token must not cost a working agent its pin.
//
// If the token is of the agent's organization, it stores the CA and returns ErrNewCA: close the agent then, and open it
// again. Otherwise another cluster has replaced the agent's, and it returns ErrDeleted if the machine may enroll there.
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

func followToken(ctx context.Context, s *State, o EnrollOptions) error {
	if wasReplaced(s.Dir, o.Token.CA) { // a thief of that CA would only have to accept the login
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
