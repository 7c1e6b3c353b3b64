//go:build lab

package machine

import (
	"path/filepath"
	"regexp"
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/library"
	"github.com/muster-hq/muster/test/site"
)

// readmeBlocks returns the code blocks of one language in the README of a library application.
func (r *rig) readmeBlocks(name, language string) []string {
	r.t.Helper()
	app, err := library.Get(name)
	r.must(err)

	var blocks []string
	for _, match := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(app.Guide(), -1) {
		blocks = append(blocks, match[1])
	}

	return blocks
}

// The site and all steps of the restore come from restic's README.
func TestLibraryRestoresADestroyedDatabaseHost(t *testing.T) {
	const (
		psql     = "cd /; runuser -u postgres -- psql -XAtq shop -c "
		contents = "find /srv/restic/db1@*/repository -printf '%p %s %T@\n' | sort"
	)

	r := startNode(t)
	packages := []string{"postgresql", "restic", "openssh-client", "ca-certificates"}
	server := r.enrollInTier("vault", "backups", "openssh-server")
	lost := r.enrollInTier("db1", "db", packages...)
	lost.write("/srv/uploads/invoice", "paid")
	r.local("site/muster.yaml", "site: shop\n"+r.readmeBlocks("restic", "yaml")[0])
	r.muster("apply", "site", "--yes")

	lost.sh(psql + "'set role shop; create table orders as select 42 as id'")
	lost.waitSh("muster-restic run")
	r.muster("plan", "site", "--detailed-exitcode")
	oldKey := lost.sh("cat /etc/muster-restic/key")
	lost.guest.Kill()
	before := server.sh(contents)

	steps := r.readmeBlocks("restic", "sh")
	if out, err := r.asAdministrator("sh", "-ec", steps[0]).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", steps[0], err, out)
	}

	server.waitSh("! ls /etc/restic-server/clients/*")
	replacement := r.enrollInTier("db1", "db", packages...)
	replacement.waitSh("muster-restic snapshots")

	// The new host's empty database must not displace the backups.
	const refusal = "has another machine's backups"
	r.contains(replacement.sh("! muster-restic run 2>&1"), refusal)
	r.contains(replacement.sh("! muster-restic forget --prune latest 2>&1"), refusal)
	r.waitMuster([]string{"drift", "list", "db1"}, refusal)
	status, _ := r.tryMuster("status") // its exit status may report the problem too
	r.contains(status, "drifted  1  db1")
	r.muster("apply", "site", "--yes")

	replacement.sh(steps[1])
	replacement.expect(psql+"'set role shop; select id from orders'; cat /srv/uploads/invoice", "42\npaid")
	server.expect(contents, before)

	r.contains(replacement.sh(steps[2]), "backed up shop", "backed up uploads")
	r.waitMuster([]string{"drift", "show", "db1"}, "in-sync")

	user := server.sh("ls /etc/restic-server/clients")
	replacement.write("/etc/muster-restic/key", oldKey+"\n")
	r.contains(replacement.sh("! sftp -b /dev/null -F /etc/muster-restic/ssh_config "+user+"@restic-server 2>&1"),
		"Permission denied")

	const twoServers = `[{"address": "a", "publicKey": "a"}, {"address": "b", "publicKey": "b"}]`
	r.contains(r.musterFails("setting", "set", "restic_server", twoServers, "--host", "db1"), "select only one")
}

func TestLibraryKeepsRepositoriesWhenTheirServerIsPurged(t *testing.T) {
	r := start(t)
	c := readTrial(t, "restic-server")
	r.offerFor(c)
	r.prepare("restic-server", c)
	r.setAll(c.Settings, "")
	r.muster("app", "install", "restic-server", host)
	r.passes(c.Answers)
	r.muster("app", "uninstall", "restic-server", host, "--purge", "--yes")
	r.sh(c.Uninstalled)
}

// The bucket is in SeaweedFS, which checks signatures.
func TestLibraryBacksUpToS3(t *testing.T) {
	weed := filepath.Join(testenv.Conda(t, "seaweedfs"), "weed")
	r := start(t)
	storage := r.net.NewHost(t)
	dir := t.TempDir()
	users := r.local("s3.json", `{"identities": [{"name": "backups", "actions": ["Admin", "Read", "Write", "List"],
		"credentials": [{"accessKey": "the-key", "secretKey": "the-secret"}]}]}`)
	server := site.NewProcess("seaweedfs", dir+"/log", "ip", "netns", "exec", storage.Name,
		weed, "server", "-dir="+dir, "-ip="+storage.Address, "-s3", "-s3.config="+users, "-master.telemetry=false",
		"-master.volumeSizeLimitMB=100", "-volume.max=30", "-volume.minFreeSpace=0",
		"-filer.localSocket="+dir+"/f", "-s3.localSocket="+dir+"/s")
	r.must(server.Start())
	t.Cleanup(server.Kill)

	r.offer("restic", "openssh-client", "ca-certificates")
	r.waitSh("bash -c ': </dev/tcp/" + storage.Address + "/8333'")
	r.createFromLibrary("restic")
	setSecret := func(secret string) []string {
		return []string{"setting", "set", "restic_environment", "--host", host,
			`{"AWS_ACCESS_KEY_ID": "the-key", "AWS_SECRET_ACCESS_KEY": "` + secret + `"}`}
	}

	r.muster(setSecret("the-secret")...)
	r.muster("secret", "set", "restic_password", "--generate", "--yes")
	r.muster("setting", "set", "restic_storage", "s3:http://"+storage.Address+":8333/backups", "--host", host)
	r.muster("setting", "set", "restic_jobs", `[{"name": "greeting", "command": "echo hello"}]`, "--host", host)
	r.muster("app", "install", "restic", host)
	r.sh("muster-restic run")

	r.contains(r.musterFails(setSecret("a-mistake")...)+r.muster("host", "show", host), "don't open the repository")
	r.expect("muster-restic dump --tag greeting latest /greeting", "hello")
}
