package monitoring

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/site"
)

// limit bounds each wait.
const limit = 2 * time.Minute

// rig is a running site with the private listener.
type rig struct {
	*site.Site
	t *testing.T
}

// startSite starts nodes, and creates the site's organization and environment.
func startSite(t *testing.T, cfg site.Config) rig {
	t.Helper()
	cfg.Bin = testenv.Programs(t)
	cfg.Admin = true
	s, err := site.StartChecked(t, cfg)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		for _, n := range s.Nodes {
			n.Kill()
			if t.Failed() {
				t.Logf("== %s\n%s", n.Name, n.Tail())
			}
		}

		_ = s.Stop() // the agents; how they end is not tested here
	})

	r := rig{s, t}
	r.call("organizations.create", nil, map[string]string{"name": s.Org}, nil)
	r.call("environments.create", s.Params(), map[string]string{"name": s.Env}, nil)
	return r
}

// call does an operation on the first node, and repeats it while the cluster is unavailable.
func (r rig) call(name string, params map[string]string, body, out any) {
	r.t.Helper()
	maybeDone := false
	r.wait(name, func() (bool, error) {
		c, err := r.Client(0)
		if err == nil {
			err = c.Call(r.t.Context(), client.Op{Name: name, Params: params, Body: body}, out)
		}

		switch code := model.CodeOf(err); {
		case err == nil, maybeDone && code == model.Conflict:
			return true, nil
		case code == model.Unknown, code == model.Unavailable:
			maybeDone = true
			return false, err
		}

		return false, poll.Permanent(err)
	})
}

func (r rig) wait(what string, done func() (bool, error)) {
	r.t.Helper()
	if err := poll.Wait(r.t.Context(), what, limit, func(context.Context) (bool, error) { return done() }); err != nil {
		r.t.Fatal(err)
	}
}

// send returns the status and body of a response, or 0 and the error. headers are pairs of name and value.
func send(ctx context.Context, method, url string, headers ...string) (int, string) {
	req, err := http.NewRequestWithContext(ctx, method, url, http.NoBody)
	if err != nil {
		return 0, err.Error()
	}

	for pair := range slices.Chunk(headers, 2) {
		req.Header.Set(pair[0], pair[1])
	}

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err.Error()
	}

	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err.Error()
	}

	return resp.StatusCode, string(body)
}

// scrape returns the metrics of a node.
func (r rig) scrape(node int) string {
	r.t.Helper()
	status, text := send(r.t.Context(), "GET", "http://"+r.Nodes[node].Admin+"/metrics")
	if status != http.StatusOK {
		r.t.Fatalf("the metrics of %s: %d %s", r.Nodes[node].Name, status, text)
	}

	return text
}

// organizationMetrics returns the metrics of the site's organization.
func (r rig) organizationMetrics() string {
	var text []byte
	r.call("metrics.show", r.Params(), nil, &text)
	return string(text)
}

// families returns the sorted names of Muster's own metrics.
func families(text string) []string {
	return slices.Sorted(slices.Values(submatches(`(?m)^# TYPE (muster_\w+)`, text)))
}

func TestNodeHasTheDocumentedMetrics(t *testing.T) {
	t.Parallel()
	r := startSite(t, site.Config{
		Dir:   t.TempDir(),
		Nodes: 1,
		Args:  []string{"--trusted-proxies", "127.0.0.1", "--log-level", "warn", "--audit-url", "http://127.0.0.1:1/"},
	})

	r.wait("the documented metrics", func() (bool, error) {
		got := families(r.scrape(0))
		want := documented(t, ofNode)
		if !slices.Equal(got, want) {
			return false, fmt.Errorf("the node has\n%s\nbut the reference\n%s", got, want)
		}

		return true, nil
	})

	got := families(r.organizationMetrics())
	want := documented(t, ofOrganization)
	if !slices.Equal(got, want) {
		t.Errorf("an organization has\n%s\nbut the reference\n%s", got, want)
	}

	t.Run("each port has its own paths", func(t *testing.T) { checkPorts(t, r.Nodes[0]) })
	t.Run("callers cause no series", func(t *testing.T) { rig{r.Site, t}.checkSeries() })
}

func checkPorts(t *testing.T, n *site.Node) {
	for _, c := range []struct {
		method, address, path string
		status                int
		text                  string
	}{
		{"GET", n.HTTP, "/metrics", 404, "--admin-listen"},
		{"POST", n.HTTP, "/bus/auth/user", 404, "--admin-listen"},
		{"GET", n.HTTP, "/api/organizations/demo/metrics", 401, ""},
		{"POST", n.Admin, "/bus/auth/user", 200, "deny"},
		{"GET", n.Admin, "/livez", 200, "ok"},
		{"GET", n.Admin, "/readyz", 200, "ok"},
		{"GET", n.Admin, "/leaderz", 200, "ok"},
		{"GET", n.Admin, "/api/organizations/", 404, ""},
		{"GET", n.Admin, "/", 404, ""},
	} {
		err := poll.Wait(t.Context(), c.address+c.path, limit, func(ctx context.Context) (bool, error) {
			if status, body := send(ctx, c.method, "http://"+c.address+c.path); status != c.status ||
				!strings.Contains(body, c.text) {
				return false, fmt.Errorf("%d %s", status, body)
			}

			return true, nil
		})
		if err != nil {
			t.Error(err)
		}
	}
}

// checkSeries creates 200 organizations, and calls every route and 10,000 random paths.
func (r rig) checkSeries() {
	const marker = "chosen"
	for i := range 200 {
		r.call("organizations.create", nil, map[string]string{"name": fmt.Sprint(marker, i)}, nil)
	}

	routes := spec.Routes()
	placeholder := regexp.MustCompile(`\{[^}]*\}`)
	var g errgroup.Group
	g.SetLimit(2) // the connections that the client keeps
	for i := range 10_000 {
		method := "GET"
		path := "/" + marker + rand.Text()
		route := routes[i/2%len(routes)]
		if i%2 == 0 {
			method = route.Method
			path = placeholder.ReplaceAllString(route.Pattern, marker+rand.Text())
		}

		g.Go(func() error { // from many addresses, since the errors of one are delayed
			if status, body := send(r.t.Context(), method, r.Nodes[0].API()+path, "X-Forwarded-For",
				fmt.Sprintf("10.0.%d.%d", i/250, i%250)); status == 0 {
				return fmt.Errorf("%s %s: %s", method, path, body)
			}

			return nil
		})
	}

	if err := g.Wait(); err != nil {
		r.t.Fatal(err)
	}

	text := r.scrape(0)
	series := len(submatches(`(?m)^([a-z])`, text))
	r.t.Logf("%d series", series)
	if series >= 1000 || strings.Contains(text, marker) ||
		!strings.Contains(text, `muster_http_requests_total{class="4xx",group="hosts"}`) {
		r.t.Errorf("%d series:\n%s", series, text)
	}
}
