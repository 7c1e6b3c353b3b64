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

	"github.com/muster-hq/muster/internal/testenv"
)

// script returns a sabotage that runs a command in the demonstration's directory.
func script(line string) func(context.Context, *demo) error {
	return func(ctx context.Context, d *demo) error {
		_, err := d.shell(ctx, line, 0)
		return err
	}
}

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
		{"an agent was killed", 2, func(_ context.Context, d *demo) error {
			d.site.Agents[1].Kill()
			return nil
		}, []string{"status 4, expected 0", "web2"}, false},
		{"the file was never written", 2, func(_ context.Context, d *demo) error {
			return os.MkdirAll(filepath.Join(d.site.Agents[1].Root, configPath, "in the way"), 0o755)
		}, []string{"web2", configPath}, false},
		{"the bad release passes its test", 3, script("sed -i s/v2.0/never/ web?/root" + testPath),
			[]string{"status 0, expected 3"}, false},
		{"the bad release got past the canary", 4, script("echo v2.0 >> web3/root" + testLogPath),
			[]string{"web3 has tested v2.0 1 times"}, false},
		{"the template was changed", 4, script("sed -i 's/release=/release=x/' site/muster.yaml"),
			[]string{configPath + " on web1", "expected"}, false},
		{"the drift is not detected", 5, func(_ context.Context, d *demo) error {
			d.site.Agents[1].Kill()
			return nil
		}, []string{"the agent of web2 exited"}, false},
		{"a script ran too often", 6, script("echo v3.0 >> web2/root" + testLogPath),
			[]string{"web2 has tested v3.0 2 times"}, false},
		{"a second node is lost", 6, func(ctx context.Context, d *demo) error {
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
			t.Parallel() // some of them wait for a timeout
			var out output
			d := &demo{bin: bin, dir: t.TempDir(), out: &out, waitTimeout: waitTimeout}
			steps := d.steps()
			inner := steps[c.before-1].do
			steps[c.before-1].do = func(ctx context.Context) error {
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
				strings.Contains(out.String(), "steps passed") {
				t.Errorf("it printed\n%s", &out)
			}

			waitForExit(t, d.dir)
		})
	}
}
