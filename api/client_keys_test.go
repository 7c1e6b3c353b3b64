package api_test

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
)

// The client sends an idempotency key with exactly the writes that accept one.
func TestClientSendsKeysOnlyWithWritesThatTakeOne(t *testing.T) {
	t.Parallel()
	var sent string
	srv := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		sent = r.Header.Get(spec.HeaderIdempotencyKey)
	}))
	defer srv.Close()

	c, err := client.New(client.Config{URL: srv.URL + "/api", RetryFor: time.Minute})
	if err != nil {
		t.Fatal(err)
	}

	for _, r := range spec.Routes() {
		if !r.Built() || r.Method == spec.GET {
			continue
		}

		params := map[string]string{}
		for _, m := range regexp.MustCompile(`\{(\w+)`).FindAllStringSubmatch(r.Pattern, -1) {
			params[m[1]] = "x"
		}

		if err := c.Call(t.Context(), client.Op{Name: r.Name, Level: r.Level, Params: params}, nil); err != nil {
			t.Fatal(err)
		}

		if (sent != "") != api.TakesKey(r.Name) {
			t.Errorf("%s takes a key: %t, but is sent %q", r.Name, api.TakesKey(r.Name), sent)
		}
	}
}
