package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"sync"
	"time"

	"github.com/coder/websocket"
	"github.com/coder/websocket/wsjson"
	"golang.org/x/crypto/ssh"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/panics"
)

const (
	maxTerminalSize = 1000 // columns, and rows
	maxUnshown      = 16   // messages of output that the page has not confirmed
	shellTimeout    = 30 * time.Second
)

// terminalRequest is a text message from the web page: a new window size, or the confirmation that one message of
// output was shown.
type terminalRequest struct {
	Columns int  `json:"columns"`
	Rows    int  `json:"rows"`
	Shown   bool `json:"shown"`
}

// terminalStatus is a text message to the web page. The first says that the shell is running, and the last says why the
// session ended.
type terminalStatus struct {
	Ready  bool            `json:"ready,omitempty"`
	Text   string          `json:"text,omitempty"`
	Failed bool            `json:"failed,omitempty"`
	Kind   model.ErrorKind `json:"kind,omitempty"` // of the error that has refused the session
}

// parseTerminalRequest returns an error for anything but a confirmation or a size within the limits.
func parseTerminalRequest(message []byte) (r terminalRequest, err error) {
	if json.Unmarshal(message, &r) != nil || (!r.Shown && !r.hasSize()) {
		return r, errors.New("the page sent an invalid message")
	}

	return r, nil
}

func (r terminalRequest) hasSize() bool {
	return min(r.Columns, r.Rows) >= 1 && max(r.Columns, r.Rows) <= maxTerminalSize
}

// relayTerminal runs a shell on a host for the terminal in the web interface. A browser cannot speak SSH, so this
// server is the SSH client. Binary WebSocket messages carry the shell's input and output, and text messages carry
// terminalRequest and terminalStatus.
func relayTerminal(c *call, view *state.View, at scope) (any, error) {
	account := cmp.Or(c.query.Get("account"), "root")
	if err := checkSession(c, view, at, account); err != nil {
		return nil, err
	}

	var size terminalRequest

	// After a parse error the size is out of range, which hasSize rejects.
	size.Columns, _ = strconv.Atoi(cmp.Or(c.query.Get("columns"), "80"))
	size.Rows, _ = strconv.Atoi(cmp.Or(c.query.Get("rows"), "24"))
	if !size.hasSize() {
		return nil, model.Errorf(model.Invalid, "columns, rows: specify numbers from 1 to %d", maxTerminalSize)
	}

	if !wantsWebSocket(c.req) {
		return nil, upgradeRequired(c, "the web interface")
	}

	// Browsers do not show a page why a WebSocket was refused, so the machine's refusal is a message.
	socket, err := acceptWebSocket(c)
	if err != nil {
		return reply{sent: true}, nil // acceptWebSocket has sent the error
	}

	var wg sync.WaitGroup
	defer wg.Wait()

	ctx, cancel := context.WithCancel(c.conn)
	defer cancel()

	wg.Go(func() { keepOpen(ctx, socket) })

	finalStatus := terminalStatus{Failed: true}
	if session, err := openHostSession(c, view, at, account, model.ClientBrowser); err != nil {
		finalStatus.Text = err.Error()
		finalStatus.Kind, _ = model.KindOf(err)
	} else {
		t := &terminal{socket: socket, session: session, guard: view.Guard(), unshown: make(chan struct{}, maxUnshown)}
		finalStatus = t.run(ctx, &wg, account, size)
	}

	writeCtx, stop := context.WithTimeout(ctx, 5*time.Second)
	defer stop()

	_ = wsjson.Write(writeCtx, socket, finalStatus) // the page may be gone
	_ = socket.Close(websocket.StatusNormalClosure, "")
	return reply{sent: true}, nil
}

// terminal joins a WebSocket and a session.
type terminal struct {
	socket  *websocket.Conn
	session *hostSession
	guard   *panics.Guard
	unshown chan struct{} // has an element for each message that the page has not confirmed
}

// run starts a shell, relays its input and output until it ends, and closes the session. It returns the final status
// for the page. The goroutines that it adds to wg end when the socket is closed.
func (t *terminal) run(ctx context.Context, wg *sync.WaitGroup, account string, size terminalRequest) terminalStatus {
	defer t.session.Close()

	// Closing the session makes startShell fail if the machine does not respond.
	startTimer := time.AfterFunc(shellTimeout, func() { _ = t.session.Close() })
	sh, err := startShell(t.session, account, size)
	startTimer.Stop()
	if err != nil {
		return terminalStatus{Text: cmp.Or(t.session.Reason(), "the machine started no shell: "+err.Error()), Failed: true}
	}

	// If this write fails, relayInput's read fails too and ends the session.
	_ = wsjson.Write(ctx, t.socket, terminalStatus{Ready: true})

	// open ends when the SSH connection is lost, so that relayOutput stops waiting for the page's confirmations.
	open, markLost := context.WithCancel(ctx)
	defer markLost()

	wg.Go(func() {
		defer markLost()
		_ = sh.client.Wait() // the session knows the reason
	})

	wg.Go(func() {
		defer t.session.Close()
		t.guard.Run(func() { t.relayInput(ctx, sh) })
	})

	t.relayOutput(ctx, open, sh.output)
	var exit *ssh.ExitError
	switch err := sh.Wait(); {
	case err == nil:
		return terminalStatus{Text: "the shell has ended"}
	case errors.As(err, &exit):
		return terminalStatus{Text: fmt.Sprintf("the shell exited with status %d", exit.ExitStatus())}
	}

	return terminalStatus{Text: cmp.Or(t.session.Reason(), "the connection to the machine was lost"), Failed: true}
}

// relayInput passes the page's keystrokes and window sizes to the shell, and counts its confirmations of output. It
// returns when the page closes the socket or sends an invalid message.
func (t *terminal) relayInput(ctx context.Context, sh *shell) {
	for {
		kind, message, err := t.socket.Read(ctx)
		if err != nil {
			return
		}

		if kind == websocket.MessageBinary {
			_, _ = sh.input.Write(message) // the shell may have ended, but its output must still be confirmed
			continue
		}

		switch request, err := parseTerminalRequest(message); {
		case err != nil:
			return
		// Free one slot for output. The default case ignores surplus confirmations.
		case request.Shown:
			select {
			case <-t.unshown:
			default:
			}
		default:
			// An error means that the shell has ended, which relayOutput notices.
			_ = sh.WindowChange(request.Rows, request.Columns)
		}
	}
}

// relayOutput sends the shell's output no faster than the page shows it, because a browser would otherwise buffer all
// of it. Once open has ended, it sends the rest without waiting.
func (t *terminal) relayOutput(ctx, open context.Context, output io.Reader) {
	buffer := make([]byte, 16<<10)
	for {
		n, err := output.Read(buffer)
		if err != nil {
			return
		}

		select {
		case t.unshown <- struct{}{}:
		case <-open.Done():
		}

		limited, cancel := context.WithTimeout(ctx, shellTimeout)
		err = t.socket.Write(limited, websocket.MessageBinary, buffer[:n])
		cancel()
		if err != nil {
			_ = t.session.Close()
			return
		}
	}
}

// shell is a login shell on a terminal of a machine.
type shell struct {
	*ssh.Session
	client *ssh.Client
	input  io.Writer
	output io.Reader
}

// startShell fails unless the machine proves that it has the host key of the session. Closing the session frees all
// that it has started.
func startShell(session *hostSession, account string, size terminalRequest) (*shell, error) {
	config := &ssh.ClientConfig{User: account, HostKeyCallback: ssh.FixedHostKey(session.HostKey)}
	conn, channels, requests, err := ssh.NewClientConn(session, "", config)
	if err != nil {
		return nil, err
	}

	sh := &shell{client: ssh.NewClient(conn, channels, requests)}
	if sh.Session, err = sh.client.NewSession(); err != nil {
		return nil, err
	}

	sh.input, _ = sh.StdinPipe() // they fail only after the start
	sh.output, _ = sh.StdoutPipe()
	if err := sh.RequestPty("xterm-256color", size.Rows, size.Columns, nil); err != nil {
		return nil, err
	}

	_ = sh.Setenv("LANG", "C.UTF-8") // the page decodes UTF-8; a machine may refuse the variable
	return sh, sh.Shell()
}
