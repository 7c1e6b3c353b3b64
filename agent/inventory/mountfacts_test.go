package inventory

import (
	"maps"
	"testing"
)

func TestMountFactsDescribeOnlyLastingMounts(t *testing.T) {
	t.Parallel()
	facts := map[string]any{}
	addMountFacts(facts, `/dev/vda2 /my\040data ext4 rw 0 0
tmpfs /my\040data tmpfs rw,noexec 0 0
tmpfs /run/user/1000 tmpfs rw 0 0
shm /var/lib/docker/containers/1/shm tmpfs rw 0 0
ann@host: /home/ann/remote fuse.sshfs rw,user_id=1000,group_id=1000 0 0
`)
	want := map[string]any{"mount./my data": "tmpfs", "mountDevice./my data": "tmpfs", "mountOptions./my data": "rw,noexec"}
	if !maps.Equal(facts, want) {
		t.Errorf("the facts are %v, want %v", facts, want)
	}
}
