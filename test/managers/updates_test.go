//go:build lab

package managers

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource/packages"
	"github.com/muster-hq/muster/agent/updates"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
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
	if got := strings.Join(listed, ", "); got != want || doc.Error+doc.Unclassified != "" || doc.Manager != m.manager {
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

// installByHand refreshes the index and installs version 1.0 of packages.
func (m machine) installByHand(names string) {
	m.Helper()
	m.must(m.packages.Refresh(m.Context()))
	command := map[string]string{
		"apt":    "apt-get -y install $(printf '%s=1.0 ' NAMES)",
		"dnf":    "dnf -y --setopt=obsoletes=0 install $(printf '%s-1.0 ' NAMES)",
		"zypper": "zypper -n install $(printf '%s=1.0 ' NAMES)",
	}

	m.sh(strings.Replace(command[m.manager], "NAMES", names, 1))
}

// pending returns the updates that patching would install, and a line for each update.
func pending(doc patch.Updates) (upgrades []patch.Upgrade, text string) {
	for _, p := range doc.Packages {
		text += strings.TrimSpace(p.Upgrade().String()+" "+p.Held) + "\n"
		if p.Held == "" {
			upgrades = append(upgrades, p.Upgrade())
		}
	}

	return upgrades, strings.ReplaceAll(text, "-1", "")
}

func (m machine) patch(u *updates.Machine, wanted []patch.Upgrade) (string, error) {
	done, err := u.Upgrade(m.Context(), wanted, func([]patch.Upgrade) error { return nil })
	return strings.ReplaceAll(patch.Format(done), "-1", ""), err
}

func replacements(m machine) {
	if m.manager != "dnf" && m.manager != "zypper" {
		return
	}

	m.sh(`repo=/srv/replacing; mkdir $repo
		for name in tool tool-libs old other; do package $name 1.0; done
		package other 1.1; package tool 2.0 obsoletes=tool-libs
		package new 1.0 obsoletes=old; package new-extras 1.0 obsoletes=old
		add_updates other 1.1`)
	m.installByHand("tool tool-libs old other")
	u := updates.New(m.sys, m.packages, "")

	// An application needs tool-libs, which its successor doesn't provide.
	u.SetDeclared(func() packages.Declared { return packages.Declared{"tool-libs": json.RawMessage(`{}`)} })
	_, err := m.patch(u, []patch.Upgrade{{Name: "tool", After: "2.0-1"}})
	m.fails(err, map[string]string{"dnf": "is held (kept back)", "zypper": "which an application declares"}[m.manager])

	u.SetDeclared(func() packages.Declared { return nil })
	wanted, plan := pending(u.Read(m.Context(), true))
	done, err := m.patch(u, wanted)
	if err != nil || !strings.Contains(done, "other 1.0 -> 1.1\n") || !strings.Contains(done, "tool-libs 1.0 -> tool 2.0\n") {
		m.Fatalf("the upgrade returned %q, %v", done, err)
	}

	if m.manager != "dnf" {
		return
	}

	if want := "old 1.0 -> new 1.0\nother 1.0 -> 1.1\ntool 1.0 -> 2.0\ntool-libs 1.0 -> tool 2.0\n"; plan != want {
		m.Errorf("the plan is %q, want %q", plan, want)
	}

	m.sh("dnf check-update; rpm -q new new-extras")
	if _, err := m.patch(u, wanted); err != nil {
		m.Errorf("repeating the plan: %v", err)
	}
}

func missingAdvisories(m machine) {
	if m.manager == "pacman" || m.manager == "apk" {
		return
	}

	m.sh(`repo=/srv/silent; mkdir $repo
		for name in rpm core; do package $name 1.0 vendor=CentOS; done; package core 1.1 vendor=CentOS
		package addon 1.0 vendor=Fedora; package addon 1.1 vendor=Fedora
		add_updates addon 1.1`)
	m.installByHand("rpm core addon")
	u := updates.New(m.sys, m.packages, "")
	check := func(situation string, want bool) {
		doc := u.Read(m.Context(), true)
		if doc.Error != "" || len(doc.Packages) == 0 || (doc.Unclassified != "") != want {
			m.Errorf("with %s, the document is %+v", situation, doc)
		}
	}

	check("advisories only from another vendor", m.manager == "dnf")
	if m.manager == "apt" {
		m.sh("sed -i /security/d /etc/apt/sources.list.d/updates.list")
	} else {
		m.sh("repo=/srv/silent; rm -r $repo/repodata /var/cache/dnf /var/cache/zypp -f; publish")
	}

	check("no advisories", true)
}

func unfinishedPackages(m machine) {
	if m.manager != "apt" {
		return
	}

	m.sh(`repo=/srv/fragile; mkdir $repo; package torn 1.0; package fragile 1.0
		package fragile 1.1 script='test -e /srv/repaired'; add_updates fragile 1.1`)
	m.installByHand("fragile torn")
	u := updates.New(m.sys, m.packages, "")
	done, err := m.patch(u, []patch.Upgrade{{Name: "fragile", After: "1.1"}})
	if err == nil || done != "fragile 1.0 -> 1.1 (unfinished)\n" {
		m.Fatalf("the upgrade returned %q, %v", done, err)
	}

	want := patch.Update{Name: "fragile", Installed: "1.1", Offered: "1.1", Unfinished: true}
	if doc := u.Read(m.Context(), true); !slices.Contains(doc.Packages, want) {
		m.Errorf("the document is %+v", doc)
	}

	_, err = m.patch(u, nil)
	m.fails(err, "fragile is half-configured")
	m.fails(m.packages.CheckFinished(m.Context()), "fragile is half-configured")

	m.sh(`touch /srv/repaired; hold fragile
		sed -i '/^Package: torn/,/^$/s/ok installed/reinstreq half-installed/' /var/lib/dpkg/status`)
	if done, err := m.patch(u, nil); err != nil || done != "fragile 1.1 -> 1.1 (repair)\ntorn 1.0 -> 1.0 (repair)\n" {
		m.Fatalf("the repair returned %q, %v", done, err)
	}
}
