package archive

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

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
