//go:build lab

package managers

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/muster-hq/muster/agent/resource/packages"
	"github.com/muster-hq/muster/agent/updates"
	"github.com/muster-hq/muster/internal/collection/patch"
)

// updatesScript installs packages in version 1.0, and offers newer ones. The security fix of exposed is in 1.1, which
// is not its newest.
const updatesScript = `repo=/srv/updates; mkdir $repo
for name in exposed plain frozen specified greedy bystander; do package $name 1.0; done
package exposed 1.1; package exposed 1.2; package plain 1.1 needs=helper; package helper 1.0
package frozen 1.1; package specified 1.1; package greedy 1.1 conflicts=bystander
add_updates exposed 1.1`

func patching(m machine) {
	u := updates.New(m.sys, m.packages, "")
	if m.manager == "pacman" || m.manager == "apk" {
		if doc := u.Read(m.Context(), true); !strings.Contains(doc.Error, "patching needs apt, dnf or zypper") {
			m.Errorf("the document is %+v", doc)
		}

		return
	}

	release := "-1"
	install := "exposed-1.0 plain-1.0 frozen-1.0 specified-1.0 greedy-1.0 bystander"
	command := map[string]string{"apt": "apt-get -y", "dnf": "dnf -y", "zypper": "zypper -n"}[m.manager]
	if m.manager == "apt" {
		release = ""
		install = strings.ReplaceAll(install, "-", "=")
	}

	m.sh(updatesScript)
	m.must(m.packages.Refresh(m.Context()))
	m.sh(command + " install " + install + "; hold frozen; apt-mark auto exposed 2>&1 || true")
	u.SetDeclared(func() packages.Declared {
		return packages.Declared{"specified": json.RawMessage(`{"version":"1.0"}`), "plain": json.RawMessage(`{}`)}
	})
	doc := u.Read(m.Context(), true)
	var listed []string
	for _, p := range doc.Packages {
		if strings.Contains(install, p.Name) {
			listed = append(listed,
				strings.TrimSpace(fmt.Sprint(p.Name, " ", strings.TrimSuffix(p.Offered, release), " ", p.Security, " ", p.Held)))
		}
	}

	const want = "exposed 1.2 true, frozen 1.1 false hold, greedy 1.1 false kept back, plain 1.1 false, specified 1.1 false pinned"
	if got := strings.Join(listed, ", "); got != want || doc.Error != "" || doc.Manager != m.manager {
		m.Fatalf("the updates are %s, want %s; document: %+v", got, want, doc)
	}

	upgrade := func(pairs ...string) (string, error) {
		var wanted []patch.Upgrade
		for i := 0; i < len(pairs); i += 2 {
			wanted = append(wanted, patch.Upgrade{Name: pairs[i], After: pairs[i+1] + release})
		}

		done, err := u.Upgrade(m.Context(), wanted, func([]patch.Upgrade) error { return nil })
		return strings.ReplaceAll(patch.Format(done), "-1", ""), err
	}

	before := m.sh("listing")
	for _, c := range [][3]string{
		{"helper", "1.0", "is not installed"},
		{"frozen", "1.1", "is held"},
		{"greedy", "1.1", "is held"},
		{"exposed", "1.1.5", "no longer offer"},
	} {
		_, err := upgrade("plain", "1.1", c[0], c[1])
		m.fails(err, c[2])
	}

	m.prints("listing", before)
	if got, err := upgrade("exposed", "1.1", "plain", "1.1"); err != nil ||
		got != "exposed 1.0 -> 1.1\nhelper -> 1.0\nplain 1.0 -> 1.1\n" {
		m.Fatalf("the upgrade returned %q, %v", got, err)
	}

	if got, err := upgrade("exposed", "1.0"); err != nil || got != "exposed 1.1 -> 1.1\n" {
		m.Fatalf("the downgrade returned %q, %v", got, err)
	}

	if m.manager == "apt" {
		m.prints("apt-mark showauto exposed", "exposed")
	}

	m.sh("add_broken http://user:s3cret@127.0.0.1:1/t0ken")
	doc = u.Read(m.Context(), true)
	m.Log(doc.Error)
	if doc.Error == "" || strings.Contains(doc.Error, "s3cret") || strings.Contains(doc.Error, "t0ken") {
		m.Errorf("with a dead mirror, the error is %q", doc.Error)
	}
}
