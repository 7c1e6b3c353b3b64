package pages

import (
	"strings"
	"testing"
)

func TestParseReturnsBlocks(t *testing.T) {
	blocks, err := Parse("Text\n\n```ini\n# /etc/a.conf\na = 1\n```\n\n```sh\n# comment\nls\n```\n")
	if err != nil || len(blocks) != 2 {
		t.Fatalf("%+v, %v", blocks, err)
	}

	if b := blocks[0]; b.Kind != "ini" || b.File != "/etc/a.conf" || b.Line != 3 || b.Text != "# /etc/a.conf\na = 1\n" {
		t.Errorf("%+v", b)
	}

	if b := blocks[1]; b.Kind != "sh" || b.File != "" || b.Text != "# comment\nls\n" {
		t.Errorf("%+v", b)
	}
}

func TestParseRefusesBlocksWithoutKind(t *testing.T) {
	for page, want := range map[string]string{"```\nls\n```\n": "line 1", "Text\n\n    ls\n": "line 3"} {
		if _, err := Parse(page); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", page, err)
		}
	}
}

func TestLongerFenceEnclosesShorterFences(t *testing.T) {
	blocks, err := Parse("````console\n```diff\n+a\n```\n````\n")
	if err != nil || len(blocks) != 1 || blocks[0].Text != "```diff\n+a\n```\n" {
		t.Errorf("%+v, %v", blocks, err)
	}
}
