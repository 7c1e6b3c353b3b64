//go:build lab

package guest

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestGuestAllowsOnlyOutboundConnections(t *testing.T) {
	t.Parallel()
	n := NewNetwork(t)
	g := Boot(t, Options{Network: n, OutboundOnly: true, Hostname: "web1"})
	if out := g.MustRun(t, "hostname"); strings.TrimSpace(out) != "web1" {
		t.Errorf("hostname = %q", out)
	}

	l, err := n.Listen(0)
	if err != nil {
		t.Fatal(err)
	}

	defer l.Close()

	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}

			fmt.Fprint(c, "hello")
			c.Close()
		}
	}()

	c, err := g.Dial(l.Addr().String())
	if err != nil {
		t.Fatalf("connect from the guest: %v", err)
	}

	defer c.Close()

	if text, err := io.ReadAll(c); err != nil || string(text) != "hello" {
		t.Errorf("read %q, %v", text, err)
	}

	// The packet must be dropped: a refused connection would mean that it arrived.
	out, err := n.Command("timeout", "1", "bash", "-c", "exec 3<>/dev/tcp/"+g.Address+"/22").CombinedOutput()
	if err == nil || strings.Contains(string(out), "refused") {
		t.Errorf("connecting to the guest: %v, %s, want no response", err, out)
	}
}

func TestGuestInstallsFromRepo(t *testing.T) {
	t.Parallel()
	r := NewRepo(t)
	r.Add(t, Deb{
		Name:    "hello-test",
		Version: "1.0",
		Files:   map[string]string{"/usr/bin/hello-test": "#!/bin/sh\necho hi\n"},
	})

	g := Boot(t, Options{})
	r.Use(t, g)
	g.MustRun(t, "apt-get", "-q", "update")
	g.MustRun(t, "apt-get", "-y", "-q", "install", "hello-test=1.0")
	if out := g.MustRun(t, "hello-test"); out != "hi\n" {
		t.Errorf("hello-test printed %q", out)
	}
}

func TestCloseRemovesEverything(t *testing.T) {
	t.Parallel()
	g := Boot(t, Options{})
	root := g.Root
	name := g.Name
	g.Close()
	if _, err := os.Stat(filepath.Join(root, "etc")); err == nil {
		t.Error("the root is still mounted")
	}

	if left, _ := filepath.Glob("/sys/fs/cgroup/*/" + name); len(left) > 0 {
		t.Errorf("control groups left: %v", left)
	}

	g.Close() // a second call does nothing
}

func TestGuestHasTheTraitsOfItsSystem(t *testing.T) {
	t.Parallel()
	for system, script := range map[System]string{
		Debian13: `test "$ID $VERSION_ID" = "debian 13"`,
		Ubuntu:   `test $ID = ubuntu; systemctl is-active ssh.socket; ! systemctl is-active ssh.service`,
		EL:       `test $ID = rocky; systemctl is-active sshd; firewall-cmd --state; dnf list --installed nftables`,
	} {
		t.Run(string(system), func(t *testing.T) {
			t.Parallel()
			Boot(t, Options{System: system}).MustRun(t, "sh", "-exc", ". /etc/os-release; "+script)
		})
	}
}
