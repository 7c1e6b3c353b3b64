package api

import (
	"crypto/ed25519"
	"net"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"
)

type sessionWithoutReason struct{ net.Conn }

func (sessionWithoutReason) Reason() string      { return "" }
func (sessionWithoutReason) HasClientLeft() bool { return false }

func TestTerminalRefusesMachineWithAnotherHostKey(t *testing.T) {
	t.Parallel()
	var keys [2]ssh.Signer
	for i := range keys {
		_, private, err := ed25519.GenerateKey(nil)
		if err == nil {
			keys[i], err = ssh.NewSignerFromKey(private)
		}

		if err != nil {
			t.Fatal(err)
		}
	}

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()

	go func() {
		if conn, err := listener.Accept(); err == nil {
			defer conn.Close()

			config := &ssh.ServerConfig{NoClientAuth: true}
			config.AddHostKey(keys[0])
			_, _, _, _ = ssh.NewServerConn(conn, config) // the client's error counts
		}
	}()

	conn, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	session := &hostSession{SessionConn: sessionWithoutReason{conn}, HostKey: keys[1].PublicKey()}
	if _, err := startShell(session, "root", terminalRequest{Columns: 80, Rows: 24}); err == nil ||
		!strings.Contains(err.Error(), "host key mismatch") {
		t.Errorf("got %v, want a mismatch of the host key", err)
	}
}

func FuzzTerminalRequest(f *testing.F) {
	for _, seed := range []string{
		`{"columns":80,"rows":24}`, `{"shown":true}`, `{"columns":1001,"rows":1}`, `{"columns":1,"rows":-1}`, `null`,
	} {
		f.Add([]byte(seed))
	}

	f.Fuzz(func(t *testing.T, message []byte) {
		r, err := parseTerminalRequest(message)
		if err == nil && !r.Shown && (r.Columns < 1 || r.Rows < 1 || r.Columns > 1000 || r.Rows > 1000) {
			t.Errorf("%q gives the size %+v", message, r)
		}
	})
}
