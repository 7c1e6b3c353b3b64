package guest

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Deb describes a small Debian package to build.
type Deb struct {
	Name, Version string
	// Depends is the control field of that name; it may be empty.
	Depends string
	// Architecture is "all" if it is empty.
	Architecture string
	// Control has further lines of the control file, such as "Conflicts: x".
	Control []string
	// Files maps absolute paths to contents. Files below /etc are configuration files; those directly in a
	// directory bin or sbin are executable.
	Files map[string]string
	// Scripts maps "preinst", "postinst", "prerm", "postrm" to contents.
	Scripts map[string]string
}

// Repo is a flat apt repository in a directory of the host, which guests trust without a signature.
type Repo struct {
	Dir string
	// System is the operating system for which Fetch downloads packages.
	System System
}

// NewRepo creates an empty repository. It skips the test where Debian's tools for it are missing.
func NewRepo(t testing.TB) *Repo {
	t.Helper()
	for _, tool := range []string{"dpkg-deb", "dpkg-scanpackages"} {
		if _, err := exec.LookPath(tool); err != nil {
			Skip(t, tool+" is not installed (package dpkg-dev)")
		}
	}

	r := &Repo{Dir: t.TempDir()}
	if err := r.index(); err != nil {
		t.Fatal(err)
	}

	return r
}

// Add builds packages and adds them to the repository.
func (r *Repo) Add(t testing.TB, debs ...Deb) {
	t.Helper()
	for _, d := range debs {
		r.build(t, d)
	}

	if err := r.index(); err != nil {
		t.Fatal(err)
	}
}

func (r *Repo) build(t testing.TB, d Deb) {
	t.Helper()
	d.Architecture = cmp.Or(d.Architecture, "all")
	tree := t.TempDir()
	if err := d.unpack(tree); err != nil {
		t.Fatalf("package %s: %v", d.Name, err)
	}

	file := filepath.Join(r.Dir,
		fmt.Sprintf("%s_%s_%s.deb", d.Name, strings.ReplaceAll(d.Version, ":", "%3a"), d.Architecture))
	if out, err := exec.Command("dpkg-deb", "--root-owner-group", "-b", tree, file).CombinedOutput(); err != nil {
		t.Fatalf("dpkg-deb: %v\n%s", err, out)
	}
}

// unpack writes the package's files and metadata into the directory tree, in the layout that dpkg-deb builds from.
func (d Deb) unpack(tree string) error {
	if err := os.Chmod(tree, 0o755); err != nil {
		return err
	}

	for _, f := range d.contents() {
		path := filepath.Join(tree, f.name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}

		if err := os.WriteFile(path, []byte(f.content), f.mode); err != nil {
			return err
		}

		// WriteFile applies the umask.
		if err := os.Chmod(path, f.mode); err != nil {
			return err
		}
	}

	return nil
}

type debFile struct {
	name, content string
	mode          os.FileMode
}

// contents returns all files of the package, including the metadata in DEBIAN.
func (d Deb) contents() []debFile {
	files := []debFile{{"DEBIAN/control", d.control(), 0o644}}

	var conffiles string
	for name, content := range d.Files {
		mode := os.FileMode(0o644)
		if dir := filepath.Base(filepath.Dir(name)); dir == "bin" || dir == "sbin" {
			mode = 0o755
		}

		if strings.HasPrefix(name, "/etc/") {
			conffiles += name + "\n"
		}

		files = append(files, debFile{name, content, mode})
	}

	if conffiles != "" {
		files = append(files, debFile{"DEBIAN/conffiles", conffiles, 0o644})
	}

	for name, content := range d.Scripts {
		files = append(files, debFile{"DEBIAN/" + name, content, 0o755})
	}

	return files
}

func (d Deb) control() string {
	control := fmt.Sprintf(
		"Package: %s\nVersion: %s\nArchitecture: %s\nMaintainer: Test <test@example.com>\nDescription: made by a test\n",
		d.Name, d.Version, d.Architecture)
	for _, line := range d.Control {
		control += line + "\n"
	}

	if d.Depends != "" {
		control += "Depends: " + d.Depends + "\n"
	}

	return control
}

func (r *Repo) index() error {
	cmd := exec.Command("dpkg-scanpackages", "-m", ".")
	cmd.Dir = r.Dir
	out, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("dpkg-scanpackages: %w", err)
	}

	return os.WriteFile(filepath.Join(r.Dir, "Packages"), out, 0o644)
}

// Fetch adds packages of Debian with all dependencies that the guests' root lacks. It downloads them from the
// host's package sources, once for each root.
func (r *Repo) Fetch(t testing.TB, names ...string) {
	t.Helper()
	dir, err := fetched(r.System, names)
	if err != nil {
		t.Fatal(err)
	}

	others, _ := filepath.Glob(r.Dir + "/*.deb") // the patterns are valid
	files, _ := filepath.Glob(dir + "/*")
	for _, f := range files {
		if err := copyFile(f, filepath.Join(r.Dir, filepath.Base(f)), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	// The download comes with an index, which is complete unless the repository already had packages.
	if len(others) > 0 {
		if err := r.index(); err != nil {
			t.Fatal(err)
		}
	}
}

// fetched returns the directory of a repository with packages and their dependencies.
func fetched(system System, names []string) (string, error) {
	base, err := rootOf(system.suite())
	if err != nil {
		return "", err
	}

	return buildOnce(base, "packages", strings.Join(names, " "), func(target string) error {
		fresh := &Repo{Dir: target + ".new"}
		if err := os.RemoveAll(fresh.Dir); err != nil {
			return err
		}

		if err := os.Mkdir(fresh.Dir, 0o755); err != nil {
			return err
		}

		if err := download(base, fresh.Dir, `apt-get -qy --no-install-recommends --download-only install -- "$@"`,
			names...); err != nil {
			return err
		}

		if err := fresh.index(); err != nil {
			return err
		}

		return os.Rename(fresh.Dir, target)
	})
}

// Use copies the repository into the guest and makes it the only package source there. Call it again after a
// change of the repository. The guest sees the contents after its next apt-get update.
func (r *Repo) Use(t testing.TB, g *Guest) {
	t.Helper()
	r.Copy(t, g, "/srv/repo")
	r.source(t, g, "file:/srv/repo")
}

// Copy copies the repository into a directory of the guest, without changing the guest's package sources.
func (r *Repo) Copy(t testing.TB, g *Guest, dir string) {
	t.Helper()
	files, err := os.ReadDir(r.Dir)
	if err != nil {
		t.Fatal(err)
	}

	for _, f := range files {
		g.Put(t, filepath.Join(r.Dir, f.Name()), filepath.Join(dir, f.Name()), 0o644)
	}
}

// Sign signs the repository's current contents with a new GPG key, and returns the path of the public key. It skips the
// test if gpg or apt-ftparchive is missing.
func (r *Repo) Sign(t testing.TB) (key string) {
	t.Helper()
	for tool, pkg := range map[string]string{"apt-ftparchive": "apt-utils", "gpg": "gpg", "gpg-agent": "gpg-agent"} {
		if _, err := exec.LookPath(tool); err != nil {
			Skip(t, tool+" is not installed (package "+pkg+")")
		}
	}

	home, err := os.MkdirTemp("", "gpg") // short, since gpg-agent creates a socket in it
	if err != nil {
		t.Fatal(err)
	}

	run := func(name string, args ...string) []byte {
		t.Helper()
		cmd := exec.Command(name, args...)
		cmd.Dir = r.Dir
		cmd.Env = append(os.Environ(), "GNUPGHOME="+home)
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%s %v: %v", name, args, err)
		}

		return out
	}

	t.Cleanup(func() { _ = os.RemoveAll(home) })
	defer run("gpgconf", "--kill", "all")

	run("gpg", "--batch", "--quiet", "--passphrase", "", "--quick-gen-key", "test@example.com", "ed25519", "sign", "never")
	key = filepath.Join(t.TempDir(), "key.asc")
	release := filepath.Join(home, "Release")
	for name, content := range map[string][]byte{
		key:     run("gpg", "--armor", "--export"),
		release: run("apt-ftparchive", "release", "."),
	} {
		if err := os.WriteFile(name, content, 0o644); err != nil {
			t.Fatal(err)
		}
	}

	run("gpg", "--batch", "--yes", "--clearsign", "--output", "InRelease", release)
	return key
}

// UseURL makes url, which must serve Dir, the guest's only package source.
func (r *Repo) UseURL(t testing.TB, g *Guest, url string) {
	t.Helper()
	r.source(t, g, url)
}

func (r *Repo) source(t testing.TB, g *Guest, url string) {
	t.Helper()
	old, err := filepath.Glob(filepath.Join(g.Root, "etc/apt/sources.list.d/*"))
	if err != nil {
		t.Fatal(err)
	}

	for _, f := range append(old, filepath.Join(g.Root, "etc/apt/sources.list")) {
		if err := os.Remove(f); err != nil && !os.IsNotExist(err) {
			t.Fatal(err)
		}
	}

	line := "deb [trusted=yes] " + url + " ./\n"
	if err := os.WriteFile(filepath.Join(g.Root, "etc/apt/sources.list.d/test.list"), []byte(line), 0o644); err != nil {
		t.Fatal(err)
	}
}
