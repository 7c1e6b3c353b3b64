package entries

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/resourcetest"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/agent/sys"
)

const (
	keyA = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f"
	keyB = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4g"
)

// rig is a root directory in which /etc/hosts and the keys of the user app are links to /f.
type rig struct {
	resourcetest.Host
	root string
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func newRig(t *testing.T, content string) rig {
	root := t.TempDir()
	m, err := sys.New(sys.Options{Root: root})
	must(t, err, os.Mkdir(root+"/etc", 0o755), os.Mkdir(root+"/.ssh", 0o700),
		os.Symlink("../f", root+"/etc/hosts"), os.Symlink("../f", root+"/.ssh/authorized_keys"),
		os.WriteFile(root+"/etc/passwd", fmt.Appendf(nil, "app:x:%d:%d::/:/bin/sh\n", os.Getuid(), os.Getgid()), 0o644))
	t.Cleanup(func() { _ = m.Close() })
	e, err := textfile.NewEditor(m, t.TempDir())
	must(t, err)
	r := rig{New(e), root}
	r.write(t, content)
	return r
}

func (r rig) write(t *testing.T, content string) {
	must(t, os.WriteFile(r.root+"/f", []byte(content), 0o640))
}

func (r rig) expect(t *testing.T, content string) {
	t.Helper()
	if got, err := os.ReadFile(r.root + "/f"); err != nil || string(got) != content {
		t.Fatalf("the file has %q (%v), want %q", got, err, content)
	}
}

type edit struct{ name, resourceType, want, before, after string }

func block(name, content string) string {
	return fmt.Sprintf("# BEGIN muster %q\n%s# END muster %[1]q\n", name, content)
}

func edits() []edit {
	const key, db = `{"path":"/f","section":"s","key":"k","value":"2"}`, `{"name":"db","addresses":["10.0.0.2"]}`
	return []edit{
		{"foreign bytes", "lines", `{"path":"/f","line":"x"}`, "\xe9\r\n\r\nb", "\xe9\r\n\r\nb\r\nx\r\n"},
		{"last line without end", "lines", `{"path":"/f","match":"^x","line":"x2"}`, "a\nx\xe9", "a\nx2"},
		{"line outside its pattern", "lines", `{"path":"/f","match":"^#x","line":"x $1"}`, "#x\nb\n", "x $1\nb\n"},
		{"several matches", "lines", `{"path":"/f","match":"^x","line":"x2"}`, "x1\n\nx2\n\nx2\nx3\n\n", "\nx2\n\n\n"},
		{"after", "lines", `{"path":"/f","after":"^a","line":"x"}`, "a\na\nb\n", "a\na\nx\nb\n"},
		{"before", "lines", `{"path":"/f","before":"^a","line":"x"}`, "\ufeffa\na\n", "\ufeffx\na\na\n"},
		{"absent lines", "lines", `{"path":"/f","match":"^x","ensure":"absent"}`, "a\nx1\nb\nx2", "a\nb\n"},
		{"new block", "blocks", `{"path":"/f","content":"x\n\ny","comment":"<!-- %s -->","before":"^b"}`,
			"a\nb\n", "a\n<!-- BEGIN muster \"x\" -->\nx\n\ny\n<!-- END muster \"x\" -->\nb\n"},
		{"changed block", "blocks", `{"path":"/f","content":"\nx\n"}`, "a\n" + block("x", "y\n\n") + "b\n",
			"a\n" + block("x", "\nx\n") + "b\n"},
		{"repeated block", "blocks", `{"path":"/f","content":"x"}`,
			block("x", "x\n") + "a\n" + block("x", ""), block("x", "x\n") + "a\n"},
		{"anchor in another block", "blocks", `{"path":"/f","after":"^a"}`, block("o", "a\n") + "b\n",
			block("o", "a\n") + block("x", "") + "b\n"},
		{"absent block", "blocks", `{"path":"/f","ensure":"absent"}`,
			"a\n" + block("x", "\nx\n") + block("xx", ""), "a\n" + block("xx", "")},
		{"repeated sections", "ini", key, "k=0\n[s] ; c\n;k=0\n\tk  = 1\n[t]\nk=0\n[ s ]\nk=1\n",
			"k=0\n[s] ; c\n;k=0\n\tk  = 2\n[t]\nk=0\n[ s ]\nk=2\n"},
		{"new key", "ini", key, "\ufeff[s]\nkk = 1\n\n; t\n[t]\n", "\ufeff[s]\nkk = 1\nk = 2\n\n; t\n[t]\n"},
		{"new section", "ini", key, "a=1", "a=1\n[s]\nk=2\n"},
		{"continuation", "ini", key, "[s]\na=1 \\\n k=5\nk=1 \\\n more\n", "[s]\na=1 \\\n k=5\nk=2\n"},
		{"no section", "ini", `{"path":"/f","key":"k","value":""}`, "# c\n[s]\nk=1\n", "# c\nk=\n[s]\nk=1\n"},
		{"bare key", "ini", `{"path":"/f","section":"s","key":"k","ensure":"absent"}`, "[s]\nk\nl\n", "[s]\nl\n"},
		{"new address", "hosts", db, "#1.1.1.1 db\n10.0.0.1  DB sql # c\n::2 db\n", "#1.1.1.1 db\n10.0.0.2\tdb sql # c\n"},
		{"alias of another host", "hosts", db, "10.0.0.1 web db\n::1 x\n", "10.0.0.1\tweb\n10.0.0.2\tdb\n::1 x\n"},
		{"localhost stays", "hosts", `{"name":"db","ensure":"absent"}`, "127.0.0.1 db localhost\n", "127.0.0.1\tlocalhost\n"},
		{"other comment", "sshkeys", `{"user":"app","keys":["` + keyA + ` new\n"]}`,
			keyA + " old\n" + keyB, keyA + " new\n" + keyB},
		{"other options", "sshkeys", `{"user":"app","keys":["` + keyA + `"]}`,
			`command="a \" ` + keyB + `" ` + keyA + "\n", keyA + "\n"},
		{"exclusive", "sshkeys", `{"user":"app","exclusive":true,"keys":["` + keyA + `"]}`,
			"# c\n" + keyB + "\njunk\n" + keyA + " c\n", "# c\n" + keyA + " c\n"},
	}
}

func TestEditsKeepOtherBytesAndAreUndone(t *testing.T) { testEdits(t, edits()) }

func testEdits(t *testing.T, edits []edit) {
	for _, c := range edits {
		t.Run(c.name, func(t *testing.T) {
			r := newRig(t, c.before)
			installed := r.Install(t, c.resourceType, "x", c.want)
			r.expect(t, c.after)
			installed.Release(t)
			r.expect(t, c.before)
		})
	}
}

// FuzzFiles tests that one Apply is enough for any content, and one release.
func FuzzFiles(f *testing.F) {
	all := slices.Concat(edits(), anchoredEdits(), valueEdits(), aliasEdits())
	for i, c := range all {
		f.Add(uint8(i), c.after+c.before)
	}

	f.Fuzz(func(t *testing.T, i uint8, content string) {
		c := all[int(i)%len(all)]
		content = "#\n" + content[:min(len(content), 4096)] + "\n#\n"
		if !errors.Is(newRig(t, content).Try(t, c.resourceType, c.want), errAmbiguous) {
			newRig(t, content).Install(t, c.resourceType, "x", c.want).Release(t)
		}
	})
}

func TestChangedAttributeLeavesNothingBehind(t *testing.T) {
	for _, c := range [][2]string{{"lines", `{"path":"/f","line":%q}`}, {"sshkeys", `{"user":"app","keys":[%q]}`}} {
		r := newRig(t, "# a\n")
		installed := r.Install(t, c[0], "x", fmt.Sprintf(c[1], keyA))
		r.write(t, "# b\n"+keyA+"\n# c\n")
		r.Install(t, c[0], "x", fmt.Sprintf(c[1], keyB))
		r.expect(t, "# b\n"+keyB+"\n# c\n")
		installed.Release(t)
		r.expect(t, "# b\n# c\n")
	}
}

func TestEmptyKeysAuthorizeNobody(t *testing.T) {
	r := newRig(t, "# a\n"+keyB+"\n")
	r.Install(t, "sshkeys", "x", `{"user":"app","keys":["`+keyA+`"]}`)
	r.Install(t, "sshkeys", "x", `{"user":"app","keys":[]}`)
	r.expect(t, "# a\n"+keyB+"\n")
	r.Install(t, "sshkeys", "y", `{"user":"app","exclusive":true,"keys":[]}`)
	r.expect(t, "# a\n")
}

func TestKeyStaysWhileAnyResourceStatesIt(t *testing.T) {
	r := newRig(t, "")
	want := `{"user":"app","keys":["` + keyA + `"]}`
	first := r.Install(t, "sshkeys", "x", want)
	second := r.Install(t, "sshkeys", "y", want)
	r.Install(t, "sshkeys", "z", `{"user":"app","exclusive":true,"keys":["`+keyB+`"]}`)
	first.Release(t)
	r.expect(t, keyA+"\n"+keyB+"\n")
	second.Release(t)
	r.expect(t, keyB+"\n")
}

func TestReleaseKeepsLaterEdits(t *testing.T) {
	r := newRig(t, "[s]\na=1\nk=1\n")
	installed := r.Install(t, "ini", "x", `{"path":"/f","section":"s","key":"k","ensure":"absent"}`)
	r.write(t, "[t]\na=1\n[s]\nb=1\n")
	installed.Release(t)
	r.expect(t, "[t]\na=1\n[s]\nb=1\nk=1\n")
	r.Install(t, "ini", "x", `{"path":"/f","section":"s","key":"k","value":"2"}`).Purge(t)
	r.expect(t, "[t]\na=1\n[s]\nb=1\n")
	r.Install(t, "ini", "x", `{"path":"/new","section":"s","key":"k","value":"2"}`).Release(t)
	if _, err := os.Stat(r.root + "/new"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the created file stays: %v", err)
	}
}

func TestReleaseKeepsWhatOthersHaveAddedBesideTheEntry(t *testing.T) {
	const db = `{"name":"db","addresses":["10.0.0.2"]}`
	for _, c := range []struct{ resourceType, want, before, edited, after string }{
		{"hosts", db, "::1 localhost\n", "::1 localhost db # c\n10.0.0.2 db sql\n", "::1\tlocalhost # c\n"},
		{"hosts", db, "10.0.0.1 db\n", "10.0.0.2 db\n10.0.0.3 web db\n", "10.0.0.1 db\n10.0.0.3\tweb\n"},
		{"lines", `{"path":"/f","line":"x"}`, "x\n", "x\n[s]\nx\n", "x\n[s]\nx\n"},
	} {
		r := newRig(t, c.before)
		installed := r.Install(t, c.resourceType, "x", c.want)
		r.write(t, c.edited)
		installed.Release(t)
		r.expect(t, c.after)
	}
}

func TestPurgeKeepsOtherHostsOfTheLine(t *testing.T) {
	r := newRig(t, "127.0.0.1 localhost db\n")
	r.Install(t, "hosts", "x", `{"name":"db","addresses":["127.0.0.1"]}`).Purge(t)
	r.expect(t, "127.0.0.1\tlocalhost\n")
}

func TestUndoBringsBackDeletedFile(t *testing.T) {
	r := newRig(t, "")
	want := `{"path":"/f","line":"x"}`
	must(t, os.Remove(r.root+"/f"))
	installed := r.Install(t, "lines", "x", want)
	snapshot := r.Install(t, "lines", "x", want)
	installed.Release(t)
	snapshot.Undo(t)
	r.expect(t, "x\n")
}

func TestConcurrentEditsKeepEachOtherAndTheAttributes(t *testing.T) {
	r := newRig(t, "")
	hasXattrs := unix.Setxattr(r.root+"/f", "user.a", []byte("b"), 0) == nil
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() { r.Install(t, "lines", fmt.Sprint(i), fmt.Sprintf(`{"path":"/f","line":"#%d"}`, i)) })
		wg.Go(func() { r.Install(t, "hosts", "x", fmt.Sprintf(`{"name":"h%d","addresses":["::1"]}`, i)) })
	}

	wg.Wait()
	content, readErr := os.ReadFile(r.root + "/f")
	info, err := os.Stat(r.root + "/f")
	must(t, readErr, err)
	if _, err := unix.Getxattr(r.root+"/f", "user.a", nil); (hasXattrs && err != nil) || info.Mode() != 0o640 ||
		strings.Count(string(content), "\n") != 16 {
		t.Errorf("mode %v, attribute %v, content %q", info.Mode(), err, content)
	}
}

func TestValidationPrecedesTheChange(t *testing.T) {
	r := newRig(t, "a\n")
	r.Refuse(t, "lines", `{"path":"/f","line":"secret","validate":["sh","-c","tail -1 %s; false"]}`,
		"was not changed: sh exited with status 1: ***")
	r.expect(t, "a\n")
	r.Install(t, "lines", "x", `{"path":"/f","line":"x","validate":["sh","-c","grep meanwhile %s || echo meanwhile >>f"]}`)
	r.expect(t, "a\nmeanwhile\nx\n")
}

func TestNewKeyDoesNotContinueAnUnfinishedValue(t *testing.T) {
	const content = "[s]\na=1 \\\n"
	r := newRig(t, content)
	for _, section := range []string{"s", "new"} {
		r.Refuse(t, "ini", `{"path":"/f","section":"`+section+`","key":"k","value":"2"}`,
			"line 2 of /f ends with a backslash")
	}

	r.expect(t, content)
}

func TestUnsuitableFilesAreRefused(t *testing.T) {
	r := newRig(t, "\xff\xfea\x00")
	must(t, unix.Mkfifo(r.root+"/pipe", 0o600), os.Symlink("gone", r.root+"/link"),
		os.WriteFile(r.root+"/huge", nil, 0o600), os.Truncate(r.root+"/huge", 1<<36))
	must(t, os.WriteFile(r.root+"/mac", []byte("a\rb\r"), 0o600))
	for name, text := range map[string]string{
		"f":    "UTF-16",
		"mac":  "carriage returns",
		"pipe": "not a regular",
		"link": "follow the link",
		"huge": "larger than",
		"gone": "create is false",
	} {
		r.Refuse(t, "lines", `{"path":"/`+name+`","line":"x","create":false}`, text)
	}
}

func TestWatchFollowsChangedLink(t *testing.T) {
	r := newRig(t, "")
	events := make(chan string, 1000)
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	wg.Go(func() {
		_ = r.Get("hosts").(resource.Watcher).Watch(ctx, []string{"db"}, func(id string) { events <- id })
	})
	for _, name := range []string{"/f", "/g"} {
		must(t, os.WriteFile(r.root+name, nil, 0o600), os.Remove(r.root+"/etc/hosts"),
			os.Symlink(".."+name, r.root+"/etc/hosts"))
		for seen := 0; seen < 20; { // more than the link causes
			select {
			case <-events:
				seen++
			case <-time.After(2 * time.Millisecond):
				must(t, ctx.Err(), os.WriteFile(r.root+name, []byte("#"), 0o600))
			}
		}
	}
}

func TestWatchFollowsLinkThatChangesWhileItBegins(t *testing.T) {
	r := newRig(t, "")
	relink := sync.OnceValue(func() error {
		return errors.Join(os.WriteFile(r.root+"/g", nil, 0o600), os.Remove(r.root+"/etc/hosts"),
			os.Symlink("../g", r.root+"/etc/hosts"))
	})

	m, err := sys.New(sys.Options{
		Root: r.root,
		Before: func(_ sys.Op, name string) error {
			if name == "/f" { // the old link has been followed
				return relink()
			}

			return nil
		},
	})

	must(t, err)
	defer m.Close()

	e, err := textfile.NewEditor(m, t.TempDir())
	must(t, err)
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()

	events := 0
	must(t, resourcetest.Host(New(e)).Get("hosts").(resource.Watcher).Watch(ctx, []string{"db"}, func(string) {
		must(t, os.WriteFile(r.root+"/g", []byte("#"), 0o600)) // causes the next event
		events++
		if events == 3 {
			stop()
		}
	}))

	if events < 3 {
		t.Errorf("%d events: the new target is not watched", events)
	}
}

func TestBlockWithOneMarkerIsRefusedAndLosesNoOtherLine(t *testing.T) {
	const want = `{"path":"/f","content":"x"}`
	r := newRig(t, "a\n")
	installed := r.Install(t, "blocks", "x", want)
	r.write(t, "a\n# BEGIN muster \"x\"\nx\nb\n")
	if _, err := resource.Apply(t.Context(), r.Get("blocks"), "/f#x", []byte(want)); !errors.Is(err, errAmbiguous) {
		t.Errorf("got %v", err)
	}

	installed.Release(t)
	r.expect(t, "a\nx\nb\n")
}
