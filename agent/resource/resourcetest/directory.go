package resourcetest

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
)

// Directory tests one resource of a type that needs only a temporary directory. In ids and attributes, $D stands for
// its path.
type Directory struct {
	T       *testing.T
	Path    string
	Machine *sys.Machine // the whole machine
	Type    resource.Type
	ID      string
}

// NewDirectory returns a directory that all users can enter, without a Type.
func NewDirectory(t *testing.T, id string) *Directory {
	t.Helper()
	d := &Directory{T: t, Path: t.TempDir()}
	d.ID = d.Expand(id)
	d.Must(os.Chmod(filepath.Dir(d.Path), 0o755))
	d.Must(os.Chmod(d.Path, 0o755))
	var err error
	d.Machine, err = sys.New(sys.Options{})
	d.Must(err)
	return d
}

// Must ends the test if err is not nil.
func (d *Directory) Must(err error) {
	d.T.Helper()
	if err != nil {
		d.T.Fatal(err)
	}
}

// Expand replaces $D.
func (d *Directory) Expand(text string) string { return strings.ReplaceAll(text, "$D", d.Path) }

// Sh runs a script in the directory, and returns its words with one space between them. Each command must succeed.
func (d *Directory) Sh(script string) string {
	d.T.Helper()
	cmd := exec.Command("sh", "-ec", "umask 022; "+script)
	cmd.Dir = d.Path
	cmd.Env = []string{"PATH=" + sys.SearchPath, "HOME=" + d.Path, "D=" + d.Path}
	out, err := cmd.CombinedOutput()
	if err != nil {
		d.T.Fatalf("%s: %v\n%s", script, err, out)
	}

	return strings.Join(strings.Fields(string(out)), " ")
}

// Expect checks the result of Sh.
func (d *Directory) Expect(script, want string) {
	d.T.Helper()
	if got := d.Sh(script); got != want {
		d.T.Errorf("%s printed %q, want %q", script, got, want)
	}
}

// Apply applies attributes, and checks that nothing differs then.
func (d *Directory) Apply(want string) {
	d.T.Helper()
	_, err := d.Type.Apply(d.T.Context(), d.ID, json.RawMessage(d.Expand(want)))
	d.Must(err)
	d.Observes(want, "null")
}

// Refuses checks that Apply fails with a message, and returns the whole error.
func (d *Directory) Refuses(want, text string) string {
	d.T.Helper()
	_, err := d.Type.Apply(d.T.Context(), d.ID, json.RawMessage(d.Expand(want)))
	if err == nil || !strings.Contains(err.Error(), text) {
		d.T.Fatalf("Apply(%s) = %v, want an error with %q", want, err, text)
	}

	return err.Error()
}

// FailsInDownload checks that Apply fails, and whether it blames a download.
func (d *Directory) FailsInDownload(want string, isDownload bool) {
	d.T.Helper()
	_, err := d.Type.Apply(d.T.Context(), d.ID, json.RawMessage(d.Expand(want)))
	if err == nil || resource.IsDownloadError(err) != isDownload {
		d.T.Fatalf("Apply(%s) = %v, want an error for which IsDownloadError is %t", want, err, isDownload)
	}
}

// Observes checks the JSON of what Check observes, which is null if nothing differs.
func (d *Directory) Observes(want, observed string) {
	d.T.Helper()
	diff, err := d.Type.Check(d.T.Context(), d.ID, json.RawMessage(d.Expand(want)))
	d.Must(err)
	if got, _ := json.Marshal(diff.Observed); string(got) != observed {
		d.T.Errorf("Check(%s) observed %s, want %s", want, got, observed)
	}
}

// Loses checks that a plan for the attributes would mention a loss.
func (d *Directory) Loses(want, text string) {
	d.T.Helper()
	diff, err := d.Type.Check(d.T.Context(), d.ID, json.RawMessage(d.Expand(want)))
	d.Must(err)
	if !strings.Contains(diff.Loss, text) {
		d.T.Errorf("Check(%s) has the loss %q, want %q", want, diff.Loss, text)
	}
}

// Install records the resource and applies attributes. The function that it returns releases the resource, and checks
// the effect.
func (d *Directory) Install(want string) (uninstall func(resource.Effect)) {
	d.T.Helper()
	restorer := d.Type.(resource.Restorer)
	found, err := restorer.Record(d.T.Context(), d.ID, json.RawMessage(d.Expand(want)), nil)
	d.Must(err)
	d.Apply(want)
	return func(effect resource.Effect) {
		d.T.Helper()
		p, err := restorer.Restore(d.T.Context(), d.ID,
			resource.Release{History: resource.History{Original: found, Added: !found.Exists}})
		d.Must(err)
		if p.Do != nil {
			d.Must(p.Do(d.T.Context()))
		}

		if p.Effect != effect {
			d.T.Errorf("the effect is %q (%s), want %q", p.Effect, p.Detail, effect)
		}
	}
}
