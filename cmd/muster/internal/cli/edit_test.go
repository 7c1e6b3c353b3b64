package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/poll"
)

// editor sets a shell script as the editor. Its argument is the file.
func (sh *shell) editor(script string) {
	sh.t.Helper()
	sh.env["EDITOR"] = "sh " + sh.file("editor", script)
}

func TestEdit(t *testing.T) {
	sh := newShell(t).seed()
	t.Setenv("TMPDIR", sh.dir)
	seen := filepath.Join(sh.dir, "seen")
	sh.editor(`cat "$1" >> ` + seen + `; sed -i 's/^description: x$/description: edited/' "$1"`)
	if got := sh.ok("env edit Dev -o name"); got != "Dev\n" {
		t.Errorf("edit prints %q", got)
	}

	if got := sh.ok("env show Dev"); !strings.Contains(got, "edited") {
		t.Errorf("afterwards: %s", got)
	}

	b, err := os.ReadFile(seen)
	if err != nil || !strings.HasPrefix(string(b), "# environment Dev\n") || !strings.Contains(string(b), "name: Dev\n") ||
		strings.Contains(string(b), "uuid") {
		t.Errorf("the editor gets %v:\n%s", err, b)
	}

	before := sh.db.Local().Index()
	for script, want := range map[string]string{"true": "nothing was changed", `: > "$1"`: "nothing was changed"} {
		sh.editor(script)
		if _, errs, code := sh.run("env edit Dev"); code != exitDone || !strings.Contains(errs, want) {
			t.Errorf("%s: %d %s", script, code, errs)
		}
	}

	if now := sh.db.Local().Index(); now != before {
		t.Error("something was written")
	}

	// A string that is wrong comes back with the reason, then it is taken.
	sh.editor(`if grep -l "was not accepted" "$1"; then grep -A1 "was not accepted" "$1" >> ` + seen +
		`2; sed -i 's/^oops$/description: fixed/; s/^name: .*/name: Dev/' "$1"
else sed -i 's/^description: .*/oops/' "$1"; fi`)
	sh.ok("env edit Dev")
	if got := sh.ok("env show Dev"); !strings.Contains(got, "fixed") {
		t.Errorf("after the fix: %s", got)
	}

	// So does one that the server refuses; left as it is, the edit is given up.
	sh.editor(`grep -l "was not accepted" "$1" || sed -i 's/^name: .*/name: a\/b/' "$1"`)
	_, errs, code := sh.run("env edit Dev")
	if code != exitFailed || !strings.Contains(errs, "contains /") || !strings.Contains(errs, "your text is kept in ") {
		t.Errorf("given up: %d %s", code, errs)
	}

	kept, err := filepath.Glob(filepath.Join(sh.dir, "muster-edit-*"))
	if err != nil || len(kept) != 1 {
		t.Errorf("directories that are left: %q %v", kept, err)
	}

	if info, err := os.Stat(filepath.Join(kept[0], "document.yaml")); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the text is kept as %v, %v", info, err)
	}

	sh.editor("exit 3")
	if _, errs, code := sh.run("env edit Dev"); code != exitFailed || !strings.Contains(errs, "set EDITOR") {
		t.Errorf("an editor that fails: %d %s", code, errs)
	}

	// Names in the address of the file, and in the shell's line, do no harm.
	sh.editor("true")
	if _, _, code := sh.runArgs("env", "edit", "$(touch "+seen+"3);#"); code != exitFailed {
		t.Errorf("no such environment: %d", code)
	}
}

// If the object changes on the server during the edit, neither change is lost.
func TestEditConflict(t *testing.T) {
	sh := newShell(t).seed()
	t.Setenv("TMPDIR", sh.dir)
	gate := filepath.Join(sh.dir, "gate")
	sh.editor(`touch ` + gate + `; while [ -e ` + gate +
		` ]; do sleep 0.05; done; sed -i 's/^description: .*/description: mine/' "$1"`)
	type result struct {
		errs string
		code int
	}

	done := make(chan result, 1)
	go func() {
		_, errs, code := sh.run("env edit Dev")
		done <- result{errs, code}
	}()

	poll.Until(t, "the editor runs", func() bool {
		_, err := os.Stat(gate)
		return err == nil
	})

	sh.ok("env edit Dev --description theirs")
	if err := os.Remove(gate); err != nil {
		t.Fatal(err)
	}

	if r := <-done; r.code != exitConflict || !strings.Contains(r.errs, "has changed") ||
		!strings.Contains(r.errs, "your text is kept") {
		t.Errorf("%d %s", r.code, r.errs)
	}

	if got := sh.ok("env show Dev"); !strings.Contains(got, "theirs") {
		t.Errorf("afterwards: %s", got)
	}
}
