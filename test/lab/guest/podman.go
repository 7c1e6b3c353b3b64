package guest

import (
	"os"
	"path/filepath"
	"testing"
)

// Registry is the name under which guests with Options.Containers reach the registry of StartRegistry.
const Registry = "registry.example.org"

// RegistryPackages returns the packages that a guest needs for StartRegistry and PushImage. They include Podman.
func RegistryPackages() []string {
	return []string{"podman", "catatonit", "aardvark-dns", "busybox-static", "docker-registry"}
}

// prepareForPodman writes the configuration with which Podman works inside systemd-nspawn, where it can neither mount
// overlays, nor use the kernel's keyring, nor create control groups.
func (g *Guest) prepareForPodman() error {
	for name, content := range map[string]string{
		"storage.conf": "[storage]\ndriver = \"vfs\"\nrunroot = \"/run/containers/storage\"\n" +
			"graphroot = \"/var/lib/containers/storage\"\n",
		"containers.conf.d/guest.conf":   "[containers]\nkeyring = false\ncgroups = \"disabled\"\n",
		"systemd/container.d/guest.conf": "[Container]\nCgroupsMode=disabled\n",
		"registries.conf.d/guest.conf":   "[[registry]]\nlocation = \"" + Registry + "\"\ninsecure = true\n",
	} {
		file := filepath.Join(g.Root, "etc/containers", name)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			return err
		}

		if err := os.WriteFile(file, []byte(content), 0o644); err != nil {
			return err
		}
	}

	return nil
}

// RegistryLogin is the user and password of the registry, if it requires a login.
const RegistryLogin = "deploy:pull-only-token"

// startRegistry configures Debian's docker-registry, and waits until it responds. $1 is the hash of the password, or
// empty.
const startRegistry = `
cat >/etc/docker/registry/config.yml <<END
version: 0.1
storage: {filesystem: {rootdirectory: /var/lib/docker-registry}}
http: {addr: ":80"}
${1:+auth: {htpasswd: {realm: test, path: /etc/docker/registry/users\}\}}
END
echo "$1" >/etc/docker/registry/users
echo 0 >/proc/sys/net/ipv4/ip_unprivileged_port_start
systemctl restart docker-registry
timeout 30 sh -c 'until ss -Hltn sport 80 | grep -q .; do sleep 0.1; done'
`

// StartRegistry runs a container registry in a guest with RegistryPackages. A private registry requires RegistryLogin.
func (g *Guest) StartRegistry(t testing.TB, isPrivate bool) {
	t.Helper()
	users := ""
	if isPrivate {
		users = "deploy:$2y$04$abcdefghijklmnopqrstuueI13LNS5MpAfjDBUvsNCzYDSwf43pTm" // bcrypt
	}

	g.MustRun(t, "sh", "-ec", startRegistry, "sh", users)
	g.UseRegistry(t, g)
}

// UseRegistry makes the name Registry resolve to another guest.
func (g *Guest) UseRegistry(t testing.TB, registry *Guest) {
	t.Helper()
	g.MustRun(t, "sh", "-ec", `echo "$1 $2" >>/etc/hosts`, "sh", registry.Address, Registry)
}

// pushImage builds the image $1 from BusyBox and whatever the script $2 adds, and pushes it with the login $3.
const pushImage = `
dir=$(mktemp -d); cd "$dir"; chmod 755 .
mkdir bin etc www; mkdir -m 1777 tmp
cp /usr/bin/busybox bin/
for name in sh httpd wget cat echo sleep test env id; do ln -s busybox bin/$name; done
sh -ec "$2"
tar -c . | podman import -q --change 'CMD ["httpd", "-f", "-p", "8080", "-h", "/www"]' - "$1" >/dev/null
podman push -q --creds "$3" --compression-level 1 --digestfile digest "$1"
podman rmi "$1" >/dev/null
cat digest; rm -r "$dir"
`

// PushImage builds an image that serves the directory /www on port 8080, pushes it to the guest's registry as name, and
// returns its digest. The script runs in the image's root directory to add files. The guest keeps no copy of the image.
func (g *Guest) PushImage(t testing.TB, name, script string) (digest string) {
	t.Helper()
	return g.MustRun(t, "sh", "-ec", pushImage, "sh", Registry+"/"+name, script, RegistryLogin)
}

// shopImage adds psql, and a page that counts the rows of a table. The variables of libpq say where the database is.
const shopImage = `
psql=$(echo /usr/lib/postgresql/*/bin/psql)
cp "$psql" bin/; cp --parents -L $(ldd "$psql" | grep -o '/[^ ]*') .
echo root:x:0:0::/:/bin/sh >etc/passwd
mkdir www/cgi-bin
cat >www/cgi-bin/index.cgi <<'END'
#!/bin/sh
page=$(psql -qAt -c 'create table if not exists orders (id serial)' -c 'select count(*) from orders') || status=500
printf 'HTTP/1.0 %s -\r\nContent-Type: text/plain\r\n\r\n%s orders\n' "${status:-200}" "$page"
END
chmod +x www/cgi-bin/index.cgi
`

// BootShopRegistry starts a guest with a public registry that has the images of the documentation. shop:1.0 serves the
// number of orders in a PostgreSQL database, and shop:1.1 exits immediately.
func BootShopRegistry(t testing.TB, network *Network) *Guest {
	t.Helper()
	packages := append(RegistryPackages(), "postgresql-client")
	g := Boot(t, Options{Network: network, System: Debian13, Containers: true, Packages: packages})
	g.StartRegistry(t, false)
	g.PushImage(t, "shop:1.0", shopImage)
	g.PushImage(t, "shop:1.1", `rm bin/httpd; printf '#!/bin/sh\necho PAYMENT_KEY is not set; exit 1' >bin/httpd
		chmod +x bin/httpd`)
	return g
}
