package archive

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/muster-hq/muster/fsm/model"
)

// pack returns an archive of files, given as names and contents.
func pack(t testing.TB, files ...string) []byte {
	t.Helper()
	var b bytes.Buffer
	w, err := NewWriter(&b, Manifest{Organization: "acme"}, time.Unix(1, 0))
	for i := 0; i < len(files) && err == nil; i += 2 {
		err = w.File(files[i], []byte(files[i+1]))
	}

	if err == nil {
		err = errors.Join(w.Dir("environments"), w.Close())
	}

	if err != nil {
		t.Fatal(err)
	}

	return b.Bytes()
}

// unpack reads an archive to its end.
func unpack(file []byte) (files []File, err error) {
	r, err := NewReader(bytes.NewReader(file))
	if err != nil {
		return nil, err
	}
	defer r.Close()
	for {
		f, err := r.Next()
		if errors.Is(err, io.EOF) {
			return files, nil
		}

		if err != nil {
			return files, err
		}

		files = append(files, *f)
	}
}

// compress compresses with zstd.
func compress(t testing.TB, b []byte) []byte {
	t.Helper()
	e, err := zstd.NewWriter(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close() //nolint:errcheck // nothing is written
	return e.EncodeAll(b, nil)
}

func decompress(t testing.TB, b []byte) []byte {
	t.Helper()
	d, err := zstd.NewReader(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()

	out, err := d.DecodeAll(b, nil)
	if err != nil {
		t.Fatal(err)
	}

	return out
}

// raw returns an archive with any tar headers after a valid manifest.
func raw(t testing.TB, heads ...tar.Header) []byte {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	manifest := `{"format": "muster-organization", "version": 1}`
	err := w.WriteHeader(&tar.Header{Name: ManifestFile, Typeflag: tar.TypeReg, Size: int64(len(manifest))})
	if err == nil {
		_, err = io.WriteString(w, manifest)
	}

	for i := range heads {
		err = errors.Join(err, w.WriteHeader(&heads[i]))
	}

	if err != nil {
		t.Fatal(err)
	}

	_ = w.Close() // fails because of missing contents
	return compress(t, b.Bytes())
}

func TestReaderRefusesHostileArchives(t *testing.T) {
	good := pack(t, "definition.json", `{"name": "acme"}`, "applications/a/definition.json", strings.Repeat("x", 10_000))
	if files, err := unpack(good); err != nil || len(files) != 2 ||
		files[0].Name != "definition.json" || len(files[1].Content) != 10_000 {
		t.Fatalf("a right archive: %v %v", files, err)
	}

	plain := decompress(t, good)
	sparse := raw(t, tar.Header{
		Name:       "thumb",
		Typeflag:   tar.TypeReg,
		PAXRecords: map[string]string{"GNU_sparse.map": "0,0", "GNU_sparse.numblocks": "1", "GNU_sparse.size": "8388608"},
	})

	// The writer refuses these names.
	sparse = compress(t, bytes.ReplaceAll(decompress(t, sparse), []byte("GNU_sparse"), []byte("GNU.sparse")))
	change := func(old, now string) []byte { return compress(t, bytes.Replace(plain, []byte(old), []byte(now), 1)) }
	for name, c := range map[string]struct {
		file []byte
		code model.Code
		want string
	}{
		"empty":             {nil, model.Invalid, "it is incomplete"},
		"another file":      {[]byte("PK\x03\x04 something else"), model.Invalid, "cannot be unpacked"},
		"cut in the middle": {good[:len(good)/2], model.Invalid, "archive"},
		"a byte short":      {good[:len(good)-1], model.Invalid, "archive"},
		"without its end": {
			compress(t, plain[:bytes.Index(plain, []byte(ChecksumFile))/512*512]),
			model.Invalid,
			`ends after "applications/a/definition.json", before checksum.json`,
		},
		"a byte changed": {change("xxx", "xyx"), model.Invalid, "checksum is wrong"},
		"a file renamed": {change("definition.json", "definition.jsom"), model.Invalid, "archive"},
		"another count":  {change(`"files": 3`, `"files": 4`), model.Invalid, "something is missing"},
		"goes on": {
			append(bytes.Clone(good), compress(t, []byte("more"))...),
			model.Invalid,
			"data after the end",
		},
		"another format":  {change("muster-organ", "master-organ"), model.Invalid, "not an archive of an organization"},
		"another version": {change(`"version": 1`, `"version": 2`), model.Invalid, "reads version 1"},
		"a symbolic link": {
			raw(t, tar.Header{Name: "definition.json", Typeflag: tar.TypeSymlink, Linkname: "/etc/passwd"}),
			model.Invalid,
			"definition.json is a link or a device",
		},
		"a hard link": {
			raw(t, tar.Header{Name: "definition.json", Typeflag: tar.TypeLink, Linkname: ManifestFile}),
			model.Invalid,
			"is a link",
		},
		"a device":      {raw(t, tar.Header{Name: "thumb", Typeflag: tar.TypeChar}), model.Invalid, "a device"},
		"a sparse file": {sparse, model.Invalid, "thumb is a sparse file"},
		"a path that climbs": {
			raw(t, tar.Header{Name: "../definition.json", Typeflag: tar.TypeReg}),
			model.Invalid,
			"not a path inside the directory",
		},
		"an absolute path": {
			raw(t, tar.Header{Name: "/etc/passwd", Typeflag: tar.TypeReg}),
			model.Invalid,
			"not a path inside the directory",
		},
		"a directory that leads": {
			raw(t, tar.Header{Name: "a/../../b/", Typeflag: tar.TypeDir}),
			model.Invalid,
			"not a path inside the directory",
		},
		"a huge file": {
			raw(t, tar.Header{Name: "definition.json", Typeflag: tar.TypeReg, Size: 1 << 40}),
			model.TooLarge,
			"definition.json has 1099511627776 bytes",
		},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := unpack(c.file)
			if model.CodeOf(err) != c.code || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%v, want %s with %q", err, c.code, c.want)
			}
		})
	}
}

// A zip bomb with valid files is refused.
func TestReaderLimitsUnpackedSize(t *testing.T) {
	content := strings.Repeat("a", maxFile)
	var files []string
	for range 12 {
		files = append(files, "applications/a/files/f", content)
	}

	bomb := pack(t, files...)
	if _, err := unpack(bomb); model.CodeOf(err) != model.TooLarge || !strings.Contains(err.Error(), "200 times") {
		t.Errorf("%d bytes that unpack to %d: %v", len(bomb), len(files)/2*len(content), err)
	}

	if _, err := unpack(pack(t, files[:12]...)); err != nil { // 48 MiB are always allowed
		t.Errorf("a small archive of repetitions: %v", err)
	}
}

func TestLayoutFindsDocuments(t *testing.T) {
	l := NewLayout()
	for file, want := range map[string]string{
		"environments/Dev/definition.json":         "environment",
		"applications/a/definition.json":           "application",
		"webhooks/w/definition.json":               "webhook",
		"environments/definition.json":             "",
		"environments/Dev/hosts/h/definition.json": "",
		"users/u/definition.json":                  "",
		"applications/a.json":                      "",
	} {
		if got, ok := l.Find(l.Organization(), file); got.Name != want || ok != (want != "") {
			t.Errorf("%s is of type %q, want %q", file, got.Name, want)
		}
	}

	for _, typ := range model.Types() {
		owner := model.Type{}
		for _, o := range model.Types() {
			if o.Name == typ.Owner {
				owner = o
			}
		}

		file, _ := Paths(typ, "", "x")
		if !typ.Local && owner.Name != "" {
			if got, _ := l.Find(owner, file); got.Name != typ.Name {
				t.Errorf("%s of a %s is of type %q", file, typ.Name, got.Name)
			}
		}
	}
}

// Every valid name has a different file name.
func TestFileNames(t *testing.T) {
	long := strings.Repeat("ü", 127) + "x"
	for _, c := range []struct{ system, name, ending, want string }{
		{"linux", "Web 1 (a) [b].json", "", "Web 1 (a) [b].json"},
		{"linux", `a\b:c*"<>|?`, "", `a\b:c*"<>|?`},
		{"windows", `a\b:c*.`, "", `a%5Cb%3Ac%2A%2E`},
		{"windows", "con", ".json", "%63on.json"},
		{"windows", "Com1.txt", "", "%43om1.txt"},
		{"windows", "console", "", "console"},
		{"linux", long, "", long},
	} {
		if got := fileNameOn(c.system, c.name, c.ending); got != c.want {
			t.Errorf("%q on %s: %q, want %q", c.name, c.system, got, c.want)
		}
	}

	a := fileNameOn("linux", long, ".json")
	b := fileNameOn("linux", long[:len(long)-1]+"y", ".json")
	if len(a) > maxFileName || a == b || !strings.HasSuffix(a, ".json") || !strings.Contains(a, "%") {
		t.Errorf("long names become %q and %q", a, b)
	}
}

func FuzzFileName(f *testing.F) {
	for _, s := range []string{"web", "a:b", "nul", "x.", strings.Repeat("é", 127)} {
		f.Add(s, s+"x")
	}

	f.Fuzz(func(t *testing.T, a, b string) {
		if model.CheckName("x", a) != nil || model.CheckName("x", b) != nil {
			return
		}

		for _, system := range []string{"linux", "windows"} {
			x := fileNameOn(system, a, ".json")
			y := fileNameOn(system, b, ".json")
			if (a != b && x == y) || strings.ContainsAny(x, "/\x00") || x == "." || x == ".." || len(x) > maxFileName {
				t.Errorf("%q and %q are called %q and %q on %s", a, b, x, y, system)
			}
		}
	})
}

// FuzzReader reads any bytes as an archive, compressed or not.
func FuzzReader(f *testing.F) {
	good := pack(f, "definition.json", `{"name": "acme"}`)
	f.Add(good)
	f.Add(decompress(f, good))
	f.Add(raw(f, tar.Header{Name: "a", Typeflag: tar.TypeSymlink, Linkname: "b"}))
	f.Fuzz(func(t *testing.T, file []byte) {
		for _, b := range [][]byte{file, compress(t, file)} {
			files, err := unpack(b)
			if code := model.CodeOf(err); err != nil && code != model.Invalid && code != model.TooLarge {
				t.Fatalf("after %d files: %v", len(files), err)
			}
		}
	})
}
