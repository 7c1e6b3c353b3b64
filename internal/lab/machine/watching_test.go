package machine

import "testing"

func TestWhatCannotBeCheckedIsReported(t *testing.T) {
	r := start(t)
	r.sh("useradd gone")
	r.install(`{"name":"a","files":[{"name":"a","path":"/srv/g/a"},{"name":"b","path":"/srv/g/b","owner":"gone"},{"name":"c","path":"/srv/g/s/c"}],
		"directories":[{"name":"d","path":"/srv/g/d"}]}`)
	r.sh("cd /srv/g; rm a; mkdir a; userdel gone; rm -r s; touch s; rmdir d; touch d")
	r.contains(r.waitDrift(4), "gone", "directory")
	r.contains(r.muster("host", "show", host), "ERROR")

	r.sh("cd /srv/g; rmdir a; useradd gone; rm s d")
	r.muster("compliance", "rebuild", "--host", host, "--wait")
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
