//go:build lab

package guides

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/acme"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/lab/hypervisor"
)

func TestPagesWithGuestsShowWhatTheirCommandsPrint(t *testing.T) {
	testPages(t, func(p page) bool { return len(p.guests) > 0 }, bootGuests)
}

func TestPagesWithHypervisorShowWhatTheirCommandsPrint(t *testing.T) {
	testPages(t, func(p page) bool { return p.needsHypervisor }, startHypervisor)
}

// startHypervisor starts a private libvirt for the page's shell. Its pool has debian.qcow2, which despite its
// name is a raw image with the agent, so that LXC can start it.
func startHypervisor(t *testing.T, _ page, _ string) machine {
	testenv.Programs(t) // the image gets the agent from there
	h := hypervisor.New(t)
	image := hypervisor.Image{Repository: repository(t)}
	if err := image.Write(t.Context(), h.Pool+"/debian.qcow2"); err != nil {
		t.Fatal(err)
	}

	return machine{
		address: hypervisor.Address + ":8000",
		command: func(argv ...string) *exec.Cmd { return h.Command(t.Context(), argv...) },
		timeout: 10 * time.Minute,
	}
}

// bootGuests boots the guests of a page on a private network, which the page's shell also uses. For each guest, it
// writes a program guests/NAME below dir that runs its arguments there.
func bootGuests(t *testing.T, p page, dir string) machine {
	guest.Require(t)
	network := guest.NewNetwork(t)
	debs := guest.NewRepo(t)
	hosts := "127.0.0.1 localhost\n" + network.Address + " muster.example.com\n"
	if p.needsContainers {
		debs.System = guest.Debian13
		hosts += guest.BootShopRegistry(t, network).Address + " " + guest.Registry + "\n"
	}

	debs.Fetch(t, append(p.packages, "curl")...)

	guests := map[string]*guest.Guest{}
	for _, name := range p.guests {
		options := guest.Options{Hostname: name, Network: network, System: debs.System, Containers: p.needsContainers}
		guests[name] = guest.Boot(t, options)
		hosts += guests[name].Address + " " + name + ".example.com " + name + "\n"
	}

	if p.domain != "" {
		server := guests[p.guests[len(p.guests)-1]]
		hosts += server.Address + " " + p.domain + "\n"
		startCA(t, network, server, p.domain, dir)
	}

	if err := os.Mkdir(filepath.Join(dir, "guests"), 0o700); err != nil {
		t.Fatal(err)
	}

	for name, g := range guests {
		debs.Use(t, g)
		g.MustRun(t, "sh", "-ec", `printf %s "$0" >/etc/hosts
echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/test
apt-get -q update`, hosts)

		program := filepath.Join(dir, "guests", name)
		writeGuestProgram(t, g, program)
		startAgainAfterReboots(t, g, program)
	}

	hostsFile := filepath.Join(dir, "etc-hosts")
	if err := os.WriteFile(hostsFile, []byte(hosts), 0o600); err != nil {
		t.Fatal(err)
	}

	// The shell resolves the same names as the guests.
	withHosts := []string{"unshare", "--mount", "sh", "-ec", `mount --bind "$0" /etc/hosts; exec "$@"`, hostsFile}
	writeGoEnvironment(t, dir)
	return machine{
		address: network.Address + ":8000",
		command: func(argv ...string) *exec.Cmd { return network.Command(slices.Concat(withHosts, argv)...) },
		timeout: 10 * time.Minute,
	}
}

// startCA starts a CA that finds a domain on a guest, and writes its URL to the file acme-server in dir.
func startCA(t *testing.T, network *guest.Network, server *guest.Guest, domain, dir string) {
	ca := acme.Start(t, network, acme.DefaultLifetime)
	ca.Trust(t, server)
	ca.Resolve(t, domain, server.Address)
	if err := os.WriteFile(filepath.Join(dir, "acme-server"), []byte(ca.Directory), 0o600); err != nil {
		t.Fatal(err)
	}
}

// writeGuestProgram writes a program that runs its arguments on the guest, until the guest's next reboot.
func writeGuestProgram(t *testing.T, g *guest.Guest, path string) {
	enter := g.Command()
	words := append([]string{"env", "-i", "DEBIAN_FRONTEND=noninteractive"}, enter.Env...)
	program := "#!/bin/sh\nexec " + strings.Join(append(words, enter.Args...), " ") + ` "$@"` + "\n"
	if err := os.WriteFile(path, []byte(program), 0o700); err != nil {
		t.Fatal(err)
	}
}

// startAgainAfterReboots does the job of a machine's firmware, because a guest that reboots only shuts down.
func startAgainAfterReboots(t *testing.T, g *guest.Guest, program string) {
	var firmware sync.WaitGroup
	t.Cleanup(firmware.Wait)
	firmware.Go(func() {
		for tick := time.Tick(100 * time.Millisecond); t.Context().Err() == nil; <-tick {
			if g.Down() {
				g.Start(t)
				writeGuestProgram(t, g, program)
			}
		}
	})
}

// writeGoEnvironment saves Go's variables for build_packages. The shell has another home directory, and so would not
// find Go's caches without them.
func writeGoEnvironment(t *testing.T, dir string) {
	variables, err := exec.Command("go", "env").Output()
	if err != nil {
		t.Fatal(err)
	}

	if err := os.WriteFile(filepath.Join(dir, "go.env"), variables, 0o600); err != nil {
		t.Fatal(err)
	}
}
