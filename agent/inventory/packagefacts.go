package inventory

import (
	"context"
	"maps"
	"strings"
	"sync"
)

// PackagePrefix starts the name of the fact that has a package's version.
const PackagePrefix = "package."

// maxPackageFacts is the number of packages that have facts.
const maxPackageFacts = 200

// packageFacts provides the versions of some packages as facts. The cluster keeps the facts of all hosts in memory, so
// they cannot include every package.
type packageFacts struct {
	// declared returns the ids of the packages that the host's applications declare. It may be nil.
	declared func() []string

	mu       sync.Mutex
	stamp    string // what the versions were read for
	versions map[string]any
}

// SetDeclaredPackages makes the versions of the packages that ids returns part of the facts. Call it before Run.
func (v *Inventory) SetDeclaredPackages(ids func() []string) { v.packageFacts.declared = ids }

// names returns the packages that have facts: the ones that configurations most often depend on, and the declared ones.
func (p *packageFacts) names() []string {
	names := []string{"openssh-server", "openssl", "sudo", "systemd"}
	if p.declared == nil {
		return names
	}

	// An id may have a name for each package manager and an architecture, as in "apache2:amd64,dnf=httpd".
	for _, id := range p.declared() {
		for name := range strings.SplitSeq(id, ",") {
			name, _, _ = strings.Cut(name[strings.Index(name, "=")+1:], ":")
			names = append(names, name)
		}
	}

	return names[:min(len(names), maxPackageFacts)]
}

// currentStamp returns a string that changes when the versions may have changed.
func (p *packageFacts) currentStamp(m Machine) string {
	return m.PackagesStamp() + "\x00" + strings.Join(p.names(), " ")
}

// update reads the versions again if packages have changed or others are declared. It
// keeps the earlier versions if the packages cannot be listed.
func (p *packageFacts) update(ctx context.Context, m Machine) {
	p.mu.Lock()
	defer p.mu.Unlock()

	stamp := p.currentStamp(m)
	if stamp == p.stamp {
		return
	}

	installed, err := m.Packages(ctx)
	if err != nil {
		return
	}

	versions := map[string]any{}
	for _, name := range p.names() {
		if version := installed[name]; version != "" {
			versions[PackagePrefix+name] = version
		}
	}

	p.stamp = stamp
	p.versions = versions
}

// readFacts returns the machine's facts with the versions of packages.
func (v *Inventory) readFacts(ctx context.Context) map[string]any {
	v.packageFacts.update(ctx, v.machine)
	facts := map[string]any{}
	maps.Copy(facts, v.machine.Facts())

	v.packageFacts.mu.Lock()
	defer v.packageFacts.mu.Unlock()
	maps.Copy(facts, v.packageFacts.versions)
	return facts
}
