//go:build torture

package e2e

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/site"
)

const (
	aloneFor        = 3 * time.Second
	togetherFor     = 12 * time.Second
	inHostile       = "/organizations/" + hostileOrg
	hostileHost     = inHostile + "/environments/e/hosts/h"
	usesOfLinks     = "one-time addresses"
	listsOfPlatform = "lists of a platform" // the status 100 counts the unfinished packets
	usedKey         = "a-key-that-was-used-before"
	largeFailure    = `<#assign all = []><#list 1..30 as i><#assign all = all + [i?c?left_pad(1000000)]></#list>${missing}`
)

// TestOneAccountCannotExhaustANode lets one account send the most expensive requests of each kind without pauses: each
// kind alone, then all at once. The node must stay under 1 GiB, and each change and event of another organization must
// arrive within a second.
func TestOneAccountCannotExhaustANode(t *testing.T) {
	q := newExhaustibleNode(t)
	q.hostileOrganization()
	measureExhaustion(t, q, newExhauster(q.rig, http.StatusContinue))
}

func TestSelfRegisteredUserCannotExhaustANode(t *testing.T) {
	q := newExhaustibleNode(t, "--open-registration", "--user-organizations", "1")
	q.hostileUserOrganization()
	e := newExhauster(q.rig, http.StatusConflict)
	measureExhaustion(t, q, e)
	if e.seen[listsOfPlatform][http.StatusContinue] > 0 {
		t.Error("a user organization has reached the node's own hypervisor")
	}
}

// newExhaustibleNode starts one node with its default memory settings, and with more options in args.
func newExhaustibleNode(t *testing.T, args ...string) *quiet {
	defaults := []string{"env", "-u", "GOGC", "-u", "GOMEMLIMIT"}
	return newQuiet(t, site.Config{Nodes: 1, Prefix: defaults, Args: append(args, "--platform-allow", "local")})
}

// measureExhaustion runs the attacks of e, and checks the node's memory and the delays of the quiet organization.
func measureExhaustion(t *testing.T, q *quiet, e *exhauster) {
	states := q.hostStates()
	var attacks sync.WaitGroup
	defer attacks.Wait()

	var ended atomic.Bool
	attacks.Go(func() {
		defer ended.Store(true)
		e.run()
	})

	slowest := map[string]time.Duration{}
	rounds := 0
	timed := func(what string, f func()) {
		start := time.Now()
		f()
		slowest[what] = max(slowest[what], time.Since(start))
	}

	for ; !ended.Load(); rounds++ {
		timed("a change on a host, and its event at a webhook", func() {
			q.port++
			q.set("host", q.settingOp(), q.params("host", "web1", "key", "port"), "port", fmt.Sprint(q.port))
			<-q.events
			q.waitForChange("web1", rounds+1) // change 0 has installed the application
		})

		timed("an event host.state", func() {
			name := fmt.Sprint("new", rounds)
			q.call(client.Op{Name: "hosts.create", Params: q.params(), Body: map[string]string{"name": name}}, nil)
			for <-states != name {
			}
		})
	}

	for what, elapsed := range slowest {
		t.Logf("%s: at most %s in %d rounds", what, elapsed.Round(time.Millisecond), rounds)
		if elapsed > time.Second {
			t.Errorf("%s took too long", what)
		}
	}

	size := resident(t, q.site.Nodes[0].Pid())
	t.Logf("the node took %d MiB", size>>20)
	if size >= 1<<30 {
		t.Error("the node took too much memory")
	}
}

// waitForChange waits until one change of a host has ended. waitForChanges reads the whole history, which under attack
// takes longer than the change itself, and longer in each round.
func (q *quiet) waitForChange(host string, num int) {
	q.t.Helper()
	op := client.Op{Name: "host.changes.show", Params: q.params("host", host, "num", fmt.Sprint(num))}
	poll.Until(q.t, fmt.Sprintf("change %d of %s to end", num, host), func() bool {
		var change model.ChangeView
		q.call(op, &change)
		return !change.Pending()
	})
}

// hostStates returns the names of the hosts in the organization's events host.state.
func (q *quiet) hostStates() <-chan string {
	names := make(chan string, 10_000)
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var event struct {
			Type string
			Data model.EventNote
		}

		if json.NewDecoder(r.Body).Decode(&event) == nil && event.Type == "host.state" {
			names <- event.Data.Host
		}
	}))

	q.t.Cleanup(receiver.Close)
	q.webhook(q.params(), "states", receiver.Listener.Addr().(*net.TCPAddr).Port, "host.*")
	return names
}

// exhauster is the administrator of the hostile organization.
type exhauster struct {
	*rig
	http       *http.Client
	listStatus int // the status that a list of the platform's machines must get

	mu   sync.Mutex
	seen map[string]map[int]int // number of responses, by attack and status
}

// newExhauster prepares the attacks in the hostile organization, which must exist.
func newExhauster(r *rig, listStatus int) *exhauster {
	from := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
	e := &exhauster{
		rig:        r,
		http:       &http.Client{Transport: &http.Transport{DialContext: from.DialContext, MaxIdleConnsPerHost: 2000}},
		listStatus: listStatus,
		seen:       map[string]map[int]int{},
	}

	form := "--B\r\nContent-Disposition: form-data; name=\"file\"\r\n\r\n" + largeFailure + "\r\n--B--\r\n"
	platform := `{"name": "p", "driver": {"className": "com.guardis.cortex.server.driver.LibvirtDriver"},
		"settings": [{"key": "libvirt.connectUrl", "value": "qemu:///system?socket=` + e.hypervisor() + `"}]}`

	// Only a cluster administrator may name a socket.
	r.call(client.Op{
		Name:   "platforms.create",
		Params: map[string]string{"org": hostileOrg},
		Body:   json.RawMessage(platform),
	}, nil)

	for _, step := range [][]string{
		{"/account/_signin_code", "", spec.HeaderIdempotencyKey, usedKey},
		{inHostile + "/applications/", webApp},
		{inHostile + "/applications/web/files/conf/content", form, "Content-Type", "multipart/form-data; boundary=B"},
		{hostileHost + "/applications/", `{"application": "web"}`},
	} {
		if status, body := e.send(r.ctx, "POST", step[0], step[1], step[2:]...); status == 0 || status > 299 {
			r.t.Fatalf("POST %s: %d %s", step[0], status, body)
		}
	}

	return e
}

// hypervisor returns the socket of a daemon that sends all but the end of the largest packet.
func (e *exhauster) hypervisor() string {
	path := filepath.Join(e.t.TempDir(), "s")
	ln, err := net.Listen("unix", path)
	if err != nil {
		e.t.Fatal(err)
	}

	e.t.Cleanup(func() { _ = ln.Close() })
	packet := make([]byte, 8<<20-1)
	binary.BigEndian.PutUint32(packet, 8<<20)
	go func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			go func() {
				defer conn.Close()
				if _, err := conn.Write(packet); err == nil {
					e.count(listsOfPlatform, http.StatusContinue)
				}

				_, _ = io.Copy(io.Discard, conn)
			}()
		}
	}()

	return path
}

// send returns the status 0 if there is no response.
func (e *exhauster) send(
	ctx context.Context, method, path, body string, headers ...string,
) (status int, response []byte) {
	req, err := http.NewRequestWithContext(ctx, method, e.site.Nodes[0].API()+path, strings.NewReader(body))
	if err != nil {
		return 0, nil
	}

	if !strings.HasPrefix(path, "/links/") {
		req.SetBasicAuth(hostileUser, hostilePass)
	}

	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}

	resp, err := e.http.Do(req)
	if err != nil {
		return 0, nil
	}
	defer resp.Body.Close()
	response, _ = io.ReadAll(resp.Body)
	return resp.StatusCode, response
}

func (e *exhauster) count(what string, status int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.seen[what] == nil {
		e.seen[what] = map[int]int{}
	}

	e.seen[what][status]++
}

// useLink asks for a one-time address, and sends 40 requests for it at once.
func (e *exhauster) useLink(ctx context.Context) int {
	var link spec.FileLink
	status, body := e.send(ctx, "GET", hostileHost+"/applications/web/files/conf/link?short=true", "")
	if json.Unmarshal(body, &link) != nil || status != http.StatusOK {
		return status
	}

	var wg sync.WaitGroup
	for range 40 {
		wg.Go(func() {
			_, rest, _ := strings.Cut(link.URL, "/links/")
			status, _ := e.send(ctx, "GET", "/links/"+rest, "")
			e.count(usesOfLinks, status)
		})
	}

	wg.Wait()
	return status
}

// attack is a request that many clients repeat.
type attack struct {
	what    string
	clients int
	status  int // shows that it has reached what it attacks
	send    func(ctx context.Context) int
}

func (e *exhauster) attacks() []attack {
	var bomb bytes.Buffer
	zip := gzip.NewWriter(&bomb)

	// A buffer does not fail.
	_, _ = io.WriteString(zip, `{"name": "", "description": "`+strings.Repeat("x", 4<<20-100)+`"}`)
	_ = zip.Close()
	request := func(method, path, body string, headers ...string) func(context.Context) int {
		return func(ctx context.Context) int {
			status, _ := e.send(ctx, method, path, strings.Replace(body, "RANDOM", rand.Text(), 1), headers...)
			return status
		}
	}

	design := `{"designs": [{"name": "d", "views": {"v": {"map": "(function() { for (;;); })()"}}}]}`
	return []attack{
		{"writes to a host", 4, 200, request("PUT", hostileHost, `{"description": "RANDOM"}`)},
		{usesOfLinks, 1, 400, e.useLink},
		{listsOfPlatform, 250, e.listStatus, request("GET", inHostile+"/platforms/p/machines", "")},
		{"designs with a used key", 4, 422,
			request("PUT", "/organizations/none/inventory/designs/", design, spec.HeaderIdempotencyKey, usedKey)},
		{"gzip with a used key", 400, 422, request("POST", "/organizations/none/applications/", bomb.String(),
			"Content-Encoding", "gzip", spec.HeaderIdempotencyKey, usedKey)},
		{"gzip with permission", 400, 400,
			request("POST", inHostile+"/applications/", bomb.String(), "Content-Encoding", "gzip")},
	}
}

// run makes each attack alone, and then all at once.
func (e *exhauster) run() {
	all := e.attacks()
	for _, a := range all {
		start := time.Now()
		e.repeat(aloneFor, a)
		e.t.Logf("after %s of %s: %d MiB",
			time.Since(start).Round(time.Second), a.what, resident(e.t, e.site.Nodes[0].Pid())>>20)
	}

	e.repeat(togetherFor, all...)
	e.mu.Lock()
	defer e.mu.Unlock()
	for what, seen := range e.seen {
		e.t.Logf("%s: %v", what, seen)
		if seen[http.StatusInternalServerError] > 0 {
			e.t.Errorf("%s caused internal errors", what)
		}
	}
}

// repeat makes attacks for a time, and at least until the first has ever had its status.
func (e *exhauster) repeat(least time.Duration, attacks ...attack) {
	var wg sync.WaitGroup
	defer wg.Wait()

	ctx, cancel := context.WithCancel(e.ctx)
	defer cancel()

	for _, a := range attacks {
		for range a.clients {
			wg.Go(func() {
				for ctx.Err() == nil {
					e.count(a.what, a.send(ctx))
				}
			})
		}
	}

	start := time.Now()
	first := attacks[0]
	err := poll.Wait(ctx, fmt.Sprintf("%s to get the status %d", first.what, first.status),
		limit, func(context.Context) (bool, error) {
			e.mu.Lock()
			defer e.mu.Unlock()
			return e.seen[first.what][first.status] > 0 && time.Since(start) > least, nil
		})
	if err != nil {
		e.t.Error(err)
	}
}
