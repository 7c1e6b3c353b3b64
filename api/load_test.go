//go:build load

package api_test

import (
	"context"
	"io"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
)

// TestManyPreviewsTakeLittleMemory renders templates that take as much as the engine allows, and checks the memory of
// the process and that another organization's preview is answered meanwhile.
func TestManyPreviewsTakeLittleMemory(t *testing.T) {
	s := newSite(t).seed().remembered()
	s.call(s.admin, client.Op{Name: "organizations.create", Body: map[string]any{"name": "quiet"}}, nil)
	s.call(s.admin, client.Op{
		Name:   "environments.create",
		Params: map[string]string{"org": "quiet"},
		Body:   map[string]any{"name": "Dev"},
	}, nil)

	s.enrolledHost("quiet", "Dev", "web1")
	keep := func(what string) string {
		return `{"template": "<#assign s = ''?left_pad(500000, 'abc')><#assign l = []><#list 1..1000000 as x><#assign l = [l, ` + what + `]></#list>"}`
	}
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	before := m.HeapAlloc
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()

	for _, what := range []string{"s + x", "{'a': x}", "(1..100000)?map(x -> x)", "s?split('')", "s?matches('.')"} {
		for range 20 {
			wg.Go(func() {
				for ctx.Err() == nil {
					req, _ := http.NewRequestWithContext(ctx, http.MethodPost,
						s.url+webHost+"/_preview", strings.NewReader(keep(what)))
					req.SetBasicAuth("admin", adminPassword)
					if resp, err := http.DefaultClient.Do(req); err == nil {
						_, _ = io.Copy(io.Discard, resp.Body)
						_ = resp.Body.Close()
					}
				}
			})
		}
	}

	most := uint64(0)
	for range 20 {
		start := time.Now()
		if a := s.raw("POST", "/organizations/quiet/environments/Dev/hosts/web1/_preview",
			`{"template": "x"}`); a.status != http.StatusOK || a.body != "x" {
			t.Fatalf("the quiet organization's preview: %d %s", a.status, a.body)
		}

		if elapsed := time.Since(start); elapsed > 10*time.Second {
			t.Errorf("the quiet organization's preview took %s", elapsed)
		}

		runtime.ReadMemStats(&m)
		most = max(most, m.HeapAlloc)
	}

	if taken := (most - min(before, most)) >> 20; taken > 500 {
		t.Errorf("the previews took %d MiB", taken)
	}
}

// Without the tag load, each route gets only a sample of the callers and inputs.
func TestEveryRouteWithEveryCallerAndInput(t *testing.T) {
	for name, try := range map[string]func(*hostileSite, *testing.T){
		"fields":    (*hostileSite).tryFields,
		"hostile":   (*hostileSite).tryHostileInput,
		"isolation": (*hostileSite).tryIsolation,
		"roles":     (*hostileSite).tryGroups,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newHostileSite(t)
			w.exhaustive = true
			try(w, t)
		})
	}
}
