//go:build lab

package web

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"testing"
	"testing/fstest"

	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/test/lab/guest"
)

// A real agent runs the playbook on this machine. Its tasks stay in a directory of the test.
func TestPlaybookShowsItsCoverageAndTheDiffsOfItsFiles(t *testing.T) {
	if _, err := exec.LookPath("ansible-playbook"); err != nil || os.Geteuid() != 0 {
		guest.Skip(t, "install ansible-core, and run as root")
	}

	t.Parallel()
	dir, err := os.MkdirTemp("/var/lib", "muster-test-") // the agent refuses a tree below /tmp
	must(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })

	playbook := fmt.Appendf(nil, `[{hosts: all, gather_facts: false, tasks: [
		{name: Greet, copy: {content: "hello\n", dest: %s/motd}}, {name: Migrate, command: "true"}]}]`, dir)
	tree, err := filetree.Read(fstest.MapFS{"site.yml": {Data: bytes.ReplaceAll(playbook, []byte("\t"), []byte(" "))}}, ".")
	must(t, err)
	archive, err := tree.Pack()
	must(t, err)

	s := lab.Organization(t, "Playbooks")
	startAgentBelow(s, "", "legacy-01", "")
	s.Do("POST", "{O}/applications/", `{"name": "legacy", "trees": [{"name": "project", "path": "`+dir+`/tree"}], "resources": [
		{"collection": "playbooks", "name": "site", "attributes": {"tree": "project", "playbook": "site.yml", "interval": 0}}]}`)
	s.Upload("{O}/applications/legacy/trees/project/content", string(archive))
	s.Do("POST", "{E}/hosts/legacy-01/applications/", `{"application": "legacy"}`)
	s.WaitFor("{E}/hosts/legacy-01/instance/status/playbooks/site", "coverage")

	const page = "{O}/hosts/Production/legacy-01"
	p := s.Open(page + "/applications")
	p.See("Playbook site", "1 task watched")
	p.Click("1 task not checked")
	p.See("Migrate")
	p.Axe()
	p.Screenshot("playbook-coverage")

	must(t, os.WriteFile(dir+"/motd", []byte("hello\nback soon\n"), 0o644))
	p.Go(page + "/drift")
	p.See(`motd: content differs (+1 −0); task "Greet"`, "back soon")
	p.Axe()
	p.Screenshot("playbook-drift")
	wantAbsent(t, "the drift of a playbook", p.Text(), "Adopt")
}
