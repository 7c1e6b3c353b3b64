package updates

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

func TestOldCodeHasTheVersionFromTheStartOfItsProcess(t *testing.T) {
	t.Parallel()
	at := func(second int64) time.Time { return time.Unix(1000+second, 0) }
	file := filepath.Join(t.TempDir(), "versions.json")
	var doc *patch.Sources
	for i, state := range []string{"tls=1@-50 db=1@-50 gone=1@-50", "tls=2@10 db=1@-50 gone=1@-50", "tls=3@20 db=1@20 new=1@20"} {
		doc = &patch.Sources{InstallTimes: map[string]time.Time{}}
		for text := range strings.FieldsSeq(state) {
			var p patch.Package
			var second int64
			_, _ = fmt.Sscan(strings.NewReplacer("=", " ", "@", " ").Replace(text), &p.Name, &p.Version, &second)
			doc.Packages = append(doc.Packages, p)
			doc.InstallTimes[p.Name] = at(second)
		}

		// The agent notices each change late, and restarts in between.
		if h := readHistory(file); h.update(doc, at(0), at(int64(10*i+5))) {
			h.write(file)
		}
	}

	h := readHistory(file)
	if h.update(doc, at(0), at(99)) {
		t.Error("the history has changed although the packages have not")
	}

	for _, c := range []struct {
		path, owner string
		second      int64
		want        string
	}{
		{"/usr/lib/libtls.so", "tls", 5, "tls 1;"},
		{"/usr/lib/libtls.so", "tls", 11, "tls 2;"},
		{"/usr/lib/libtls.so", "tls", 21, "tls ;"},
		{"/usr/bin/db", "db", 5, ""}, // it was only reinstalled
		{"/usr/bin/new", "new", 5, "new ;"},
		{"/usr/lib/jvm-1/libjvm.so", "", 11, "gone 1?;tls 2?;"},
		{"/opt/app", "", 11, ""},
	} {
		got := ""
		f := staleFile{unit: "web.service", path: c.path, started: at(c.second), owners: strings.Fields(c.owner)}
		for _, old := range h.oldCode([]staleFile{f, f}, doc.InstallTimes) {
			got += old.Package.Name + " " + old.Package.Version + map[bool]string{true: "?"}[old.Unsure] + ";"
			if len(old.Units) != 1 {
				t.Errorf("%+v: the units are %q", c, old.Units)
			}
		}

		if got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}

	if h.update(doc, at(100), at(101)); len(h["tls"]) != 1 || h["gone"] != nil {
		t.Errorf("after a reboot, the history is still %v", h)
	}
}

func TestUpgradeBeforeTheAgentsFirstLookMayHaveLeftOldCode(t *testing.T) {
	t.Parallel()
	doc := &patch.Sources{
		Packages:     []patch.Package{{Name: "java", Version: "2"}, {Name: "tls", Version: "1"}},
		InstallTimes: map[string]time.Time{"java": time.Unix(30, 0), "tls": time.Unix(5, 0)},
	}

	h := history{}
	h.update(doc, time.Unix(10, 0), time.Unix(40, 0))
	f := staleFile{unit: "web.service", path: "/usr/lib/jvm-1/libjvm.so", started: time.Unix(20, 0)}
	got := h.oldCode([]staleFile{f}, doc.InstallTimes)
	if len(got) != 1 || got[0].Package != (patch.Package{Name: "java"}) {
		t.Errorf("got %+v, want an unknown version of java", got)
	}
}

func TestOldestProcessOfAServiceDatesItsStaleFile(t *testing.T) {
	t.Parallel()
	root := fstest.MapFS{}
	for pid, ticks := range map[string]int{"1": 900, "2": 300, "3": 700} {
		root["proc/"+pid+"/cgroup"] = &fstest.MapFile{Data: []byte("0::/system.slice/web.service\n")}
		root["proc/"+pid+"/maps"] = &fstest.MapFile{Data: []byte("1-2 r-xp 0 08:01 7  /usr/lib/libtls.so;65a1b2c3 (deleted)\n")}
		root["proc/"+pid+"/stat"] = &fstest.MapFile{Data: fmt.Appendf(nil, "1 (a) b) S%s %d 1 1", strings.Repeat(" 0", 18), ticks)}
	}

	boot := time.Unix(1000, 0)
	got := staleFiles(root, boot)
	if len(got) != 1 || got[0].path != "/usr/lib/libtls.so" || got[0].started.Sub(boot) != 3*time.Second {
		t.Errorf("got %+v", got)
	}
}

func TestReplacedFileOnTheCommandLineIsOldCode(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name, content string) {
		name = filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}

		if err := os.WriteFile(name, []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	const modules = "/usr/lib/python3/dist-packages/"
	for _, name := range []string{
		"/usr/bin/web", "/usr/share/a.jar", "/usr/share/b.jar", "/opt/web/run.py", "/etc/web.conf", "/usr/bin/mapped",
		modules + "single.py", modules + "web/__init__.py",
	} {
		write(name, "")
	}

	write("proc/1/cgroup", "0::/system.slice/web.service\n")
	write("proc/1/maps", "1-2 r-xp 0 08:01 7  /usr/bin/mapped\n")
	if err := os.Symlink("/opt/web", dir+"/proc/1/cwd"); err != nil {
		t.Fatal(err)
	}

	root := os.DirFS(dir)
	boot := time.Now().Add(-sys.SinceBoot())
	startAt := func(sinceBoot time.Duration, commandLine string) {
		write("proc/1/stat", fmt.Sprintf("1 (web) S%s %d 1 1", strings.Repeat(" 0", 18), sinceBoot.Milliseconds()/10))
		write("proc/1/cmdline", strings.ReplaceAll(commandLine, ",", "\x00")+"\x00")
	}

	for commandLine, want := range map[string]string{
		"/usr/bin/python3,/usr/bin/web,-c,/etc/web.conf":  "/usr/bin/web",
		"/usr/bin/web --daemon":                           "/usr/bin/web",
		"java,-cp,/usr/share/a.jar:/usr/share/b.jar,Main": "/usr/share/a.jar /usr/share/b.jar",
		"node,--require=/usr/bin/web":                     "/usr/bin/web",
		"python3,./run.py":                                "/opt/web/run.py",
		"python3,-m,single":                               modules + "single.py",
		"python3,-m,web.server":                           modules + "web/__init__.py",
		"/usr/bin/mapped,/usr/share,/usr/bin/none":        "",
	} {
		startAt(0, commandLine)
		var got []string
		for _, f := range staleFiles(root, boot) {
			got = append(got, f.path)
		}

		if !slices.Equal(got, strings.Fields(want)) {
			t.Errorf("%s: the stale files are %q, want %q", commandLine, got, want)
		}

		// Outside of the distribution's directories, the file may well be the service's data.
		if units := staleServices(root); (units != nil) != strings.HasPrefix(want, "/usr/") {
			t.Errorf("%s: the stale services are %q", commandLine, units)
		}

		startAt(sys.SinceBoot()+time.Second, commandLine)
		if got := staleFiles(root, boot); got != nil {
			t.Errorf("%s: after a restart, the stale files are %+v", commandLine, got)
		}
	}
}
