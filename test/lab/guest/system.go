package guest

import (
	"github.com/muster-hq/muster/internal/osrelease"
)

// System is the operating system of a guest.
type System string

// The operating systems. Ubuntu and EL are stand-ins: Debian 13 with the traits in which the real system differs. They
// find code that assumes Debian, but they don't show that anything works on the real system.
const (
	// HostRelease is the Debian release of the machine that runs the test, which is Debian 12 in CI.
	HostRelease System = ""
	Debian13    System = "debian13"
	// Ubuntu calls itself Ubuntu 24.04, and starts sshd through ssh.socket.
	Ubuntu System = "ubuntu"
	// EL calls itself Rocky Linux 9, uses dnf without any repository, runs firewalld, and names its SSH unit sshd. Its
	// programs still come from apt. The command "declare-rpm NAME..." makes dnf regard packages as installed.
	EL System = "el"
)

const makeUbuntu = `
cat >/usr/lib/os-release <<END
PRETTY_NAME="Ubuntu 24.04 LTS (stand-in)"
NAME="Ubuntu"
VERSION_ID="24.04"
VERSION_CODENAME=noble
ID=ubuntu
ID_LIKE=debian
END
systemctl disable ssh.service
systemctl enable ssh.socket
`

const makeEL = `
cat >/usr/lib/os-release <<END
PRETTY_NAME="Rocky Linux 9.4 (stand-in)"
NAME="Rocky Linux"
VERSION_ID="9.4"
ID="rocky"
ID_LIKE="rhel centos fedora"
PLATFORM_ID="platform:el9"
END

systemctl disable ssh.service
cd /usr/lib/systemd/system
sed '/^Alias=/d' ssh.service >sshd.service
rm ssh.service ssh.socket /etc/init.d/ssh
systemctl enable sshd.service

mkdir -p /etc/yum.repos.d /etc/dnf/vars
echo 9 >/etc/dnf/vars/releasever
cat >/usr/local/bin/declare-rpm <<'END'
#!/bin/sh -e
cd "$(mktemp -d)"
for name; do
	printf 'Name: %s\nVersion: 1\nRelease: 1\nSummary: -\nLicense: MIT\nBuildArch: noarch\n' "$name" >spec
	printf '%%description\n%%files\n' >>spec
	rpmbuild --quiet -bb --define "_topdir $PWD" --define "_buildhost test" spec
done
HOME=/root rpm --justdb -U RPMS/noarch/*.rpm
END
chmod +x /usr/local/bin/declare-rpm
declare-rpm firewalld nftables openssh-server sudo tzdata
`

// suite returns the Debian release that the system is made from.
func (s System) suite() string {
	if s == HostRelease {
		return hostSuite()
	}

	return "trixie"
}

func hostSuite() string { return osrelease.Read("")["VERSION_CODENAME"] }

// layers returns the lower directories of an overlay with the system. The layer of a stand-in is built once for each
// base root.
func (s System) layers() (string, error) {
	base, err := rootOf(s.suite())
	if err != nil {
		return "", err
	}

	switch s {
	case Ubuntu:
		return withLayer(base, string(s), installScript("openssh-server")+makeUbuntu)
	case EL:
		lower, err := withLayer(base, "packages", installScript("openssh-server", "dnf", "rpm", "firewalld"))
		if err != nil {
			return "", err
		}

		return withLayer(lower, string(s), makeEL)
	default:
		return base, nil
	}
}
