//go:build lab

package company

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"
)

const (
	loginInterval = 2 * time.Second
	loginTimeout  = 10 * time.Second
)

// errDenied means that sshd has rejected a login. Other errors don't say whether the person has access.
var errDenied = errors.New("the login was denied")

// person has an account on the hosts, or used to have one.
type person struct {
	name string
	key  ssh.Signer
}

// entry returns the person's line in base_admins.
func (p *person) entry() string {
	return fmt.Sprintf("    - {name: %s, keys: [%s]}\n", p.name,
		strings.TrimSpace(string(ssh.MarshalAuthorizedKey(p.key.PublicKey()))))
}

// hire adds a new person to the site's checkout.
func (c *company) hire() {
	_, private, err := ed25519.GenerateKey(nil)
	c.must(err)
	key, err := ssh.NewSignerFromKey(private)
	c.must(err)

	p := &person{name: fmt.Sprint("admin", len(c.staff)+len(c.leavers)+1), key: key}
	c.edit("muster.yaml", "  base_admins:\n", "  base_admins:\n"+p.entry())
	c.staff = append(c.staff, p)
}

// dismiss revokes the access of the longest-serving person in the site's checkout, as the README of base prescribes.
func (c *company) dismiss() {
	p := c.staff[0]
	c.staff = c.staff[1:]
	c.leavers = append(c.leavers, p)
	c.edit("muster.yaml", p.entry(), "")
	c.edit("muster.yaml", "base_removed_users: [", "base_removed_users: ["+p.name+", ")
	c.logins.addLeaver(p)
}

// logIn returns nil if a person can log in to a host over SSH.
func (l *lab) logIn(p *person, h *host) error {
	address := h.Address + ":22"
	conn, err := l.network.Dial(address)
	if err != nil {
		return err
	}
	defer conn.Close()

	if err := conn.SetDeadline(time.Now().Add(loginTimeout)); err != nil {
		return err
	}

	_, _, _, err = ssh.NewClientConn(conn, address, &ssh.ClientConfig{
		User:            p.name,
		Auth:            []ssh.AuthMethod{ssh.PublicKeys(p.key)},
		HostKeyCallback: ssh.InsecureIgnoreHostKey(), //nolint:gosec // only the test's machines are on the network
	})
	if err != nil && strings.Contains(err.Error(), "unable to authenticate") {
		return errDenied
	}

	return err
}

// loginWatcher keeps trying the keys of those who have left. It fails the test if a host accepts a key that it has
// rejected before. The methods are safe for concurrent use.
type loginWatcher struct {
	*lab

	mu      sync.Mutex
	leavers []*person
	hosts   map[*host]bool

	wasDenied map[login]bool // only the background goroutine uses it
}

type login struct {
	person *person
	host   *host
}

func (l *lab) startLoginWatcher() *loginWatcher {
	w := &loginWatcher{lab: l, hosts: map[*host]bool{}, wasDenied: map[login]bool{}}
	l.repeat(loginInterval, w.tryAll)
	return w
}

func (w *loginWatcher) tryAll() {
	w.mu.Lock()
	leavers := slices.Clone(w.leavers)
	hosts := slices.Collect(maps.Keys(w.hosts))
	w.mu.Unlock()

	for _, p := range leavers {
		for _, h := range hosts {
			attempt := login{p, h}
			switch err := w.logIn(p, h); {
			case errors.Is(err, errDenied):
				w.wasDenied[attempt] = true
			case err == nil && w.wasDenied[attempt]:
				w.t.Errorf("%s has left, and has regained access to %s", p.name, h.name)
				w.wasDenied[attempt] = false
			}
		}
	}
}

func (w *loginWatcher) addLeaver(p *person) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.leavers = append(w.leavers, p)
}

func (w *loginWatcher) watch(h *host) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.hosts[h] = true
}

func (w *loginWatcher) forget(h *host) {
	w.mu.Lock()
	defer w.mu.Unlock()

	delete(w.hosts, h)
}
