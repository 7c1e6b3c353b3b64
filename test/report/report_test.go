package report

import (
	"strings"
	"testing"
)

func TestSavedReportShowsMissedTargets(t *testing.T) {
	saved := Report{Section: "rest", Commit: "0123abcd", Date: "2026-12-29", Machine: "2 cores", Baseline: "etcd"}
	saved.Store = "wal"
	saved.Rows = []Row{
		Compare("Writes per second", []float64{1234567.8}, []float64{2e6}, AtLeast(0.75)),
		Against("Memory, MB", 24.567, AtMost(25)),
		{Name: "Reads per second", Note: NotMeasured},
	}

	dir := t.TempDir()
	if err := saved.Save(dir); err != nil {
		t.Fatal(err)
	}

	loaded, err := Load(dir, "rest")
	if err != nil {
		t.Fatal(err)
	}

	want := `| Measurement | Muster | etcd | Ratio | Target |
|---|---|---|---|---|
| Writes per second | 1,234,568 | 2,000,000 | **0.617** | at least 0.75 |
| Memory, MB | 24.6 |  |  | at most 25 |
| Reads per second | **not measured** |  |  |  |
` + "\nMeasured on 2026-12-29 at commit `0123abcd` with the log store `wal` (2 cores).\n"
	if got := loaded.Markdown(); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}

	var printed strings.Builder
	if err := loaded.Print(&printed); err != nil {
		t.Fatal(err)
	}

	if strings.Count(printed.String(), "MISSED") != 2 {
		t.Errorf("two rows must be marked:\n%s", &printed)
	}
}
