package api_test

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Hijack implements http.Hijacker, which WebSockets need.
func (w *statusWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	return http.NewResponseController(w.ResponseWriter).Hijack()
}

// fakeConsoles has output from the second question on, and a VNC server that echoes.
type fakeConsoles struct{}

func (fakeConsoles) Output(_ context.Context, _, after string) (text, cursor string, err error) {
	if after == "" {
		return "", "1", nil
	}

	return "login: ", "2", nil
}

func (fakeConsoles) Screen(context.Context, state.Reader, *model.MachineRow) ([]byte, error) {
	return []byte("PNG"), nil
}

func (fakeConsoles) Dial(context.Context, state.Reader, *model.MachineRow) (io.ReadWriteCloser, error) {
	near, far := net.Pipe()
	go func() { _, _ = io.Copy(far, far) }()
	return near, nil
}

func withConsoles(c *api.Config) { c.Consoles = fakeConsoles{} }

func TestConsoleOutputNeedsOperateAndScreenNeedsShell(t *testing.T) {
	t.Parallel()
	s := newSite(t, withMachines, withConsoles).seed()
	s.machine("vm", model.MachineRunning)
	s.play([]exchange{
		{"POST", inAcme + "/settings/", `{"key": "pw", "value": "s3cret", "schema": {"secret": true}}`, 201, ""},
		{"GET", installed + "/machine/console", "", 200, `{"text":"","cursor":"1"}`},
		{"GET", installed + "/machine/console?wait=1m", "", 200, `{"text":"login: ","cursor":"2"}`},
		{"GET", installed + "/machine/vnc/ws", "", 426, "WebSocket"},
	})

	const no = model.Forbidden
	for _, c := range []struct {
		name, group, where   string
		console, screen, vnc model.Code
	}{
		{"uwe", "users", "acme", "", "", model.Invalid}, {"dora", "users", "acme/Dev", "", "", model.Invalid},
		{"aude", "auditors", "acme", "", no, no}, {"rob", "readonly", "acme", no, no, no},
	} {
		user := s.user(c.name, c.group, c.where)
		for route, want := range map[string]model.Code{"console": c.console, "screen": c.screen, "vnc.ws": c.vnc} {
			op := client.Op{
				Name:   "host.machine." + route + ".show",
				Params: map[string]string{"org": "acme", "env": "Dev", "host": "vm"},
			}

			if err := user.Call(t.Context(), op, nil); model.CodeOf(err) != want {
				t.Errorf("%s as %s of %s: %v, expected %q", route, c.group, c.where, err, want)
			}
		}
	}
}

func TestVNCRefusesOtherSitesAndEndsWithTheRight(t *testing.T) {
	t.Parallel()
	s := newSite(t, withMachines, withConsoles).seed()
	s.machine("vm", model.MachineRunning)
	s.play([]exchange{{"POST", "/users/", `{"username": "uwe", "password": "a long password"}`, 201, ""}})
	s.join("uwe", "users", "acme")
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()

	dial := func(origin string) (*websocket.Conn, *http.Response, error) {
		header := http.Header{
			"Origin":          {origin},
			"Authorization":   {basicAuth("uwe", "a long password")},
			"Accept-Encoding": {"gzip"},
		}

		return websocket.Dial(ctx, s.url+installed+"/machine/vnc/ws", &websocket.DialOptions{HTTPHeader: header})
	}

	for _, origin := range []string{"https://evil.example", "null", "http://127.0.0.1:1"} {
		if _, answer, err := dial(origin); answer == nil || answer.StatusCode != http.StatusForbidden {
			t.Errorf("origin %s: %v", origin, err)
		}
	}

	socket, _, err := dial(s.server.URL)
	if err != nil {
		t.Fatal(err)
	}

	defer socket.CloseNow()

	if err := socket.Write(ctx, websocket.MessageBinary, []byte("RFB")); err != nil {
		t.Fatal(err)
	}

	if _, got, err := socket.Read(ctx); string(got) != "RFB" {
		t.Fatalf("read %q, %v", got, err)
	}

	s.join("uwe", "no access", "acme/Dev")
	if _, _, err := socket.Read(ctx); websocket.CloseStatus(err) != websocket.StatusPolicyViolation {
		t.Errorf("after the right was taken: %v", err)
	}
}
