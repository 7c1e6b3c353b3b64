package api_test

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
)

const notBuiltPage = "docs/reference/compatibility.md"

func TestOnePageListsExactlyTheRoutesThatAreNotBuilt(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../" + notBuiltPage)
	if err != nil {
		t.Fatal(err)
	}

	_, section, _ := strings.Cut(string(page), "\n## Unsupported ComodIT features\n")
	section, _, _ = strings.Cut(section, "\n## ")
	var listed, want []string
	for line := range strings.Lines(section) {
		cells := strings.Split(line, "|")
		if len(cells) != 6 {
			continue
		}

		if strings.TrimSpace(cells[3]) == "" || strings.TrimSpace(cells[4]) == "" {
			t.Errorf("%s lacks the reason, or what to use", cells[1])
		}

		listed = append(listed, regexp.MustCompile("`[^`]+`").FindAllString(cells[2], -1)...)
	}

	s := newSite(t)
	for _, r := range spec.Routes() {
		if !r.Built() {
			want = append(want, "`"+r.Name+"`")
			s.play([]exchange{{r.Method, strings.NewReplacer("{", "", "}", "").Replace(r.Pattern), `{}`, 501, notBuiltPage}})
		}
	}

	slices.Sort(listed)
	slices.Sort(want)
	if !slices.Equal(listed, slices.Compact(want)) {
		t.Errorf("%s lists %s, want %s", notBuiltPage, listed, slices.Compact(want))
	}
}

func TestPartsThatHostsDoNotGetGiveAWarning(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	for _, kind := range []string{"rpmmodules", "gits"} {
		a := s.raw("POST", inAcme+"/applications/web/"+kind+"/", tried["applications."+kind+".create"])
		if a.status != 201 || !strings.Contains(a.header.Get(spec.HeaderWarning), "hosts do not get") {
			t.Errorf("%s: %d %s, with the warning %q", kind, a.status, a.body, a.header.Get(spec.HeaderWarning))
		}
	}
}
