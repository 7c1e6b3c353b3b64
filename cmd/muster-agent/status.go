package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/risky"
	"github.com/muster-hq/muster/dispatch/bus"
)

// status is the output of the commands status and doctor.
type status struct {
	Version  string          `json:"version"`
	Member   bool            `json:"member"`
	Running  bool            `json:"running"`
	Identity *agent.Identity `json:"identity,omitempty"`
	Code     string          `json:"code,omitempty"` // by which a machine without a token is accepted
	Journal  journal.Counts  `json:"journal"`
	Checks   []bus.Check     `json:"checks"`
	Risky    string          `json:"risky,omitempty"` // what became of the last risky change
	Pause    string          `json:"pause,omitempty"` // begun on this machine
}

// statusCommand implements "muster-agent status" and "muster-agent doctor", as selected by name. Both test the
// connection to the message bus and print the results. "status" also describes the agent's identity and pending work,
// and "doctor" returns an error if a check fails.
func statusCommand(ctx context.Context, name string, args []string, stdout, stderr io.Writer) error {
	var f runFlags
	set := flag.NewFlagSet("muster-agent "+name, flag.ContinueOnError)
	f.defineConnection(set)
	form := set.String("o", "table", "`FORMAT` of the output: table or json")
	timeout := set.Duration("timeout", 10*time.Second, "maximum `DURATION` of each check")
	if err := parseWithConfig(set, args, stderr); err != nil {
		return withRootHint(err)
	}

	if *form != "table" && *form != "json" {
		return usageError(fmt.Sprintf("-o %s is not known; use table or json", *form))
	}

	if *timeout <= 0 {
		return usageError("--timeout must be positive, like 10s")
	}

	id, err := agent.ReadIdentity(f.state)
	if err != nil {
		return withRootHint(err)
	}

	counts, err := journal.Inspect(f.state)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	// Test through the same proxy as the service, whose environment file is next to the configuration file.
	useServiceProxy(filepath.Join(filepath.Dir(set.Lookup("config").Value.String()), "environment"))
	s := status{
		Version:  versionText(),
		Member:   id != nil,
		Running:  agent.Running(f.state),
		Identity: id,
		Journal:  counts,
		Checks:   f.diagnose(ctx, id, *timeout),
	}

	// Show whether the last risky change was kept or rolled back.
	if trial, err := risky.ReadRecord(f.state); err == nil {
		s.Risky = trial.String()
	}

	if id == nil && f.discovery.Name != "" {
		s.Code = agent.ReadCode(f.state)
	}

	s.Pause = agent.LocalPause(f.state)
	err = s.print(stdout, name, *form, f.state)
	failed := slices.IndexFunc(s.Checks, func(c bus.Check) bool { return c.Result == bus.CheckFailed })
	if name == "doctor" && failed >= 0 {
		return fmt.Errorf("the %s check failed", s.Checks[failed].Name)
	}

	return err
}

// withRootHint adds advice to run the command as root if err is a permission error.
func withRootHint(err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w; run this command as root", err)
	}

	return err
}

// useServiceProxy replaces the shell's proxy variables with those in the service's environment file, so that the checks
// take the route that the service takes.
func useServiceProxy(file string) {
	names := []string{"HTTPS_PROXY", "ALL_PROXY", "NO_PROXY", "https_proxy", "all_proxy", "no_proxy"}
	for _, name := range names {
		_ = os.Unsetenv(name) // never fails on Linux
	}

	data, _ := os.ReadFile(file) // it is optional
	for line := range strings.Lines(string(data)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		if slices.Contains(names, name) {
			_ = os.Setenv(name, strings.Trim(value, `"'`)) // systemd ignores an invalid value, too
		}
	}
}

// diagnose tests each stage of the connection to the bus. id is nil if the machine is not enrolled, in which case the
// test uses the token or the discovery settings. If the configuration makes testing impossible, the result is a single
// failed check named "settings".
func (f *runFlags) diagnose(ctx context.Context, id *agent.Identity, timeout time.Duration) []bus.Check {
	invalid := func(err error, advice string) []bus.Check {
		check := bus.Failed(withRootHint(err), advice)
		check.Name = "settings"
		return []bus.Check{check}
	}

	// An error here concerns only the token file, which matters only for a machine that is not enrolled.
	o, err := f.enrollOptions(slog.New(slog.DiscardHandler))
	if len(o.URLs) == 0 && id != nil {
		o.URLs = id.Bus // the addresses with which it enrolled
	}

	if len(o.URLs) == 0 {
		return invalid(errors.New("the address of the bus is missing"),
			"Pass --bus amqps://HOST:5671, or set bus in "+defaultConfig)
	}

	if id == nil && err != nil && f.tokenFile != "" && !errors.Is(err, fs.ErrNotExist) {
		return invalid(err, "Write the complete output of muster token create --token-only to this file.")
	}

	if id == nil && f.usesDiscovery(err) {
		var trusted bool
		if o.Token, trusted, err = f.discovery.Token(f.state); err != nil {
			return invalid(err, "Correct the flags, or "+defaultConfig)
		}

		if !trusted {
			return invalid(errors.New("no cluster has responded to this agent yet"),
				"See the agent's log for the reason. To test each stage of the connection, pass a fingerprint to --trust.")
		}
	}

	checks, err := agent.Diagnose(ctx, agent.DiagnoseOptions{
		EnrollOptions: o,
		State:         f.state,
		Root:          f.root,
		Identity:      id,
		Timeout:       timeout,
		Now:           time.Now,
	})
	if err != nil {
		return invalid(err, "Correct the flags, or "+defaultConfig)
	}

	return checks
}

func (s status) print(stdout io.Writer, command, form, dir string) error {
	if form == "json" {
		enc := json.NewEncoder(stdout)
		enc.SetIndent("", "  ")
		return enc.Encode(s)
	}

	if command == "status" {
		if err := s.printAgent(stdout, dir); err != nil {
			return err
		}
	}

	s.printChecks(stdout)
	if s.Risky != "" {
		fmt.Fprintln(stdout, "The risky", s.Risky)
	}

	return nil
}

// printAgent prints the agent's identity and the counts from its journal. For a machine that is not enrolled, it prints
// the discovery code or explains how to enroll. dir is the state directory.
func (s status) printAgent(stdout io.Writer, dir string) error {
	if s.Code != "" { // the machine has asked to join without a token, and is accepted by this code
		_, err := fmt.Fprintf(stdout, "This machine is not accepted yet. Its code is %s.\n\n", s.Code)
		return err
	}

	if !s.Member {
		_, err := fmt.Fprintf(stdout, "%s holds no enrolled agent: start the agent with --token-file or --discover. "+
			"If it runs with flags, pass them here too.\n\n", dir)
		return err
	}

	w := tabwriter.NewWriter(stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "agent\t%s\n", s.Identity.Agent)
	fmt.Fprintf(w, "organization\t%s\n", s.Identity.Organization)
	fmt.Fprintf(w, "environment\t%s\n", s.Identity.Environment)
	fmt.Fprintf(w, "host\t%s\n", s.Identity.Host)
	fmt.Fprintf(w, "version\t%s\n", s.Version)
	if s.Pause != "" {
		fmt.Fprintf(w, "corrections\t%s\n", s.Pause)
	}

	fmt.Fprintf(w, "unfinished orders\t%d\n", s.Journal.Orders)
	fmt.Fprintf(w, "unconfirmed results\t%d\n", s.Journal.Results)
	fmt.Fprintf(w, "unconfirmed alerts\t%d\n", s.Journal.Alerts)
	fmt.Fprintf(w, "resources not as expected\t%d\n\n", s.Journal.Drifted)
	return w.Flush()
}

func (s status) printChecks(w io.Writer) {
	address := ""
	for _, c := range s.Checks {
		if c.Bus != address {
			address = c.Bus
			fmt.Fprintln(w, "bus", address)
		}

		fmt.Fprintln(w, strings.TrimRight(fmt.Sprintf("  %-10s  %-7s  %s", c.Name, c.Result, c.Detail), " "))
		if c.Advice != "" {
			fmt.Fprintf(w, "%23s%s\n", "", c.Advice)
		}
	}

	if s.Running {
		fmt.Fprintln(w, "The agent is running.")
	} else if _, err := os.Stat("/etc/init.d/muster-agent"); err == nil {
		fmt.Fprintln(w, "The agent is not running. Start it with: /etc/init.d/muster-agent start")
	} else {
		fmt.Fprintln(w, "The agent is not running. Start it with: systemctl start muster-agent")
	}
}
