//go:build lab

package company

import (
	"context"
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/cgi"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/acme"
	"github.com/muster-hq/muster/test/lab/guest"
)

// waitLimit bounds each wait and each command. The longest is the first promotion, which installs four hosts in turn.
const waitLimit = 12 * time.Minute

// lab is the world around the company: a network, a Git server, a package mirror and a certificate authority.
type lab struct {
	t       *testing.T
	start   time.Time
	network *guest.Network
	ca      *acme.CA

	dir       string            // has the certificate, the Git repositories and the shop's Python packages
	addresses map[string]string // by the names in example.com

	mirror       *guest.Repo
	isMirrorDown atomic.Bool
}

// machine is a guest with a name.
type machine struct {
	*guest.Guest
	t    *testing.T
	name string
}

func startLab(t *testing.T) *lab {
	l := &lab{t: t, start: time.Now(), network: guest.NewNetwork(t), dir: t.TempDir(), mirror: guest.NewRepo(t)}
	l.addresses = map[string]string{"git": l.network.Address, "mirror": l.network.Address}
	l.ca = acme.Start(t, l.network, acme.DefaultLifetime)

	// One self-signed certificate serves the cluster, its load balancer and the lab's servers.
	l.sh(`openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=muster \
		-addext 'subjectAltName=DNS:*.example.com' -keyout api.key -out api.crt`)
	testenv.Wheel(t, l.dir, "cart")
	l.mirror.Fetch(t, "ca-certificates", "chrony", "curl", "git", "haproxy", "iproute2", "nftables", "nginx",
		"openssh-server", "postgresql", "prometheus", "prometheus-node-exporter", "python3-certbot", "python3-psycopg2",
		"python3-venv", "restic", "rsync", "sudo")
	l.serve()
	return l
}

// serve runs git.example.com and mirror.example.com until the test ends.
func (l *lab) serve() {
	git, err := exec.LookPath("git")
	l.must(err)

	repositories := &cgi.Handler{
		Path: git,
		Args: []string{"http-backend"},
		Env:  []string{"GIT_PROJECT_ROOT=" + l.dir, "GIT_HTTP_EXPORT_ALL=1", "REMOTE_USER=developer"},
	}
	wheels := http.StripPrefix("/python", http.FileServer(http.Dir(l.dir)))

	// http.ServeMux would redirect apt's paths, which start with "/./", and apt then encodes them twice.
	routes := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Host == "git.example.com":
			repositories.ServeHTTP(w, r)
		case l.isMirrorDown.Load():
			http.Error(w, "the mirror is down", http.StatusServiceUnavailable)
		case strings.HasPrefix(r.URL.Path, "/python/"):
			wheels.ServeHTTP(w, r)
		default:
			http.ServeFile(w, r, filepath.Join(l.mirror.Dir, filepath.Base(r.URL.Path)))
		}
	})

	listener, err := l.network.Listen(443)
	l.must(err)
	server := &http.Server{Handler: routes, ErrorLog: log.New(io.Discard, "", 0)}
	go func() { _ = server.ServeTLS(listener, l.path("api.crt"), l.path("api.key")) }()
	l.t.Cleanup(func() { _ = server.Close() })
}

// boot starts a machine with Debian that trusts the lab's servers, and installs its packages from the mirror.
// diskMiB is as in guest.Options.
func (l *lab) boot(name string, diskMiB int) *machine {
	m := &machine{t: l.t, name: name}
	m.Guest = guest.Boot(l.t, guest.Options{
		Network:  l.network,
		Hostname: name,
		Packages: []string{"ca-certificates", "curl", "openssl"},
		DiskMiB:  diskMiB,
	})
	m.MayBeDegraded = true
	l.addresses[name] = m.Address
	l.writeNames(m)

	m.Put(l.t, l.path("api.crt"), "/usr/local/share/ca-certificates/example.crt", 0o644)
	l.ca.Trust(l.t, m.Guest)
	l.mirror.UseURL(l.t, m.Guest, "https://mirror.example.com/")

	// Compiling Python's files would take most of the time.
	m.sh("dpkg-divert --no-rename /usr/bin/py3compile; ln -sf true /usr/bin/py3compile; apt-get -q update")
	return m
}

// writeNames lets a machine resolve the names of the machines that have booted so far.
func (l *lab) writeNames(m *machine) {
	hosts := "127.0.0.1 localhost\n"
	for _, name := range slices.Sorted(maps.Keys(l.addresses)) {
		hosts += fmt.Sprintf("%s %s.example.com %[2]s\n", l.addresses[name], name)
	}

	m.write("/etc/hosts", hosts)
	m.write("/etc/resolv.conf", "nameserver 127.0.0.1\n") // refuses all other names immediately
}

func (l *lab) path(name string) string { return filepath.Join(l.dir, name) }

// sh runs a script in the lab's directory, outside all machines.
func (l *lab) sh(script string) {
	l.t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = l.dir
	if out, err := cmd.CombinedOutput(); err != nil {
		l.t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// logf logs a line with the time since the start of the test.
func (l *lab) logf(format string, args ...any) {
	l.t.Helper()
	l.t.Logf("[%s] %s", l.elapsed(time.Now()), fmt.Sprintf(format, args...))
}

// elapsed returns the time between the start of the test and a moment, in whole seconds.
func (l *lab) elapsed(moment time.Time) time.Duration { return moment.Sub(l.start).Round(time.Second) }

// wait repeats check until it returns nil.
func (l *lab) wait(what string, check func() error) {
	l.t.Helper()
	l.must(poll.Wait(l.t.Context(), what, waitLimit, func(context.Context) (bool, error) { return true, check() }))
}

func (l *lab) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

// try runs a script as root, and returns its output without surrounding space. Each command must succeed.
func (m *machine) try(script string) (string, error) {
	out, err := m.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("on %s: %s: %w\n%s", m.name, script, err, out)
	}

	return strings.TrimSpace(string(out)), err
}

// sh is like try, and fails the test on an error.
func (m *machine) sh(script string) string {
	m.t.Helper()
	out, err := m.try(script)
	if err != nil {
		m.t.Fatal(err)
	}

	return out
}

// read returns the content of a file, or "" if it is missing. It also works while the machine is off.
func (m *machine) read(name string) string {
	m.t.Helper()
	content, err := os.ReadFile(filepath.Join(m.Root, name))
	if err != nil && !os.IsNotExist(err) {
		m.t.Fatal(err)
	}

	return string(content)
}

// write replaces the content of a file, and creates its directory if necessary.
func (m *machine) write(name, content string) {
	m.t.Helper()
	path := filepath.Join(m.Root, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		m.t.Fatal(err)
	}

	if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
		m.t.Fatal(err)
	}
}
