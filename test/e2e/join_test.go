package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/internal/poll"
)

func TestRunningServerJoins(t *testing.T) {
	t.Parallel()
	first := startNode(t, "n1")
	second := startNode(t, "n2")
	pw := first.passwordFile()
	token := first.joinToken(first.passwordFile())
	old := textFile(t, "old-password", mustRead(t, second.passwordFile()))
	first.do(pw, "org", "create", "acme")

	second.do(second.passwordFile(), "cluster", "join", first.cluster, "--token-file", token)
	second.waitLogin(pw) // on the same port
	if out := second.do(pw, "org", "list", "-o", "name"); strings.TrimSpace(out) != "acme" {
		t.Errorf("n2 has the organizations %q", out)
	}

	first.waitVoters(pw, 2)
	if err := second.login(old); err == nil {
		t.Error("the old administrator can still log in")
	}

	if _, err := os.Stat(second.passwordFile()); !os.IsNotExist(err) {
		t.Errorf("the old password file still exists: %v", err)
	}

	if _, err := os.Stat(filepath.Join(second.data, "cluster.before-join")); !os.IsNotExist(err) {
		t.Errorf("the old state still exists: %v", err)
	}

	if !answers(second.bus) {
		t.Error("agents cannot reach n2")
	}

	_, errs, code := muster(t, second.as(pw, "cluster", "join", first.cluster, "--token-file", token)...)
	if code != exitConflict || !strings.Contains(errs, "member of a cluster of 2 nodes") {
		t.Errorf("joining again: status %d, %s", code, errs)
	}

	if code := second.stop(); code != 0 {
		t.Errorf("n2 stopped with %d", code)
	}

	second.start().waitLogin(pw)
}

func TestServerWithOrganizationsCannotJoin(t *testing.T) {
	t.Parallel()
	first := startNode(t, "n1")
	second := startNode(t, "n2")
	token := first.joinToken(first.passwordFile())
	pw := second.passwordFile()
	second.do(pw, "org", "create", "acme")
	_, errs, code := muster(t, second.as(pw, "cluster", "join", first.cluster, "--token-file", token)...)
	if code != exitConflict || !strings.Contains(errs, "holds 1 organization") ||
		!strings.Contains(errs, "empty its data directory") {
		t.Errorf("status %d, %s", code, errs)
	}

	if out := second.do(pw, "org", "list", "-o", "name"); strings.TrimSpace(out) != "acme" {
		t.Errorf("afterwards it has the organizations %q", out)
	}

	if st := first.status(first.passwordFile()); len(st.Members) != 1 {
		t.Errorf("the other cluster has members %+v", st.Members)
	}
}

func TestFailedJoinChangesNothing(t *testing.T) {
	t.Parallel()
	first := startNode(t, "n1")
	second := startNode(t, "n2")
	third := startNode(t, "n3")
	pw := second.passwordFile()
	foreign := third.joinToken(third.passwordFile())
	before := second.status(pw)
	password := mustRead(t, pw)
	short := textFile(t, "short", first.do(first.passwordFile(), "cluster", "token", "create", "--expires", "1ms"))
	cases := []struct {
		name, addr, token string
		want              string
	}{
		{"no token at all", first.cluster, textFile(t, "token", "swordfish\n"), "this is not a join token"},
		{"a token of another cluster", first.cluster, foreign, "continues as before"},
		{"a token that expired", first.cluster, short, "expired at"},
		{"no address", "n1", foreign, "is not an address with a port"},
	}

	for _, c := range cases {
		_, errs, code := muster(t, second.as(pw, "cluster", "join", c.addr, "--token-file", c.token)...)
		if code != exitFailed || !strings.Contains(errs, c.want) {
			t.Errorf("%s: status %d, %s", c.name, code, errs)
		}

		second.waitLogin(pw)
		if !answers(second.bus) {
			t.Errorf("%s: agents cannot reach it", c.name)
		}
	}

	after := second.status(pw)
	if len(after.Members) != 1 || after.Epoch != before.Epoch || mustRead(t, pw) != password {
		t.Errorf("the status was %+v, it is %+v", before, after)
	}

	if strings.Contains(filesBelow(t, second.data), "before-join") {
		t.Error("the old directory was not restored")
	}

	if st := first.status(first.passwordFile()); len(st.Members) != 1 {
		t.Errorf("the other cluster has members %+v", st.Members)
	}

	second.do(pw, "org", "create", "acme")
	if code := second.stop(); code != 0 {
		t.Errorf("it stopped with %d", code)
	}

	second.start().waitLogin(pw)
	if out := second.do(pw, "org", "list", "-o", "name"); strings.TrimSpace(out) != "acme" {
		t.Errorf("after a restart it has the organizations %q", out)
	}
}

// A server is killed during a join. After a restart it is a member of either the old or the new cluster.
func TestRestartAfterInterruptedJoin(t *testing.T) {
	t.Parallel()
	n := startNode(t, "n1")
	pw := n.passwordFile()
	c, err := n.client(pw)
	if err != nil {
		t.Fatal(err)
	}

	epoch := n.status(pw).Epoch
	n.stop()
	cluster := filepath.Join(n.data, "cluster")
	aside := filepath.Join(n.data, "cluster.before-join")
	if err := os.Rename(cluster, aside); err != nil {
		t.Fatal(err)
	}

	if err := os.Mkdir(cluster, 0o700); err != nil { // the new node had only locked its directory
		t.Fatal(err)
	}

	n.start().waitLogin(pw)
	if now := n.status(pw).Epoch; now != epoch {
		t.Errorf("the epoch was %d, it is %d: this is another cluster", epoch, now)
	}

	n.stop()

	// Killed after the join: a directory with node.json belongs to a member.
	if err := os.CopyFS(aside, os.DirFS(cluster)); err != nil {
		t.Fatal(err)
	}

	n.start()
	poll.Until(t, "a response", func() bool { return c.Call(t.Context(), client.Op{Name: "cluster.show"}, nil) == nil })
	for _, path := range []string{aside, pw} {
		if _, err := os.Stat(path); !os.IsNotExist(err) {
			t.Errorf("%s still exists: %v", path, err)
		}
	}
}

func TestServerWithWrongTokenIsNotAdded(t *testing.T) {
	t.Parallel()
	first := startNode(t, "n1")
	n := newNode(t, "n2", "--join", first.cluster, "--token-file", textFile(t, "token", "swordfish")).start()
	if code := n.wait(); code != exitFailed || !strings.Contains(n.stderr.String(), "this is not a join token") {
		t.Errorf("status %d, %s", code, n.stderr.String())
	}

	n.args = append(n.args, "--token-file", first.joinToken(first.passwordFile()))
	n.start().waitLogin(first.passwordFile())
}

func mustRead(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	return string(b)
}

func TestRemovedNodeJoinsAgainOnceTheNamedDirectoryIsDeleted(t *testing.T) {
	t.Parallel()
	first := startNode(t, "n1")
	pw := first.passwordFile()
	second := newNode(t, "n2", "--join", first.cluster, "--token-file", first.joinToken(pw)).start()
	second.waitLogin(pw)
	first.waitVoters(pw, 2)
	first.do(pw, "cluster", "remove", "n2")
	for _, what := range []string{"removed", "started again"} {
		code := second.wait()
		_, rest, named := strings.Cut(second.stderr.String(), "delete its directory ")
		folder := strings.Fields(rest + " -")[0]
		if code != exitFailed || !named || folder != filepath.Join(second.data, "cluster") {
			t.Fatalf("%s: status %d, %s", what, code, second.stderr.String())
		}

		if what == "removed" {
			second.start()
		} else if err := os.RemoveAll(folder); err != nil {
			t.Fatal(err)
		}
	}

	second.start().waitLogin(pw)
	first.waitVoters(pw, 2)
}
