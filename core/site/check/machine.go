package check

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
	"github.com/muster-hq/muster/internal/systems"
	"github.com/muster-hq/muster/internal/typo"
)

// The checks in this file guess what a machine has, so they only warn.

// family lists what only one family of systems has.
type family struct {
	manager string
	tools   *regexp.Regexp // the commands and files of its package manager
	paths   *regexp.Regexp
	names   *regexp.Regexp // as in "package apache2"
}

var (
	aptTools = regexp.MustCompile(`^/etc/apt/|(?m)(?:^|[;&|(])\s*(?:apt|apt-get|apt-key|dpkg|debconf-set-selections|` +
		`add-apt-repository|dpkg-reconfigure)\s`)
	dnfTools    = regexp.MustCompile(`^/etc/(?:yum\.repos\.d|dnf)/|(?m)(?:^|[;&|(])\s*(?:dnf|yum|rpm)\s`)
	debianPaths = regexp.MustCompile(`^/etc/(?:apache2|ufw|network|netplan|nginx/(?:sites|modules)-\w+|postgresql|mysql|` +
		`chrony|php|ntpsec|bind)/|^/(?:var|usr)/lib/postgresql/`)
	redHatPaths = regexp.MustCompile(`^/etc/(?:httpd|sysconfig|my\.cnf\.d|php\.d|php-fpm\.d|pki/ca-trust)/|` +
		`^/var/lib/pgsql/|^/etc/(?:chrony\.conf|php\.ini|named\.conf|redis\.conf)$`)

	debianNames = regexp.MustCompile(`^(?:package (?:apache2(?:-.*)?|libapache2-.*|apt-.*|.*-dev|build-essential|cron|` +
		`redis-server|unattended-upgrades|software-properties-common|docker\.io|dnsutils|bind9.*|openssh-client|locales|` +
		`postgresql-(?:\d+|client.*|common)|(?:mariadb|mysql)-client|default-.*|python3-(?:apt|venv)|nfs-common|ntp|` +
		`nfs-kernel-server|ntpsec|ntpdate|auditd|xz-utils|iproute2|ssl-cert|nginx-(?:full|light|extras))|` +
		`service (?:apache2|ssh|cron|chrony|redis-server|ntp|ntpd|ntpsec|bind9|unattended-upgrades|php[\d.]+-fpm)|` +
		`(?:user|group) (?:www-data|syslog|bind|_chrony)|group (?:sudo|nogroup|ssl-cert|staff))$`)
	redHatNames = regexp.MustCompile(`^(?:package (?:httpd(?:-.*)?|mod_ssl|epel-release|cronie|yum-.*|dnf-automatic|` +
		`dnf-plugins-core|.*-devel|bind-utils|openssh-clients|postgresql\d*-server|nfs-utils|vim-enhanced|audit|iproute|` +
		`python3-libselinux|glibc-langpack-.*|device-mapper-persistent-data)|` +
		`service (?:httpd|crond|php-fpm|postgresql-\d+|dnf-automatic.*)|(?:user|group) apache|group wheel)$`)
)

// otherFamily returns what the installation's system lacks.
func (in *installation) otherFamily() family {
	if in.system.Family == systems.RedHat {
		return family{pkgname.Apt, aptTools, debianPaths, debianNames}
	}

	return family{pkgname.Dnf, dnfTools, redHatPaths, redHatNames}
}

// checkTargets warns if an application would be refused on every host of its role, or on every host at all.
func (in *installation) checkTargets() {
	known := strings.Fields("debian ubuntu rhel rocky almalinux centos fedora")
	for _, entry := range in.app.Node.List("compatibility") {
		name := entry.Get("type").Text()
		if strings.EqualFold(name, "el") || strings.EqualFold(name, systems.RedHat) {
			in.warnAt(entry, `no system has the type %q: did you mean "rhel"?`, name)
		} else if similar := typo.Nearest(name, known); typo.Likely(name, similar) {
			in.warnAt(entry, "no system has the type %q: did you mean %q?", name, similar)
		}
	}

	selected := in.sample.systems()
	isLimited := len(selected) > 0 && len(selected) < len(systems.Supported())
	if isLimited && !in.isRealSystem && in.byKey[model.AcceptedSystemsKey] == nil {
		in.warnAt(in.app.Node, "its compatibility list omits the systems that %s selects, such as %s",
			in.sample.title, selected[0].Name)
	}
}

// checkOnMachine warns about resources that need something which the machine probably lacks.
func (in *installation) checkOnMachine() {
	for _, res := range in.expanded.Resources() {
		for _, account := range accountsOf(res) {
			in.checkAccount(res, account)
		}

		if thing := in.foreignThing(res); thing != "" {
			in.problems = append(in.problems, problem{
				at:               in.app.nodeOf(res),
				message:          thing + " belongs to another family of systems: add a condition on _facts.osFamily",
				isWarning:        true,
				mayBeUnsupported: true,
			})
		}
	}
}

// foreignThing names the part of a resource that only exists in another family of systems, or returns "".
func (in *installation) foreignThing(res model.Resource) string {
	_, want := res.Apply()
	if !in.isRealSystem || want["ensure"] == model.Absent {
		return ""
	}

	other := in.otherFamily()
	if repository, ok := res.(*model.Repository); ok {
		if len(repository.Managers) == 0 && managerOf(repository) == other.manager {
			return "the repository for " + other.manager + ", which has no list of managers,"
		}

		return ""
	}

	file, _, _ := strings.Cut(res.Ref().Key, "#")
	script, _ := want["run"].(string)
	choosesTool := strings.Contains(script, "command -v") || (aptTools.MatchString(script) && dnfTools.MatchString(script))
	if tool := other.tools.FindString(file + "\n" + script); tool != "" && !choosesTool {
		return strings.Trim(tool, " \t\n;&|(")
	}

	// Most applications are written for one family without saying so. The rest would only be noise for them.
	if !in.isForItsFamily() {
		return ""
	}

	if dir := other.paths.FindString(file); dir != "" {
		return dir
	}

	key := strings.TrimSuffix(res.Ref().Key, ".service")
	if p, ok := res.(*model.Package); ok {
		key = in.packageName(p)
	}

	for _, name := range append(accountsOf(res), resourcetype.Noun(res.Ref().Type)+" "+key) {
		if other.names.MatchString(name) && !in.isDeclared(name) {
			return "the " + name
		}
	}

	return ""
}

// managerOf returns the package manager that a repository's location is clearly for, or "".
func managerOf(repository *model.Repository) string {
	switch {
	case len(repository.Components) > 0 || len(strings.Fields(repository.Location)) > 1:
		return pkgname.Apt
	case strings.Contains(repository.Location, "$basearch") || strings.Contains(repository.Location, "$releasever"):
		return pkgname.Dnf
	}

	return ""
}

// isForItsFamily reports whether the author has shown that the application is meant for the installation's family of
// systems, in the application or with a role that selects no other.
func (in *installation) isForItsFamily() bool {
	isOther := func(system systems.System) bool { return system.Family != in.system.Family }
	hasNames := slices.ContainsFunc(in.expanded.Packages, func(p model.Package) bool { return len(p.Names) > 0 })
	return hasNames || in.app.isForSeveralFamilies() || !slices.ContainsFunc(in.sample.systems(), isOther)
}

// isForSeveralFamilies reports whether an application lists its systems, or distinguishes between their families.
func (app *application) isForSeveralFamilies() bool {
	return len(app.row.Document.Compatibility) > 0 || slices.ContainsFunc(app.templates, func(t *template) bool {
		return strings.Contains(t.source(), plan.FactsVariable+".osFamily")
	})
}

// accountsOf returns the users and groups that a resource needs, as in "user shop".
func accountsOf(res model.Resource) []string {
	_, want := res.Apply()
	user, _ := want["user"].(string)
	owner, _ := want["owner"].(string)
	group, _ := want["group"].(string)
	accounts := []string{"user " + user, "user " + owner, "group " + group}
	if u, ok := res.(*model.UserResource); ok {
		accounts = []string{"group " + u.LoginGroup}
		for _, name := range u.Groups {
			accounts = append(accounts, "group "+name)
		}
	}

	return slices.DeleteFunc(accounts, func(account string) bool {
		_, name, _ := strings.Cut(account, " ")
		_, notNumber := strconv.Atoi(name)
		return want["ensure"] == model.Absent || name == "" || notNumber == nil || resourcetype.IsTemplate(name)
	})
}

// usualAccounts are the users and groups of base systems, and those that don't resemble the name of their package.
const usualAccounts = " root daemon bin sys adm lp mail news man proxy backup operator nobody nogroup users staff " +
	"sudo wheel shadow utmp tty disk dialout cdrom audio video plugdev netdev input kvm render games src crontab syslog " +
	"ssl-cert www-data apache mysql named bind prometheus sshd ssh_keys ntp _apt _ssh systemd-journal systemd-network " +
	"systemd-resolve systemd-timesync polkitd lxd ubuntu debian admin ec2-user "

// checkAccount warns about a user or group that nothing seems to create.
func (in *installation) checkAccount(res model.Resource, account string) {
	_, name, _ := strings.Cut(account, " ")
	isStandIn := strings.Contains(name, sampleName)
	if isStandIn || strings.Contains(usualAccounts, " "+name+" ") || in.isDeclared(account) || in.mayProvide(name) {
		return
	}

	in.warnAt(in.app.nodeOf(res), "nothing in this site creates the %s: declare it, unless the hosts already have it",
		account)
}

// isDeclared reports whether the installation declares an account such as "user shop". A user comes with a group.
func (in *installation) isDeclared(account string) bool {
	kind, name, _ := strings.Cut(account, " ")
	isUser := slices.ContainsFunc(in.expanded.Users, func(u model.UserResource) bool { return u.Name == name })
	isGroup := slices.ContainsFunc(in.expanded.Groups, func(g model.GroupResource) bool { return g.Name == name })
	return (isUser && (kind == "user" || kind == "group")) || (isGroup && kind == "group")
}

// mayProvide reports whether a package of the installation, another application or a setting may bring an account.
func (in *installation) mayProvide(name string) bool {
	hasPackage := slices.ContainsFunc(in.expanded.Packages, func(p model.Package) bool { return isRelated(name, p.Name) })
	isInScript := slices.ContainsFunc(in.expanded.Entries, func(e model.Entry) bool {
		return regexp.MustCompile(`(useradd|adduser|groupadd|addgroup)\b.*` + regexp.QuoteMeta(name)).Match(e.Attributes)
	})

	// A setting may list the account for another application, as base_admins does.
	isInSetting := slices.ContainsFunc(in.settings, func(s *setting) bool {
		return !slices.Contains(in.app.keys, s.Key) && s.node.Find(name) != nil
	})

	return hasPackage || isInScript || isInSetting || in.isInOtherApplication(in.app, name)
}

// isInOtherApplication reports whether an application other than app may have an account, a service or a package with
// a name.
func (c *checker) isInOtherApplication(app *application, name string) bool {
	return slices.ContainsFunc(c.applications, func(other *application) bool {
		items := slices.Concat(other.Node.List("users"), other.Node.List("groups"), other.Node.List("services"),
			other.Node.List("packages"), other.Node.List("parameters"))
		return other != app && (other.row == nil || isRelated(name, other.Name) ||
			slices.ContainsFunc(items, func(item *yamldoc.Node) bool {
				return isRelated(name, item.Get("name").Text()) || item.Get("value").Text() == name
			}))
	})
}

// isRelated reports whether a package's name suggests that it brings an account or a service, as postgresql-15 does for
// postgres.
func isRelated(name, pkg string) bool {
	name, _, _ = strings.Cut(strings.ToLower(strings.TrimLeft(name, "_")), "@")
	name = strings.TrimPrefix(strings.TrimSuffix(name, ".service"), "debian-")
	stem, _, _ := strings.Cut(pkg, "-")
	return len(stem) > 2 && (strings.Contains(pkg, name) || strings.HasPrefix(name, stem))
}

// baseService matches the services that systems have without an application.
var baseService = regexp.MustCompile(`^(systemd-|sshd?\b|crond?\b|rsyslog|networking|NetworkManager|auditd|` +
	`chronyd?\b|dbus|firewalld|nftables|ufw|apparmor|getty|procps|udev)`)

// checkNotifiedServices warns about a service that only appears in "notify". In Ansible that word is the name of a
// handler, which often differs from the name of its service.
func (c *checker) checkNotifiedServices(app *application) {
	doc := &app.row.Document
	for i, service := range doc.Services {
		node := app.Node.List("services")[i]
		name := service.Name
		if !node.Implied || resourcetype.IsTemplate(name) {
			continue
		}

		hasPackage := slices.ContainsFunc(doc.Packages, func(p model.Package) bool {
			return isRelated(name, p.Name) || resourcetype.IsTemplate(p.Name)
		})
		hasUnit := slices.ContainsFunc(doc.Files, func(f model.File) bool {
			return strings.Contains(f.Path, "/system/"+name)
		})
		if !hasPackage && !hasUnit && !baseService.MatchString(name) && !c.isInOtherApplication(app, name) {
			c.warn(node, "%s: nothing in this site has the service %s: correct its name, or add {name: %[2]s, enabled: null} "+
				"to services if the hosts already have it", app.Title(), name)
		}
	}
}
