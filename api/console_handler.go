package api

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/coder/websocket"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// Consoles reaches the consoles of machines from any node. Its methods return Conflict if the machine currently has no
// console.
type Consoles interface {
	// Output returns the serial output after a cursor, or all that is kept, and the cursor after it. It does not wait.
	Output(ctx context.Context, hostID, after string) (text, cursor string, err error)
	// Screen returns a screenshot as PNG.
	Screen(ctx context.Context, r state.Reader, i *model.MachineRow) ([]byte, error)
	// Dial connects to the VNC server. The stream lasts until it is closed or ctx ends.
	Dial(ctx context.Context, r state.Reader, i *model.MachineRow) (io.ReadWriteCloser, error)
}

const (
	consolePoll = 200 * time.Millisecond // how often a waiting request asks the leader for output
	maxCursor   = 64
)

func consoleEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"host.machine.console.show": {need: model.PermOperate, secrets: noSecrets, ownWait: true, run: showOutput},
		"host.machine.screen.show":  {need: model.PermShell, secrets: marksSecrets, run: showScreen},
		"host.machine.vnc.ws.show":  {need: model.PermShell, secrets: marksSecrets, webSocket: true, run: relayVNC},
	}
}

// machineWithConsole returns the machine of the host in the path. It returns a NotFound error if there is none, and a
// Conflict error if the server has no drivers.
func machineWithConsole(c *call, r state.Reader, at scope) (*model.MachineRow, error) {
	i, ok := state.Get[model.MachineRow](r, at.host.ID)
	if !ok {
		return nil, document.NoMachine(model.NotFound, at.host)
	}

	if c.srv.cfg.Consoles == nil {
		return nil, model.Errorf(model.Conflict, "this server has no drivers, so machines have no console")
	}

	return i, nil
}

// machineWithScreen is machineWithConsole for the graphical console. A picture cannot be masked, so the caller must be
// allowed to see the machine's secrets.
func machineWithScreen(c *call, r state.Reader, at scope) (*model.MachineRow, error) {
	if !at.permissions.Has(model.PermShell) {
		return nil, model.Errorf(model.Forbidden,
			"the screen may show secrets, which you may not see: use muster machine console, which masks them")
	}

	return machineWithConsole(c, r, at)
}

// showOutput returns the output of a machine's serial console after a cursor. If there is none and the caller asked to
// wait, it polls the leader until some arrives or the time is up.
func showOutput(c *call, view *state.View, at scope) (any, error) {
	if _, err := machineWithConsole(c, view, at); err != nil {
		return nil, err
	}

	out := spec.ConsoleOutput{Cursor: c.query.Get("after")}
	if len(out.Cursor) > maxCursor {
		return nil, model.Errorf(model.Invalid, "after: specify the cursor of an earlier response")
	}

	// If the caller did not ask to wait, this context has already expired and the loop runs once.
	waiting, cancel := c.waitContext(view, c.wait)
	defer cancel()
	for {
		var err error
		if out.Text, out.Cursor, err = c.srv.cfg.Consoles.Output(c.req.Context(), at.host.ID, out.Cursor); err != nil {
			return nil, err
		}

		// The caller may have lost access while the request waited.
		if err := checkStillAllowed(c, at); err != nil || out.Text != "" {
			return out, err
		}

		if !sleep.For(waiting, consolePoll) {
			return out, nil
		}
	}
}

func showScreen(c *call, view *state.View, at scope) (any, error) {
	i, err := machineWithScreen(c, view, at)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(c.req.Context(), driverTimeout)
	defer cancel()

	picture, err := c.srv.cfg.Consoles.Screen(ctx, view, i)
	if err != nil {
		return nil, err
	}

	c.at = at
	c.showsSecret = true
	return reply{status: http.StatusOK, kind: "image/png", body: picture}, c.auditSecretRead(strings.Join(c.segments, "/"))
}

// wantsWebSocket reports whether the client asks to switch to the WebSocket protocol.
func wantsWebSocket(r *http.Request) bool {
	return strings.EqualFold(r.Header.Get("Upgrade"), "websocket")
}

// upgradeRequired returns status 426 for a request that should have been a WebSocket. client names a program that can
// connect.
func upgradeRequired(c *call, client string) error {
	c.header.Set("Upgrade", "websocket")
	return &statusError{
		http.StatusUpgradeRequired,
		model.Errorf(model.Invalid, "this address takes a WebSocket: connect with a client such as %s", client),
	}
}

// checkOrigin refuses WebSockets from pages of other origins. Browsers let any page open a WebSocket, and send cookies
// with it.
func checkOrigin(c *call) error {
	origin := c.req.Header.Get("Origin")
	if origin == "" || slices.Contains(c.srv.origins, origin) || strings.HasPrefix(c.srv.cfg.PublicURL+"/", origin+"/") {
		return nil
	}

	// Anyone who controls the network can forge a page of this host without TLS.
	if u, err := url.Parse(origin); err == nil && strings.EqualFold(u.Host, c.req.Host) &&
		(u.Scheme == "https" || !c.srv.usesTLS()) {
		return nil
	}

	return model.Errorf(model.Forbidden, "requests from pages of other sites are refused")
}

// relayVNC connects a WebSocket to the VNC server of a host's machine and copies data both ways. It returns when either
// side closes, the server stops, or the caller loses permission to see the screen. The session is audited as a read of
// secrets.
func relayVNC(c *call, view *state.View, at scope) (any, error) {
	if err := checkOrigin(c); err != nil {
		return nil, err
	}

	instance, err := machineWithScreen(c, view, at)
	if err != nil {
		return nil, err
	}

	if err := gate.CheckNewSession(view, at.host, c.caller.asActor()); err != nil {
		return nil, err
	}

	var wg sync.WaitGroup
	defer wg.Wait()

	// The session outlasts the request's timeout, so only dialing has a time limit.
	ctx, cancel := context.WithCancel(c.conn)
	defer cancel()

	defer c.srv.whenClientsMustLeave(cancel)()

	dialTimer := time.AfterFunc(driverTimeout, cancel)
	machine, err := c.srv.cfg.Consoles.Dial(ctx, view, instance)
	dialTimer.Stop()
	if err != nil {
		return nil, err
	}

	defer machine.Close()

	// This is checked last. Browsers don't tell a page why a WebSocket was refused, so a page can find out with a plain
	// request.
	if !wantsWebSocket(c.req) {
		return nil, upgradeRequired(c, "noVNC")
	}

	end, err := beginConsole(c, at, cancel)
	if err != nil {
		return nil, err
	}

	defer end()

	// The screen can show any secret, so record the session in the organization's audit log before it starts.
	c.at = at
	c.showsSecret = true
	if err := c.auditSecretRead(strings.Join(c.segments, "/")); err != nil {
		return nil, err
	}

	socket, err := acceptWebSocket(c)
	if err != nil {
		return reply{sent: true}, nil // acceptWebSocket has sent the error
	}

	viewer := websocket.NetConn(c.conn, socket, websocket.MessageBinary)
	relay := func(to io.Writer, from io.Reader) {
		defer cancel()
		_, _ = io.Copy(to, from) // an error ends the session like a close
	}

	wg.Go(func() { relay(machine, viewer) })
	wg.Go(func() { relay(viewer, machine) })
	wg.Go(func() { keepOpen(ctx, socket) })
	code := websocket.StatusNormalClosure
	reason := "the console was closed"

	// This blocks for the rest of the session.
	if waitForRevocation(ctx, c, view, instance.ID) {
		code = websocket.StatusPolicyViolation
		reason = "you may no longer use this console"
	}

	// Close the machine's side first, so that no input reaches it while the viewer delays the closing handshake.
	_ = machine.Close()
	_ = socket.Close(code, reason) // the viewer may be gone
	return reply{sent: true}, nil
}

// beginConsole passes a graphical console through the gates. It calls expire when the console has been open for as long
// as they allow. The caller must call end when the console is closed.
func beginConsole(c *call, at scope, expire func()) (end func(), err error) {
	if at.env.Gates.IsZero() {
		return func() {}, nil
	}

	id := model.NewID()
	var limit time.Duration
	err = c.srv.cfg.Store.Update(c.req.Context(), func(tx *state.Tx) (err error) {
		limit, err = gate.BeginConsole(tx, at.host, c.caller.asActor(), id)
		return err
	})
	if err != nil || limit == 0 {
		return func() {}, err
	}

	timer := time.AfterFunc(limit, expire)
	return func() {
		timer.Stop()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(c.conn), driverTimeout)
		defer cancel()

		err := c.srv.cfg.Store.Update(ctx, func(tx *state.Tx) error {
			return gate.EndConsole(tx, at.env.ID, c.caller.asActor(), id)
		})
		if err != nil {
			c.srv.cfg.Log.Warn("a closed console counts as open until it expires", "id", c.id, "error", err)
		}
	}, nil
}

// acceptWebSocket upgrades the connection. If that fails, the error response has already been sent. The origin must
// have been checked with checkOrigin.
func acceptWebSocket(c *call) (*websocket.Conn, error) {
	w := c.writer
	if wrapper, ok := w.(interface{ Unwrap() http.ResponseWriter }); ok {
		w = wrapper.Unwrap() // gin refuses to hand over a connection after the status was written
	}

	socket, err := websocket.Accept(w, c.req, &websocket.AcceptOptions{
		Subprotocols:       []string{"binary"},
		InsecureSkipVerify: true,
	})

	logged := http.StatusSwitchingProtocols
	if err != nil {
		logged = http.StatusBadRequest
	}

	c.writer.WriteHeader(logged)
	return socket, err
}

// keepOpen sends pings until ctx ends, because proxies close idle connections.
func keepOpen(ctx context.Context, socket *websocket.Conn) {
	for sleep.For(ctx, streamIdle) {
		_ = socket.Ping(ctx) // if the connection is broken, reading fails too
	}
}

// waitForRevocation returns true once the caller may no longer see the screen of a machine, and false when ctx ends.
func waitForRevocation(ctx context.Context, c *call, first *state.View, machineID string) bool {
	for start := time.Now(); ctx.Err() == nil; {
		ws := state.NewWatchSet()
		view := c.srv.cfg.Store.Local().WithTime(first.Now().Add(time.Since(start))).Watched(ws)
		at, err := c.scope(view)
		if err != nil || c.caller.checkStillValid(view) != nil ||
			gate.CheckSession(view, at.host, c.caller.asActor()) != nil {
			return true
		}

		if i, err := machineWithScreen(c, view, at); err != nil || i.ID != machineID {
			return true
		}

		ws.WaitAtMost(ctx, streamIdle) // credentials expire without a write
	}

	return false
}
