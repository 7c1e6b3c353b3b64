package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync/atomic"

	"github.com/coder/websocket"
)

// sshBuffer holds the largest packet that OpenSSH sends.
const sshBuffer = 64 << 10

// RelaySSH opens a session for an account on the host that params names, and relays the raw SSH protocol over a
// WebSocket: from in to the host, and from the host to out. It returns when either side ends the session.
//
// If the server ended the session, reason says why. A read from in may still be in progress after RelaySSH returns. The
// errors are the same as for Call.
func (c *Client) RelaySSH(
	ctx context.Context, params map[string]string, account string, in io.Reader, out io.Writer,
) (reason string, err error) {
	_, path, err := c.target(Op{Name: "host.ssh.show", Params: params, Query: url.Values{"account": {account}}})
	if err != nil {
		return "", err
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.base+path, nil)
	if err != nil {
		return "", fmt.Errorf("opening a session: %w", err)
	}

	// req is never sent. It only provides the headers for the WebSocket handshake, and context for errors.
	var socket *websocket.Conn
	err = c.withRecentLogin(ctx, func() (err error) {
		socket, err = c.dial(ctx, req)
		return err
	})
	if err != nil {
		return "", err
	}

	defer socket.CloseNow() //nolint:errcheck // it may be closed

	// Messages are streamed to out, so their size needs no limit.
	socket.SetReadLimit(-1)

	// The wrappers hide WriterTo and ReaderFrom, so that io.CopyBuffer uses our buffers. A write error needs no
	// handling here, because the read loop below then fails too.
	var hasLeft atomic.Bool // the local SSH client has closed one of its pipes
	go func() {
		if _, err := io.CopyBuffer(websocket.NetConn(ctx, socket, websocket.MessageBinary),
			struct{ io.Reader }{in}, make([]byte, sshBuffer)); err == nil {
			hasLeft.Store(true)
			_ = socket.Close(websocket.StatusNormalClosure, "")
		}
	}()

	err = copyMessages(ctx, localWriter{out, &hasLeft}, socket)
	closed, ok := errors.AsType[websocket.CloseError](err)
	if !ok && hasLeft.Load() {
		return "", nil // both ends close at the same time, so the server's close frame may never be read
	}

	if !ok {
		return "", c.connectionError(ctx, req, err)
	}

	return closed.Reason, nil
}

// copyMessages writes the messages of a socket to out until either fails.
func copyMessages(ctx context.Context, out io.Writer, socket *websocket.Conn) error {
	buf := make([]byte, sshBuffer)
	for {
		_, message, err := socket.Reader(ctx)
		if err != nil {
			return err
		}

		if _, err := io.CopyBuffer(out, message, buf); err != nil {
			return err
		}
	}
}

// localWriter writes to the local SSH client, and notes if it is gone.
type localWriter struct {
	to      io.Writer
	hasLeft *atomic.Bool
}

// Write implements io.Writer.
func (w localWriter) Write(p []byte) (int, error) {
	n, err := w.to.Write(p)
	if err != nil {
		w.hasLeft.Store(true)
	}

	return n, err
}

// dial opens a WebSocket at the URL of req, with the client's credentials.
func (c *Client) dial(ctx context.Context, req *http.Request) (*websocket.Conn, error) {
	c.authorize(req, "") // the empty string selects the configured one-time code
	socket, resp, err := websocket.Dial(ctx, req.URL.String(), &websocket.DialOptions{
		HTTPClient: c.cfg.HTTP,
		HTTPHeader: req.Header,
	})
	if err != nil && resp != nil && resp.Body != nil {
		body, _ := io.ReadAll(resp.Body) // it is in memory
		return nil, decodeError(resp, body)
	} else if err != nil {
		return nil, c.connectionError(ctx, req, err)
	}

	return socket, nil
}
