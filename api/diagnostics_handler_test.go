package api_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

func (c *cluster) LogLevels(context.Context) []spec.LogLevel {
	return []spec.LogLevel{{Node: "n1", Level: "info", Configured: "info"}}
}

func (c *cluster) SetLogLevel(ctx context.Context, level string, d time.Duration) []spec.LogLevel {
	c.asked = append(c.asked, fmt.Sprint(level, " ", d))
	return c.LogLevels(ctx)
}

func (c *cluster) WriteBundle(_ context.Context, w io.Writer, profile time.Duration) error {
	c.asked = append(c.asked, fmt.Sprint("bundle ", profile))
	_, err := io.WriteString(w, "bundle")
	return err
}

func TestDiagnosticsOfFakeClusterAreCheckedAuditedAndForAdministrators(t *testing.T) {
	t.Parallel()
	c := &cluster{}
	s := newSite(t, func(cfg *api.Config) { cfg.Cluster = c }).seed()
	eve := s.user("eve", "admin", "acme")
	set := func(level, d string) client.Op {
		return client.Op{Name: "cluster.loglevel.set", Body: spec.LogLevelRequest{Level: level, For: d}}
	}
	for _, op := range []client.Op{{Name: "cluster.loglevel.list"}, set("debug", ""), {Name: "cluster.debug.bundle"}} {
		var response []byte
		if err := eve.Call(t.Context(), op, &response); model.CodeOf(err) != model.Forbidden {
			t.Errorf("%s by an organization's administrator: %v", op.Name, err)
		}

		s.call(s.admin, op, &response)
	}

	for _, op := range []client.Op{
		set("", ""), set("trace", ""), set("debug", "25h"), set("debug", "0s"), set("debug", "soon"), set("reset", "1m"),
	} {
		if err := s.admin.Call(t.Context(), op, nil); model.CodeOf(err) != model.Invalid {
			t.Errorf("%+v: %v", op.Body, err)
		}
	}

	for _, seconds := range []string{"-1", "21", "x"} {
		if a := s.raw("GET", "/cluster/bundle?seconds="+seconds, ""); a.status != http.StatusBadRequest {
			t.Errorf("a profile of %s seconds: %d", seconds, a.status)
		}
	}

	s.call(s.admin, set("warn", "90s"), nil)
	if asked := strings.Join(c.asked, "; "); asked != "debug 10m0s; bundle 5s; warn 1m30s" {
		t.Errorf("the cluster was asked %q", asked)
	}

	var audit []byte
	s.call(s.admin, client.Op{Name: "site.audit.export"}, &audit)
	for _, want := range []string{"set the log level to warn for 1m30s", "cluster.debug.bundle"} {
		if !strings.Contains(string(audit), want) {
			t.Errorf("the audit log lacks %q:\n%s", want, audit)
		}
	}
}
