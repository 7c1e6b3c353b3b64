//go:build lab

package cause

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/resource/apt"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/test/lab/guest"
)

// prepare creates the command "as USER SCRIPT", which logs in from another machine and types the script.
const prepare = `
echo "127.0.1.1 $(hostname)" >>/etc/hosts
useradd -m admin; useradd -m visitor
echo 'admin ALL=NOPASSWD: ALL' >/etc/sudoers.d/admin
printf '[Service]\nExecStart=/bin/sleep 1000\n' >/etc/systemd/system/web@.service
systemctl start web@1 web@2 web@3
cat >/usr/bin/as <<'END'
echo "$2; exit" | script -qec "login -h 192.0.2.7 -f $1" /dev/null
END
chmod +x /usr/bin/as
apt-get -q update
`

func TestCausesOnRealMachine(t *testing.T) {
	if !guest.Inside() {
		g := guest.Boot(t, guest.Options{})
		repo := guest.NewRepo(t)
		repo.Add(t, guest.Deb{Name: "tool", Version: "1", Files: map[string]string{"/usr/bin/hammer": ""}},
			guest.Deb{Name: "own", Version: "1"})
		repo.Use(t, g)
		g.MustRun(t, "sh", "-ec", prepare)
		g.RunInside(t)
		return
	}

	m, err := sys.New(sys.Options{})
	if err != nil {
		t.Fatal(err)
	}

	const (
		admin = " by admin from 192.0.2.7"
		forge = `logger -t sudo --id=77 "admin : PWD=/ ; USER=root ; COMMAND=/bin/rm /etc/gone"; ` +
			`logger -t sudo --id=77 "pam_unix(sudo:session): session opened for user root(uid=0) by admin(uid=1000)"`
		kill = `kill -$signal $(systemctl show -P MainPID $unit); until ! systemctl is-active $unit | grep -e ^active -e deact; do :; done`
	)
	for _, c := range []struct{ name, script, resourceType, id, want string }{
		{"sudo", `as admin 'cd /etc; sudo sed -i s/D/hunter2/ issue; sudo cat issue'`, "files",
			"/etc/issue", "`sudo sed -i ... issue`" + admin},
		{"busy journald",
			`pkill -STOP systemd-journal; (sleep 1; pkill -CONT systemd-journal) & setsid -w sudo touch /etc/d; wait`,
			"files", "/etc/d", "`sudo touch /etc/d` by root"},
		{"deleted", `as admin 'sudo rm -rf /etc/skel'`, "files", "/etc/skel/.profile", "`sudo rm -rf /etc/skel`" + admin},
		{"root shell", `as admin 'echo "sleep 0.2; touch /etc/a" | sudo sh'`, "files", "/etc/a",
			"`sudo sh`" + admin + " ran at that time"},
		{"login", `as root 'sleep 0.2; touch /etc/b'`, "files", "/etc/b",
			"the login of root from 192.0.2.7, active at that time"},
		{"after the logout", `as admin 'sudo touch /etc/c'; sleep 0.5; touch /etc/c`, "files", "/etc/c", ""},
		{"forged", `as visitor '` + forge + `'`, "files", "/etc/gone", ""},
		{"denied", `as visitor 'sudo -n rm /etc/gone; true'`, "files", "/etc/gone", ""},
		{"usermod", `as admin 'sudo usermod -p hunter2 games'`, "users", "games",
			"usermod changed it; `sudo usermod ... games`" + admin},
		{"killed", "signal=9 unit=web@1;" + kill, "services", "web@1", "its main process was killed by signal 9/KILL"},
		{"terminated", "signal=15 unit=web@2;" + kill, "services", "web@2",
			"its main process ended, and systemd had not stopped it"},
		{"stopped", `as admin 'sudo systemctl stop web@3'`, "services", "web@3", "`sudo systemctl stop web@3`" + admin},
		{"own apt", strings.Join(apt.Get(time.Minute), " ") + " install own", "packages", "own", ""},
		{"apt", `as admin 'sudo apt-get -o X=hunter2 install tool'`, "files", "/usr/bin/hammer",
			"`apt-get ... install tool`" + admin + " installed the package tool"},
		{"dpkg", `dpkg -r tool`, "packages", "tool", "`dpkg` removed the package tool"},
	} {
		d := Drift{Type: c.resourceType, ID: c.id, Since: time.Now()}
		if out, err := exec.Command("sh", "-ec", c.script+"; journalctl --sync").CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", c.name, err, out)
		}

		got := New(m, time.Minute).Find(t.Context(), d)
		for deadline := time.Now().Add(time.Minute); got != c.want && time.Now().Before(deadline); { // journald may lag
			got = New(m, time.Minute).Find(t.Context(), d)
		}

		t.Logf("%s: %s", c.name, got)
		if got != c.want {
			t.Errorf("%s: want %q", c.name, c.want)
		}
	}
}
