package api_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/dispatch/session"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// onlyNode is a store that is always current.
type onlyNode struct{ api.Store }

func (onlyNode) Age() (time.Duration, bool) { return 0, true }
func (onlyNode) IsLeader() bool             { return true }

// dialFakeMachine returns the stream of a machine that prints a line, and echoes.
func dialFakeMachine(context.Context, *model.Agent, wire.SessionParams) (net.Conn, error) {
	near, far := net.Pipe()
	machine := wire.NewSessionConn(far, func(wire.FrameKind, []byte) error { return io.EOF })
	go func() {
		defer far.Close()
		_ = machine.Send(wire.FrameOutput, wire.SessionPart{Data: []byte("on the screen")}.Encode())
		_, _ = io.Copy(machine, machine)
	}()

	return near, nil
}

// withSessions gives a site a real relay.
func withSessions(t testing.TB) func(*api.Config) {
	return func(c *api.Config) {
		relay, err := session.New(session.Config{
			Store:     onlyNode{c.Store},
			Log:       c.Log,
			Node:      "n1",
			Dir:       t.TempDir(),
			Limit:     1 << 30,
			DiskFull:  func() bool { return false },
			DialAgent: dialFakeMachine,
		})

		c.Sessions = relay
		if err != nil {
			t.Fatal(err)
		}
	}
}

func newSessionSite(t *testing.T) *site {
	t.Parallel()
	s := newSite(t, withSessions(t)).seed()
	s.seedAgent()
	return s
}

// seedAgent gives web1 the row of an agent.
func (s *site) seedAgent() {
	s.update(func(tx *state.Tx) error {
		h := acmeHost(tx, "web1")
		return state.Put(tx, &model.Agent{
			ID:        h.ID,
			OrgID:     h.OrgID,
			EnvID:     h.EnvID(),
			HostID:    h.ID,
			PublicKey: coretest.KeyOf("web1"),
		})
	})
}

// seedSession gives web1 an agent and an ended session, and returns the names for the routes.
func (s *site) seedSession() names {
	s.seedAgent()
	l := s.mustSSH(s.admin)
	_ = l.in.Close()
	<-l.ended
	err := poll.Wait(s.t.Context(), "the end of the session", time.Minute, func(context.Context) (bool, error) {
		return len(state.Keys[model.HostSessionRow](s.db.Local(), model.UnclosedHostSessions)) == 0, nil
	})
	if err != nil {
		s.t.Fatal(err)
	}

	return names{
		"hostsessions.recording.show:id":   l.id,
		"hostsessions.recording.delete:id": l.id,
		"hostsessions.kill:id":             l.id,
	}
}

// liveSession is a session of a test.
type liveSession struct {
	id    string
	in    io.WriteCloser
	out   io.Reader
	ended chan string // the reason
}

// ssh opens a session on web1, and waits for an echo.
func (s *site) ssh(c *client.Client) (*liveSession, error) {
	fromTest, in := io.Pipe()
	out, toTest := io.Pipe()
	l := &liveSession{in: in, out: out, ended: make(chan string, 1)}
	go func() {
		reason, err := c.RelaySSH(s.t.Context(), host(), "root", fromTest, toTest)
		_ = fromTest.Close()
		_ = toTest.CloseWithError(err)
		l.ended <- reason
	}()

	if err := l.echo(); err != nil {
		return nil, err
	}

	open, err := client.List[model.HostSession](s.t.Context(), c, client.Op{
		Name:   "hostsessions.list",
		Params: host(),
		Query:  url.Values{"limit": {"1"}},
	})

	if len(open) == 0 {
		return nil, fmt.Errorf("it is not listed: %w", err)
	}

	l.id = open[0].ID
	s.t.Cleanup(func() { _ = in.Close() })
	return l, nil
}

func (l *liveSession) echo() error {
	_, _ = l.in.Write([]byte("x"))
	_, err := l.out.Read(make([]byte, 1))
	return err
}

func (s *site) mustSSH(c *client.Client) *liveSession {
	s.t.Helper()
	l, err := s.ssh(c)
	if err != nil {
		s.t.Fatal(err)
	}

	return l
}

func TestRightsOfSessionsOnFakeMachine(t *testing.T) {
	s := newSessionSite(t)
	s.play([]exchange{
		{"POST", "/organizations/", `{"name": "rival"}`, 201, ""},
		{"POST", inAcme + "/environments/", `{"name": "Other"}`, 201, ""},
		{"GET", web1 + "/ssh?account=root", "", 426, "muster ssh"},
		{"GET", web1 + "/ssh?account=-oProxyCommand", "", 400, "account"},
		{"GET", web1 + "/ssh/key", "", 200, "ssh-ed25519 "},
	})

	const no, unseen = model.Forbidden, model.NotFound
	for _, c := range []struct {
		name, group, where string
		open, play, kill   model.Code // the last two of another user's session
	}{
		{"uwe", "users", "acme", "", unseen, unseen}, {"aude", "auditors", "acme", no, unseen, unseen},
		{"rob", "readonly", "acme", no, unseen, unseen},
		{"dora", "admin", "acme/Dev", "", "", ""}, {"otto", "admin", "acme/Other", unseen, unseen, unseen},
		{"rita", "admin", "rival", unseen, unseen, unseen},
	} {
		user := s.user(c.name, c.group, c.where)
		other := s.mustSSH(s.admin)
		org, _, _ := strings.Cut(c.where, "/")
		params := map[string]string{"org": org, "id": other.id}
		var cast, list []byte
		_, open := s.ssh(user)
		play := user.Call(t.Context(), client.Op{Name: "hostsessions.recording.show", Params: params}, &cast)
		kill := user.Call(t.Context(), client.Op{Name: "hostsessions.kill", Params: params}, nil)
		s.call(user, client.Op{Name: "hostsessions.list", Params: params}, &list)
		if model.CodeOf(open) != c.open || model.CodeOf(play) != c.play || model.CodeOf(kill) != c.kill ||
			strings.Contains(string(list), other.id) != (play == nil) ||
			strings.Contains(string(cast), "on the screen") != (play == nil) {
			t.Errorf("%s of %s: open: %v; play: %v; kill: %v; list: %s", c.group, c.where, open, play, kill, list)
		}

		if kill == nil && <-other.ended != "killed by dora" {
			t.Error("another reason")
		}
	}

	// A session ends when its user loses the permission.
	own := s.mustSSH(s.as("uwe", "uwe-password"))
	s.join("uwe", model.GroupReadonly, "acme/Dev")
	if reason := <-own.ended; !strings.Contains(reason, "lost the permission") {
		t.Errorf("the session ended with %q", reason)
	}
}

func TestSessionOnFakeMachineEndsWithRightLoginOrHost(t *testing.T) {
	s := newSessionSite(t)
	demoted := s.mustSSH(s.user("uwe", "users", "acme"))
	deleted := s.mustSSH(s.user("ute", "users", "acme"))
	stays := s.mustSSH(s.admin)
	s.join("uwe", "auditors", "acme/Dev/web1")
	s.play([]exchange{{"DELETE", "/users/ute", "", 204, ""}})
	for _, l := range []*liveSession{demoted, deleted} {
		if reason := <-l.ended; !strings.Contains(reason, "lost the permission") {
			t.Errorf("it ended with %q", reason)
		}
	}

	if err := stays.echo(); err != nil {
		t.Fatal(err)
	}

	s.call(s.admin, client.Op{Name: "host.instance.forget", Params: host()}, nil)
	s.call(s.admin, client.Op{Name: "hosts.delete", Params: host()}, nil)
	if reason := <-stays.ended; !strings.Contains(reason, "host was deleted") {
		t.Errorf("it ended with %q", reason)
	}

	s.play([]exchange{
		{"GET", inAcme + "/sessions/" + stays.id + "/recording", "", 200, "on the screen"},
		{"GET", inAcme + "/audit/", "", 200, "asked for session " + demoted.id + " as root on Dev/web1"},
		{"GET", inAcme + "/audit/", "", 200, "read secrets of sessions/" + stays.id + "/recording"},
	})
}

func TestSessionRefusesPagesOfOtherSites(t *testing.T) {
	s := newSessionSite(t)
	header := http.Header{"Origin": {"https://evil.example"}, "Authorization": {basicAuth("admin", adminPassword)}}
	_, answer, err := websocket.Dial(t.Context(), s.url+web1+"/ssh?account=root",
		&websocket.DialOptions{HTTPHeader: header})
	if answer == nil || answer.StatusCode != http.StatusForbidden {
		t.Errorf("%v, %v", answer, err)
	}
}

func TestOnlyAdministratorOfTheOrganizationDeletesARecording(t *testing.T) {
	t.Parallel()
	s := newSite(t, withSessions(t)).seed()
	recording := inAcme + "/sessions/" + s.seedSession()["hostsessions.kill:id"] + "/recording"
	s.user("dora", model.GroupAdmin, "acme/Dev")
	if a := s.raw("DELETE", recording, "", "Authorization", basicAuth("dora", "dora-password")); a.status != 403 {
		t.Errorf("an administrator of the environment got %d %s", a.status, a.body)
	}

	s.play([]exchange{
		{"DELETE", inAcme + "/sessions/" + s.mustSSH(s.admin).id + "/recording", "", 409, "still being recorded"},
		{"DELETE", recording, "", 204, ""},
		{"GET", recording, "", 404, "deleted by admin"},
		{"GET", inAcme + "/sessions/", "", 200, `"mayPlay":false,"deletedBy":"admin"`},
		{"GET", inAcme + "/audit/", "", 200, "deleted the recording of session"},
	})
}
