package e2e

import (
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/site"
)

func TestServerCreatesClusterInEmptyDirectory(t *testing.T) {
	t.Parallel()
	n := startNode(t, "n1")
	info, err := os.Stat(n.passwordFile())
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the password's file: %v, %v; expected mode 0600", info, err)
	}

	password, err := readSecret(n.passwordFile())
	if err != nil || len(password) < 20 {
		t.Errorf("the password has %d characters, %v", len(password), err)
	}

	if strings.Contains(n.stderr.String(), password) {
		t.Error("the password is in the log")
	}

	st := n.status(n.passwordFile())
	if st.Node != "n1" || st.Leader != "n1" || len(st.Members) != 1 || !st.Members[0].Voter ||
		st.Members[0].State != "leader" || st.Tolerance != 0 {
		t.Errorf("the status is %+v", st)
	}

	if out := n.do(n.passwordFile(), "cluster", "status"); !strings.Contains(out, "n1") ||
		!strings.Contains(out, "leader") {
		t.Errorf("the table is\n%s", out)
	}

	if _, errs, code := muster(t, n.as(textFile(t, "pw", "wrong\n"), "cluster", "status")...); code != exitNotAllowed {
		t.Errorf("a wrong password: status %d, %s", code, errs)
	}

	if _, errs, code := muster(t, n.as(n.passwordFile(), "cluster", "leave")...); code != exitConflict ||
		!strings.Contains(errs, "only member") {
		t.Errorf("the only member left: status %d, %s", code, errs)
	}

	second := begin(t, n.args...)
	if code := second.wait(); code != exitFailed || !strings.Contains(second.stderr.String(), "--http") {
		t.Errorf("a second server with the same ports: status %d, %s", code, second.stderr.String())
	}

	if err := n.login(n.passwordFile()); err != nil {
		t.Errorf("the first server: %v", err)
	}

	n.do(n.passwordFile(), "org", "create", "acme")
	if code := n.stop(); code != 0 {
		t.Errorf("it stopped with %d", code)
	}

	n.start().waitLogin(n.passwordFile())
	if out := n.do(n.passwordFile(), "org", "list", "-o", "name"); strings.TrimSpace(out) != "acme" {
		t.Errorf("after a restart the organizations are %q", out)
	}
}

// A second server with the same data directory and other ports must be refused, without an effect on the first.
func TestSecondServerWithSameDirectoryIsRefused(t *testing.T) {
	t.Parallel()
	n := startNode(t, "n1")
	other := newNode(t, "n1", "--data", n.data).start()
	if code := other.wait(); code != exitFailed || !strings.Contains(other.stderr.String(), "in use by another server") {
		t.Errorf("status %d, %s", code, other.stderr.String())
	}

	if err := n.login(n.passwordFile()); err != nil {
		t.Errorf("the first server: %v", err)
	}
}

func TestServerFailsWithoutDataDirectory(t *testing.T) {
	t.Parallel()
	file := textFile(t, "file", "")
	n := newNode(t, "n1", "--data", filepath.Join(file, "data")).start()
	if code := n.wait(); code != exitFailed || !strings.Contains(n.stderr.String(), "--data") {
		t.Errorf("status %d, %s", code, n.stderr.String())
	}

	if answers(n.http) || answers(n.bus) {
		t.Error("its ports are still open")
	}
}

func TestThreeNodesJoin(t *testing.T) {
	t.Parallel()
	first := startNode(t, "n1")
	pw := first.passwordFile()
	token := first.joinToken(pw)
	nodes := []*node{first}
	for _, name := range []string{"n2", "n3"} {
		n := newNode(t, name, "--join", first.cluster, "--token-file", token).start()
		n.waitLogin(pw)
		if _, err := os.Stat(n.passwordFile()); !os.IsNotExist(err) {
			t.Errorf("%s has its own administrator password: %v", name, err)
		}

		nodes = append(nodes, n)
	}

	first.waitVoters(pw, 3)
	poll.Until(t, "three healthy voters", func() bool { return nodes[2].status(pw).Tolerance == 1 })
	if st := nodes[2].status(pw); st.Node != "n3" || len(st.Members) != 3 {
		t.Errorf("the status on n3 is %+v", st)
	}

	nodes[1].do(pw, "org", "create", "acme")
	if out := nodes[2].do(pw, "org", "list", "-o", "name"); strings.TrimSpace(out) != "acme" {
		t.Errorf("n3 has the organizations %q", out)
	}

	// The join flags have no effect after the first start, even if the token's file was deleted.
	if err := os.Remove(token); err != nil {
		t.Fatal(err)
	}

	if code := nodes[1].stop(); code != 0 {
		t.Errorf("n2 stopped with %d", code)
	}

	nodes[1].start().waitLogin(pw)

	// A leader that stops transfers its leadership.
	nodes[1].makeLeader(pw, "n1")
	term := nodes[1].status(pw).Term
	if code := first.stop(); code != 0 {
		t.Errorf("n1 stopped with %d", code)
	}

	if strings.Contains(first.stderr.String(), "not handed over") {
		t.Error("n1 kept its leadership")
	}

	nodes[1].waitLogin(pw)
	var st spec.ClusterStatus
	poll.Until(t, "another leader", func() bool {
		st = nodes[1].status(pw)
		return st.Leader != "n1"
	})

	if st.Term <= term {
		t.Errorf("after n1 stopped the status is %+v, the term was %d", st, term)
	}

	first.start().waitLogin(pw)

	// A node may leave only if the others form a majority, so the leader must be in contact with n1 again.
	poll.Until(t, "n1 to be back", func() bool { return nodes[1].status(pw).Healthy })

	testLeave(t, nodes[2], nodes[1], pw)
}

// makeLeader transfers the leadership to a node. It tries again if an election interferes.
func (n *node) makeLeader(pw, name string) {
	n.t.Helper()
	poll.Until(n.t, name+" to lead", func() bool {
		if n.status(pw).Leader == name {
			return true
		}

		_, _, _ = muster(n.t, n.as(pw, "cluster", "transfer-leadership", name)...)
		return false
	})
}

// testLeave makes a node leave the cluster, which stops it. It must refuse to start again.
func testLeave(t *testing.T, n, stays *node, pw string) {
	t.Helper()
	n.do(pw, "cluster", "leave")
	if code := n.wait(); code != 0 || !strings.Contains(n.stderr.String(), "left the cluster") {
		t.Errorf("leaving ended with %d", code)
	}

	stays.waitVoters(pw, 2)
	if st := stays.status(pw); len(st.Members) != 2 {
		t.Errorf("the members are %+v", st.Members)
	}

	n.start()
	if code := n.wait(); code != exitFailed || !strings.Contains(n.stderr.String(), "left its cluster or") ||
		!strings.Contains(n.stderr.String(), "delete its directory") {
		t.Errorf("the directory of a node that left: status %d", code)
	}
}

func TestThreeNodesBootstrapTogether(t *testing.T) {
	t.Parallel()
	secret := textFile(t, "secret", "a secret of the installation, the same everywhere\n")
	p := testPorts(t, 12)
	nodes := []*node{nodeOn(t, p[:4], "n1"), nodeOn(t, p[4:8], "n2"), nodeOn(t, p[8:], "n3")}
	join := nodes[0].cluster + "," + nodes[1].cluster + "," + nodes[2].cluster
	for _, n := range nodes {
		n.args = append(n.args, "--bootstrap-expect", "3", "--join", join, "--token-file", secret)
		n.start()
	}

	var pw string
	poll.Until(t, "one node to have created the administrator", func() bool {
		for _, n := range nodes {
			select {
			case <-n.ended:
				t.Fatalf("%s ended with %d", n.name, n.code)
			default:
			}

			if n.login(n.passwordFile()) == nil {
				pw = n.passwordFile()
			}
		}

		return pw != ""
	})

	for _, n := range nodes {
		n.waitLogin(pw)
		if n.passwordFile() != pw {
			poll.Until(t, n.name+" to delete its own password", func() bool {
				_, err := os.Stat(n.passwordFile())
				return os.IsNotExist(err)
			})
		}
	}

	nodes[0].waitVoters(pw, 3)
	for _, n := range nodes {
		if strings.Contains(n.stderr.String(), `"level":"ERROR"`) {
			t.Errorf("%s has logged an error", n.name)
		}
	}
}

func TestSingleNodeBootstrapsWithSecretAndAdmitsOthers(t *testing.T) {
	t.Parallel()
	secret := textFile(t, "secret", "a secret of the installation, the same everywhere\n")
	for name, hasJoin := range map[string]bool{"with join": true, "without join": false} {
		t.Run(name, func(t *testing.T) {
			p := testPorts(t, 8)
			first := nodeOn(t, p[:4], "n1", "--bootstrap-expect", "1", "--token-file", secret)
			second := nodeOn(t, p[4:], "n2", "--bootstrap-expect", "1", "--token-file", secret)
			join := "--join=" + first.cluster + "," + second.cluster
			if hasJoin {
				first.args = append(first.args, join)
			}

			first.start().waitLogin(first.passwordFile())

			// If the second node created a cluster of its own, it would have another password.
			second.args = append(second.args, join)
			second.start().waitLogin(first.passwordFile())
		})
	}
}

func TestBootstrapNeedsSecret(t *testing.T) {
	t.Parallel()
	n := newNode(t, "n1", "--bootstrap-expect", "3", "--join", "127.0.0.1:1",
		"--token-file", textFile(t, "secret", "\n")).start()
	if code := n.wait(); code != exitFailed || !strings.Contains(n.stderr.String(), "is empty") {
		t.Errorf("status %d, %s", code, n.stderr.String())
	}

	if _, err := os.Stat(filepath.Join(n.data, "cluster", "node.json")); !os.IsNotExist(err) {
		t.Errorf("it became a member: %v", err)
	}
}

func TestServerWithConfigFileOnly(t *testing.T) {
	t.Parallel()
	p := testPorts(t, 4)
	data := filepath.Join(t.TempDir(), "d")
	file := textFile(t, "muster.yaml", "name: n1\ndata: "+data+"\nhttp: "+p[0]+"\ncluster: "+p[1]+"\ngossip: "+p[2]+
		"\nbus-listen: "+p[3]+"\nadvertise: 127.0.0.1\n")
	n := &node{t: t, name: "n1", data: data, http: p[0], args: []string{"server", "--config", file}}
	n.start().waitLogin(n.passwordFile())
}

// A node that waits for others answers requests.
func TestNodeIsNotReadyDuringBootstrap(t *testing.T) {
	t.Parallel()
	secret := textFile(t, "secret", "a secret of the installation, the same everywhere\n")
	n := newNode(t, "n1", "--bootstrap-expect", "3", "--join",
		"127.0.0.1:1,127.0.0.1:2,127.0.0.1:3", "--token-file", secret).start()
	poll.Until(t, "a response", func() bool {
		res, err := http.Get("http://" + n.http + "/readyz")
		if err != nil {
			return false
		}

		res.Body.Close()
		if res.StatusCode != http.StatusServiceUnavailable {
			t.Errorf("readyz answers %d", res.StatusCode)
		}

		return true
	})

	if code := n.stop(); code != 0 {
		t.Errorf("it stopped with %d", code)
	}
}

func TestSignalsStopServer(t *testing.T) {
	t.Parallel()
	bin := musterProgram(t)
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT} {
		n := newNode(t, "n1")
		cmd := exec.Command(bin, n.args...)
		log := &output{}
		cmd.Stderr = log
		if err := site.StartChild(cmd); err != nil {
			t.Fatal(err)
		}

		ended := make(chan error, 1)
		go func() { ended <- cmd.Wait() }()
		n.program = &program{ended: make(chan struct{})}
		n.waitLogin(n.passwordFile())
		at := time.Now()
		if err := cmd.Process.Signal(sig); err != nil {
			t.Fatal(err)
		}

		select {
		case err := <-ended:
			if err != nil {
				t.Errorf("%v ended it with %v:\n%s", sig, err, log)
			}

			t.Logf("it took %s to stop", time.Since(at))
		case <-time.After(waitTimeout / 2):
			_ = cmd.Process.Kill()
			t.Fatalf("it did not stop:\n%s", log)
		}
	}
}

// filesBelow returns the paths and sizes of all files below a directory.
func filesBelow(t *testing.T, dir string) string {
	t.Helper()
	var out []string
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}

		info, err := d.Info()
		if err == nil {
			out = append(out, path+" "+strconv.FormatInt(info.Size(), 10))
		}

		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	return strings.Join(out, "\n")
}
