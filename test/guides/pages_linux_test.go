package guides

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/pages"
)

var update = flag.Bool("update", false, "write the real output of the commands into the pages")

func TestMain(m *testing.M) {
	testenv.Parallel(4)
	os.Exit(m.Run())
}

func TestPagesShowWhatTheirCommandsPrint(t *testing.T) {
	testPages(t, func(p page) bool { return !p.needsLab() }, localMachine)
}

func repository(t *testing.T) string {
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}

	return root
}

func localMachine(t *testing.T, _ page, _ string) machine {
	ports, err := freeport.Take("127.0.0.1", 1)
	if err != nil {
		t.Fatal(err)
	}

	return machine{
		address: fmt.Sprintf("127.0.0.1:%d", ports[0]),
		command: func(argv ...string) *exec.Cmd { return exec.Command(argv[0], argv[1:]...) },
		timeout: poll.Timeout,
	}
}

// testPages runs each selected page as a subtest that is named after the page's path, such as docs-guides-roles.
func testPages(t *testing.T, isSelected func(page) bool, prepare func(t *testing.T, p page, dir string) machine) {
	if testing.Short() {
		t.Skip("-short: starts a server for each page")
	}

	root := repository(t)
	for _, name := range pages.Tested(t, root) {
		path := filepath.Join(root, name)
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}

		p, err := parsePage(string(text))
		if err == nil && !isSelected(p) {
			continue
		}

		t.Run(strings.ReplaceAll(strings.TrimSuffix(name, ".md"), "/", "-"), func(t *testing.T) {
			if err != nil {
				t.Fatalf("%s:%v", name, err)
			}

			t.Parallel()
			dir := shortTempDir(t)
			r := newRunner(t, root, dir, prepare(t, p, dir))
			r.name = name
			r.update = *update

			// Deferred, so that a command that fails doesn't discard the corrections before it.
			defer saveCorrections(t, r, path, string(text))
			r.run(p)
		})
	}
}

// shortTempDir is like t.TempDir, whose paths are too long for the sockets of agents.
func shortTempDir(t *testing.T) string {
	dir, err := os.MkdirTemp("", "page")
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

func saveCorrections(t *testing.T, r *runner, path, text string) {
	if len(r.corrections) == 0 {
		return
	}

	if current, err := os.ReadFile(path); err != nil || string(current) != text {
		t.Errorf("%s was not updated, because it was edited during the test", r.name)
		return
	}

	if err := os.WriteFile(path, []byte(r.corrected(text)), 0o644); err != nil {
		t.Error(err)
	}

	fmt.Printf("%s: updated the output of %d commands\n", r.name, len(r.corrections))
}
