package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/site"
)

// Peer is a system of three nodes on this machine, with default settings, that the load generator can use.
type Peer interface {
	// Target returns the arguments that select the system in the load generator.
	Target() []string
	// Addrs returns the client address of each node.
	Addrs() []string
	Process(node int) *site.Process
	// Leader waits until all nodes serve, and returns the index of the leader.
	Leader(ctx context.Context) (int, error)
	Stop() error
}

// etcdLimit bounds the start of etcd, also on a busy machine.
const etcdLimit = 60 * time.Second

// Muster is a cluster of three `muster server` processes.
type Muster struct {
	Site    *site.Site
	keyFile string
}

// loadOrg is the organization whose settings the load generator writes.
const loadOrg = "load"

// StartMuster starts Muster and prepares it for the load generator.
func StartMuster(ctx context.Context, bin, dir string, args ...string) (*Muster, error) {
	return startMusterWith(ctx, site.Config{Bin: bin, Dir: dir, Args: args})
}

func startMusterWith(ctx context.Context, cfg site.Config) (*Muster, error) {
	s, err := site.Start(ctx, cfg)
	if err != nil {
		return nil, err
	}

	p := &Muster{Site: s, keyFile: filepath.Join(cfg.Dir, "application-key")}
	if err := p.prepare(ctx); err != nil {
		return nil, errors.Join(err, s.Stop())
	}

	return p, nil
}

// prepare creates the organization, and an API key that may write its settings.
func (p *Muster) prepare(ctx context.Context) error {
	c, err := p.Site.Client(0)
	if err != nil {
		return err
	}

	if err := c.Call(ctx, client.Op{Name: "organizations.create", Body: map[string]string{"name": loadOrg}},
		nil); err != nil {
		return fmt.Errorf("making the organization: %w", err)
	}

	var key model.ApplicationKey
	op := client.Op{
		Name:   "applicationkeys.create",
		Params: map[string]string{"org": loadOrg},
		Body:   map[string]string{"name": "bench", "method": model.KeyToken, "group": "users"},
	}

	if err := c.Call(ctx, op, &key); err != nil {
		return fmt.Errorf("creating the API key: %w", err)
	}

	return os.WriteFile(p.keyFile, []byte(key.Token+"\n"), 0o600)
}

// Target implements Peer.
func (p *Muster) Target() []string {
	return []string{"-target", "rest", "-org", loadOrg, "-key-file", p.keyFile}
}

// Addrs implements Peer.
func (p *Muster) Addrs() (out []string) {
	for _, n := range p.Site.Nodes {
		out = append(out, n.HTTP)
	}

	return out
}

// Process implements Peer.
func (p *Muster) Process(node int) *site.Process { return p.Site.Nodes[node].Process }

// Leader implements Peer.
func (p *Muster) Leader(ctx context.Context) (int, error) {
	for i := range p.Site.Nodes {
		if err := p.Site.WaitReady(ctx, i); err != nil {
			return 0, err
		}
	}

	if err := p.Site.WaitVoters(ctx, len(p.Site.Nodes)); err != nil {
		return 0, err
	}

	return p.Site.Leader(ctx)
}

// Stop implements Peer.
func (p *Muster) Stop() error { return p.Site.Stop() }

// Etcd is a cluster of Debian's etcd with default settings.
type Etcd struct {
	procs []*site.Process
	urls  []string
}

// StartEtcd starts three members of the installed etcd on free loopback ports, with their data below dir, and waits
// until they have a leader.
func StartEtcd(ctx context.Context, dir string) (*Etcd, error) {
	bin, err := exec.LookPath("etcd")
	if err != nil {
		return nil, fmt.Errorf("%w: run scripts/setup-lab etcd-server", err)
	}

	const host = "127.0.0.1"
	ports, err := freeport.Take(host, 6)
	if err != nil {
		return nil, err
	}

	at := func(i int) string { return net.JoinHostPort(host, strconv.Itoa(ports[i])) }
	var members []string
	for i := range 3 {
		members = append(members, fmt.Sprintf("e%d=http://%s", i, at(3+i)))
	}

	p := &Etcd{}
	for i := range 3 {
		name := fmt.Sprintf("e%d", i)
		p.urls = append(p.urls, at(i))
		p.procs = append(p.procs, site.NewProcess(name, filepath.Join(dir, name, "log"), bin, "--name",
			name, "--data-dir", filepath.Join(dir, name, "data"),
			"--listen-client-urls", "http://"+at(i), "--advertise-client-urls", "http://"+at(i),
			"--listen-peer-urls", "http://"+at(3+i), "--initial-advertise-peer-urls", "http://"+at(3+i),
			"--initial-cluster", strings.Join(members, ","), "--initial-cluster-state", "new"))
	}

	for _, proc := range p.procs {
		if err := proc.Start(); err != nil {
			return nil, errors.Join(err, p.Stop())
		}
	}

	if _, err := p.Leader(ctx); err != nil {
		return nil, errors.Join(err, p.Stop())
	}

	return p, nil
}

// Target implements Peer.
func (p *Etcd) Target() []string { return []string{"-target", "etcd"} }

// Addrs implements Peer.
func (p *Etcd) Addrs() []string { return p.urls }

// Process implements Peer.
func (p *Etcd) Process(node int) *site.Process { return p.procs[node] }

// etcdStatus is the part of a response of etcd's JSON gateway that is used here. The gateway encodes 64-bit
// numbers as strings.
type etcdStatus struct {
	Header struct {
		Member string `json:"member_id"`
	} `json:"header"`
	Leader string `json:"leader"`
}

// Leader waits until each node answers a linearizable read and all report the same leader.
func (p *Etcd) Leader(ctx context.Context) (int, error) {
	leader := -1
	err := poll.Wait(ctx, "etcd to serve on all nodes", etcdLimit, func(ctx context.Context) (bool, error) {
		leader = -1
		named := map[string]bool{}
		for i := range p.urls {
			if err := p.call(ctx, i, "/v3/kv/range", `{"key":"AA=="}`, &struct{}{}); err != nil {
				return false, err
			}

			var st etcdStatus
			if err := p.call(ctx, i, "/v3/maintenance/status", `{}`, &st); err != nil {
				return false, err
			}

			named[st.Leader] = true
			if st.Leader == st.Header.Member {
				leader = i
			}
		}

		return leader >= 0 && len(named) == 1, nil
	})

	return leader, err
}

// call posts a JSON body to a node's gateway, and decodes the response into out.
func (p *Etcd) call(ctx context.Context, node int, path, body string, out any) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodPost,
		"http://"+p.urls[node]+path, bytes.NewReader([]byte(body)))
	if err != nil {
		return fmt.Errorf("call etcd: %w", err)
	}

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return fmt.Errorf("call etcd: %w", err)
	}

	defer func() { _ = resp.Body.Close() }()

	b, err := io.ReadAll(resp.Body)
	if err != nil {
		return fmt.Errorf("call etcd: %w", err)
	}

	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("call etcd: status %d: %.200s", resp.StatusCode, b)
	}

	if err := json.Unmarshal(b, out); err != nil {
		return fmt.Errorf("call etcd: %w", err)
	}

	return nil
}

// Stop kills etcd, which ends with an error status after SIGTERM too.
func (p *Etcd) Stop() error {
	for _, proc := range p.procs {
		proc.Kill()
	}

	return nil
}

// BuildLoad builds the load generator. The working directory must be the repository's root.
func BuildLoad(ctx context.Context, dir string) (string, error) {
	out := filepath.Join(dir, "load")
	cmd := exec.CommandContext(ctx, "go", "build", "-C", filepath.Join("test", "bench", "load"), "-o", out, ".")
	if text, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("building the load generator: %w: %s", err, bytes.TrimSpace(text))
	}

	return out, nil
}

// LoadReport is the output of the load generator. Times are in milliseconds.
type LoadReport struct {
	Ops     int     `json:"ops"`
	Rate    float64 `json:"rate"`
	P50     float64 `json:"p50"`
	P99     float64 `json:"p99"`
	Missing int     `json:"missing"`
	Read    int     `json:"read"`
	CPU     float64 `json:"cpu"`  // processor time of all nodes per operation, in microseconds
	Idle    float64 `json:"idle"` // share of the machine's processor time that was unused
}

// Load runs the load generator against a system.
func Load(ctx context.Context, bin string, sys Peer, more ...string) (LoadReport, error) {
	args := append(sys.Target(), "-nodes", strings.Join(sys.Addrs(), ","))
	var pids []string
	for i := range sys.Addrs() {
		pids = append(pids, strconv.Itoa(sys.Process(i).Pid()))
	}

	cmd := exec.CommandContext(ctx, bin, append(append(args, "-pids", strings.Join(pids, ",")), more...)...)
	var out, stderr bytes.Buffer
	cmd.Stdout = &out
	cmd.Stderr = &stderr
	if err := cmd.Run(); err != nil {
		return LoadReport{}, fmt.Errorf("the load generator: %w: %s", err, bytes.TrimSpace(stderr.Bytes()))
	}

	var l LoadReport
	if err := json.Unmarshal(out.Bytes(), &l); err != nil {
		return LoadReport{}, fmt.Errorf("decode the output of the load generator: %w", err)
	}

	return l, nil
}
