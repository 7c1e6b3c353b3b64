package links

import (
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/resourcetest"
)

func start(t *testing.T) *resourcetest.Directory {
	t.Parallel()
	d := resourcetest.NewDirectory(t, "$D/link")
	d.Type = New(d.Machine)
	return d
}

func TestSuite(t *testing.T) { suite(t, resourcetest.RunWithoutFaults) }

func suite(t *testing.T, run resourcetest.Runner) {
	for kind, other := range map[string]string{"symbolic": `{"path":"$D/link","target":"b"}`, "hard": ""} {
		t.Run(kind, func(t *testing.T) {
			d := start(t)
			d.Sh("touch a")
			want := d.Expand(`{"path":"$D/link","target":"$D/a","type":"` + kind + `"`)
			run(t, d.Type, resourcetest.Case{
				ID:     d.ID,
				Want:   want + "}",
				Other:  d.Expand(other),
				Absent: want + `,"ensure":"absent"}`,
				Invalid: map[string]string{
					d.Expand(`{"path":"$D/link"}`):                   "target is missing",
					d.Expand(`{"path":"$D/link","target":"./link"}`): "itself",
				},
				Snapshot: func(*testing.T) string { return d.Sh(`find . -printf '%p %y %l %n\n' | sort`) },
			})
		})
	}
}

func TestDataIsReplacedOnlyByForceAndComesBack(t *testing.T) {
	d := start(t)
	for _, file := range []string{"link", "link/file"} {
		d.Sh("rm -rf link; mkdir -p $(dirname " + file + "); echo data > " + file)
		d.Refuses(`{"path":"$D/link","target":"a"}`, "force")
		d.Apply(`{"path":"$D/link","ensure":"absent"}`)
		const forced = `{"path":"$D/link","target":"a","force":true}`
		uninstall := d.Install(forced)
		d.Sh("rm link; echo drift > link")
		d.Loses(forced, "replaces the file")
		d.Apply(forced)
		uninstall(resource.Restored)
		d.Expect("ls -A; cat "+file, "link data")
	}
}

func TestLinkThatLeadsToItselfReplacesNothing(t *testing.T) {
	d := start(t)
	d.Sh("echo data > link; ln -s . here; ln -s link back; ln -s loop loop")
	for _, target := range []string{"here/link", "$D/here/link", "back", "here/back/below"} {
		d.Refuses(`{"path":"$D/link","target":"`+target+`","force":true}`, "itself")
	}

	d.Expect("cat link", "data")
	d.Sh("ln -sf a link")
	d.Refuses(`{"path":"$D/link","target":"here/link"}`, "itself")
	d.Apply(`{"path":"$D/link","target":"loop"}`)
}

func TestHardLinkToReplacedTargetIsDriftAndStays(t *testing.T) {
	d := start(t)
	const want = `{"path":"$D/link","target":"$D/a","type":"hard"}`
	d.Refuses(want, "regular file")
	d.Sh("echo old > a; ln -s . here")
	uninstall := d.Install(want)
	d.Sh("echo new > b; mv b a")
	d.Observes(want, `{"present":false}`)
	d.Refuses(`{"path":"$D/link","target":"$D/here/link","type":"hard","ensure":"absent"}`, "itself")
	uninstall(resource.Stays)
	d.Expect("cat link", "old")
}

func TestUndoKeepsWhatAnEarlierChangeReplaced(t *testing.T) {
	d := start(t)
	d.Sh("echo data > link")
	uninstall := d.Install(`{"path":"$D/link","target":"a","force":true}`)
	c := New(d.Machine)
	before, err := c.Record(t.Context(), d.ID, nil, nil)
	d.Must(err)
	d.Apply(`{"path":"$D/link","target":"b"}`)
	p, err := c.Restore(t.Context(), d.ID, resource.Release{History: resource.History{Original: before}, Undo: true})
	d.Must(err)
	d.Must(p.Do(t.Context()))
	d.Expect("readlink link", "a")
	uninstall(resource.Restored)
	d.Expect("cat link", "data")
}

func TestUndoPutsBackFileThatFollowedTheOriginal(t *testing.T) {
	d := start(t)
	h := resourcetest.Host{d.Type}
	forced := d.Expand(`{"path":"$D/link","target":"a","force":true}`)
	d.Sh("echo data > link")
	installed := h.Install(t, "links", "x", forced)
	d.Sh("rm link; echo drift > link; chmod 640 link")
	h.Install(t, "links", "x", forced).Undo(t)
	d.Expect("cat link; stat -c %a link", "drift 640")
	d.Apply(forced)
	installed.Release(t)
	d.Expect("ls -A; cat link", "link data")
}
