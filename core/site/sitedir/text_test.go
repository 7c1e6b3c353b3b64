package sitedir

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

func TestTextTagReadsAFileOfTheSiteWithoutMakingItSecret(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{
		"site.pem":    `[{"value":"first\nsecond\n","key":"certificate"}]`,
		"missing.pem": "muster.yaml:2: !text:",
		"../site.pem": "outside the site",
		"/etc/passwd": "outside the site",
		"link.pem":    "not a symbolic link",
	} {
		dir := t.TempDir()
		for _, err := range []error{
			os.WriteFile(filepath.Join(dir, SiteFile), []byte("site: s\nsettings: {certificate: !text "+name+"}\n"), 0o600),
			os.WriteFile(filepath.Join(dir, "site.pem"), []byte("first\nsecond\n"), 0o600),
			os.Symlink("/etc/passwd", filepath.Join(dir, "link.pem")),
		} {
			if err != nil {
				t.Fatal(err)
			}
		}

		var got string
		if tree, err := ReadSite(dir, SiteOptions{}); err != nil {
			got = err.Error()
		} else {
			got = string(model.ToJSON(tree.Objects[0].Doc.Get("settings")))
		}

		if !strings.Contains(got, want) {
			t.Errorf("!text %s: got %s, want %s", name, got, want)
		}
	}
}
