package libvirt

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	virt "github.com/digitalocean/go-libvirt"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/internal/sleep"
)

// connectTimeout bounds the time until the daemon's first response.
const connectTimeout = 45 * time.Second

// handle records where a machine's domain and volumes are, so that the driver still finds them after the settings
// change.
type handle struct {
	URL   string `json:"url"`
	Pool  string `json:"pool"`
	Key   string `json:"key"`
	Owner string `json:"owner"` // as in the names of volumes
	// Host and PoolID identify the hypervisor behind a socket, which is another one on each machine of a cluster.
	Host   string `json:"host,omitempty"`
	PoolID string `json:"poolId,omitempty"`
}

// String returns the handle as it is stored.
func (h handle) String() string {
	text, _ := json.Marshal(h) // strings always encode
	return string(text)
}

// Place implements drivers.Watcher.
func (*Driver) Place(text string) string {
	var h handle
	_ = json.Unmarshal([]byte(text), &h) // Watch reports a wrong handle
	return h.URL
}

// session is the connection of one call. It runs one request at a time.
type session struct {
	rpc      *virt.Libvirt
	tunnel   dialFunc
	close    context.CancelFunc
	call     drivers.Call
	settings settings
	endpoint endpoint
	handle   handle
}

// connect opens a session with the hypervisor that the call's handle or settings name. The session lasts until its
// close function is called or ctx ends, which is also the only way to interrupt a request. Connection errors name the
// setting to change. They are final if libvirt refuses the connection, and temporary if it does not respond.
//
// If the settings have another URL than the handle, the hypervisor may have moved, or the URL may only be meant for new
// machines. The machine's domain decides. Its disk doesn't, because hypervisors can share a pool.
func connect(ctx context.Context, c drivers.Call) (*session, error) {
	var stored handle
	configured := cmp.Or(settings(c.Settings).text(keyURL), defaultURL)
	if c.Agent != nil || json.Unmarshal([]byte(c.Handle), &stored) != nil || stored.URL == configured {
		return openSession(ctx, c)
	}

	moved := c
	moved.Handle = handle{URL: configured, Pool: stored.Pool, Owner: stored.Owner}.String()
	if s, err := openSession(ctx, moved); err == nil {
		if _, err := s.ownDomain(); err == nil {
			return s, nil
		}

		s.close()
	}

	s, err := openSession(ctx, c)
	if err != nil {
		return nil, fmt.Errorf("the machine was not found at the configured URL, and its earlier URL fails: %w", err)
	}

	return s, nil
}

// openSession is connect for the URL in the call's handle, or in its settings if it has no handle.
func openSession(ctx context.Context, c drivers.Call) (*session, error) {
	s := &session{call: c, settings: c.Settings}
	if err := s.locate(); err != nil {
		return nil, err
	}

	ctx, s.close = context.WithCancel(ctx)

	// The timeout applies only until connect returns.
	defer time.AfterFunc(connectTimeout, s.close).Stop()

	conn, tunnel, err := s.endpoint.dial(ctx, c)
	if err != nil {
		s.close()
		return nil, err
	}

	// A tenant chooses the hypervisor, so guard validates its packets, and charges them to the organization's share of
	// this node's memory.
	g := &guard{Conn: conn}
	if c.Memory != nil {
		g.memory = &budget{shares: c.Memory, orgID: c.Owner.Organization}
		context.AfterFunc(ctx, g.memory.end)
	}

	s.rpc = virt.NewWithDialer(g)
	s.tunnel = tunnel
	if err = s.rpc.ConnectToURI(virt.ConnectURI(s.endpoint.driver + "://" + cmp.Or(s.endpoint.path, "/"))); err == nil {
		// A local URL means a different hypervisor on each node, so check that this is the one that has the machine.
		if err := s.identify(); err != nil {
			s.close()
			return nil, err
		}

		return s, nil
	}

	s.close()
	if g.memory.wasRefused() {
		return nil, drivers.Unavailable(s.endpoint.addressKey(),
			"the hypervisors of this organization send more at once than this node keeps for it: try again later")
	}

	if hasCode(err, virt.ErrAuthFailed) || hasCode(err, virt.ErrAuthUnavailable) {
		return nil, drivers.Invalid(s.endpoint.addressKey(), "%v: add the user who connects to the group libvirt", err)
	}

	if isRefusal(err) {
		return nil, drivers.Invalid(s.endpoint.addressKey(), "libvirt refuses it: %s", explain(err))
	}

	return nil, drivers.Unavailable(s.endpoint.addressKey(), "libvirtd does not answer, or has closed the connection")
}

// identify makes sure that a local socket leads to the machine's hypervisor. qemu:///system means a different
// hypervisor on each node, and on the wrong one the machine would appear to be deleted. So a new handle records the
// node's host name and the pool's UUID, and later calls return a temporary error if both differ. Either one alone may
// change.
func (s *session) identify() error {
	if s.endpoint.transport != viaUnix || s.endpoint.driver == driverTest {
		return nil
	}

	pool, err := s.rpc.StoragePoolLookupByName(s.handle.Pool)
	if err != nil && !isRefusal(err) {
		return wrap("find the pool", err)
	}

	host, err := os.Hostname()
	if s.handle.Host == "" {
		s.handle.Host = host
		s.handle.PoolID = formatUUID(pool.UUID)
	}

	if host != s.handle.Host && formatUUID(pool.UUID) != s.handle.PoolID {
		return drivers.Unavailable(keyURL, "the machine is on %s, but on this node the URL means %s: "+
			"make the node on %[1]s the leader, and use qemu+ssh for new machines",
			s.handle.Host, host)
	}

	return err
}

// locate sets s.handle and s.endpoint without contacting the hypervisor. The URL and pool in an existing handle take
// precedence over the settings, so that a machine is still found after its settings change.
//
// The handle is the JSON string by which the driver finds a machine again. It is empty for a new machine.
func (s *session) locate() (err error) {
	configured := cmp.Or(s.settings.text(keyURL), defaultURL)

	// If the hypervisor is reached through the Muster agent that runs on it, that agent has reported the URL.
	if s.call.Agent != nil {
		configured = s.call.Agent.URI
	}

	s.handle = handle{URL: configured, Pool: cmp.Or(s.settings.text(keyPool), "default"), Owner: ownerTag(s.call.Owner)}

	// Decoding an existing handle overwrites the values from the settings.
	if s.call.Handle != "" && json.Unmarshal([]byte(s.call.Handle), &s.handle) != nil {
		return drivers.Final(errors.New("the machine was not created by the libvirt driver"))
	}

	s.handle.Key = s.call.Key
	if s.call.Agent != nil {
		err = s.locateAgent()
	} else {
		s.endpoint, err = parseEndpoint(s.handle.URL)
	}

	if err != nil {
		return err
	}

	// The SSH key always comes from the current settings. The user name belongs with that key, so take it from the
	// configured URL too, as long as that URL still names the same hypervisor.
	if current, err := parseEndpoint(configured); err == nil &&
		current.host == s.endpoint.host && current.transport == viaSSH {
		s.endpoint.user = current.user
	}

	// libvirt's test driver has another name for its default pool.
	if s.endpoint.driver == driverTest && s.handle.Pool == "default" {
		s.handle.Pool = "default-pool"
	}

	return nil
}

// receive runs a request that streams to w. If w fails it ends the session, since go-libvirt cannot abort a stream.
func (s *session) receive(w io.Writer, request func(io.Writer) error) error {
	var failed error
	err := request(writerFunc(func(p []byte) (int, error) {
		if failed == nil {
			if _, failed = w.Write(p); failed != nil {
				s.close()
			}
		}

		return len(p), nil
	}))

	return cmp.Or(failed, err)
}

type writerFunc func([]byte) (int, error)

// Write implements io.Writer.
func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// withHeartbeat runs work, which cannot report progress itself, and reports step every 10 seconds to restart the call's
// timeout. After limit it stops reporting, so that the timeout can end work that hangs.
func (s *session) withHeartbeat(step drivers.Step, text string, limit time.Duration, work func() error) error {
	s.call.Report(step, text)

	var wg sync.WaitGroup
	defer wg.Wait()

	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()

	wg.Go(func() {
		for sleep.For(ctx, 10*time.Second) {
			s.call.Report(step, text)
		}
	})

	// The work stays in this goroutine, where the caller recovers from its panics.
	return work()
}
