// Command muster is the Muster server and its command-line client. "muster server" runs a node, "muster dev" runs a
// complete installation for experiments, and most other commands call the REST API.
package main

import (
	"context"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/muster-hq/muster/api/views"
	"github.com/muster-hq/muster/api/views/worker"
	"github.com/muster-hq/muster/cmd/muster/internal/cli"
	"github.com/muster-hq/muster/cmd/muster/internal/serve"
	"github.com/muster-hq/muster/internal/buildinfo"
)

// version is set when the program is built.
var version string

func main() {
	if len(os.Args) == 2 && os.Args[1] == views.WorkerArgument {
		worker.Main(os.Stdin, os.Stdout)
		return
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	code := execute(ctx, os.Args[1:], os.Stdin, os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

// execute runs a command line and returns the exit status.
func execute(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	root := rootCommand(os.Getenv, args...)
	root.SetIn(stdin)
	root.SetOut(stdout)
	root.SetErr(stderr)
	return cli.Execute(ctx, root, args)
}

// rootCommand returns the command tree for a command line. Without one, the tree is complete.
func rootCommand(getenv func(string) string, args ...string) *cobra.Command {
	version := buildinfo.Version(version)

	dev := serve.DevCommand(version)
	dev.GroupID = "Get started"

	server := serve.ServerCommand(version, nil)
	server.GroupID = "Run Muster"
	return cli.RootFor(args, version, getenv, dev, server, serve.DriverTestCommand())
}
