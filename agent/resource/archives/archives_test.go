package archives

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"os"
	"path"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/resourcetest"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// start returns a directory with the archives 1 and 2. In the second, a link and a directory have changed places.
func start(t *testing.T) *resourcetest.Directory {
	t.Parallel()
	d := resourcetest.NewDirectory(t, "$D/opt/app#app")
	d.Type = New(d.Machine, d.Path+"/state")
	d.Sh(`mkdir -p v1/bin v2/sbin; echo one > v1/bin/run; chmod 4777 v1/bin/run; ln v1/bin/run v1/old; ln -s bin v1/sbin
		echo two > v2/sbin/run; ln -s sbin v2/bin; tar czf 1 v1; tar czf 2 v2`)
	return d
}

func want(source string, more ...string) string {
	return strings.Join(append([]string{`{"path":"$D/opt/app","strip":1,"source":"` + source + `"`}, more...), ",") + "}"
}

func TestSuite(t *testing.T) { suite(t, resourcetest.RunWithoutFaults) }

func suite(t *testing.T, run resourcetest.Runner) {
	d := start(t)
	m, err := sys.New(sys.Options{Root: d.Path}) // short paths need fewer system calls
	d.Must(err)
	defer m.Close()
	d.Sh("tar czf 1 -C v1/bin run; tar cf 2 -C v2 bin")
	run(t, New(m, d.Path+"/state"), resourcetest.Case{
		ID:     "/app#a",
		Want:   `{"path":"/app","source":"/1"}`,
		Other:  `{"path":"/app","source":"/2"}`,
		Absent: `{"path":"/app","ensure":"absent"}`,
		Invalid: map[string]string{
			`{"path":"/app","source":"https://example.org/a"}`:     "checksum is missing",
			`{"path":"/app","source":"https://u:p@example.org/a"}`: "credentials",
			`{"path":"/app","source":"file:///a"}`:                 "http or https",
		},
		Snapshot: func(*testing.T) string { return d.Sh(`find . -path './app*' -printf '%p %M %l %s\n' | sort`) },
		Disturb:  func(*testing.T) { d.Sh("echo eno > app/run") },
		Slow:     true,
	})
}

func TestVersionsReplaceAndRemoveOnlyTheirOwn(t *testing.T) {
	d := start(t)
	d.Sh("mkdir -p opt/app; echo mine > opt/app/old; chmod 600 opt/app/old")
	uninstall := d.Install(want("$D/1"))
	d.Sh("mv 1 moved; cd opt/app; echo eno > bin/run; rm sbin; chmod 700 old; touch data")
	d.Observes(want("$D/1"), `{"edits":["bin/run (content)","old (mode)","sbin (missing)"]}`)
	d.Loses(`{"path":"$D/opt/app","ensure":"absent"}`, "bin/run (content)")
	d.Apply(want("$D/1"))
	d.Apply(want("$D/2"))
	d.Expect("cd opt/app; cat bin/run old; readlink bin", "two mine sbin")
	second := *d
	second.ID += "2"
	second.Refuses(want("$D/2"), "belongs to the archive")
	d.Apply(want("$D/moved", `"exclude":["s*"]`))
	d.Expect("ls -A opt/app", "bin data old")
	d.Sh("mv opt/app/bin elsewhere; ln -s $D/elsewhere opt/app/bin")
	uninstall(resource.Removed)
	d.Expect("cat elsewhere/run opt/app/old; stat -c %a opt/app/old", "one mine 600")
}

func TestEditedMemberStaysWhenItIsExcluded(t *testing.T) {
	d := start(t)
	uninstall := d.Install(want("$D/1"))
	d.Sh("echo data > opt/app/bin/run")
	d.Apply(want("$D/1", `"exclude":["bin"]`))
	p, err := d.Type.(resource.Restorer).Restore(t.Context(), d.ID, resource.Release{})
	if err != nil || fmt.Sprint(p.Files) != d.Expand("[$D/opt/app/old $D/opt/app/sbin]") {
		t.Errorf("uninstalling would remove %v (error %v)", p.Files, err)
	}

	uninstall(resource.Removed)
	d.Expect("ls opt/app; cat opt/app/bin/run", "bin data")
}

// pack returns a tar archive with a harmless file, followed by entries without content.
func pack(t testing.TB, headers ...tar.Header) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, h := range append([]tar.Header{{Name: "v/harmless"}}, headers...) {
		if err := w.WriteHeader(&h); err != nil {
			t.Fatal(err)
		}
	}

	return b.Bytes()
}

func symlink(name, target string) tar.Header {
	return tar.Header{Typeflag: tar.TypeSymlink, Name: name, Linkname: target}
}

func TestHostileArchiveChangesNothing(t *testing.T) {
	d := start(t)
	refused := func(text string, headers ...tar.Header) {
		t.Helper()
		d.Must(os.WriteFile(d.Path+"/a", pack(t, headers...), 0o644))
		d.Refuses(want("$D/a"), text)
		d.Expect("test ! -e opt; ls state/archives", "")
	}

	refused("leads out", tar.Header{Name: "v/../../x"})
	refused("leads out", tar.Header{Name: "/v/x"})
	refused("leads out", symlink("v/l", "/etc"))
	refused("leads out", symlink("v/l", "../v"))
	refused("leads out", symlink("v/d/up", ".."), symlink("v/l", "d/up/.."))
	refused("below a link", symlink("v/l", "."), tar.Header{Name: "v/l/x"})
	refused("another type", tar.Header{Name: "v/l/x"}, symlink("v/l", "."))
	refused("outside the archive", tar.Header{Typeflag: tar.TypeLink, Name: "v/l", Linkname: "/etc/shadow"})
	refused("neither a file", tar.Header{Typeflag: tar.TypeBlock, Name: "v/disk"})
	refused("control characters", tar.Header{Name: "v/\x1b[2J"})
	refused("maxSize", tar.Header{Name: "v/bomb", Size: 1 << 30})
	d.Sh("truncate -s 1T v1/holes; tar cSf a v1; head -c 2000000 /dev/zero | gzip > zeros")
	d.Refuses(want("$D/a"), "maxSize")
	d.Refuses(want("$D/zeros", `"maxSize":1`), "maxSize")
}

func TestBackslashSeparatesOnlyInZipFromWindows(t *testing.T) {
	d := start(t)
	write := func(system uint16, names ...string) {
		var b bytes.Buffer
		w := zip.NewWriter(&b)
		for _, name := range names {
			_, err := w.CreateHeader(&zip.FileHeader{Name: name, CreatorVersion: system << 8})
			d.Must(err)
		}

		d.Must(w.Close())
		d.Must(os.WriteFile(d.Path+"/a", b.Bytes(), 0o644))
	}

	const fat, unix = 0, 3
	write(fat, `v\..\..\x`)
	d.Refuses(want("$D/a"), "leads out")
	write(fat, `v\bin\`, `v\bin\run`)
	d.Apply(want("$D/a"))
	d.Expect("find opt -type f", "opt/app/bin/run")
	write(unix, `v/a\x2db.mount`)
	d.Apply(want("$D/a"))
	d.Expect("find opt -type f", `opt/app/a\x2db.mount`)
}

func TestZipNamesThatAreNotUTF8AreConverted(t *testing.T) {
	d := start(t)
	write := func(headers ...zip.FileHeader) {
		var b bytes.Buffer
		w := zip.NewWriter(&b)
		for _, h := range headers {
			h.NonUTF8 = true
			_, err := w.CreateHeader(&h)
			d.Must(err)
		}

		d.Must(w.Close())
		d.Must(os.WriteFile(d.Path+"/a", b.Bytes(), 0o644))
	}

	unicodePath := func(old, name string) []byte {
		field := []byte{0x75, 0x70, byte(5 + len(name)), 0, 1}
		return append(binary.LittleEndian.AppendUint32(field, crc32.ChecksumIEEE([]byte(old))), name...)
	}

	write(zip.FileHeader{Name: "v/x", Extra: unicodePath("v/x", "v/../../x")})
	d.Refuses(want("$D/a"), "leads out")
	write(zip.FileHeader{Name: "v/1 caf\x82 \xe1\xfe"}, zip.FileHeader{Name: "v/2 été"},
		zip.FileHeader{Name: "v/3 \xa4\xa0", Extra: unicodePath("v/3 \xa4\xa0", "v/3 да")},
		zip.FileHeader{Name: "v/4 renamed", Extra: unicodePath("v/4", "v/4 stale")})
	d.Apply(want("$D/a"))
	d.Expect("find opt -type f -printf '%f\\n' | sort", "1 café ß■ 2 été 3 да 4 renamed")
}

func TestTarNamesThatAreNotUTF8KeepTheirBytes(t *testing.T) {
	d := start(t)
	const names = `u=$(printf 'gr\374n'); o=$(printf 'gr\366n'); `
	d.Sh(names + `mkdir -p v/$u opt/app; echo u > v/$u/$u; echo o > v/$u/$o; ln -s $u/$o v/link; tar cf a v
		ln -s $o opt/app/link; mkdir expected; tar xf a --strip-components=1 -C expected`)
	uninstall := d.Install(want("$D/a"))
	d.Expect("diff -r --no-dereference expected opt/app", "")

	d.Sh(names + "echo edited > opt/app/$u/$o")
	d.Observes(want("$D/a"), `{"edits":["gr\\xfcn/gr\\xf6n (content)"]}`)
	d.Apply(want("$D/a"))
	d.Expect("diff -r --no-dereference expected opt/app", "")

	uninstall(resource.Removed)
	d.Expect(names+`ls opt/app; test "$(readlink opt/app/link)" = $o`, "link")
}

func FuzzZipName(f *testing.F) {
	f.Add("caf\x82", []byte{0x75, 0x70, 9, 0, 1})
	f.Fuzz(func(t *testing.T, name string, extra []byte) {
		got := zipName(&zip.FileHeader{Name: name, Extra: extra})
		if !utf8.ValidString(got) && !bytes.Contains(extra, []byte(got)) {
			t.Errorf("%q becomes %q", name, got)
		}
	})
}

func FuzzScan(f *testing.F) {
	f.Add(pack(f, symlink("v/d/up", "..")))
	f.Fuzz(func(t *testing.T, data []byte) {
		d := resourcetest.NewDirectory(t, "")
		d.Must(os.WriteFile(d.Path+"/a", data, 0o600))
		members, _ := New(d.Machine, d.Path).scan(t.Context(), d.Path+"/a", resourcetype.Archive{Path: "/app"}, 1<<20)
		for name, m := range members {
			if !strings.HasPrefix(path.Join(path.Dir(name), m.Target)+"/", "/app/") {
				t.Errorf("%q with the target %q is outside", name, m.Target)
			}
		}
	})
}

func TestSourceThatIsNoArchiveBecomesOneFile(t *testing.T) {
	d := start(t)
	file := func(name, mode string) string {
		return `{"path":"$D/opt/app","source":"$D/tool","file":"` + name + `","mode":"` + mode + `"}`
	}
	d.Sh("echo hi > tool; mkdir -p opt/app; echo mine > opt/app/run")
	uninstall := d.Install(file("run", "755"))
	d.Expect("cat opt/app/run; stat -c %a opt/app/run", "hi 755")
	d.Sh("echo ho > opt/app/run")
	d.Observes(file("run", "755"), `{"edits":["run (content)"]}`)
	d.Apply(file("run", "700"))
	d.Expect("cat opt/app/run; stat -c %a opt/app/run", "hi 700")
	d.Apply(file("other", "700"))
	d.Expect("cat opt/app/other opt/app/run", "hi mine")
	d.Refuses(file("../run", "755"), "without a directory")
	d.Refuses(file("run", "777"), "only the owner write")
	uninstall(resource.Removed)
	d.Expect("ls opt/app", "run")
}
