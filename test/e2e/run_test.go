package e2e

import (
	"bytes"
	"context"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/site"
)

// waitTimeout is the timeout of each wait, long enough for a busy machine.
const waitTimeout = 60 * time.Second

// The exit statuses that `muster help exit-codes` lists.
const (
	exitDone        = 0
	exitFailed      = 1
	exitTasksFailed = 3
	exitConflict    = 6
	exitUsage       = 64
	exitUnreachable = 69
	exitNotAllowed  = 77
)

const (
	adminName = "admin"
	loopback  = "127.0.0.1"
)

// repository is the path of the repository's root.
const repository = "../.."

// musterProgram returns the path of the built command.
func musterProgram(t *testing.T) string {
	t.Helper()
	return filepath.Join(testenv.Programs(t), "muster")
}

// output stores what a program writes.
type output struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.b.Write(p)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.b.String()
}

// program is a muster process.
type program struct {
	t       *testing.T
	stdout  output
	stderr  output
	process *os.Process
	ended   chan struct{}
	code    int
}

// begin starts a command. It is interrupted at the end of the test.
func begin(t *testing.T, args ...string) *program {
	t.Helper()
	return beginCommand(t, exec.Command(musterProgram(t), args...))
}

// beginCommand is begin for a command that the caller has prepared.
func beginCommand(t *testing.T, cmd *exec.Cmd) *program {
	t.Helper()
	p := &program{t: t, ended: make(chan struct{})}
	cmd.Stdout = &p.stdout
	cmd.Stderr = &p.stderr
	must(t, site.StartChild(cmd))

	p.process = cmd.Process
	go func() {
		defer close(p.ended)
		_ = cmd.Wait() // tests check the exit status
		p.code = cmd.ProcessState.ExitCode()
	}()

	args := cmd.Args[1:]
	t.Cleanup(func() {
		p.stop()
		site.CheckPanics(t, p.stdout.String()+p.stderr.String())
		if t.Failed() && (args[0] == "server" || args[0] == "dev") {
			t.Logf("muster %s said:\n%s%s", strings.Join(args, " "), p.stdout.String(), p.stderr.String())
		}
	})

	return p
}

// stop interrupts the program and returns its exit status.
func (p *program) stop() int {
	_ = p.process.Signal(os.Interrupt) // it may have exited already
	return p.wait()
}

// wait waits for the program to end and returns its exit status.
func (p *program) wait() int {
	p.t.Helper()
	select {
	case <-p.ended:
	case <-time.After(poll.Timeout):
		_ = p.process.Kill()
		p.t.Fatalf("the program did not end:\n%s", p.stderr.String())
	}

	return p.code
}

// muster runs a command and waits for its end.
func muster(t *testing.T, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	return musterWithInput(t, "", args...)
}

// musterWithInput is muster with a standard input.
func musterWithInput(t *testing.T, stdin string, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	cmd := exec.Command(musterProgram(t), args...)
	cmd.Stdin = strings.NewReader(stdin)
	p := beginCommand(t, cmd)
	code = p.wait()
	return p.stdout.String(), p.stderr.String(), code
}

// testPorts returns addresses with free ports.
func testPorts(t *testing.T, n int) []string {
	t.Helper()
	ports, err := freeport.Take(loopback, n)
	if err != nil {
		t.Fatal(err)
	}

	var out []string
	for _, p := range ports {
		out = append(out, net.JoinHostPort(loopback, strconv.Itoa(p)))
	}

	return out
}

// node is a `muster server` that the test configures and starts itself. For a running cluster, use startSite.
type node struct {
	*program
	t                  *testing.T
	name, data         string
	http, cluster, bus string
	args               []string
}

func newNode(t *testing.T, name string, more ...string) *node {
	t.Helper()
	return nodeOn(t, testPorts(t, 4), name, more...)
}

// nodeOn is newNode with four given addresses. Take the ports of nodes that start together by one call of testPorts,
// since separate calls may return the same port.
func nodeOn(t *testing.T, p []string, name string, more ...string) *node {
	t.Helper()
	n := &node{t: t, name: name, data: filepath.Join(t.TempDir(), name), http: p[0], cluster: p[1], bus: p[3]}
	n.args = append([]string{
		"server", "--name", name, "--data", n.data, "--http", p[0], "--cluster", p[1], "--gossip", p[2],
		"--bus-listen", p[3], "--advertise", loopback, "--log-level", "info", "--drain", "0s",
		"--autopilot-stabilization", "100ms",
	}, more...)

	return n
}

func (n *node) start() *node {
	n.t.Helper()
	n.program = begin(n.t, n.args...)
	return n
}

// startNode starts a node that creates a cluster, and waits until the administrator can log in.
func startNode(t *testing.T, name string, more ...string) *node {
	t.Helper()
	n := newNode(t, name, more...).start()
	n.waitLogin(n.passwordFile())
	return n
}

func (n *node) passwordFile() string { return filepath.Join(n.data, "admin-password") }

func (n *node) api() string { return "http://" + n.http + "/api" }

// client returns a client of the node, with the administrator's password from a file.
func (n *node) client(passwordFile string) (*client.Client, error) {
	pw, err := readSecret(passwordFile)
	if err != nil {
		return nil, err
	}

	return client.New(client.Config{URL: n.api(), User: adminName, Password: pw})
}

// login lists the users, which only the administrator may do.
func (n *node) login(passwordFile string) error {
	c, err := n.client(passwordFile)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	_, err = client.List[map[string]any](ctx, c, client.Op{Name: "users.list"})
	return err
}

func (n *node) waitLogin(passwordFile string) {
	n.t.Helper()
	poll.Until(n.t, n.name+" to accept the administrator", func() bool {
		select {
		case <-n.ended:
			n.t.Fatalf("%s ended with %d:\n%s", n.name, n.code, n.stderr.String())
		default:
		}

		return n.login(passwordFile) == nil
	})
}

// as adds the flags for the node and the administrator to a client command.
func (n *node) as(passwordFile string, args ...string) []string {
	return append(args, "--server", n.api(), "--user", adminName, "--password-file", passwordFile)
}

// do runs a client command as the administrator. It must succeed.
func (n *node) do(passwordFile string, args ...string) string {
	n.t.Helper()
	out, errs, code := muster(n.t, n.as(passwordFile, args...)...)
	if code != exitDone {
		n.t.Fatalf("muster %s: status %d: %s", strings.Join(args, " "), code, errs)
	}

	return out
}

// status returns the cluster's status. It waits for a leader, because a busy machine may hold an election. Tests poll
// it, so it uses the API instead of starting a process.
func (n *node) status(passwordFile string) spec.ClusterStatus {
	n.t.Helper()
	c, err := n.client(passwordFile)
	must(n.t, err)

	var st spec.ClusterStatus
	err = poll.Wait(n.t.Context(), n.name+" to report a leader", poll.Timeout, func(ctx context.Context) (bool, error) {
		st = spec.ClusterStatus{}
		err := c.Call(ctx, client.Op{Name: "cluster.show"}, &st)
		if code := model.CodeOf(err); code == model.Unauthenticated || code == model.Forbidden {
			return false, poll.Permanent(err)
		}

		return st.Leader != "", err
	})
	must(n.t, err)

	return st
}

// waitVoters waits until the cluster that the node belongs to has n voters.
func (n *node) waitVoters(passwordFile string, want int) {
	n.t.Helper()
	poll.Until(n.t, strconv.Itoa(want)+" voters", func() bool {
		c, err := n.client(passwordFile)
		if err != nil {
			return false
		}

		var st spec.ClusterStatus
		if c.Call(n.t.Context(), client.Op{Name: "cluster.show"}, &st) != nil {
			return false
		}

		voters := 0
		for _, m := range st.Members {
			if m.Voter {
				voters++
			}
		}

		return voters == want && st.Leader != ""
	})
}

// joinToken creates a join token and returns the path of a file with it.
func (n *node) joinToken(passwordFile string) string {
	n.t.Helper()
	return textFile(n.t, "join-token", n.do(passwordFile, "cluster", "token", "create", "--uses", "0"))
}

// readSecret reads a secret from a file, without the final newline.
func readSecret(path string) (string, error) {
	b, err := os.ReadFile(path)
	return strings.TrimSuffix(string(b), "\n"), err
}

// textFile writes a file into a temporary directory and returns its path.
func textFile(t *testing.T, name, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}

	return path
}

// answers reports whether a program listens at an address.
func answers(addr string) bool {
	c, err := net.DialTimeout("tcp", addr, time.Second)
	if err != nil {
		return false
	}

	c.Close()
	return true
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
