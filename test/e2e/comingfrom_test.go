package e2e

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/test/pages"
)

// The applications of these pages expand to what is shown. TestDocumentationIsChecked validates their sites.
func TestPagesForUsersOfOtherToolsShowWhatMusterDoes(t *testing.T) {
	t.Parallel()
	shell := devShell(t)
	shell("muster apply examples --yes --detach && muster host create web1 --platform simulated && muster machine " +
		"provision web1")
	for page, file := range map[string]string{
		"docs/get-started/from-ansible.md": "fail2ban.yaml",
		"docs/get-started/from-puppet.md":  "forwarding.yaml",
	} {
		blocks := blocksOf(t, page) // the other tool, the application, the command, its output
		printed := shell("cat > " + file + " <<'END'\n" + blocks[1].Text + "END\n" + blocks[2].Text)
		for line := range strings.Lines(blocks[3].Text) {
			if !strings.Contains(printed, strings.TrimSpace(line)) {
				t.Errorf("%s prints\n%s\nand not %q", blocks[2], printed, line)
			}
		}
	}
}

func TestFreeMarkerFormsOfJinjaGiveWhatThePageSays(t *testing.T) {
	t.Parallel()
	const page = "docs/get-started/from-ansible.md"
	blocks := blocksOf(t, page)
	settings := strings.ReplaceAll(blocks[len(blocks)-1].Text, "\n", "")
	_, table, _ := strings.Cut(mustRead(t, filepath.Join(repository, page)),
		"| Jinja | FreeMarker | Result |\n|---|---|---|\n")
	rows := regexp.MustCompile("(?m)^\\| `.*` \\| `(.*)` \\| `(.*)` \\|$").FindAllStringSubmatch(table, -1)
	if want := strings.Count(table, "|\n"); len(rows) != want || want < 15 {
		t.Fatalf("%d of %d rows were understood", len(rows), want)
	}

	for _, row := range rows {
		site := fmt.Sprintf("site: s\nroles: {r: {hosts: '*', applications: [a]}}\n"+
			"applications: {a: {defaults: %s, files: [{path: /f, content: %q}]}}", settings, row[1])
		p := begin(t, "render", textFile(t, "muster.yaml", site))
		if code := p.wait(); code != 0 || p.stdout.String() != "==> /f <==\n"+row[2]+"\n" {
			t.Errorf("%s gives %q, not %q: %s", row[1], p.stdout.String(), row[2], p.stderr.String())
		}
	}
}

func blocksOf(t *testing.T, page string) (blocks []pages.Block) {
	t.Helper()
	for _, b := range pages.Written(t, repository) {
		if b.Page == page {
			blocks = append(blocks, b)
		}
	}

	return blocks
}
