package filetree_test

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"fmt"
	"io/fs"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// tarOf returns an archive whose files contain zeros.
func tarOf(t testing.TB, headers ...tar.Header) []byte {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, h := range headers {
		check(t, w.WriteHeader(&h))
		_, err := w.Write(make([]byte, h.Size))
		check(t, err)
	}

	check(t, w.Close())
	return out.Bytes()
}

// zipOf is tarOf for zip. An entry without a mode is written as Windows does.
func zipOf(t testing.TB, headers ...tar.Header) []byte {
	var out bytes.Buffer
	w := zip.NewWriter(&out)
	for _, h := range headers {
		zh := &zip.FileHeader{Name: h.Name}
		if h.Mode != 0 {
			zh.SetMode(h.FileInfo().Mode())
		}

		f, err := w.CreateHeader(zh)
		check(t, err)
		_, err = f.Write(append(make([]byte, h.Size), h.Linkname...))
		check(t, err)
	}

	check(t, w.Close())
	return out.Bytes()
}

func gzipOf(t testing.TB, plain []byte) []byte {
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, err := w.Write(plain)
	check(t, err)
	check(t, w.Close())
	return out.Bytes()
}

func example() []tar.Header {
	return []tar.Header{
		{Name: "./"}, {Name: "./bin/run", Mode: 0o4777, Size: 3}, {Name: "empty/", Mode: 0o750},
		{Name: "key", Mode: 0o600, Size: 1},
		{Name: "100% ä", Mode: 0o664}, {Name: ".git/config", Mode: 0o644},
	}
}

func listing(tree *filetree.Tree) (out string) {
	for _, e := range tree.Entries {
		out += fmt.Sprintf("%s %o %t %d, ", e.Path, e.Mode, e.IsDir(), len(tree.Contents[e.Digest]))
	}

	return out
}

func TestAllFormatsGiveTheSameTree(t *testing.T) {
	const want = "100% ä 644 false 0, bin 755 true 0, bin/run 755 false 3, empty 750 true 0, key 600 false 1, "
	for format, archive := range map[string][]byte{
		"tar":    tarOf(t, example()...),
		"tar.gz": gzipOf(t, tarOf(t, example()...)),
		"zip":    zipOf(t, example()...),
	} {
		tree, err := filetree.Unpack(archive)
		check(t, err)
		root, err := os.OpenRoot(t.TempDir())
		check(t, err)
		check(t, tree.Write(root, "."))
		folder, err := filetree.Read(root.FS(), ".")
		check(t, err)
		if listing(tree) != want || listing(folder) != want {
			t.Errorf("%s: %s\nas a directory: %s", format, listing(tree), listing(folder))
		}

		check(t, root.Symlink("../key", "bin/link"))
		if _, err := filetree.Read(root.FS(), "bin"); !strings.Contains(fmt.Sprint(err), `"link" is a symbolic link`) {
			t.Errorf("a directory with a link: %v", err)
		}

		check(t, root.Close())
	}
}

func TestZipOfWindowsGetsSlashesAndUsualModes(t *testing.T) {
	tree, err := filetree.Unpack(zipOf(t, tar.Header{Name: "a/"}, tar.Header{Name: `a\b`}))
	check(t, err)
	if got := listing(tree); got != "a 755 true 0, a/b 644 false 0, " {
		t.Error(got)
	}
}

func TestHostileEntriesAreRefused(t *testing.T) {
	numbered := func(n int, size int64) (all []tar.Header) {
		for i := range n {
			all = append(all, tar.Header{Name: fmt.Sprint(i), Size: size})
		}

		return all
	}

	for want, headers := range map[string][]tar.Header{
		`"a/../../b" is absolute or`:   {{Name: "a/../../b"}},
		`"/etc/passwd" is absolute or`: {{Name: "/etc/passwd"}},
		`contains ".."`:                {{Name: `..\b`}},
		`"a" is a symbolic link`: {
			{Name: "a", Typeflag: tar.TypeSymlink, Mode: 0o777, Linkname: "/etc"},
			{Name: "a/passwd"},
		},
		`"d/up" is a symbolic link that leads outside`: {{Name: "d/up", Typeflag: tar.TypeSymlink, Mode: 0o777, Linkname: "x/../../.."}},
		`"here" is both a file and a directory`: {
			{Name: "here", Typeflag: tar.TypeSymlink, Mode: 0o777, Linkname: "."},
			{Name: "here/up", Typeflag: tar.TypeSymlink, Mode: 0o777, Linkname: ".."},
		},
		`"disk" is a device`:                 {{Name: "disk", Typeflag: tar.TypeBlock, Mode: 0o666}},
		`"pipe" is a device, pipe`:           {{Name: "pipe", Typeflag: tar.TypeFifo, Mode: 0o666}},
		`"a/b" is there twice`:               {{Name: "a/b"}, {Name: "./a//b"}},
		`"a" is both a file and a directory`: {{Name: "a"}, {Name: "a/b/c"}},
		`"b" is both a file and a directory`: {{Name: "b/c"}, {Name: "b"}},
		`"a\nb" is not UTF-8 or contains`:    {{Name: "a\nb"}},
		`"\xfc" is not UTF-8`:                {{Name: "\xfc"}},
		`a file without a name`:              {{Name: "."}},
		`has 1201 bytes`:                     {{Name: strings.Repeat("a/", 600) + "b"}},
		`"0" has more than 8388608 bytes`:    numbered(1, 8<<20+1),
		`with "4" the files of the tree`:     numbered(5, 7<<20),
		`more than 10000 files`:              numbered(model.MaxFiles+1, 0),
	} {
		for _, archive := range [][]byte{tarOf(t, headers...), zipOf(t, headers...)} {
			if _, err := filetree.Unpack(archive); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v, want %s", err, want)
			}
		}
	}
}

func TestDamagedArchivesAndBombsAreRefused(t *testing.T) {
	two := tarOf(t, tar.Header{Name: "a", Size: 600}, tar.Header{Name: "b"})
	packed := gzipOf(t, two)
	for name, c := range map[string]struct {
		archive []byte
		want    string
	}{
		"nothing":             {nil, "its end is missing"},
		"text":                {[]byte("hello"), "not a complete tar"},
		"cut in a file":       {two[:700], `"a" cannot be read`},
		"cut between entries": {two[:1536], "its end is missing"},
		"two archives":        {slices.Concat(two, two), "data follows"},
		"cut gzip":            {packed[:len(packed)-3], "not a complete tar"},
		"cut zip":             {zipOf(t, example()...)[:100], "not a complete tar"},
		"hard link": {
			tarOf(t, tar.Header{Name: "a", Typeflag: tar.TypeLink, Linkname: "/etc/shadow"}),
			`"a" is a hard link`,
		},
		"gzip bomb": {bytes.Repeat(gzipOf(t, make([]byte, 1<<20)), 1000), "unpacks to more than"},
	} {
		if _, err := filetree.Unpack(c.archive); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got %v, want %s", name, err, c.want)
		}
	}
}

func FuzzUnpack(f *testing.F) {
	f.Add(tarOf(f))
	f.Add(tarOf(f, example()...))
	f.Add(gzipOf(f, tarOf(f, example()...)))
	f.Add(zipOf(f, example()...))
	f.Add(tarOf(f, tar.Header{Name: "roles/web", Typeflag: tar.TypeSymlink, Linkname: "../shared/./web"}))
	f.Fuzz(func(t *testing.T, archive []byte) {
		tree, err := filetree.Unpack(archive)
		if code := model.CodeOf(err); code == model.Invalid || code == model.TooLarge {
			return
		}

		check(t, err)
		for _, e := range tree.Entries {
			if !fs.ValidPath(e.Path) || e.Mode&^0o755 != 0 {
				t.Errorf("accepted %+v", e)
			}
		}

		tree.Passwords = nil
		packed, err := tree.Pack()
		check(t, err)
		if again, err := filetree.Unpack(packed); err != nil || !reflect.DeepEqual(again, tree) {
			t.Errorf("packing changes the tree: %v", err)
		}
	})
}
