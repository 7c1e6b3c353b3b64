//go:build lab

package production

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/sleep"
	"github.com/muster-hq/muster/test/lab/guest"
)

const testKey = "a-key-that-is-long-enough"

// startFakeNodes starts a load balancer, and waits until it uses all three nodes. They respond with their number,
// counted from 1, after they have called intercept.
func startFakeNodes(t *testing.T, proxy Proxy, intercept func(node int32, w http.ResponseWriter, r *http.Request)) *Balancer {
	t.Helper()
	b := StartBalancer(t, proxy)
	var checks [3]atomic.Int32
	for i := range int32(3) {
		b.Serve(t, int(i), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/readyz" {
				checks[i].Add(1)
			}

			intercept(i+1, w, r)
			fmt.Fprint(w, i+1)
		}))
	}

	// A node is ready after two checks, and HAProxy has processed them when it sends the third.
	if proxy == HAProxy {
		poll.Until(t, "all nodes to be ready", func() bool { return min(checks[0].Load(), checks[1].Load(), checks[2].Load()) > 2 })
	}

	return b
}

// send sends a request on a new connection, on which Go's client never repeats it. The status is 0 if that fails.
func send(t *testing.T, b *Balancer, method, path, key string) (status int, body string) {
	request, err := http.NewRequestWithContext(t.Context(), method, b.URL+path, nil)
	if err != nil {
		return 0, err.Error()
	}

	if key != "" {
		request.Header.Set(spec.HeaderIdempotencyKey, key)
	}

	client := http.Client{Transport: &http.Transport{DialContext: b.Dial, TLSClientConfig: b.tls, DisableKeepAlives: true}}
	response, err := client.Do(request)
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()

	text, _ := io.ReadAll(response.Body) // an error shows in the comparison
	return response.StatusCode, string(text)
}

// The first node that receives a request dies without a response, and may have carried it out.
func TestOnlyReadsAndWritesWithAKeyAreRepeatedWhenAFakeNodeDies(t *testing.T) {
	t.Parallel()
	for _, proxy := range []Proxy{HAProxy, Nginx} {
		for _, c := range []struct {
			method, key string
			isRepeated  bool
		}{
			{http.MethodGet, "", true},
			{http.MethodPost, "", false},
			{http.MethodPut, "", false},
			{http.MethodDelete, "", false},
			{http.MethodPost, testKey, proxy == HAProxy},
		} {
			t.Run(fmt.Sprint(proxy, " ", c.method, " ", c.key), func(t *testing.T) {
				var received atomic.Int32
				b := startFakeNodes(t, proxy, func(_ int32, _ http.ResponseWriter, r *http.Request) {
					if r.URL.Path != "/api/work" {
						return
					}

					if key := r.Header.Get(spec.HeaderIdempotencyKey); key != c.key {
						t.Errorf("the node received the key %q", key)
					}

					if received.Add(1) == 1 {
						panic(http.ErrAbortHandler)
					}
				})

				status, body := send(t, b, c.method, "/api/work", c.key)
				wantStatus, wantReceived := http.StatusBadGateway, int32(1)
				if c.isRepeated {
					wantStatus, wantReceived = http.StatusOK, 2
				}

				if status != wantStatus || received.Load() != wantReceived {
					t.Errorf("the nodes received the request %d times, and the response is %d %s", received.Load(), status, body)
				}
			})
		}
	}
}

// A write without a key must still succeed if its node stops being ready meanwhile, as in a rolling restart.
func TestHAProxyLetsUnreadyFakeNodeFinishItsRequests(t *testing.T) {
	t.Parallel()
	var unready, refusals atomic.Int32 // the number of the node that has the write, and its failed checks
	b := startFakeNodes(t, HAProxy, func(node int32, w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/api/work":
			if !unready.CompareAndSwap(0, node) {
				t.Error("the write was repeated")
			}

			_ = poll.Wait(r.Context(), "failed checks", poll.Timeout, func(context.Context) (bool, error) {
				return refusals.Load() > 4, nil
			})
		case r.URL.Path == "/readyz" && unready.Load() == node:
			refusals.Add(1)
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})

	_, node := send(t, b, http.MethodPost, "/api/work", "")
	if node != fmt.Sprint(unready.Load()) {
		t.Fatalf("the response to the write is %q", node)
	}

	for _, method := range []string{http.MethodGet, http.MethodPost} {
		for range 6 {
			if _, other := send(t, b, method, "/", ""); other == node {
				t.Fatalf("the node received a new %s while it was not ready", method)
			}
		}
	}
}

func TestHAProxyRepeatsARequestThatAFrozenFakeNodeHolds(t *testing.T) {
	t.Parallel()
	var frozen atomic.Int32
	b := startFakeNodes(t, HAProxy, func(node int32, _ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/api/work" {
			frozen.CompareAndSwap(0, node)
		}

		if frozen.Load() == node {
			<-r.Context().Done()
		}
	})

	status, node := send(t, b, http.MethodPut, "/api/work", testKey)
	if status != http.StatusOK || node == fmt.Sprint(frozen.Load()) {
		t.Errorf("node %d is frozen, and the response is %d %s", frozen.Load(), status, node)
	}
}

// Every node takes three seconds for everything, so that all of them fail their checks for readiness.
func TestHAProxyKeepsServingWhileAllFakeNodesAreBusy(t *testing.T) {
	t.Parallel()
	var isBusy atomic.Bool
	var failedChecks [3]atomic.Int32
	areAllDown := func(context.Context) (bool, error) {
		return min(failedChecks[0].Load(), failedChecks[1].Load(), failedChecks[2].Load()) > 2, nil
	}

	b := startFakeNodes(t, HAProxy, func(node int32, _ http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/api/work":
			isBusy.Store(true)
			_ = poll.Wait(r.Context(), "failed checks", poll.Timeout, areAllDown) // the caller checks the response
		case isBusy.Load() && !sleep.For(r.Context(), 3*time.Second) && r.URL.Path == "/readyz":
			failedChecks[node-1].Add(1)
		}
	})

	startEchoingHubs(t, b)
	connect := func() net.Conn {
		conn, err := b.Network.Dial(b.Host.Address + ":5671")
		must(t, err)
		t.Cleanup(func() { conn.Close() })
		return conn
	}

	agent := connect()
	checkEcho(t, "an agent", agent)

	if status, body := send(t, b, http.MethodPost, "/api/work", ""); status != http.StatusOK {
		t.Errorf("a write that was under way: %d %s", status, body)
	}

	checkEcho(t, "an agent that was connected", agent)
	checkEcho(t, "a new agent", connect())
	for _, method := range []string{http.MethodGet, http.MethodPost} {
		if status, body := send(t, b, method, "/", ""); status != http.StatusOK {
			t.Errorf("a new %s: %d %s", method, status, body)
		}
	}
}

// startEchoingHubs makes the nodes' ports for agents send back what they receive.
func startEchoingHubs(t *testing.T, b *Balancer) {
	for _, host := range b.NodeHosts {
		listener, err := guest.InNamespace("/run/netns/"+host.Name, func() (net.Listener, error) {
			return net.Listen("tcp4", ":5671")
		})
		must(t, err)
		t.Cleanup(func() { listener.Close() })
		go func() {
			for {
				conn, err := listener.Accept()
				if err != nil {
					return
				}

				go func() {
					defer conn.Close()
					_, _ = io.Copy(conn, conn)
				}()
			}
		}()
	}
}

func checkEcho(t *testing.T, who string, conn net.Conn) {
	t.Helper()
	must(t, conn.SetDeadline(time.Now().Add(poll.Timeout)))
	fmt.Fprint(conn, "ping")

	var echo strings.Builder
	if _, err := io.CopyN(&echo, conn, 4); err != nil {
		t.Errorf("%s can't reach a node: %v", who, err)
	}
}

func TestHAProxyHidesThePrivatePathsOfFakeNodes(t *testing.T) {
	t.Parallel()
	b := startFakeNodes(t, HAProxy, func(int32, http.ResponseWriter, *http.Request) {})
	for _, path := range []string{"/metrics", "//metrics/", "/%6detrics", "/bus/auth/user", "/bus//auth"} {
		if status, body := send(t, b, http.MethodGet, path, ""); status != http.StatusNotFound {
			t.Errorf("%s: %d %s", path, status, body)
		}
	}
}
