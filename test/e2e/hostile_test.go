//go:build torture

package e2e

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
)

// hostileEnv holds the configuration of the process that attacks, which is this program.
const hostileEnv = "MUSTER_TEST_HOSTILE"

func TestMain(m *testing.M) {
	if text := os.Getenv(hostileEnv); text != "" {
		if err := attackAll(text); err != nil {
			fmt.Fprintln(os.Stderr, "attack:", err)
			os.Exit(1)
		}

		return
	}

	os.Exit(m.Run())
}

// hostile attacks a site with what the members of one organization have.
type hostile struct {
	APIs, Buses []string
	Token       string // of enrollment
	Dir         string

	http *http.Client
	done map[string]*atomic.Int64 // by attack: how often it took place
}

// attackAll attacks until the standard input ends. It writes a byte once all attacks take place, and a report at the
// end.
func attackAll(text string) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	h := &hostile{done: map[string]*atomic.Int64{}}
	if err := json.Unmarshal([]byte(text), h); err != nil {
		return err
	}

	// The attackers have an address of their own, as in reality.
	from := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
	h.http = &http.Client{
		Timeout:   time.Minute,
		Transport: &http.Transport{DialContext: from.DialContext, MaxIdleConnsPerHost: 200},
	}

	state, err := agent.OpenState(filepath.Join(h.Dir, "state"))
	if err != nil {
		return err
	}
	defer state.Close()

	token, err := wire.ParseEnrollToken(h.Token)
	if err != nil {
		return err
	}

	if err := agent.Enroll(ctx, state, agent.EnrollOptions{
		Log:   slog.New(slog.DiscardHandler),
		URLs:  h.Buses,
		Token: token,
		Name:  "bad",
	}); err != nil {
		return err
	}

	h.floodAsAgent(ctx, state)
	h.useToken(ctx, token)
	h.read(ctx)
	h.changeMuch(ctx)
	h.guess(ctx)
	h.stayConnected(ctx, from)
	for h.idle() && ctx.Err() == nil {
		time.Sleep(50 * time.Millisecond)
	}

	fmt.Print("\n")
	_, _ = io.Copy(io.Discard, os.Stdin)
	report := map[string]int64{}
	for what, n := range h.done {
		report[what] = n.Load()
	}

	return json.NewEncoder(os.Stdout).Encode(report)
}

// idle reports whether an attack has not taken place yet.
func (h *hostile) idle() bool {
	for _, n := range h.done {
		if n.Load() == 0 {
			return true
		}
	}

	return false
}

// pause is how long an attacker waits after an attack.
const pause = 200 * time.Millisecond

// repeat starts n attackers.
func (h *hostile) repeat(ctx context.Context, n int, what string, attack func(i int) error) {
	count := &atomic.Int64{}
	h.done[what] = count
	for i := range n {
		go func() {
			for ; ctx.Err() == nil; time.Sleep(pause) {
				if attack(i) == nil {
					count.Add(1)
				}
			}
		}()
	}
}

// dial opens a session at one of the brokers.
func (h *hostile) dial(ctx context.Context, i int, login func() (string, string, error)) (*bus.Session, error) {
	c, err := bus.New(bus.Config{
		URLs:  []string{h.Buses[i%len(h.Buses)]},
		TLS:   &tls.Config{InsecureSkipVerify: true},
		Login: func(context.Context) (string, string, error) { return login() },
	})
	if err != nil {
		return nil, err
	}

	return c.Dial(ctx)
}

// floodAsAgent publishes the same signed reply, new alerts and heartbeats on several connections.
func (h *hostile) floodAsAgent(ctx context.Context, s *agent.State) {
	user := bus.AgentUser(s.AgentID())
	keys := wire.Agent{Key: s.Key, Organization: s.Identity.Keys}
	reply, _ := keys.Seal(wire.KindResult, wire.Result{Order: "x", Sequence: 1, Outcomes: "o"})
	beat, _ := wire.Sign(wire.KindPresence, s.Key, wire.Presence{Agent: s.AgentID(), Version: "1", Started: time.Now()})
	var sequence, logins atomic.Uint64
	logins.Store(uint64(time.Now().UnixNano()))
	for what, next := range map[string]func() (bus.Topic, []byte){
		"signed replies": func() (bus.Topic, []byte) { return bus.TopicReply, reply },
		"heartbeats":     func() (bus.Topic, []byte) { return bus.TopicPresence, beat },
		"alerts": func() (bus.Topic, []byte) {
			n := sequence.Add(1)
			b, _ := keys.Seal(wire.KindAlert, wire.Alert{
				Sequence: n,
				Type:     "files",
				Resource: fmt.Sprint("/", n),
				At:       time.Now(),
			})

			return bus.TopicAlert, b
		},
	} {
		sessions := [2]*bus.Session{}
		h.repeat(ctx, len(sessions), what, func(i int) (err error) {
			if sessions[i] == nil {
				sessions[i], err = h.dial(ctx, i, func() (string, string, error) {
					statement, err := wire.SignLogin(user, logins.Add(1), time.Now(), s.Key)
					return user, statement, err
				})
				if err != nil {
					return err
				}
			}

			for range 200 { // the broker takes fewer in the time of a pause
				topic, body := next()
				if err = sessions[i].Publish(ctx, bus.ExchangeAgents, bus.RoutingKey(s.AgentID(), topic), false, body); err != nil {
					sessions[i].Close()
					sessions[i] = nil
					break
				}
			}

			return err
		})
	}
}

// useToken logs in with the enrollment token, declares queues for machines that do not exist, and keeps the
// connections.
func (h *hostile) useToken(ctx context.Context, token wire.EnrollToken) {
	user := bus.EnrollUser(token.ID)
	h.repeat(ctx, 4, "connections and queues of a token", func(i int) error {
		s, err := h.dial(ctx, i, func() (string, string, error) {
			now := time.Now()
			statement, err := wire.SignLogin(user, uint64(now.UnixNano()), now, token.PrivateKey())
			return user, statement, err
		})
		if err != nil {
			return err
		}

		for range 10 {
			if _, err := bus.DeclareEnrollReplyQueue(ctx, s, token.ID, strings.ToLower(rand.Text())); err != nil {
				break
			}
		}

		return nil //nolint:nilerr // a refused queue is expected, and the connection stays open
	})
}

// request sends a request and reads the response. A refusal is a response, too.
func (h *hostile) request(
	ctx context.Context, i int, method, path, body, user, password string, header ...string,
) error {
	req, err := http.NewRequestWithContext(ctx, method, h.APIs[i%len(h.APIs)]+path, strings.NewReader(body))
	if err != nil {
		return err
	}

	req.SetBasicAuth(user, password)
	if len(header) == 2 {
		req.Header.Set(header[0], header[1])
	}

	resp, err := h.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close() //nolint:errcheck // read only
	_, err = io.Copy(io.Discard, resp.Body)
	return err
}

// read renders templates that take as much as the engine allows, at one node since all share the test's processors,
// plans changes, lists, and follows events.
func (h *hostile) read(ctx context.Context) {
	preview, _ := json.Marshal(map[string]string{
		"template": "<#assign s = ''?left_pad(500000, 'abc')><#assign l = []><#list 1..1000000 as x><#assign l = [l, s + x]></#list>",
	})
	host := "/organizations/" + hostileOrg + "/environments/e/hosts/h"
	h.repeat(ctx, 30, "previews", func(int) error {
		return h.request(ctx, 0, http.MethodPost, host+"/_preview", string(preview), hostileUser, hostilePass)
	})
	h.repeat(ctx, 6, "dry runs", func(i int) error {
		return h.request(ctx, i, http.MethodPut, host+"?dry_run=true", `{"description": "x"}`, hostileUser, hostilePass)
	})
	h.repeat(ctx, 6, "lists", func(i int) error {
		return h.request(ctx, i, http.MethodGet, "/organizations/"+hostileOrg+"/tree/settings/", "", hostileUser, hostilePass)
	})
	h.repeat(ctx, 50, "event streams", func(i int) error {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()

		err := h.request(ctx, i, http.MethodGet, "/organizations/"+hostileOrg+"/events/", "", hostileUser,
			hostilePass, "Accept", "text/event-stream")
		if errors.Is(err, context.DeadlineExceeded) {
			return nil
		}

		return err
	})
}

// changeMuch causes events for the webhooks whose receivers hang.
func (h *hostile) changeMuch(ctx context.Context) {
	var n atomic.Int64
	h.repeat(ctx, 4, "changes with events", func(i int) error {
		return h.request(ctx, i, http.MethodPut, "/organizations/"+hostileOrg+"/environments/e",
			fmt.Sprintf(`{"description": "%d"}`, n.Add(1)), hostileUser, hostilePass)
	})
}

// guess tries passwords of the administrator, and of accounts that do not exist.
func (h *hostile) guess(ctx context.Context) {
	h.repeat(ctx, 100, "wrong passwords", func(i int) error {
		return h.request(ctx, i, http.MethodGet, "/organizations/", "",
			[]string{"admin", fmt.Sprint("guest", i)}[i%2], rand.Text())
	})
}

// stayConnected opens connections to all ports, and sends nothing.
func (h *hostile) stayConnected(ctx context.Context, from *net.Dialer) {
	var addresses []string
	for _, text := range append(append([]string{}, h.APIs...), h.Buses...) {
		if u, err := url.Parse(text); err == nil {
			addresses = append(addresses, u.Host)
		}
	}

	open := make([][]net.Conn, len(addresses))
	h.repeat(ctx, len(addresses), "silent connections", func(i int) error {
		for _, c := range open[i] {
			_, _ = c.Read(make([]byte, 1)) // until the node closes it
			_ = c.Close()
		}

		open[i] = nil
		for range 200 {
			c, err := from.DialContext(ctx, "tcp", addresses[i])
			if err != nil {
				return err
			}

			open[i] = append(open[i], c)
		}

		return nil
	})
}
