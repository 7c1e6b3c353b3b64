//go:build lab && linux

package farm

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/muster-hq/muster/test/lab/production"
)

// BuildServer builds a program named muster in dir. It is a server whose machines are a farm's.
func BuildServer(ctx context.Context, dir string) error {
	cmd := exec.CommandContext(ctx, "go", "build", "-tags", "lab,nomsgpack", "-ldflags", "-s -w",
		"-o", filepath.Join(dir, "muster"), "github.com/muster-hq/muster/cmd/muster/internal/farmserver")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build the server: %w\n%s", err, out)
	}

	return nil
}

// StartCluster starts the program from BuildServer in bin as three nodes behind HAProxy, with additional arguments.
// The cluster is exposed on the loopback interface. Its machines are simulated in this process, with their files below
// the directory machines, and their agents use the load balancer too.
func StartCluster(t testing.TB, bin, machines string, args ...string) *production.Cluster {
	t.Helper()
	balancer := production.StartBalancer(t, production.HAProxy)
	balancer.ExposeOnLoopback(t)
	address := start(t, machines, []string{balancer.BusURL})
	return production.Start(t, balancer, production.Config{
		Bin:    bin,
		Args:   args,
		Prefix: func(int) []string { return []string{"env", Variable + "=" + address} },
	})
}
