//go:build lab

package git

import (
	"crypto/ed25519"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"testing"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/knownhosts"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/resourcetest"
)

func TestEachSystemCallFailsOnce(t *testing.T) { suite(t, resourcetest.RunFaults) }

func TestRootRunsNothingOfUser(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}

	d := start(t)
	const owner = `"owner":"nobody"`
	d.Install(at("v1", owner))(resource.Removed)
	d.Apply(at("v1"))
	d.Sh(`install -m 666 /dev/null ran; cd app/.git; mkdir -p hooks info; echo '* filter=spy' > info/attributes
		git config filter.spy.smudge "id -un >> $D/ran; cat"; chown nobody config
		printf '#!/bin/sh\necho hook >> ../ran' > hooks/post-checkout; chmod +x hooks/post-checkout`)
	d.Refuses(at("main"), "does not run as root")
	d.Sh("chown root app/.git/config")
	d.Apply(at("main", owner))
	d.Refuses(at("v1", `"owner":"root"`, force), "must not run as another user")
	d.Expect(`uniq ran; find app -printf '%u\n' | uniq`, "nobody nobody")
}

func TestCredentialsGoOnlyToStatedOwner(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}

	d := start(t)
	d.Sh("chmod 1777 .; mkdir app; chown nobody app")
	d.Refuses(at("v1", `"key":"sesame"`), "declare the owner")
}

func TestUndoReportsNewOwnerAndRemovedCheckout(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}

	d := start(t)
	d.Apply(at("v1"))
	c := New(d.Machine)
	old, err := c.Record(t.Context(), d.ID, nil, nil)
	d.Must(err)
	undo := resource.Release{History: resource.History{Original: old}, Undo: true}
	for _, step := range []struct{ script, lost string }{
		{"true", ""},
		{"chown -R nobody app", "it keeps its new owner"},
		{"rm -r app/.git", "it was removed"},
	} {
		d.Sh(step.script)
		if p, err := c.Restore(t.Context(), d.ID, undo); err != nil || p.Lost != step.lost {
			t.Errorf("after %s: lost %q, %v; want %q", step.script, p.Lost, err, step.lost)
		}
	}
}

func TestProxyPasswordGoesOnlyToRoot(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil || os.Geteuid() != 0 {
		t.Skip("needs git and root")
	}

	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status := http.StatusGone
		if r.Header.Get("Proxy-Authorization") == "" {
			w.Header().Set("Proxy-Authenticate", `Basic realm="test"`)
			status = http.StatusProxyAuthRequired
		}

		w.WriteHeader(status)
	}))
	defer proxy.Close()

	d := resourcetest.NewDirectory(t, "$D/app")
	d.Type = New(d.Machine)
	for _, scheme := range []string{"http://", ""} {
		t.Setenv("http_proxy", scheme+"agent:sesame@"+proxy.Listener.Addr().String())
		d.Refuses(from("http://git.invalid/a", "", `"owner":"root"`), "error: 410")
		d.Refuses(from("http://git.invalid/a", "", `"owner":"nobody"`), "error: 407")
	}
}

// serveSSH serves a repository on one connection.
func serveSSH(conn net.Conn, config *ssh.ServerConfig, dir string) {
	defer conn.Close()

	_, channels, requests, err := ssh.NewServerConn(conn, config)
	if err != nil {
		return
	}

	go ssh.DiscardRequests(requests)
	for offered := range channels {
		channel, requests, _ := offered.Accept()
		for r := range requests {
			_ = r.Reply(true, nil)
			if r.Type != "exec" {
				continue
			}

			cmd := exec.Command("git", "upload-pack", dir)
			cmd.Stdout = channel
			stdin, _ := cmd.StdinPipe()
			go func() { _, _ = io.Copy(stdin, channel) }()
			_ = cmd.Run() // the client notices
			_, _ = channel.SendRequest("exit-status", false, make([]byte, 4))
			channel.Close()
		}
	}
}

func TestSSHNeedsKeyAndKnownHost(t *testing.T) {
	if _, err := exec.LookPath("ssh"); err != nil || os.Geteuid() != 0 {
		t.Skip("needs ssh and root")
	}

	d := start(t)
	private := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	signer, err := ssh.NewSignerFromKey(private)
	d.Must(err)
	block, err := ssh.MarshalPrivateKey(private, "")
	d.Must(err)
	config := &ssh.ServerConfig{PublicKeyCallback: func(_ ssh.ConnMetadata, key ssh.PublicKey) (*ssh.Permissions, error) {
		if ssh.FingerprintSHA256(key) != ssh.FingerprintSHA256(signer.PublicKey()) {
			return nil, errors.New("unknown key")
		}

		return nil, nil
	}}

	config.AddHostKey(signer)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	d.Must(err)
	defer l.Close()

	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go serveSSH(conn, config, d.Path+"/origin")
		}
	}()

	url := fmt.Sprintf("ssh://git@%s/origin", l.Addr())
	owner := `"owner":"nobody"`
	key := fmt.Sprintf(`"key":%q`, pem.EncodeToMemory(block))
	hosts := fmt.Sprintf(`"knownHosts":%q`, knownhosts.Line([]string{l.Addr().String()}, signer.PublicKey()))
	d.Refuses(from(url, "v1", owner, key), "Host key verification failed")
	d.Refuses(from(url, "v1", owner, hosts), "Permission denied")
	d.Apply(from(url, "v1", owner, key, hosts))
}
