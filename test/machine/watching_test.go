//go:build lab

package machine

import "testing"

func TestWhatCannotBeCheckedIsReported(t *testing.T) {
	r := start(t)
	r.sh("useradd gone")
	r.install(`{"name":"a","files":[{"name":"a","path":"/srv/g/a"},{"name":"b","path":"/srv/g/b","owner":"gone"},{"name":"c","path":"/srv/g/s/c"}],
		"directories":[{"name":"d","path":"/srv/g/d"}]}`)
	r.sh("cd /srv/g; rm a; mkdir a; userdel gone; rm -r s; touch s; rmdir d; touch d")
	r.contains(r.waitDrift(4), "gone", "directory")
	r.contains(r.muster("host", "show", host, "-o", "wide"), "ERROR")

	r.sh("cd /srv/g; rmdir a; useradd gone; rm s d")
	r.muster("host", "reapply", host)
	r.waitDrift(0)
}

func TestDriftIsSeenBelowReplacedDirectoryAndLink(t *testing.T) {
	r := start(t)
	r.sh("mkdir -p /srv/v1/etc; ln -s v1 /srv/current")
	r.install(`{"name":"a","files":[{"name":"a","path":"/srv/current/etc/a"}]}`)
	for _, replace := range []string{"mv v1 old; mkdir -p v1/etc", "mkdir -p v2/etc; ln -sfn v2 current"} {
		r.sh("cd /srv; " + replace)
		r.waitDrift(1)
		r.sh("touch /srv/current/etc/a") // only a watch of the new directory sees this
		r.waitDrift(0)
	}
}

func TestDriftIsSeenInRootDirectoryAndBelowNewMount(t *testing.T) {
	r := start(t)
	r.install(`{"name":"a","files":[{"name":"a","path":"/data/a"},{"name":"b","path":"/b"}]}`)
	for _, c := range [][2]string{
		{"mount -t tmpfs none /data", "touch /data/a"}, {"rm /data/a", "umount /data"},
		{"mv /data /old", "mkdir /data; touch /data/a"}, {"rm /b", "touch /b"},
	} {
		r.sh(c[0])
		r.waitDrift(1)
		r.sh(c[1])
		r.waitDrift(0)
	}
}

func TestAgentWithFullStateDirectorySaysSo(t *testing.T) {
	r := start(t)
	r.sh(`systemctl stop muster-agent; cd /var/lib; cp -a muster-agent saved
		mount -t tmpfs -o size=1m,mode=700 none muster-agent; cp -a saved/. muster-agent
		cat /dev/zero > muster-agent/filler || true; systemctl start muster-agent`)
	r.muster("app", "install", r.create(`{"name":"a","files":[{"name":"a","path":"/srv/a"}]}`, "a", "text"),
		host, "--detach")
	r.waitMuster([]string{"rollout", "list", "--host", host, "-o", "json", "--state", "open"},
		"the agent cannot work", "no space left on device")
	r.contains(r.muster("host", "show", host, "-o", "json"), "ERROR", "make room in its state directory")

	r.sh("rm /var/lib/muster-agent/filler")
	r.waitMuster([]string{"host", "show", host, "-o", "wide"}, "READY")
	r.expect("cat /srv/a", "text")
}
