//go:build lab

package guides

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/test/guest"
)

func TestPagesWithGuestsShowWhatTheirCommandsPrint(t *testing.T) {
	testPages(t, func(p page) bool { return len(p.guests) > 0 }, bootGuests)
}

// bootGuests boots the guests of a page on a private network, which the page's shell also uses. For each guest, it
// writes a program guests/NAME below dir that runs its arguments there.
func bootGuests(t *testing.T, p page, dir string) machine {
	guest.Require(t)
	network := guest.NewNetwork(t)
	debs := guest.NewRepo(t)
	debs.Fetch(t, append(p.packages, "curl")...)

	guests := map[string]*guest.Guest{}
	hosts := "127.0.0.1 localhost\n" + network.Address + " muster.example.com\n"
	for _, name := range p.guests {
		guests[name] = guest.Boot(t, guest.Options{Hostname: name, Network: network})
		hosts += guests[name].Address + " " + name + ".example.com " + name + "\n"
	}

	if err := os.Mkdir(filepath.Join(dir, "guests"), 0o700); err != nil {
		t.Fatal(err)
	}

	for name, g := range guests {
		debs.Use(t, g)
		g.MustRun(t, "sh", "-ec", `printf %s "$0" >/etc/hosts
echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/test
apt-get -q update`, hosts)

		enter := g.Command()
		words := append([]string{"env", "-i", "DEBIAN_FRONTEND=noninteractive"}, enter.Env...)
		program := "#!/bin/sh\nexec " + strings.Join(append(words, enter.Args...), " ") + ` "$@"` + "\n"
		if err := os.WriteFile(filepath.Join(dir, "guests", name), []byte(program), 0o700); err != nil {
			t.Fatal(err)
		}
	}

	// The shell has another home directory, and so would not find Go's caches for build_packages.
	variables, err := exec.Command("go", "env").Output()
	if err != nil {
		t.Fatal(err)
	}

	if err := os.WriteFile(filepath.Join(dir, "go.env"), variables, 0o600); err != nil {
		t.Fatal(err)
	}

	return machine{address: network.Address + ":8000", command: network.Command, timeout: 5 * time.Minute}
}
