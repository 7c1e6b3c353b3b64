// Package serve assembles and runs a Muster server.
//
// It implements the commands `muster server`, `muster dev` and `muster platform test`. It reads the
// configuration, opens the ports, and wires together the cluster node, the REST API, the hub for agents and the
// leader's background duties, whose packages don't import one another.
package serve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"

	"github.com/spf13/cobra"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/internal/heap"
	"github.com/muster-hq/muster/internal/sdnotify"
)

// usageError is an error in the command line or the configuration.
type usageError struct{ err error }

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

// ExitStatus returns the exit status of the program, EX_USAGE.
func (e *usageError) ExitStatus() int { return 64 }

func usagef(format string, args ...any) error { return &usageError{fmt.Errorf(format, args...)} }

// ServerCommand returns the command `muster server`, which runs one node until it is stopped. machines overrides the
// provisioning drivers; nil selects the standard set.
func ServerCommand(version string, machines *drivers.Set) *cobra.Command {
	cfg := config{version: version, drivers: machines}
	options := &settings{}
	var configFile string
	cmd := &cobra.Command{
		Use:   "server",
		Short: "Run a node of the Muster server",
		Long: `Run a node of the Muster server. Each node serves the REST API and the web interface, accepts
connections from agents, and stores a copy of the cluster's data. Run three nodes for high
availability.

With an empty data directory, the node creates a single-node cluster with its own certificate
authority and a first administrator named admin. It writes that user's password to
DATA/admin-password unless you pass --admin-password-file. To add more nodes:

  muster cluster token create --uses 2 > join-token                   # on the first node
  muster server --name n2 --join n1:8001 --token-file join-token      # on each other node

Alternatively, identically configured nodes can form a cluster automatically. Pass each node the
same secret file and the cluster addresses of all nodes:

  muster server --name n1 --bootstrap-expect 3 --join n1:8001,n2:8001,n3:8001 --token-file secret

The secret is used only to admit nodes. To replace it, write a new secret to that file on all nodes.

You can also set every flag in the YAML file in --config, or in an environment variable. For
example, --bus-listen is bus-listen in the file and MUSTER_BUS_LISTEN in the environment. Flags take
precedence over the environment, and the environment over the file.

SIGHUP reloads the log level from that file, and reloads the password and certificate files. SIGUSR1
writes a debug bundle to DATA/bundle.tar.gz.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			configFile = cmp.Or(configFile, os.Getenv("MUSTER_CONFIG"))

			if err := options.load(configFile); err != nil {
				return &usageError{err}
			}

			if err := cfg.loadPrograms(cmd.Context()); err != nil {
				return err
			}

			logs, err := newNodeLog(cmd.ErrOrStderr(), cfg.LogLevel)
			if err != nil {
				return &usageError{err}
			}

			defer logs.close()

			// A blocked log must not keep the process from exiting when it prints its error.
			cmd.Root().SetErr(&logs.queue)

			logs.log = logs.log.With("node", cfg.Name)

			// SIGHUP reloads the log level and the secret files. SIGUSR1 writes a debug bundle.
			hangups, stop := watchHangups(logs, func() (string, error) { return options.reread(configFile, "log-level") })
			defer stop()

			bundles := make(chan os.Signal, 1)
			notifyBundleSignal(bundles)
			defer signal.Stop(bundles)

			cfg.logs = logs
			cfg.hangups = hangups
			cfg.bundles = bundles
			return runServer(cmd.Context(), cfg, logs.log)
		},
	}

	options.FlagSet = cmd.Flags()
	cfg.define(options)
	cmd.Flags().StringVar(&configFile, "config", "", "YAML `file` whose keys are the names of these flags")
	return cmd
}

// runServer runs a node until ctx is canceled or the node stops by itself, and then shuts it down. It reports readiness
// to systemd and feeds its watchdog. It returns nil after a cancellation, even during startup, and after the node has
// left its cluster.
func runServer(ctx context.Context, cfg config, log *slog.Logger) error {
	stopProfiles, err := serveProfiles(cfg.Pprof, log)
	if err != nil {
		return err
	}

	defer stopProfiles()

	service, stopWatchdog := sdnotify.Start(log)
	defer stopWatchdog()

	// Waiting for other nodes or for the unlock command can take indefinitely, and must not hold up the machine's boot.
	cfg.waiting = service.Ready
	createsCluster := !cfg.isMember() && cfg.Join == ""

	// Tune the garbage collector: first for loading the state, and then for normal operation.
	loaded := heap.Loading()
	m, err := openServer(ctx, cfg, log)
	loaded()
	defer heap.Floor()()

	if err != nil && ctx.Err() != nil {
		log.Info("stopped before the node was up", "error", err)
		return nil
	}

	if err != nil {
		return err
	}

	log.Info("the node is up", "api", m.httpLn.Addr().String(), "data", cfg.Data, "version", cfg.version)
	service.SetProbe(m.probe)
	go m.saveBundles()
	startCtx, cancel := context.WithCancel(ctx)
	defer cancel()

	// The first node of a new cluster reports readiness only once the administrator can log in.
	go func() {
		if createsCluster {
			m.waitForAdministrator(startCtx)
		}

		service.Ready("Serving the REST API at " + m.httpLn.Addr().String())
	}()

	select {
	case <-ctx.Done():
		log.Info("stopping")
	case err = <-m.done:
		if errors.Is(err, errLeft) {
			log.Info("left the cluster; the data directory can be deleted", "data", cfg.Data)
			err = nil
		}
	}

	return errors.Join(err, m.shutdown())
}
