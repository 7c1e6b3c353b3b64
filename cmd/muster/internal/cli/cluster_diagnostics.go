package cli

import (
	"archive/tar"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

const bundleBySignal = `If a node was restarted while the cluster has no leader, it may be unable to check your
credentials. In that case, send it SIGUSR1, and it writes the bundle to DATA/bundle.tar.gz.`

func bundleCommand() command {
	return command{
		use:   "bundle FILE",
		short: "Save the status, settings, logs, metrics and profiles of all nodes",
		run:   saveBundle,
		flags: func(f *pflag.FlagSet) {
			f.Int("seconds", 5, "`SECONDS` to spend on CPU profiles, up to 20; 0 skips them")
		},
		long: `Save the cluster's status and each node's configuration, recent log, metrics and profiles in a
tar.gz file. The command works without a leader, and lists the nodes that didn't respond. You must
be a cluster administrator.

The bundle contains no passwords, tokens, keys or setting values. Its logs do contain the names of
users, organizations and hosts, and the addresses of clients.

` + bundleBySignal,
		example: "  muster cluster debug bundle bundle.tar.gz --server https://n1:8000,https://n2:8000,https://n3:8000",
	}
}

// saveBundle downloads a debug bundle of all nodes to the file in the argument, and lists what each node contributed.
// The file is kept only if the archive is complete.
func saveBundle(s *session) error {
	var index spec.BundleIndex
	err := s.writeOutput(s.args[0], func(f *os.File) error {
		line := s.statusLine()
		line.set("collecting from all nodes, with CPU profiles of " + s.text("seconds") + " s")

		seconds, _ := s.cmd.Flags().GetInt("seconds") // the flag exists
		err := s.cl.SaveDebugBundle(s.ctx, f, client.WithSeconds(seconds))
		line.clear()
		if model.CodeOf(err) == model.Unavailable {
			s.note("%s", bundleBySignal)
		}

		if err != nil {
			return err
		}

		if index, err = readBundleIndex(f); err != nil {
			return fmt.Errorf("the bundle is incomplete, and was deleted: %w", err)
		}

		return nil
	})
	if err != nil {
		return err
	}

	for _, n := range index.Nodes {
		if n.Missing {
			s.warn("%s is missing from the bundle: see its own log", n.Name)
		}
	}

	s.note("wrote %s", s.args[0])
	return printStructs(s, index.Nodes,
		output.Columns("NODE", "name", "MISSING", "missing", "FILES", "files", "ERRORS", "errors"))
}

// readBundleIndex returns the first file of a bundle, and checks that the rest is complete.
func readBundleIndex(f io.ReadSeeker) (index spec.BundleIndex, err error) {
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return index, err
	}

	z, err := gzip.NewReader(f)
	if err != nil {
		return index, err
	}

	archive := tar.NewReader(z)
	if _, err := archive.Next(); err != nil {
		return index, err
	}

	if err := json.NewDecoder(archive).Decode(&index); err != nil {
		return index, err
	}

	_, err = io.Copy(io.Discard, z)
	return index, err
}

func logLevelCommand() command {
	return command{
		use:   "log-level [LEVEL]",
		short: "Show the log level of all nodes, or change it temporarily",
		route: "cluster.loglevel.set",
		extra: 1,
		run:   logLevel,
		flags: func(f *pflag.FlagSet) {
			f.String("for", "10m",
				"`DURATION` after which the nodes return to their configured level, up to 24h")
		},
		long: `Show the log level of all nodes, or change it temporarily. LEVEL is debug, info, warn or error. To
return to the configured level immediately, specify reset. A node also returns to it on SIGHUP or
when it restarts.

The command works without a leader. The exit status is 3 if a node doesn't respond.`,
		example: "  muster cluster log-level debug --for 10m\n" +
			"  muster cluster log-level\n  muster cluster log-level reset",
	}
}

// logLevel prints the log level of every node. With an argument, it first changes the level temporarily. It returns an
// error if a node did not respond.
func logLevel(s *session) (err error) {
	var levels []spec.LogLevel
	if len(s.args) == 0 {
		levels, err = s.cl.ListLogLevels(s.ctx)
	} else {
		request := spec.LogLevelRequest{Level: s.args[0]}
		if s.cmd.Flags().Changed("for") {
			request.For = s.text("for")
		}

		levels, err = s.cl.SetLogLevel(s.ctx, request)
	}

	if err != nil {
		return err
	}

	var missing []string
	for _, l := range levels {
		if l.Error != "" {
			missing = append(missing, l.Node)
		}
	}

	if err := printStructs(s, levels, output.Columns("NODE", "node", "LEVEL", "level", "UNTIL", "until", "CONFIGURED",
		"configured", "ERROR", "error")); err != nil {
		return err
	}

	if len(missing) > 0 {
		return &statusError{status: exitTasksFailed, err: fmt.Errorf("no response from %s", strings.Join(missing, ", "))}
	}

	return nil
}
