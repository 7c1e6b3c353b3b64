package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/coder/websocket"
)

// sshBuffer holds the largest packet that OpenSSH sends.
const sshBuffer = 64 << 10

// RelaySSH opens a session for an account on a host, whose names are in params. It copies SSH from in to the machine
// and from there to out, until either ends. reason says why the session has ended if neither SSH nor in ended it. A
// read of in may continue after it returns. It returns the errors of Call.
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

	c.authorize(req, "")
	socket, resp, err := websocket.Dial(ctx, c.base+path, &websocket.DialOptions{
		HTTPClient: c.cfg.HTTP,
		HTTPHeader: req.Header,
	})
	if err != nil && resp != nil && resp.Body != nil {
		body, _ := io.ReadAll(resp.Body) // it is in memory
		return "", decodeError(resp, body)
	} else if err != nil {
		return "", c.connectionError(ctx, req, err)
	}
	defer socket.CloseNow() //nolint:errcheck // it may be closed

	socket.SetReadLimit(-1)
	go func() { // after an error in writing, reading fails too
		if _, err := io.CopyBuffer(websocket.NetConn(ctx, socket, websocket.MessageBinary),
			struct{ io.Reader }{in}, make([]byte, sshBuffer)); err == nil {
			_ = socket.Close(websocket.StatusNormalClosure, closedNormally)
		}
	}()

	for buf := make([]byte, sshBuffer); err == nil; {
		var message io.Reader
		if _, message, err = socket.Reader(ctx); err == nil {
			_, err = io.CopyBuffer(struct{ io.Writer }{out}, message, buf)
		}
	}

	closed, ok := errors.AsType[websocket.CloseError](err)
	if !ok {
		return "", c.connectionError(ctx, req, err)
	}

	if closed.Reason == closedNormally {
		return "", nil
	}

	return closed.Reason, nil
}

// closedNormally is the reason of a session that its client has ended.
const closedNormally = "closed"
