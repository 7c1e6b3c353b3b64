package check

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
	"github.com/muster-hq/muster/internal/systems"
)

// The checks in this file guess which packages a machine has or can get, so they only warn.

var (
	// epelPackage matches popular packages that RHEL only gets from EPEL.
	epelPackage = regexp.MustCompile(`^(fail2ban(-.*)?|htop|certbot|python3-certbot.*|atop|btop|iftop|ncdu|nload|` +
		`glances|screen|pwgen|ufw|supervisor|monit|munin(-node)?|nrpe|nagios.*|collectd.*|clamav.*|clamd|rkhunter|lynis|` +
		`openvpn|easy-rsa|haveged|inotify-tools|p7zip|ImageMagick|neovim|ripgrep|fish|mosh|borgbackup|restic|rclone|` +
		`lighttpd|pure-ftpd|proftpd|opendkim|msmtp|ntpsec|etckeeper|moreutils|python3-virtualenv)$`)
	// dnfRepository matches the repositories that RHEL and its rebuilds come with.
	dnfRepository = regexp.MustCompile(`(?i)^(baseos|appstream|crb|powertools|extras|plus|devel|highavailability|` +
		`resilientstorage|rt|nfv|codeready-|rhel-|ol\d|\*)`)
	// aptRelease matches the releases that apt knows in addition to those with the system's codename.
	aptRelease = regexp.MustCompile(`^((old)*stable|testing|unstable|sid|experimental|\d)`)
	// programDirectory matches the configuration of programs that no base system has.
	programDirectory = regexp.MustCompile(`^/etc/(nginx|apache2|httpd|haproxy|fail2ban|redis|postgresql|docker|` +
		`postfix|dovecot|supervisor|varnish|squid|keepalived|samba)/`)
)

// manager returns the package manager of the installation's system.
func (in *installation) manager() string {
	if in.system.Family == systems.RedHat {
		return pkgname.Dnf
	}

	return pkgname.Apt
}

func (in *installation) packageName(p *model.Package) string {
	return cmp.Or(p.Names[in.manager()], p.Name)
}

// checkPackageSources warns about packages from a repository that the machine probably lacks. all has the installations
// of the same host.
func (in *installation) checkPackageSources(all []*installation) {
	if !in.isRealSystem {
		return
	}

	sources := in.sourcesOf(all)
	for i := range in.expanded.Packages {
		p := &in.expanded.Packages[i]
		name := in.packageName(p)
		if p.Ensure == model.Absent {
			continue
		}

		message := ""
		needsEPEL := in.manager() == pkgname.Dnf && epelPackage.MatchString(name) && in.isForItsFamily()
		if repository := in.unknownRepository(p, sources); repository != "" {
			message = "nothing in this site gives " + in.manager() + " the repository " + repository +
				": declare it, or choose the package's repository by _facts.osFamily"
		} else if needsEPEL && p.Repository == "" && !strings.Contains(sources, "epel") && !strings.Contains(sources, name) {
			message = "the package " + name + " is only in EPEL: add that repository, or epel-release before the package"
		}

		if message != "" {
			in.problems = append(in.problems, problem{at: in.app.nodeOf(p), message: message, isWarning: true})
		}
	}
}

// sourcesOf returns a string of the names and locations of the repositories that installations seem to add for the
// package manager of this one.
func (in *installation) sourcesOf(all []*installation) string {
	var texts []string
	for _, other := range all {
		for _, r := range other.expanded.Repositories {
			isForManager := len(r.Managers) == 0 || slices.Contains(r.Managers, in.manager())
			if isForManager && managerOf(&r) != in.otherFamily().manager {
				texts = append(texts, r.Name, r.Location)
			}
		}

		for _, res := range other.expanded.Resources() {
			_, want := res.Apply()
			script, _ := want["run"].(string)
			key := res.Ref().Key
			isRelease := in.manager() == pkgname.Dnf && (strings.Contains(key, "-release") || strings.Contains(key, "-repo"))
			if isRelease || strings.Contains(key, "/yum.repos.d/") || strings.Contains(key, "/sources.list") {
				texts = append(texts, key)
			}

			texts = append(texts, repositoryCommand.FindAllString(script, -1)...)
		}
	}

	return strings.ToLower(strings.Join(texts, " "))
}

// repositoryCommand matches a line of a script that may add a repository.
var repositoryCommand = regexp.MustCompile(`.*(-release|config-manager|add-apt-repository|sources\.list).*`)

// unknownRepository returns a repository that a package names, and that neither the system nor sources has, or "".
func (in *installation) unknownRepository(p *model.Package, sources string) string {
	for name := range strings.SplitSeq(p.Repository, ",") {
		isBuiltIn := dnfRepository.MatchString(name)
		if in.manager() == pkgname.Apt {
			codename, _ := in.system.SampleFacts()["osCodename"].(string)
			isBuiltIn = aptRelease.MatchString(name) || strings.HasPrefix(name, codename)
		}

		// A package such as remi-release adds repositories such as remi-safe.
		stem, _, _ := strings.Cut(strings.ToLower(name), "-")
		isStandIn := strings.Contains(name, sampleName) || resourcetype.IsTemplate(name)
		if !isBuiltIn && !isStandIn && !strings.Contains(sources, stem) {
			return name
		}
	}

	return ""
}

// checkConfiguredPrograms warns about the first file for a program that nothing in the site installs.
func (in *installation) checkConfiguredPrograms() {
	mayInstall := slices.ContainsFunc(in.expanded.Entries, func(e model.Entry) bool {
		return e.Type == resourcetype.Commands || e.Type == "archives" || e.Type == resourcetype.Virtualenvs
	})
	if mayInstall {
		return
	}

	for _, res := range in.expanded.Resources() {
		_, want := res.Apply()
		found := programDirectory.FindStringSubmatch(res.Ref().Key)
		if found == nil || want["ensure"] == model.Absent {
			continue
		}

		program := found[1]
		isInstalled := slices.ContainsFunc(in.app.row.Document.Packages, func(p model.Package) bool {
			return resourcetype.IsTemplate(p.Name) || isRelated(program, p.Ref().Key) || strings.Contains(p.Ref().Key, program)
		})
		if !isInstalled && !in.isInOtherApplication(in.app, program) {
			in.warnAt(in.app.nodeOf(res), "nothing in this site installs %s: add its package, unless the hosts already have it",
				program)
			return
		}
	}
}

// checkPodman reports containers on a system whose Podman is too old for them, or that nothing installs Podman for.
func (in *installation) checkPodman() {
	containers := in.expanded.Containers()
	if len(containers) == 0 {
		return
	}

	at := in.app.nodeOf(containers[0])
	if in.isRealSystem && in.system.HasOldPodman() && in.byKey[model.AcceptedSystemsKey] == nil {
		in.problems = append(in.problems, problem{
			at:               at,
			message:          "containers need Podman " + systems.MinPodman + " or later, but the system's Podman is too old",
			mayBeUnsupported: true,
		})
	}

	isPodman := func(p model.Package) bool { return resourcetype.IsTemplate(p.Name) || isRelated("podman", p.Name) }
	if !slices.ContainsFunc(in.app.row.Document.Packages, isPodman) && !in.isInOtherApplication(in.app, "podman") {
		in.warnAt(at, "nothing in this site installs Podman: add the packages podman and catatonit, "+
			"unless the hosts already have them")
	}
}
