package standalone

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/files"
	"github.com/muster-hq/muster/agent/sys"
)

// concurrencyRecorder notes the concurrency of the last call to Apply.
type concurrencyRecorder struct {
	resource.Type
	hosts int
}

func (c *concurrencyRecorder) Apply(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	c.hosts = resource.ConcurrencyOf(ctx)
	return c.Type.Apply(ctx, id, want)
}

func TestMachineIsTheOnlyHostOfItsChange(t *testing.T) {
	t.Parallel()
	machine, err := sys.New(sys.Options{Root: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}

	recorder := &concurrencyRecorder{}
	_, err = Apply(t.Context(), Options{
		Path:     "-",
		State:    t.TempDir(),
		Confined: true,
		Facts:    func() (map[string]any, error) { return nil, nil },
		Types: func(contents func(string) ([]byte, error)) ([]resource.Type, func(), error) {
			recorder.Type = files.New(machine, files.Options{Contents: contents})
			return []resource.Type{recorder}, func() {}, nil
		},
		Log:    slog.New(slog.DiscardHandler),
		Stdin:  strings.NewReader("name: web\nfiles:\n  - {path: /motd, content: hello}\n"),
		Stdout: io.Discard,
		Stderr: io.Discard,
	})
	if err != nil || recorder.hosts != 1 {
		t.Errorf("the concurrency is %d, want 1 (error %v)", recorder.hosts, err)
	}
}
