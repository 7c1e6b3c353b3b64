package report

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// figure is a published result in a sentence.
type figure struct {
	sentence     string // with a %s for the number
	section, row string
	number       func(Row) float64
}

// figures returns the results that matter most to users, starting with the ones for the README.
func figures() []figure {
	const (
		apply   = "`muster apply` in 10 waves"
		checks  = "Check 1,000 files without a server, against Puppet, ms"
		watches = "Resident memory with 1,000 watched files, MB"
	)

	value := func(r Row) float64 { return r.Value }
	ratio := func(r Row) float64 { return r.Ratio }
	elapsed := func(r Row) float64 { return r.Values[0] }
	memory := func(r Row) float64 { return r.Values[2] }
	return []figure{
		{"A setting reaches 9,000 simulated hosts in **%s seconds**.", "day10000", apply, elapsed},
		{"Checking 1,000 files is **%s times** faster than with Puppet.", "converge", checks, ratio},
		{
			"A command on 20 hosts is **%s times** faster than with Ansible.",
			"ansible", "A command on 20 guests, ms", ratio,
		},
		{"`muster run` takes **%s seconds** on 10,000 simulated hosts.", "day10000", "`muster run`", elapsed},
		{"`muster status` takes **%s seconds** with 10,000 hosts.", "day10000", "`muster status`", elapsed},
		{"`muster vuln list` takes **%s seconds** with 10,000 hosts.", "day10000", "`muster vuln list`", elapsed},
		{"A node with 10,000 hosts uses up to **%s MB** of memory during a rollout.", "day10000", apply, memory},
		{"An agent that watches 1,000 files uses **%s MB** of memory.", "converge", watches, value},
	}
}

// withFigures returns a page with a current list of figures. The list's marker says how many it has.
func withFigures(t *testing.T, page string) string {
	t.Helper()
	list := regexp.MustCompile(`(?s)(<!-- figures: (\d+) -->\n).*?<!-- end of figures -->`).FindStringSubmatch(page)
	if list == nil {
		t.Fatal("the page has no list of figures")
	}

	count, _ := strconv.Atoi(list[2]) // digits
	text := list[1] + "\n"
	for _, f := range figures()[:count] {
		published, err := Load(publishedDir, f.section)
		row, ok := published.Find(f.row)
		if !ok || row.Note == NotMeasured {
			t.Fatalf("%s has no result for %s: %v", f.section, f.row, err)
		}

		text += "* " + fmt.Sprintf(f.sentence, formatNumber(f.number(row))) + "\n"
	}

	return strings.Replace(page, list[0], text+"\n<!-- end of figures -->", 1)
}
