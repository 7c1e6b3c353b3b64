//go:build lab

package web

import (
	"bufio"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/cdproto/heapprofiler"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/performance"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/muster-hq/muster/test/report"
	"github.com/muster-hq/muster/test/site"
)

// loadedKB is the compressed size of the scripts and style sheets that the page has loaded.
const loadedKB = `performance.getEntriesByType("resource").filter((r) => /\.(js|css)$/.test(r.name)).reduce((sum, r) => sum + r.encodedBodySize, 0) / 1000`

// BenchmarkBudgets prints what the interface costs with 10,000 hosts, and fails above a budget. Times are processor
// time of the page's main thread, but for that from commit to pixel.
func BenchmarkBudgets(b *testing.B) {
	var s *Server
	if dir := os.Getenv("MUSTER_TEST_AGED"); dir != "" {
		s = startAgedFleet(b, dir)
	} else {
		s = startLargeFleet(b, largeFleet)
	}

	p := s.Open("/account")
	_, err := chromedp.Call(p.Ctx, performance.Enable, performance.EnableParams{TimeDomain: "threadTicks"})
	must(b, err)
	results := report.New("web", "")
	p.Go("{O}/hosts")
	painted(p, `document.querySelector('[aria-rowcount="10001"] td')`)
	addResult(&results, "Loading until the rows are usable, ms", 1000*pageMetric(p, "TaskDuration"), 400)
	addResult(&results, "Layout and host list after compression, KB", decodeAs[float64](b, p.Eval(loadedKB)), 60)
	measureInteractions(p, &results)
	measureCommitToPixel(p, &results)

	p.Requests()
	p.Eval("new Promise((resolve) => setTimeout(resolve, 20000))")
	idle := p.Requests()
	b.Log("requests of the idle tab:", idle)
	addResult(&results, "Requests of a tab that is idle for 20 s", float64(len(idle)), 0)
	measureScreens(p, &results)
	measureMemory(p, &results)

	must(b, results.Print(os.Stdout))
	must(b, results.Save("../../bench"))
	if slices.ContainsFunc(results.Rows, func(row report.Row) bool { return !row.Holds }) {
		b.Error("the interface exceeds a budget")
	}
}

// startAgedFleet starts the node that make bench-scale ONLY=large KEEP=1 has left in dir. The benchmark adds hosts, so
// it serves once.
func startAgedFleet(t testing.TB, dir string) *Server {
	s, _ := lab.Site(t, site.Config{Nodes: 1, Dir: dir, Args: []string{"--local-backup-every", "0"}})
	s.Org = "fleet"
	s.Do("POST", "{O}/environments/", `{"name": "Production"}`)
	return s
}

func addResult(results *report.Report, name string, value, budget float64) {
	results.Rows = append(results.Rows, report.Against(name, value, report.AtMost(budget)))
}

func pageMetric(p *Page, name string) float64 {
	result, err := chromedp.Call(p.Ctx, performance.GetMetrics, struct{}{})
	must(p.t, err)
	return result.Metrics[slices.IndexFunc(result.Metrics,
		func(m *performance.Metric) bool { return m.Name == name })].Value
}

// painted waits until a condition holds and its frame is drawn. It does not poll, which would count as work of the
// page.
func painted(p *Page, condition string) {
	p.Eval(`new Promise((resolve) => {
		const check = () => (` + condition + `) && (observer.disconnect(), requestAnimationFrame(() => setTimeout(resolve)));
		const observer = new MutationObserver(check);
		observer.observe(document, { subtree: true, childList: true, attributes: true, characterData: true });
		check();
	})`)
}

func measureInteractions(p *Page, results *report.Report) {
	const rounds = 28
	measure := func(what string, act func(i int)) {
		var times []float64
		for i := range rounds {
			before := pageMetric(p, "TaskDuration")
			act(i)
			painted(p, `document.querySelector(".hosts[aria-busy=false]")`)
			times = append(times, 1000*(pageMetric(p, "TaskDuration")-before))
		}

		slices.Sort(times)
		addResult(results, what+", median, ms", times[rounds/2], 50)
		addResult(results, what+", 95th percentile, ms", times[rounds*95/100], 80)
	}

	keys := strings.Split("web fra"+strings.Repeat(kb.Backspace, 7), "")
	typeKeys(p, "f")
	measure("Typing a letter of a filter", func(i int) { p.Press(keys[i%len(keys)]) })
	measure("Sorting", func(int) { p.Eval(`document.querySelector("th.host-name button").click()`) })
	measure("Selecting all hosts", func(int) { p.Eval(`document.querySelector("th input").click()`) })
	measure("Scrolling by 300 rows", func(i int) {
		p.Eval(fmt.Sprintf("scrollTo(0, %d * 32)", (i+1)*300))
		painted(p, fmt.Sprintf(`document.querySelector('[aria-rowindex="%d"]')`, (i+1)*300+10))
	})
}

// measureCommitToPixel starts the clock before the write is sent, so the result includes the commit.
func measureCommitToPixel(p *Page, results *report.Report) {
	p.Visit("{O}/hosts?sort=name")
	var times []float64
	for i := range 15 {
		name := fmt.Sprintf("added-%02d", i)
		start := time.Now()
		p.server.Do("POST", "{E}/hosts/", map[string]string{"name": name})
		painted(p, call(`document.querySelector("tbody").textContent.includes`, name))
		times = append(times, float64(time.Since(start).Milliseconds()))
		p.Eval("new Promise((resolve) => setTimeout(resolve, 1000))")
	}

	slices.Sort(times)
	addResult(results, "Elapsed time until a write is on the screen, ms", times[len(times)/2], 300)
}

// measureScreens opens each screen of the navigation, and a host, from a newly loaded host list.
func measureScreens(p *Page, results *report.Report) {
	links := p.Eval(`[...document.querySelectorAll('.sidebar a, [aria-rowindex="20"] a')].map((a) => a.pathname)`)
	largest := 0.0
	name := ""
	for _, link := range decodeAs[[]string](p.t, links) {
		p.Go("{O}/hosts")
		p.Settle()
		p.Eval("performance.clearResourceTimings()")
		p.Visit(link)
		if size := decodeAs[float64](p.t, p.Eval(loadedKB)); size > largest {
			largest = size
			name = p.Eval(`document.querySelector("h1").innerText`)
		}
	}

	addResult(results, "Largest other screen ("+name+") after compression, KB", largest, 30)
}

// measureMemory writes settings and labels, which outdate the list, and goes on as soon as the page shows the labels.
// Without a shared worker the page reads the stream itself, so its heap includes that.
func measureMemory(p *Page, results *report.Report) {
	_, err := chromedp.Call(p.Ctx, page.AddScriptToEvaluateOnNewDocument, page.AddScriptToEvaluateOnNewDocumentParams{
		Source: "delete window.SharedWorker",
	})
	must(p.t, err)
	p.Go("{O}/hosts")
	events := countEvents(p.server)
	p.server.Do("POST", "{O}/environments/", `{"name": "Events"}`)
	settings := make([]map[string]any, 250)
	for round := 0; events.Load() < 100_000; round++ {
		p.Eval(call("probe.visit", p.address(fmt.Sprintf("{O}/hosts?q=label.round:%d", round))))
		for write := range 16 {
			for i := range settings {
				settings[i] = map[string]any{"key": fmt.Sprint("key", i), "value": write}
			}

			p.server.Do("PUT", "{O}/environments/Events/settings/", map[string]any{"newOrUpdatedSettings": settings})
		}

		p.server.Do("POST", "{O}/rollouts/_start",
			fmt.Sprintf(`{"q": "name:*-000??.*", "action": "label", "labels": {"round": "%d"}}`, round))
		painted(p, `document.querySelector('[aria-busy=false] [aria-rowcount="101"]')`)
	}

	_, err = chromedp.Call(p.Ctx, heapprofiler.CollectGarbage, struct{}{})
	must(p.t, err)
	addResult(results, "JavaScript heap after 100,000 events, MB", pageMetric(p, "JSHeapTotalSize")/(1<<20), 50)
}

func countEvents(s *Server) *atomic.Int64 {
	req, err := http.NewRequestWithContext(s.t.Context(), "GET", s.URL+"/api/organizations/"+s.Org+"/events", nil)
	must(s.t, err)
	req.SetBasicAuth(s.User, s.Password)
	req.Header.Set("Accept", "text/event-stream")
	res, err := s.client().Do(req)
	must(s.t, err)
	var events atomic.Int64
	go func() {
		defer res.Body.Close()
		for lines := bufio.NewScanner(res.Body); lines.Scan(); {
			if strings.HasPrefix(lines.Text(), "event:") {
				events.Add(1)
			}
		}
	}()

	return &events
}
