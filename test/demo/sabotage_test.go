//go:build lab

package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/internal/testenv"
)

// TestDemoFailsWhenStepIsSabotaged breaks something before each step. The demonstration must end with an error
// that names the step, and stop all processes.
func TestDemoFailsWhenStepIsSabotaged(t *testing.T) {
	t.Parallel()
	bin := testenv.Programs(t)
	cases := []struct {
		name   string
		before int // the step that must fail, counted from 1; do runs right before it
		do     func(ctx context.Context, d *demo) error
		want   []string
		soon   bool // the step fails by a timeout, which is shortened
	}{
		{"the template was changed", 4, func(ctx context.Context, d *demo) error {
			c, err := d.client(0)
			if err != nil {
				return err
			}

			op := client.Op{Name: "files.content.set", Level: "application", Params: d.site.Params("app", app, "file", "motd")}
			return c.Upload(ctx, op, "motd", []byte("Welcome elsewhere.\n"))
		}, []string{motdPath, `is "Welcome elsewhere.\n"`, "expected"}, false},
		{"a template that cannot be rendered", 4, func(ctx context.Context, d *demo) error {
			c, err := d.client(0)
			if err != nil {
				return err
			}

			op := client.Op{Name: "files.content.set", Level: "application", Params: d.site.Params("app", app, "file", "motd")}
			return c.Upload(ctx, op, "motd", []byte("${undefined}\n"))
		}, []string{"web1", "ERROR", "undefined is missing"}, false},
		{"an agent was killed", 4, func(_ context.Context, d *demo) error {
			d.agents[1].Kill()
			return nil
		}, []string{"the agent of web2 exited"}, false},
		{"the file was never written", 4, func(_ context.Context, d *demo) error {
			return os.MkdirAll(filepath.Join(d.agents[1].Root, motdPath, "in the way"), 0o755)
		}, []string{"web2", motdPath}, true},
		{"the drift is not detected", 5, func(_ context.Context, d *demo) error {
			d.agents[0].Kill()
			return nil
		}, []string{"waited", "for the drift"}, true},
		{"a script ran too often", 7, func(_ context.Context, d *demo) error {
			return os.WriteFile(filepath.Join(d.agents[1].Root, notePath), []byte("greeting is now: Mind the gap.\n"), 0o600)
		}, []string{notePath + " on web2", "expected"}, false},
		{"a second node is lost", 8, func(ctx context.Context, d *demo) error {
			leader, err := d.site.Leader(ctx)
			if err != nil {
				return err
			}

			d.site.Nodes[(leader+2)%3].Kill()
			return nil
		}, nil, true},
	}

	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel() // most of them wait for a timeout
			var out output
			d := &demo{bin: bin, dir: t.TempDir(), out: &out, waitTimeout: waitTimeout}
			steps := d.steps()
			inner := steps[c.before-1].do
			steps[c.before-1].do = func(ctx context.Context) (string, error) {
				if c.soon {
					d.waitTimeout = 8 * time.Second
				}

				ctx, cancel := context.WithTimeout(ctx, 2*d.waitTimeout) // a cluster without a leader waits for longer
				defer cancel()
				if err := c.do(ctx, d); err != nil {
					t.Errorf("break the step: %v", err)
				}

				return inner(ctx)
			}

			err := d.run(t.Context(), steps, false)
			if err == nil {
				t.Fatalf("the demonstration succeeded:\n%s", &out)
			}

			for _, w := range append(c.want, fmt.Sprintf("step %d, %s", c.before, steps[c.before-1].title)) {
				if !strings.Contains(err.Error(), w) {
					t.Errorf("the error is %q, expected %q in it", err, w)
				}
			}

			if !strings.Contains(out.String(), "FAILED") ||
				strings.Contains(out.String(), "each checked in the API and on disk, in") {
				t.Errorf("it printed\n%s", &out)
			}

			waitForExit(t, d.dir)
		})
	}
}
