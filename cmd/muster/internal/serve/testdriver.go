package serve

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/drivertest"
	"github.com/muster-hq/muster/drivers/program"
	"github.com/muster-hq/muster/fsm/model"
)

// DriverTestCommand returns the command `muster platform test`, which runs the driver conformance checks against
// an external driver program. It works locally, without a server.
func DriverTestCommand() *cobra.Command {
	var image, file string
	cmd := &cobra.Command{
		Use:   "test PROGRAM",
		Short: "Check that a program works as a platform driver",
		Long: `Check that a program works as a platform driver. This needs no server.

The checks create and destroy about 10 real machines, at most 2 at a time, which may cost money.
They repeat calls, drop responses and use the power actions. The machines are destroyed even if a
check fails or you interrupt it.`,
		Example: "  muster platform test examples/drivers/lxd --image debian\n" +
			"  muster platform test ./cloud --image debian --settings settings.json",
		Annotations: map[string]string{"parent": "platform"},
		RunE: func(cmd *cobra.Command, args []string) error {
			// Reject inherited flags, such as the server's address, instead of silently ignoring them.
			var ignored []string
			cmd.Flags().Visit(func(f *pflag.Flag) {
				if cmd.LocalFlags().Lookup(f.Name) == nil {
					ignored = append(ignored, "--"+f.Name)
				}
			})

			if ignored != nil {
				return usagef("this command uses no server, so it does not take %s", strings.Join(ignored, ", "))
			}

			settings, err := readDriverSettings(file)
			if err != nil {
				return usagef("--settings: %w", err)
			}

			d, err := program.Load(cmd.Context(), args[0])
			if err != nil {
				return err
			}

			return testDriver(cmd.Context(), cmd.OutOrStdout(), d, image, settings)
		},
	}

	cmd.Flags().StringVar(&image, "image", "", "image for the test machines, passed as the distribution's image setting")
	cmd.Flags().StringVar(&file, "settings", "", "`file` with a JSON object of the platform's settings")
	return cmd
}

func readDriverSettings(file string) (settings map[string]json.RawMessage, err error) {
	if file == "" {
		return nil, nil
	}

	data, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}

	if json.Unmarshal(data, &settings) != nil {
		return nil, errors.New(`expected a JSON object like {"KEY": "VALUE"}`)
	}

	return settings, nil
}

// testDriver runs the driver conformance checks against d, which creates and destroys real machines from image.
// settings are the platform's settings. It prints progress to out, and returns an error for the first check that fails.
func testDriver(
	ctx context.Context,
	out io.Writer,
	d *program.Driver,
	image string,
	settings map[string]json.RawMessage,
) error {
	for key := range settings {
		if !slices.ContainsFunc(d.Defaults().Parameters, func(p model.Parameter) bool { return p.Key == key }) {
			return usagef("--settings: the program has no parameter %q", key)
		}
	}

	subject := drivertest.Subject{
		Driver:  d.Full(),
		Timeout: 10 * time.Minute,
		// Don't expect the platform to remember destroyed machines, which it would need to refuse a late create call.
		Forgets: true,
		Salt:    rand.Text(),
		Call: func(c drivers.Call) drivers.Call {
			c.Settings = settings
			c.Reach = drivers.Reach{Local: true}
			return c
		},
		Spec: func(host string) drivers.Spec {
			return drivers.Spec{
				Host:         "muster-test-" + host,
				Distribution: &drivers.Distribution{Settings: map[string]json.RawMessage{model.FlavorImage: model.ToJSON(image)}},
				Render: func(context.Context, drivers.FileOf, string, map[string]any) ([]byte, error) {
					return []byte("#cloud-config\n{}\n"), nil
				},
			}
		},
	}

	// Checks with lost responses look for duplicate machines, which requires a driver that can list them.
	if _, lists := subject.Driver.(drivers.Discoverer); lists {
		subject.Cut = loseResponses(d)
	} else {
		fmt.Fprintln(out, "the driver has no discover operation, so the test cannot tell whether a repeated create makes "+
			"a second machine")
	}

	settingsCheck := drivertest.Check{
		Name: "settings",
		Run: func(t drivertest.T) {
			_, findings := d.Check(ctx, subject.Call(drivers.Call{Key: model.NewID()}), subject.Spec("h"))
			for _, f := range findings {
				t.Errorf("%s", f)
			}
		},
	}

	for _, check := range slices.Concat([]drivertest.Check{settingsCheck}, subject.Checks()) {
		t := &checkRun{ctx: ctx, out: out}
		t.run(check)
		if t.failed {
			return fmt.Errorf("the check %q failed", check.Name)
		}

		fmt.Fprintln(out, "ok ", check.Name)
	}

	return nil
}

// loseResponses wraps d.Run to simulate lost responses, and returns the function for drivertest.Subject.Cut. After that
// function is called with n, the nth following driver call takes effect but reports an error. It returns another
// function, which disarms the failure and reports whether it happened. Status calls don't count, because their number
// varies.
func loseResponses(d *program.Driver) func(n int) func() bool {
	callsLeft := 0
	run := d.Run
	d.Run = func(ctx context.Context, verb string, request []byte) ([]byte, error) {
		out, err := run(ctx, verb, request)
		if verb == "status" {
			return out, err
		}

		callsLeft--
		if callsLeft == 0 {
			return nil, errors.New("the response was lost")
		}

		return out, err
	}

	return func(n int) func() bool {
		callsLeft = n
		return func() bool {
			happened := callsLeft <= 0
			callsLeft = 0
			return happened
		}
	}
}

// checkRun implements drivertest.T for one check.
type checkRun struct {
	ctx      context.Context
	out      io.Writer
	failed   bool
	cleanups []func()
}

func (t *checkRun) run(check drivertest.Check) {
	done := make(chan struct{})
	go func() { // Fatalf ends the goroutine
		defer close(done)
		check.Run(t)
	}()

	<-done
	for _, cleanup := range slices.Backward(t.cleanups) {
		cleanup()
	}
}

// Context implements drivertest.T.
func (t *checkRun) Context() context.Context { return t.ctx }

// Helper implements drivertest.T.
func (*checkRun) Helper() {}

// Cleanup implements drivertest.T.
func (t *checkRun) Cleanup(f func()) { t.cleanups = append(t.cleanups, f) }

// Failed implements drivertest.T.
func (t *checkRun) Failed() bool { return t.failed }

// Logf implements drivertest.T.
func (t *checkRun) Logf(format string, args ...any) {
	fmt.Fprintln(t.out, "   ", strings.ReplaceAll(fmt.Sprintf(format, args...), "\n", "\n    "))
}

// Errorf implements drivertest.T.
func (t *checkRun) Errorf(format string, args ...any) {
	t.failed = true
	t.Logf(format, args...)
}

// Fatalf implements drivertest.T.
func (t *checkRun) Fatalf(format string, args ...any) {
	t.Errorf(format, args...)
	runtime.Goexit()
}
