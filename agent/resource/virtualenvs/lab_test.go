//go:build lab

package virtualenvs

import (
	"os"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/resourcetest"
	"github.com/muster-hq/muster/internal/testenv"
)

// quickPython is the system's Python, except that its virtualenvs borrow the system's pip, which saves seconds in each
// build. The tests in test/machine use the unmodified interpreter.
const quickPython = `#!/bin/sh -e
[ "$1" != -V ] || exec /usr/bin/python3 -V
/usr/bin/python3 "$@" --without-pip --system-site-packages
printf '#!/bin/sh\nexec %s/bin/python -m pip "$@"' "$4" >"$4/bin/pip"; chmod +x "$4/bin/pip"
`

const (
	listModules  = "ls venv/lib/*/site-packages | grep '\\.py$'"
	requirements = `, "requirements": "$D/requirements.txt"`
)

func start(t *testing.T) *resourcetest.Directory {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}

	d := resourcetest.NewDirectory(t, "$D/venv")
	d.Type = New(d.Machine)
	d.Must(os.WriteFile(d.Path+"/python3", []byte(quickPython), 0o755))
	testenv.Wheel(t, d.Path, "cart")
	testenv.Wheel(t, d.Path, "tax")
	d.Sh("echo '-r base.txt' >requirements.txt; echo cart >base.txt")
	return d
}

func with(attributes string) string {
	return `{"path": "$D/venv", "python": "$D/python3", "environment": {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": "$D"}` +
		attributes + "}"
}

func TestVirtualenvsFulfillTheContract(t *testing.T) {
	d := start(t)
	resourcetest.Run(t, d.Type, resourcetest.Case{
		ID:     d.ID,
		Want:   d.Expand(with(requirements)),
		Other:  d.Expand(with("")),
		Absent: d.Expand(with(`, "ensure": "absent"`)),
		Invalid: map[string]string{
			d.Expand(with(`, "packages": ["--target=/"]`)):      "one requirement",
			d.Expand(with(`, "requirements": "$D/venv/r.txt"`)): "a rebuild would delete it",
			d.Expand(with(`, "requirements": "r.txt"`)):         "absolute",
			d.Expand(`{"path": "$D/venv", "python": "reboot"}`): "must name an interpreter",
		},
		Snapshot:     resourcetest.Tree(d.Path),
		Stable:       func(*testing.T) string { return d.Sh("find . -path './venv*' | sort") },
		Disturb:      func(*testing.T) { d.Sh("rm -r venv/lib/*/site-packages/cart*") },
		KeepsChanges: true, // a release deletes it
		Slow:         true,
	})
}

func TestRebuildDropsOldRequirementsAndCanBeUndone(t *testing.T) {
	d := start(t)
	want := with(requirements + `, "owner": "nobody"`)
	uninstall := d.Install(want)
	d.Expect("find venv ! -user nobody -printf '%p %m'", "venv/.muster.json 600")
	before, err := New(d.Machine).Record(t.Context(), d.ID, nil, nil)
	d.Must(err)

	d.Sh("echo missing >base.txt")
	d.Observes(want, `{"differs":"its requirements have changed"}`)
	d.FailsInDownload(want, false)
	d.Expect(listModules, "cart.py")

	// This is what an agent leaves if it is killed during a build.
	d.Sh("mv venv .venv.muster-old; mkdir venv; touch venv/.muster.json venv/half; echo tax >base.txt")
	d.Apply(want)
	d.Expect(listModules, "tax.py")

	undo, err := New(d.Machine).Restore(t.Context(), d.ID, resource.Release{Undo: true, History: resource.History{Original: before}})
	d.Must(err)
	d.Must(undo.Do(t.Context()))
	d.Sh("echo cart >base.txt")
	d.Observes(want, "null")

	d.Sh("venv/bin/pip install --no-index tax-*.whl")
	d.Observes(want, `{"differs":"tax-1.0 was added"}`)
	d.Sh("sed -i 's/exec .* -V/exec echo Python 4/' python3")
	d.Observes(want, `{"differs":"it was built with `+d.Sh("/usr/bin/python3 -V")+`, but the host has Python 4"}`)
	d.Apply(want)
	uninstall(resource.Removed)
	d.Expect("find . -name '*venv*'", "")
}

func TestErrorsSayWhatToDo(t *testing.T) {
	for _, c := range []struct{ prepare, attributes, message string }{
		{"mkdir venv; touch venv/data", "", "exists, but isn't a virtualenv: choose another path"},
		{"mkdir venv; touch venv/data", `, "ensure": "absent"`, "isn't a virtualenv"},
		{"mkdir venv; touch venv/pyvenv.cfg", "", "that Muster didn't create"},
		{"mkdir .venv.muster-tmp; touch .venv.muster-tmp/data", "", "is in the way"},
		{"rm base.txt", requirements, "base.txt doesn't exist"},
		{"seq -f '-r %g' 200 >base.txt", requirements, "more than 100 files"},
		{"chown nobody base.txt", requirements, "must not run as root"},
		{"chown nobody python3", "", "must not run as root"},
		{"rm python3", "", "isn't installed"},
		{"true", `, "owner": "nobody-here"`, "does not exist"},
	} {
		d := start(t)
		before := d.Sh(c.prepare + "; find | sort")
		d.Refuses(with(c.attributes), c.message)
		d.Expect("find | sort", before)
	}
}

func TestUnreachableIndexIsRetried(t *testing.T) {
	start(t).FailsInDownload(`{"path": "$D/venv", "python": "$D/python3", "packages": ["cart"], "environment":
		{"PIP_CONFIG_FILE": "/dev/null", "PIP_INDEX_URL": "http://127.0.0.1:1", "PIP_RETRIES": "1", "NO_PROXY": "*"}}`, true)
}
