//go:build lab

package machine

import "testing"

func TestLibraryApplicationMariaDBHasNoDriftAfterReboots(t *testing.T) {
	r := start(t)
	r.offer("mariadb-server")
	r.createFromLibrary("mariadb")
	r.muster("setting", "set", "mariadb_databases", `[{"name": "shop", "collation": "utf8_general_ci"}]`, "--host", host)

	// The server has other names for these privileges, or merges them.
	r.muster("setting", "set", "mariadb_users",
		`[{"name": "mon", "grants": {"*": ["REPLICATION CLIENT", "USAGE"], "shop": ["ALL", "SELECT"]}}]`, "--host", host)
	r.muster("app", "install", "mariadb", host)

	// The agent must always win the race with the server.
	r.write("/etc/systemd/system/mariadb.service.d/slow.conf", "[Service]\nExecStartPre=/bin/sleep 2\n")
	for range 5 {
		r.guest.Reboot(t)
		r.passes(`test "$(mariadb -Ne "show global status like 'Com_show_grants'" | cut -f2)" -gt 0`)
		r.waitMuster([]string{"drift", "show", host}, "in-sync")
		r.expect("journalctl -b -o cat -u muster-agent | grep 'a watched resource changed' || true", "")
	}

	// A failing check is still drift once the machine has booted.
	r.sh(`mariadb -e "create role extra; grant extra to mon@localhost; grant drop on *.* to mon@localhost"
		systemctl restart muster-agent`)
	r.waitMuster([]string{"drift", "list", host}, "mariadb-grants")
	r.muster("drift", "reapply", host)
	r.expect(`mariadb -Ne "show grants for mon@localhost" | grep -c 'extra\|DROP' || true`, "0")
}
