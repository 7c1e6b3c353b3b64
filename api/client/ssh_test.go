package client_test

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/coder/websocket"
)

func TestConnectionThatEndsAfterTheSSHClientHasLeftIsNoError(t *testing.T) {
	t.Parallel()
	open, _ := io.Pipe()
	defer open.Close()
	_, closed := io.Pipe()
	_ = closed.Close()

	// afterFrame drops the connection once the client has sent anything, without a close frame.
	afterFrame := func(w http.ResponseWriter, r *http.Request) {
		hijacked := &hijackRecorder{ResponseWriter: w}
		if _, err := websocket.Accept(hijacked, r, nil); err == nil {
			_, _ = hijacked.conn.Read(make([]byte, 64))
			_ = hijacked.conn.Close()
		}
	}

	withOutput := func(w http.ResponseWriter, r *http.Request) {
		if socket, err := websocket.Accept(w, r, nil); err == nil {
			_ = socket.Write(r.Context(), websocket.MessageBinary, []byte("last"))
			_ = socket.CloseNow()
		}
	}

	for name, c := range map[string]struct {
		server  http.HandlerFunc
		in      io.Reader
		out     io.Writer
		isError bool
	}{
		"its input has ended":  {afterFrame, strings.NewReader(""), io.Discard, false},
		"its output is closed": {withOutput, open, closed, false},
		"it is still there":    {withOutput, open, io.Discard, true},
	} {
		host := map[string]string{"org": "o", "env": "e", "host": "h"}
		if _, err := serve(t, c.server).RelaySSH(t.Context(), host, "root", c.in, c.out); (err != nil) != c.isError {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// hijackRecorder keeps the connection below a WebSocket.
type hijackRecorder struct {
	http.ResponseWriter
	conn net.Conn
}

func (h *hijackRecorder) Hijack() (conn net.Conn, buffers *bufio.ReadWriter, err error) {
	h.conn, buffers, err = http.NewResponseController(h.ResponseWriter).Hijack()
	return h.conn, buffers, err
}
