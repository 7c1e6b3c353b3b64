//go:build lab && linux

// Command farmserver is "muster server" with a test's simulated machines as its only driver. It belongs to
// test/lab/farm, which can't import package serve.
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

	cmd := serve.ServerCommand("dev", &drivers.Set{Any: farm.Driver(os.Getenv(farm.Variable))})
	cmd.SetArgs(os.Args[2:]) // after "server"
	if err := cmd.ExecuteContext(ctx); err != nil {
		log.Fatal(err)
	}
}
