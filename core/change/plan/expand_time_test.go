//go:build torture

package plan_test

import (
	"fmt"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
)

// processorTime returns how much the process has used. Other programs on the machine hardly change it.
func processorTime(t *testing.T) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		t.Fatal(err)
	}

	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func TestEachIsPlannedInAtMostTwiceTheTimeOfPlainFiles(t *testing.T) {
	const hosts, files = 1000, 50
	var plain, items []string
	for i := range files {
		plain = append(plain, fmt.Sprintf(`{"name": "f%d", "path": "/etc/s%[1]d"}`, i))
		items = append(items, fmt.Sprintf(`{"name": "s%d"}`, i))
	}

	measure := func(doc string, contents map[string]string) time.Duration {
		w := coretest.New(t)
		id := w.App(doc)
		for name, content := range contents {
			w.Content(id, name, content)
		}

		last := ""
		for i := range hosts {
			last = w.Host(fmt.Sprint("h", i), "x")
		}

		runtime.GC()
		began := processorTime(t)
		w.Set(w.Owner(model.LevelOrganization, w.Org), model.Setting{Key: "port", Value: coretest.Value("81")})
		for planner, more := delivery.NewPlanner(w.DB), true; more; {
			var err error
			_, more, err = planner.Step(t.Context())
			w.Must(err)
		}

		elapsed := processorTime(t) - began
		if open := w.Open(last); len(open) != 1 || len(open[0].Tasks) != files {
			t.Fatalf("a host gets %s", w.Steps(last))
		}

		return elapsed
	}

	contents := map[string]string{}
	for i := range files {
		contents[fmt.Sprint("f", i)] = fmt.Sprintf("s%d ${port}", i)
	}

	base := measure(`{"name": "x", "parameters": [{"name": "port", "key": "port", "value": 80}], "files": [`+
		strings.Join(plain, ",")+`]}`, contents)
	each := measure(`{"format": 2, "name": "x", "parameters": [{"key": "port", "value": 80}, {"key": "sites", "value": [`+
		strings.Join(items, ",")+`]}],
		"files": [{"name": "f", "each": "${sites}", "path": "/etc/${item.name}", "content": "${item.name} ${port}"}]}`, nil)
	t.Logf("plain files take %v, each takes %v", base, each)
	if each > 2*base {
		t.Error("each takes more than twice as long")
	}
}
