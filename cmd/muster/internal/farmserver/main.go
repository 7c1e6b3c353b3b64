//go:build lab && linux

// Command farmserver is "muster server" with a test's simulated machines, which it uses like "muster dev --simulate".
// It belongs to test/lab/farm, which can't import package serve.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/muster-hq/muster/cmd/muster/internal/serve"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/test/lab/farm"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	machines := &drivers.Set{ByClass: serve.RealDrivers(), Any: farm.Driver(os.Getenv(farm.Variable))}
	cmd := serve.ServerCommand("dev", machines)
	cmd.SetArgs(os.Args[2:]) // after "server"
	if err := cmd.ExecuteContext(ctx); err != nil {
		log.Fatal(err)
	}
}
