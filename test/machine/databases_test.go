//go:build lab

package machine

import (
	"fmt"
	"testing"
)

// redisImage builds localhost/db:$1 from Debian's Redis. The image keeps its data in a volume that it declares, logs
// each start there, and runs the script $2 as its migration. It is healthy when the data has the schema $1. Redis saves
// only when it shuts down.
const redisImage = `cd "$(mktemp -d)"; mkdir -p root/bin root/data/db
cp -L /usr/bin/busybox /usr/bin/redis-server /usr/bin/redis-cli root/bin/
cp --parents -L $(ldd /usr/bin/redis-server /usr/bin/redis-cli | grep -o '/[^ ]*\.so[^ ]*' | sort -u) root
for name in sh cat grep sleep; do ln -s busybox root/bin/$name; done
cat >root/start <<END
echo $1 >>/data/db/starts
(until redis-cli ping | grep -q PONG; do sleep 0.1; done; $2; redis-cli set schema $1) &
exec redis-server --dir /data/db --save 3600 1000000
END
cat >Containerfile <<END
FROM scratch
COPY root /
VOLUME /data/db
HEALTHCHECK --start-period=10m CMD redis-cli get schema | grep -x $1
CMD ["sh", "/start"]
END
podman build -q --layers=false --format docker -t localhost/db:$1 .`

// startWithDatabase returns a rig whose host runs localhost/db:1 with additional attributes, and has stored an order.
func startWithDatabase(t *testing.T, attributes string) *rig {
	t.Helper()
	r := startNode(t).bootWithPodman(host, "redis-server")
	r.buildDatabase("1", "true")
	r.muster(r.declareDatabase("1", attributes)...)
	r.expect(askRedis("set order paid"), "OK")
	return r
}

func (r *rig) buildDatabase(tag, migration string) {
	r.t.Helper()
	r.guest.MustRun(r.t, "sh", "-ec", redisImage, "sh", tag, migration)
}

// declareDatabase writes a site with the container db, and returns the arguments that apply it.
func (r *rig) declareDatabase(tag, attributes string) []string {
	r.t.Helper()
	r.local("site/muster.yaml", fmt.Sprintf(`site: database
applications: {db: {containers: [{name: db, image: "localhost/db:%s", %s}]}}
roles: {db: {hosts: "*", applications: [db]}}`, tag, attributes))
	return []string{"apply", "site", "--yes"}
}

func askRedis(command string) string { return "podman exec db redis-cli " + command }

func TestContainerKeepsTheVolumeOfItsImageUntilAPurge(t *testing.T) {
	r := startWithDatabase(t, `volumes: ["logs:/logs"]`)
	r.muster(r.declareDatabase("1", `volumes: ["logs:/logs"], environment: {A: b}`)...)
	r.expect(askRedis("get order"), "paid")

	// Another mount hides the data, but doesn't delete it.
	apply := r.declareDatabase("1", `volumes: ["other:/data/db"]`)
	r.contains(r.muster("plan", "site"), "no longer see the data in volume logs, muster-db-data-db-")
	r.muster(apply...)
	r.expect(askRedis("get order"), "")
	r.muster(r.declareDatabase("1", "")...)
	r.expect(askRedis("get order"), "paid")

	r.local("site/muster.yaml", `site: database
applications: {db: {containers: [{name: db, image: "localhost/db:1"}]}}
roles: {db: {hosts: "*", applications: []}}`)
	r.muster("apply", "site", "--yes")
	r.expect("podman ps -aq", "")
	r.muster("app", "install", "db", host)
	r.expect(askRedis("get order"), "paid")

	volume := r.sh("podman volume ls -q | grep muster-db-data-db-")
	r.contains(r.muster("app", "uninstall", "db", host, "--purge", "--dry-run"), volume)
	r.muster("app", "uninstall", "db", host, "--purge", "--yes")
	r.sh("! podman volume exists " + volume)
}

func TestContainerMayShutDownSlowlyAndAKillIsReported(t *testing.T) {
	r := startWithDatabase(t, "")
	slowDown := askRedis("config set rdb-key-save-delay 10000000") // 10 seconds for each of the two keys
	r.expect(slowDown, "OK")
	r.muster(r.declareDatabase("1", "quadlet: [PodmanArgs=--stop-timeout=2]")...)
	r.expect(askRedis("get order"), "paid")

	r.muster("env", "edit", r.site.Env, "--drift", "enforce", "--yes")
	r.expect(slowDown, "OK")
	apply := r.declareDatabase("1", "environment: {A: b}")
	r.contains(r.musterFails(apply...), "was killed", "--stop-timeout")
	r.waitMuster([]string{"drift", "list", host, "-o", "json"}, "a failed change has left another version in place")
	r.expect(askRedis("get order")+"; podman exec db sh -c 'echo $A'", "paid\nb")

	r.muster(apply...)
	r.expect("podman exec db cat /data/db/starts", "1\n1\n1")
}

func TestContainerMayMigrateForTheStartPeriodOfItsImage(t *testing.T) {
	r := startWithDatabase(t, "")
	r.buildDatabase("2", "redis-cli set schema half; redis-cli blpop proceed 70; redis-cli rename order order:1")
	r.muster(r.declareDatabase("2", "")...)
	r.expect(askRedis("get order:1"), "paid")
	r.expect("podman exec db cat /data/db/starts", "1\n2")

	// Once the container has been healthy, the rest of the start period doesn't hide a failure.
	r.sh(askRedis("del schema"))
	r.waitMuster([]string{"drift", "list", host}, "its health check exited")
}

func TestContainerThatStillMigratesAtItsTimeoutIsLeftRunning(t *testing.T) {
	r := startWithDatabase(t, "")
	r.muster("env", "edit", r.site.Env, "--drift", "enforce", "--yes")
	r.buildDatabase("2", "redis-cli set schema half; redis-cli blpop proceed 0; redis-cli rename order order:1")
	r.contains(r.musterFails(r.declareDatabase("2", "startTimeout: 5")...), "nothing was undone", "muster revert")
	r.must(lacks(r.sh(askRedis("get schema")), "half"))

	// Podman must not kill the container either when it declares it unhealthy.
	r.waitSh("podman healthcheck run db || podman inspect -f {{.State.Health.Status}} db | grep -x unhealthy")
	r.sh(askRedis("rpush proceed now"))
	r.waitSh("podman healthcheck run db")
	r.expect(askRedis("get order:1"), "paid")
	r.expect("podman exec db cat /data/db/starts", "1\n2")
}
