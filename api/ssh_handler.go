package api

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/coder/websocket"
	"golang.org/x/crypto/ssh"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/allow"
	"github.com/muster-hq/muster/internal/sleep"
)

// SessionConn speaks SSH with a machine. Once Read has failed, Reason says why the session has ended, in at most 120
// bytes.
type SessionConn = interface {
	net.Conn
	Reason() string
	HasClientLeft() bool
}

// Sessions relays SSH to machines, and has the recordings.
type Sessions interface {
	// Open stores row in one transaction with the writes of audit, and then connects to the machine; ctx covers only that.
	// The session ends when allowed returns an error. Errors have the code Conflict, Forbidden, Invalid or Unavailable.
	Open(
		ctx context.Context,
		row model.HostSessionRow,
		audit func(*state.Tx) error,
		allowed func(state.Reader) error,
	) (SessionConn, error)
	// WriteRecording writes a recording as asciicast v2. A Conflict error means that nothing was written.
	WriteRecording(ctx context.Context, w io.Writer, row *model.HostSessionRow) error
}

func sshEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"host.ssh.show":                 {need: model.PermShell, secrets: marksSecrets, webSocket: true, run: relaySSH},
		"host.terminal.show":            {need: model.PermShell, secrets: marksSecrets, webSocket: true, run: relayTerminal},
		"host.ssh.key.show":             reading(model.PermView, noSecrets, showHostKey),
		"hostsessions.list":             reading(model.PermVisit, noSecrets, listHostSessions),
		"hostsessions.recording.show":   {need: model.PermVisit, secrets: marksSecrets, run: showRecording},
		"hostsessions.recording.delete": {need: model.PermAdmin, secrets: noSecrets, overQuota: true, write: deleteRecording},
		"hostsessions.kill":             {need: model.PermVisit, secrets: noSecrets, overQuota: true, write: killHostSession},
	}
}

// hostKey returns the SSH host key of a host's machine, which is the signing key of its agent. It returns a Conflict
// error if there is no agent.
func hostKey(r state.Reader, h *model.HostRow) (ssh.PublicKey, error) {
	agent, ok := state.Find[model.Agent](r, model.AgentOfHost(h.ID))
	if !ok && instances.IsAgentless(r, h) {
		return nil, instances.ErrAgentless(h)
	} else if !ok {
		return nil, model.Errorf(model.Conflict, "the machine of the host has no agent yet: wait until it has enrolled")
	}

	return ssh.NewPublicKey(ed25519.PublicKey(agent.PublicKey))
}

func showHostKey(_ *call, r state.Reader, at scope) (any, error) {
	key, err := hostKey(r, at.host)
	if err != nil {
		return nil, err
	}

	return spec.SSHHostKey{
		Key:         strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key))),
		Fingerprint: ssh.FingerprintSHA256(key),
	}, nil
}

var accountName = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.@-]{0,254}$`)

// checkSession returns an error if the caller cannot open an SSH session as account on the host in the path. It checks
// the page's origin, the caller's permissions, and that the machine has an agent which allows sessions. It has no side
// effects.
func checkSession(c *call, view *state.View, at scope, account string) error {
	if err := checkOrigin(c); err != nil {
		return err
	}

	if err := checkMayUseHost(c, view, at.org.ID, at.host.ID); err != nil {
		return err
	}

	if err := gate.CheckNewSession(view, at.host, c.caller.asActor()); err != nil {
		return err
	}

	if !accountName.MatchString(account) {
		return model.Errorf(model.Invalid, "account: specify the name of an account on the machine, such as root, not %.40q",
			account)
	}

	// Only a machine with an agent has a host key.
	if _, err := hostKey(view, at.host); err != nil {
		return err
	}

	if err := instances.CheckManaged(at.host); err != nil {
		return err
	}

	// The agent's own configuration can forbid sessions.
	if err := inventory.Allowed(view, at.host.ID).Check(allow.Sessions); err != nil {
		return model.Errorf(model.Forbidden, "%s", err)
	}

	if c.srv.cfg.Sessions == nil {
		return model.Errorf(model.Conflict, "this server relays no sessions")
	}

	return nil
}

// checkMayUseHost checks that the caller is still logged in and may have a session on a host. It finds the host by id,
// so that renaming the host does not end a session.
func checkMayUseHost(c *call, r state.Reader, orgID, hostID string) error {
	if err := c.caller.checkStillValid(r); err != nil {
		return err
	}

	at, err := scopeOfHost(c, r, orgID, hostID)
	if err != nil {
		return err
	}

	if !at.permissions.Has(model.PermShell) {
		return errForbidden()
	}

	if err := c.caller.checkLogin(r, orgID); err != nil {
		return err
	}

	if err := checkNotSuspended(c, at); err != nil {
		return err
	}

	return gate.CheckSession(r, at.host, c.caller.asActor())
}

// scopeOfHost returns the scope of the host with an id, without checking permissions. It returns NotFound if the host
// was deleted.
func scopeOfHost(c *call, r state.Reader, orgID, hostID string) (at scope, err error) {
	if at.org, err = lookup.OrganizationByID(r, orgID); err != nil {
		return at, err
	}

	at.grants = c.caller.grantsOf(r, orgID)
	err = findHostByID(r, &at, hostID)
	return at, err
}

// hostSession is an open session.
type hostSession struct {
	SessionConn
	ID      string
	HostKey ssh.PublicKey
}

// openHostSession opens an SSH session as account on the host in the path. The session is audited and recorded, and
// ends when the caller loses permission. The result must be closed.
//
// account is the login name on the machine, and client says whether the session is for an SSH client or a browser.
func openHostSession(
	c *call, view *state.View, at scope, account string, client model.ClientKind,
) (*hostSession, error) {
	if err := checkSession(c, view, at, account); err != nil {
		return nil, err
	}

	key, err := hostKey(view, at.host)
	if err != nil {
		return nil, err
	}

	row := model.HostSessionRow{
		HostSession: model.HostSession{
			ID:          strings.ToLower(model.NewID()[:16]),
			Environment: at.env.Name,
			Host:        at.host.Name,
			Account:     account,
			User:        c.caller.name,
			Address:     addressText(c),
			Client:      client,
		},
		OrgID:     at.org.ID,
		EnvID:     at.env.ID,
		HostID:    at.host.ID,
		CallerID:  c.caller.party(),
		Person:    gate.Person(view, c.caller.asActor()),
		IsByAdmin: at.grants.At("", "").Has(model.PermAdmin),
	}

	// A shell can reveal any secret of the machine, so the session is audited as a read of secrets.
	c.at = at
	c.showsSecret = true
	rec := c.recordWithMessage(at, strings.Join(c.segments, "/"),
		fmt.Sprintf("asked for session %s as %s on %s/%s", row.ID, account, row.Environment, row.Host))

	// Open calls audit in the transaction that stores the session.
	audit := func(tx *state.Tx) error {
		tx.SetActor(c.caller.name)
		if err := gate.BeginSession(tx, at.host, c.caller.asActor()); err != nil {
			return err
		}

		if err := orchestrate.CheckQuota(tx); err != nil {
			return err
		}

		err := notify.AddHistory(tx, model.HistoryRecord{
			HostID:  row.HostID,
			Kind:    model.HistorySession,
			Actor:   row.User,
			Message: "opened session " + row.ID + " as " + account,
			Session: row.ID,
		})
		if err != nil {
			return err
		}

		return notify.AuditRead(tx, row.OrgID, rec)
	}

	// Release the CPU slot before waiting for the machine. Open calls the last argument repeatedly, and ends the session
	// when it fails.
	c.releaseCPUSlot()
	conn, err := c.srv.cfg.Sessions.Open(c.req.Context(), row, audit, func(r state.Reader) error {
		return checkMayUseHost(c, r, row.OrgID, row.HostID)
	})
	if err != nil {
		return nil, err
	}

	return &hostSession{conn, row.ID, key}, nil
}

// relaySSH opens a session on a host and copies raw SSH traffic between it and a WebSocket, until either side ends. The
// WebSocket's close frame says why the session ended.
func relaySSH(c *call, view *state.View, at scope) (any, error) {
	account := c.query.Get("account")

	// Check first, so that a plain HTTP request learns why a session would be refused.
	if err := checkSession(c, view, at, account); err != nil {
		return nil, err
	}

	if !wantsWebSocket(c.req) {
		return nil, upgradeRequired(c, "muster ssh")
	}

	session, err := openHostSession(c, view, at, account, model.ClientSSH)
	if err != nil {
		return nil, err
	}

	defer session.Close()

	socket, err := acceptWebSocket(c)
	if err != nil {
		return reply{sent: true}, nil // acceptWebSocket has sent the error
	}

	var wg sync.WaitGroup
	defer wg.Wait()

	ctx, cancel := context.WithCancel(c.conn)
	defer cancel()

	client := websocket.NetConn(ctx, socket, websocket.MessageBinary)
	wg.Go(func() { keepOpen(ctx, socket) })
	wg.Go(func() {
		_, _ = io.CopyBuffer(session, client, make([]byte, sshBuffer)) // an error ends the session like a close
		_ = session.Close()                                            // it cannot fail

		// Give the copy below time to finish, and then abort it, so that a client that does not read cannot keep the request
		// open.
		if sleep.For(ctx, streamIdle) {
			cancel()
		}
	})

	// This returns when the session ends, and session.Reason then says why.
	_, _ = io.CopyBuffer(client, session, make([]byte, sshBuffer))
	// The client prints the reason, and needs none for a session that it has ended itself.
	reason := session.Reason()
	if session.HasClientLeft() {
		reason = ""
	}

	_ = socket.Close(websocket.StatusNormalClosure, reason) // the client may be gone
	return reply{sent: true}, nil
}

// sshBuffer holds the largest packet that OpenSSH sends.
const sshBuffer = 64 << 10

// isSessionAdmin reports whether the caller is an administrator of a session's host, both in the environment where the
// host was during the session and in its current one.
func isSessionAdmin(r state.Reader, at scope, row *model.HostSessionRow) bool {
	if host, ok := state.Get[model.HostRow](r, row.HostID); ok && !at.grants.OnHost(host).Has(model.PermAdmin) {
		return false
	}

	return at.grants.At(row.EnvID, row.HostID).Has(model.PermAdmin)
}

func listHostSessions(c *call, r state.Reader, at scope) (any, error) {
	env := c.query.Get("environment")
	host := c.query.Get("host")
	open := c.flag("open", false)
	var docs []model.HostSession
	for _, row := range state.List[model.HostSessionRow](r, model.ObjectsOf(at.org.ID)) {
		isElsewhere := (env != "" && env != row.Environment) || (host != "" && host != row.Host)
		if isElsewhere || (open && !row.Ended.IsZero()) {
			continue
		}

		doc := row.HostSession
		isAdmin := isSessionAdmin(r, at, row)
		doc.MayPlay = isAdmin && row.DeletedBy == ""
		if isAdmin || row.CallerID == c.caller.party() {
			docs = append(docs, doc)
		}
	}

	slices.SortFunc(docs, func(a, b model.HostSession) int {
		return cmp.Or(b.Began.Compare(a.Began), cmp.Compare(a.ID, b.ID))
	})
	return list(docs), nil
}

// visibleSession returns the session in the path, if it is the caller's or on a host that the caller administers.
// Otherwise it returns a NotFound error.
func visibleSession(c *call, r state.Reader, at scope) (*model.HostSessionRow, error) {
	row, ok := state.Get[model.HostSessionRow](r, c.params["id"])
	if !ok || row.OrgID != at.org.ID || (row.CallerID != c.caller.party() && !isSessionAdmin(r, at, row)) {
		return nil, model.Errorf(model.NotFound, "there is no session %.40q: see muster session list", c.params["id"])
	}

	return row, nil
}

func killHostSession(c *call, tx *state.Tx, at scope) (any, error) {
	seen, err := visibleSession(c, tx, at)
	if err != nil {
		return nil, err
	}

	if !seen.Ended.IsZero() {
		return nil, model.Errorf(model.Conflict, "the session has already ended: %s", seen.Reason)
	}

	row := *seen
	row.Kill(tx.Now(), c.caller.name)
	return nil, state.Put(tx, &row)
}

// deleteRecording deletes the key of a recording, which makes every copy unreadable. The nodes then delete their files.
// The session stays listed, with the name of the administrator.
func deleteRecording(c *call, tx *state.Tx, at scope) (any, error) {
	seen, err := visibleSession(c, tx, at)
	switch {
	case err != nil:
		return nil, err
	case seen.DeletedBy != "":
		return nil, errRecordingDeleted(seen)
	case !seen.Closed:
		return nil, model.Errorf(model.Conflict, "the session is still being recorded: end it with muster session kill")
	}

	row := *seen
	row.DeletedBy = c.caller.name
	row.Secret = nil
	c.summary = fmt.Sprintf("deleted the recording of session %s of %s on %s/%s",
		row.ID, row.User, row.Environment, row.Host)
	return nil, state.Put(tx, &row)
}

func errRecordingDeleted(row *model.HostSessionRow) error {
	return model.Errorf(model.NotFound, "the recording of session %s was deleted by %s", row.ID, row.DeletedBy)
}

// showRecording streams the recording of an SSH session. A recording can show any secret of the machine, so the caller
// must administer the host and be allowed to see those secrets. The read is audited before the first byte is sent.
func showRecording(c *call, view *state.View, at scope) (any, error) {
	row, err := visibleSession(c, view, at)
	if err != nil {
		return nil, err
	}

	if !isSessionAdmin(view, at, row) {
		return nil, model.Errorf(model.Forbidden,
			"recordings need the group admin at their host: ask an administrator of the organization")
	}

	if row.DeletedBy != "" {
		return nil, errRecordingDeleted(row)
	}

	c.at = at
	c.showsSecret = true

	if hostScope, err := scopeOfHost(c, view, row.OrgID, row.HostID); err == nil {
		c.at = hostScope
	}

	if c.srv.cfg.Sessions == nil {
		return nil, model.Errorf(model.Conflict, "this server has no recordings")
	}

	// Limit how many large downloads the organization runs at the same time.
	if err := c.reserveTransfer(); err != nil {
		return nil, err
	}

	if err := c.auditSecretRead(strings.Join(c.segments, "/")); err != nil {
		return nil, err
	}

	w := &streamWriter{c: c, name: row.ID + ".cast", kind: spec.MediaCast}
	if err = c.srv.cfg.Sessions.WriteRecording(c.conn, w, row); err != nil && w.started {
		panic(http.ErrAbortHandler) // so that the client notices
	}

	return reply{sent: true}, err
}
