// Package site runs the built programs as a complete installation on this machine, with nodes and agents as processes.
// The demonstrations, end-to-end tests and benchmarks use it. It controls the programs only as a user would: through
// flags, files and the API.
package site

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/poll"
)

// Config describes the installation.
type Config struct {
	Bin    string   // directory with muster and muster-agent
	Dir    string   // directory for everything that the site writes
	Nodes  int      // default 3
	Host   string   // address of all nodes; default 127.0.0.1
	Prefix []string // put before each node's command line, for example to enter a network namespace
	// Place overrides for a node, counted from 0, where it runs; nil treats all nodes alike.
	Place           func(i int) Place
	Bus             string   // broker in place of the embedded hubs: passed as --bus
	BusPasswordFile string   // passed as --bus-password-file
	Args            []string // more arguments for each node
	Admin           bool     // nodes get --admin-listen; they always do with Bus
	Detach          bool     // nodes and agents keep running when this process ends
	Debug           bool     // nodes log at debug
	// StartLimit bounds each wait for a ready node, a leader or voters. The default of a minute is enough for little
	// data on a busy machine.
	StartLimit time.Duration
	// Dial connects this process to the nodes; nil uses net.Dialer. A site in a network namespace needs it.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// TLS verifies nodes that serve HTTPS. It requires Dial, and their certificate in Args.
	TLS *tls.Config
	// DefaultPorts makes the nodes listen on the ports of a real installation. Place must give each its own address.
	DefaultPorts bool
}

// Place says where one node runs. An empty field takes the value of Config.
type Place struct {
	Bin    string
	Host   string
	Prefix []string
	Args   []string // appended to Config.Args
}

// Site is a running installation.
type Site struct {
	cfg    Config
	http   *http.Client // nil uses the client's default
	Nodes  []*Node
	Agents []*Agent
	Org    string
	Env    string
}

// Node is one orchestrator process with its addresses.
type Node struct {
	*Process
	Dir     string
	HTTP    string // host:port
	Cluster string
	Gossip  string
	BusAddr string
	Admin   string // host:port of --admin-listen, or ""
	scheme  string
	join    bool
}

// URL returns the root URL of the node's web server.
func (n *Node) URL() string { return n.scheme + "://" + n.HTTP }

// API returns the root URL of the node's API.
func (n *Node) API() string { return n.URL() + "/api" }

// BusURL returns the URL under which agents reach the node's embedded message bus.
func (n *Node) BusURL() string { return "amqps://" + n.BusAddr }

// Probe returns the HTTP status of a health endpoint of the node at address, or 0 without a response.
func Probe(address, path string) int {
	c := &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := c.Get("http://" + address + path)
	if err != nil {
		return 0
	}

	_, _ = io.Copy(io.Discard, resp.Body)
	_ = resp.Body.Close()
	return resp.StatusCode
}

// Events returns the end of the node's log, without the requests, which would crowd out everything else.
func (n *Node) Events() string {
	text, _ := os.ReadFile(n.Log) // a node that has not started has no log
	var lines []string
	for line := range strings.Lines(string(text)) {
		if !strings.Contains(line, `"msg":"request"`) {
			lines = append(lines, line)
		}
	}

	return strings.Join(lines[max(0, len(lines)-60):], "")
}

// Agent is one agent process.
type Agent struct {
	*Process
	Host  string // name of its host in the API
	Root  string
	State string
}

const defaultStartLimit = 60 * time.Second

// Start starts a cluster on free ports and waits until all nodes are ready. It applies the defaults that Config
// documents. If a node fails to start, Start stops the others. Otherwise the caller must call Stop.
func Start(ctx context.Context, cfg Config) (*Site, error) {
	if cfg.Nodes == 0 {
		cfg.Nodes = 3
	}

	if cfg.Host == "" {
		cfg.Host = "127.0.0.1"
	}

	if cfg.StartLimit == 0 {
		cfg.StartLimit = defaultStartLimit
	}

	s := &Site{cfg: cfg, Org: "demo", Env: "production"}
	if cfg.Dial != nil {
		s.http = &http.Client{
			Timeout:   time.Minute,
			Transport: &http.Transport{DialContext: cfg.Dial, TLSClientConfig: cfg.TLS, IdleConnTimeout: time.Minute},
		}
	}

	host := cfg.Host
	if cfg.Prefix != nil || cfg.Place != nil {
		host = "127.0.0.1" // the address may exist only in the namespace, where all ports are free
	}

	ports, err := freeport.Take(host, 5*cfg.Nodes)
	if err != nil {
		return nil, err
	}

	for i := range cfg.Nodes {
		own := ports[5*i : 5*i+5]
		if cfg.DefaultPorts {
			own = []int{8000, 8001, 8002, 5671, 8003}
		}

		n, err := s.newNode(i, own)
		if err != nil {
			return nil, err
		}

		s.Nodes = append(s.Nodes, n)
	}

	if err := s.startAll(ctx); err != nil {
		s.Stop()
		return nil, err
	}

	return s, nil
}

// newNode prepares the directory and command line of node i, without starting it. ports are its five ports: HTTP,
// cluster, gossip, message bus and admin. Every node but the first is set up to join the first.
func (s *Site) newNode(i int, ports []int) (*Node, error) {
	place := Place{Bin: s.cfg.Bin, Host: s.cfg.Host, Prefix: s.cfg.Prefix}
	if s.cfg.Place != nil {
		p := s.cfg.Place(i)
		place.Bin = cmp.Or(p.Bin, place.Bin)
		place.Args = p.Args
		place.Host = cmp.Or(p.Host, place.Host)
		if p.Prefix != nil {
			place.Prefix = p.Prefix
		}
	}

	at := func(k int) string { return net.JoinHostPort(place.Host, strconv.Itoa(ports[k])) }
	name := fmt.Sprintf("n%d", i+1)
	n := &Node{
		Dir:     filepath.Join(s.cfg.Dir, name),
		HTTP:    at(0),
		Cluster: at(1),
		Gossip:  at(2),
		BusAddr: at(3),
		scheme:  "http",
		join:    i > 0,
	}

	if s.cfg.TLS != nil {
		n.scheme = "https"
	}

	argv := append([]string{}, place.Prefix...)
	argv = append(argv, filepath.Join(place.Bin, "muster"), "server", "--name",
		name, "--data", filepath.Join(n.Dir, "data"),
		"--http", n.HTTP, "--cluster", n.Cluster, "--gossip", n.Gossip, "--bus-listen", n.BusAddr, "--advertise", place.Host)
	if n.join {
		argv = append(argv, "--join", s.Nodes[0].Cluster, "--token-file", s.joinToken())
	}

	if s.cfg.Admin || s.cfg.Bus != "" {
		n.Admin = at(4)
		argv = append(argv, "--admin-listen", n.Admin)
	}

	if s.cfg.Bus != "" {
		argv = append(argv, "--bus", s.cfg.Bus)
	}

	if s.cfg.BusPasswordFile != "" {
		argv = append(argv, "--bus-password-file", s.cfg.BusPasswordFile)
	}

	if s.cfg.Debug {
		argv = append(argv, "--log-level", "debug")
	}

	argv = append(argv, s.cfg.Args...)
	argv = append(argv, place.Args...)

	// There is no load balancer that needs time to notice a shutdown. A test can override this with a flag.
	n.Process = newProcess(name, filepath.Join(n.Dir, "log"), []string{"MUSTER_DRAIN=0s"}, argv...)
	n.isDetached = s.cfg.Detach
	return n, os.MkdirAll(n.Dir, 0o755)
}

func (s *Site) joinToken() string { return filepath.Join(s.cfg.Dir, "join-token") }

// startAll starts the first node, which creates the cluster. It then writes a join token to the file that the other
// nodes read, starts them one at a time, and waits until all are voters.
func (s *Site) startAll(ctx context.Context) error {
	if err := s.Nodes[0].Start(); err != nil {
		return err
	}

	if err := s.WaitReady(ctx, 0); err != nil {
		return err
	}

	if len(s.Nodes) == 1 {
		return nil
	}

	c, err := s.Client(0)
	if err != nil {
		return err
	}

	var tok spec.JoinToken
	if err := c.Call(ctx, client.Op{Name: "cluster.token", Body: spec.JoinTokenRequest{Expires: "1h", Uses: new(int)}},
		&tok); err != nil {
		return fmt.Errorf("make a join token: %w", err)
	}

	if err := os.WriteFile(s.joinToken(), []byte(tok.Token+"\n"), 0o600); err != nil {
		return err
	}

	for i, n := range s.Nodes[1:] {
		if err := n.Start(); err != nil {
			return err
		}

		if err := s.WaitReady(ctx, i+1); err != nil {
			return err
		}
	}

	return s.WaitVoters(ctx, len(s.Nodes))
}

// WaitReady waits until node i answers a linearizable read.
func (s *Site) WaitReady(ctx context.Context, i int) error {
	n := s.Nodes[i]
	return poll.Wait(ctx, n.Name+" to be ready", s.cfg.StartLimit, func(ctx context.Context) (bool, error) {
		select {
		case <-n.Done():
			return false, poll.Permanent(fmt.Errorf("%s ended:\n%s", n.Name, n.Tail()))
		default:
		}

		c, err := s.Client(i)
		if err != nil {
			return false, err
		}

		_, err = client.List[map[string]any](ctx, c, client.Op{Name: "users.list"})
		return err == nil, err
	})
}

// WaitVoters waits until the cluster has n voters.
func (s *Site) WaitVoters(ctx context.Context, n int) error {
	return poll.Wait(ctx, strconv.Itoa(n)+" voters", s.cfg.StartLimit, func(ctx context.Context) (bool, error) {
		st, err := s.Status(ctx)
		if err != nil {
			return false, err
		}

		voters := 0
		for _, m := range st.Members {
			if m.Voter {
				voters++
			}
		}

		return voters == n && st.Leader != "", nil
	})
}

// Client returns a client of node i, logged in as the first administrator.
func (s *Site) Client(i int) (*client.Client, error) {
	pw, err := os.ReadFile(s.AdminPasswordFile())
	if err != nil {
		return nil, err
	}

	return client.New(client.Config{
		URL:      s.Nodes[i].API(),
		User:     "admin",
		Password: strings.TrimSpace(string(pw)),
		HTTP:     s.http,
	})
}

// AdminPasswordFile returns the path of the file with the first administrator's password.
func (s *Site) AdminPasswordFile() string {
	return filepath.Join(s.Nodes[0].Dir, "data", "admin-password")
}

// Status returns the cluster's status from the first node that answers.
func (s *Site) Status(ctx context.Context) (spec.ClusterStatus, error) {
	var errs []error
	for i, n := range s.Nodes {
		st, err := s.statusOf(ctx, i)
		if err == nil && st.Leader != "" {
			return st, nil
		}

		errs = append(errs, fmt.Errorf("%s: %w", n.Name, err))
	}

	return spec.ClusterStatus{}, errors.Join(errs...)
}

// statusOf returns the cluster's status as node i sees it.
func (s *Site) statusOf(ctx context.Context, i int) (st spec.ClusterStatus, err error) {
	c, err := s.Client(i)
	if err != nil {
		return st, err
	}

	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()

	err = c.Call(ctx, client.Op{Name: "cluster.show"}, &st)
	return st, err
}

// Leader returns the index of the leader.
func (s *Site) Leader(ctx context.Context) (int, error) {
	leader := -1
	err := poll.Wait(ctx, "a leader", s.cfg.StartLimit, func(ctx context.Context) (bool, error) {
		st, err := s.Status(ctx)
		if err != nil {
			return false, err
		}

		for i, n := range s.Nodes {
			if n.Name == st.Leader && n.Running() {
				leader = i
			}
		}

		return leader >= 0, nil
	})

	return leader, err
}

// EnrollToken creates an enrollment token for the site's environment and returns the file that holds it.
func (s *Site) EnrollToken(ctx context.Context, uses int) (string, error) {
	c, err := s.Client(0)
	if err != nil {
		return "", err
	}

	var tok spec.EnrollToken
	op := client.Op{
		Name:   "enrolltokens.create",
		Params: s.Params(),
		Body:   spec.EnrollTokenRequest{Uses: &uses, Expires: "24h"},
	}

	if err := c.Call(ctx, op, &tok); err != nil {
		return "", fmt.Errorf("make an enrollment token: %w", err)
	}

	f := filepath.Join(s.cfg.Dir, "enroll-"+tok.ID)
	return f, os.WriteFile(f, []byte(tok.Token+"\n"), 0o600)
}

// Params returns the parameters of an operation in the site's organization and environment, with more pairs of
// name and value.
func (s *Site) Params(more ...string) map[string]string {
	p := map[string]string{"org": s.Org, "env": s.Env}
	for i := 0; i+1 < len(more); i += 2 {
		p[more[i]] = more[i+1]
	}

	return p
}

// AgentConfig describes an agent to start.
type AgentConfig struct {
	Host      string
	TokenFile string
	Root      string   // "" manages the whole machine
	Buses     []string // default: the embedded buses of all nodes
	Prefix    []string // put before the command line
	Bin       string   // default: the site's directory of programs
	Args      []string
}

// StartAgent starts an agent process with its state and log in a directory named after its host. It does not wait until
// the agent has enrolled. Stop stops the agent along with the nodes.
func (s *Site) StartAgent(cfg AgentConfig) (*Agent, error) {
	if cfg.Buses == nil {
		for _, n := range s.Nodes {
			cfg.Buses = append(cfg.Buses, n.BusURL())
		}
	}

	if cfg.Bin == "" {
		cfg.Bin = s.cfg.Bin
	}

	dir := filepath.Join(s.cfg.Dir, cfg.Host)
	a := &Agent{Host: cfg.Host, Root: cfg.Root, State: filepath.Join(dir, "state")}
	argv := append([]string{}, cfg.Prefix...)
	argv = append(argv, filepath.Join(cfg.Bin, "muster-agent"), "run", "--token-file",
		cfg.TokenFile, "--state", a.State, "--name", cfg.Host)
	if cfg.Root != "" {
		if err := os.MkdirAll(cfg.Root, 0o755); err != nil {
			return nil, err
		}

		argv = append(argv, "--root", cfg.Root)
	}

	for _, b := range cfg.Buses {
		argv = append(argv, "--bus", b)
	}

	argv = append(argv, cfg.Args...)
	a.Process = newProcess(cfg.Host, filepath.Join(dir, "log"), nil, argv...)
	a.isDetached = s.cfg.Detach
	s.Agents = append(s.Agents, a)
	return a, a.Start()
}

// Stop ends all processes, agents first.
func (s *Site) Stop() error {
	var errs []error
	for _, a := range s.Agents {
		errs = append(errs, a.Stop())
	}

	for _, n := range s.Nodes {
		errs = append(errs, n.Stop())
	}

	return errors.Join(errs...)
}

// WaitChanges waits up to limit until a host has processed its changes with numbers above after, and returns them.
func (s *Site) WaitChanges(
	ctx context.Context, c *client.Client, host string, after int, limit time.Duration,
) ([]model.ChangeView, error) {
	var list spec.ChangeList
	err := poll.Wait(ctx, "the changes of "+host, limit, func(ctx context.Context) (_ bool, err error) {
		list, err = c.ListChanges(ctx, s.Org, s.Env, host, client.WithShowProcessed(true), client.WithFrom(after+1))
		return len(list.ToCome) == 0 && !slices.ContainsFunc(list.Items, model.ChangeView.Pending), err
	})
	return list.Items, err
}

// LastChange returns the number of a host's newest change, or -1 if there is none.
func (s *Site) LastChange(ctx context.Context, c *client.Client, host string) (int, error) {
	list, err := c.ListChanges(ctx, s.Org, s.Env, host, client.WithShowProcessed(true), client.WithLast(1))
	last := -1
	for _, change := range list.Items {
		last = max(last, change.OrderNum)
	}

	return last, err
}
