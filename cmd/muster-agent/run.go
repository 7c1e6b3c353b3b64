package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"syscall"
	"time"

	"golang.org/x/term"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/agent/cause"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/simulated"
	"github.com/muster-hq/muster/agent/stream"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/agent/upgrade"
	"github.com/muster-hq/muster/dispatch/wire"
	fsmstate "github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/sdnotify"
)

// defaultMemory is the soft memory limit unless GOMEMLIMIT is set. An order of 10,000 steps must fit, or it spends its
// time collecting garbage.
const defaultMemory = 96 << 20

// freeMemoryDelay is how long after its start or its last order the agent returns unused memory to the system. The
// checks of newly watched resources, the last of which start after about 6 seconds, have finished by then.
const freeMemoryDelay = 8 * time.Second

// trialRun is how long a new binary keeps running during its upgrade trial after the cluster has responded, so that
// an early crash is noticed.
const trialRun = time.Second

// causeTimeout is how long an alert waits for the systemd journal.
const causeTimeout = time.Second

type runFlags struct {
	simulate  bool
	access    agent.Access
	manager   managerFlags
	urls      list
	proxy     string
	tokenFile string
	discovery agent.Discovery
	state     string
	root      string
	name      string
	pluginDir string
	session   sessionFlags
	interval  time.Duration
	step      time.Duration
	level     slog.Level

	hypervisor stream.Hypervisor
}

// list is a flag that may be repeated.
type list []string

func (l *list) String() string { return strings.Join(*l, " ") }
func (l *list) Set(v string) error {
	*l = append(*l, v)
	return nil
}

// parse parses args, which may contain only flags.
func parse(fs *flag.FlagSet, args []string, stderr io.Writer) error {
	fs.SetOutput(stderr)
	err := fs.Parse(args)
	switch {
	case errors.Is(err, flag.ErrHelp):
		return errHelp
	case err != nil:
		return usageError("")
	case fs.NArg() > 0:
		return usageError(fmt.Sprintf("%s takes no argument %q", fs.Name(), fs.Arg(0)))
	}

	return nil
}

// defineConnection defines the flags that run, status and doctor share.
func (f *runFlags) defineConnection(fs *flag.FlagSet) {
	fs.Var(&f.urls, "bus", "`URL` at which the server accepts agents: amqps://HOST:5671, or amqp:// without TLS; "+
		"repeat it for each node, and the agent tries them in random order")
	fs.StringVar(&f.tokenFile, "token-file", "", "`FILE` with the enrollment token, which is needed until this machine "+
		"is enrolled (default: the file token next to the configuration file)")
	fs.StringVar(&f.discovery.Name, "discover", "",
		"ask to join `ORGANIZATION/ENVIRONMENT` without a token, and wait until someone accepts this machine")
	fs.StringVar(&f.discovery.Trust, "trust", "", "with --discover, trust the cluster with this `FINGERPRINT` from "+
		"muster agent discovery; first-use trusts the first cluster that responds")
	f.defineState(fs)
	fs.StringVar(&f.root, "root", "",
		"treat this `DIR` as the root of the file system, to try the agent without root; it is created if necessary")
	fs.StringVar(&f.name, "name", "", "`NAME` under which this machine enrolls (default: its hostname)")
	fs.StringVar(&f.proxy, "proxy", "", "`URL` of a proxy for connections to the server, such as http://HOST:3128 or "+
		"socks5://HOST:1080, or none; if it contains a password, put it in the configuration file (default: HTTPS_PROXY "+
		"and NO_PROXY)")
}

func (f *runFlags) defineState(fs *flag.FlagSet) {
	fs.StringVar(&f.state, "state", "/var/lib/muster-agent", "`DIR` for the agent's keys, journal and desired state")
}

func (f *runFlags) defineAllow(fs *flag.FlagSet) {
	fs.Var(&f.access.Allow, "allow", "let the server do only these `KINDS` of work, separated by commas: "+
		"changes, files, patch, commands, sessions; inventory is always allowed")
}

// define defines the flags of the run command, which are also the keys of the configuration file.
func (f *runFlags) define(fs *flag.FlagSet) {
	f.defineConnection(fs)
	f.definePluginDir(fs)
	f.defineHypervisor(fs)
	f.defineAllow(fs)
	fs.Var((*list)(&f.access.Users), "session-users",
		"run sessions and commands only as this `ACCOUNT`; repeat it for more (default: any)")
	f.manager.define(fs)
	f.session.define(fs)
	fs.BoolVar(&f.simulate, "simulate", false,
		"with --root: write only files and directories, record all other resources, and run no program of an application")
	fs.DurationVar(&f.interval, "check-interval", agent.DefaultCheckInterval,
		"`DURATION` between full checks for drift, in addition to the checks that events trigger")
	fs.DurationVar(&f.step, "step-timeout", agent.DefaultStepTimeout, "maximum `DURATION` of each step of a change")
	fs.TextVar(&f.level, "log-level", slog.LevelInfo, "log `LEVEL`: debug, info, warn or error")
}

// runCommand implements "muster-agent run". It runs the agent until a signal or a fatal error stops it. The loop
// restarts the agent within this process when the machine has to enroll again, when the bus has a new CA, and after a
// failed upgrade.
func runCommand(ctx context.Context, args []string, stderr io.Writer) error {
	var f runFlags
	fs := flag.NewFlagSet("muster-agent run", flag.ContinueOnError)
	f.define(fs)
	if err := parseWithConfig(fs, args, stderr); err != nil {
		return err
	}

	// A hypervisor may pass the enrollment token and the bus address as systemd credentials.
	if err := f.useCredentials(credentialDirs(), fs.Lookup("config").Value.String()); err != nil {
		return err
	}

	if err := f.check(); err != nil {
		return err
	}

	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(defaultMemory)
	}

	log := newLog(stderr, f.level)
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()

	context.AfterFunc(ctx, stop) // a second signal ends the process immediately
	binary, err := upgrade.Open(f.state)
	if err != nil {
		log.Warn("this agent cannot upgrade itself", "error", err)
	}

	defer func() {
		if ctx.Err() != nil {
			upgrade.ResetCrashes(f.state)
		}
	}()

	service, stopWatchdog := sdnotify.Start(log)
	defer stopWatchdog()
	for ctx.Err() == nil {
		switch err := runAgent(ctx, f, binary, service, log); {
		case errors.Is(err, agent.ErrDeleted):
			log.Info("the host of this agent was forgotten; enrolling the machine again with the new token")
		case errors.Is(err, agent.ErrNewCA):
			log.Info("the bus has another CA; trusting the one of the new token from now on")
		case errors.Is(err, agent.ErrUpgrade):
			log.Info("trying a new binary of the agent")

			// Switch replaces this process, so it returns only if the upgrade failed.
			err = binary.Switch(ctx, stderr)
			log.Error("the new binary is not used", "error", err)
		case errors.Is(err, context.Canceled) && ctx.Err() != nil:
			return nil // a requested shutdown is not a failure
		default:
			return err
		}
	}

	return nil
}

// check validates the flags of "muster-agent run" and prepares them for use. It shuffles the bus addresses, makes
// --root absolute, and creates that directory. With --simulate, it also prepares the directory as a simulated machine.
func (f *runFlags) check() error {
	if len(f.urls) == 0 {
		return usageError(
			"--bus is missing: specify the server's address, for example --bus amqps://muster.example.com:5671, or set bus in " +
				defaultConfig)
	}

	// Agents with the same list would otherwise all use the first address.
	rand.Shuffle(len(f.urls), func(i, j int) { f.urls[i], f.urls[j] = f.urls[j], f.urls[i] })
	if f.discovery.Name == "" && f.discovery.Trust != "" {
		return usageError("--trust needs --discover, because a token already identifies its cluster: omit --trust")
	}

	// Building the token validates --discover and --trust.
	if _, _, err := f.discovery.Token(f.state); err != nil && f.discovery.Name != "" {
		return usageError(err.Error())
	}

	if f.state == "" {
		return usageError("--state is empty: specify the directory for the agent's keys and journal")
	}

	if f.interval < time.Second || f.step < time.Second {
		return usageError("--check-interval and --step-timeout must be at least 1s")
	}

	if f.root == "" && f.simulate {
		return usageError("--simulate needs --root: specify the directory for the simulated machine's files")
	}

	if f.root == "" {
		return nil
	}

	abs, err := filepath.Abs(f.root)
	if err != nil {
		return fmt.Errorf("--root: %w", err)
	}

	if err := os.MkdirAll(abs, 0o755); err != nil {
		return fmt.Errorf("--root %s is not a directory and cannot be created: %w", f.root, err)
	}

	f.root = abs
	if !f.simulate {
		return nil
	}

	return simulated.CreateRoot(abs)
}

// resourceTypes returns the resource types of the agent that runs with a state directory.
func (f *runFlags) resourceTypes(state string) (all []resource.Type, closeAll func(), err error) {
	if f.simulate {
		return simulated.Open(f.root, state, agent.ReadContent(state))
	}

	return resourceTypes(f.root, state, f.manager, agent.ReadContent(state))
}

// newLog writes text to a terminal and JSON to anything else.
func newLog(w io.Writer, level slog.Level) *slog.Logger {
	o := &slog.HandlerOptions{Level: level}
	if f, ok := w.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		return slog.New(slog.NewTextHandler(w, o))
	}

	return slog.New(slog.NewJSONHandler(w, o))
}

// runAgent opens the state directory, enrolls the machine if necessary, and runs the agent until ctx ends or the agent
// stops. It reports its progress to systemd through service. runCommand handles the errors that call for a restart,
// such as agent.ErrUpgrade.
func runAgent(
	ctx context.Context,
	f runFlags,
	binary *upgrade.Binary,
	service *sdnotify.Service,
	log *slog.Logger,
) error {
	state, err := agent.OpenState(f.state)
	if err != nil {
		return err
	}

	defer state.Close()

	progress := progress{service: service, stateDir: state.Dir}
	progress.report(phaseConnecting, "Connecting to the bus") // an unreachable bus must not delay the boot
	if err := enroll(ctx, f, state, progress, log); err != nil {
		return err
	}

	types, closeTypes, err := f.resourceTypes(state.Dir)
	if err != nil {
		return err
	}

	defer closeTypes()

	loadFirewall(ctx, types, log)
	logProviders(ctx, log, types)
	system, err := sys.New(sys.Options{Root: f.root})
	if err != nil {
		return fmt.Errorf("open the machine: %w", err)
	}

	defer system.Close()

	ctx, stop := context.WithCancel(ctx)
	defer stop()

	guard, err := newGuard(f.root, f.manager, false)
	if err != nil {
		return err
	}

	if f.simulate {
		guard = nil // it would roll back real resources instead of simulated ones
	}

	machine, stopFacts, err := f.withPluginFacts(ctx, withProviders{f.machine(), types}, log)
	if err != nil {
		return err
	}

	defer stopFacts()

	// An order needs several times the memory of an idle agent, and the runtime would keep much of that.
	freeMemory := time.AfterFunc(freeMemoryDelay, func() {
		runtime.GC() // pooled buffers, such as the JSON encoder's, survive one collection
		debug.FreeOSMemory()
	})
	defer freeMemory.Stop()

	id := *state.Identity
	a, err := agent.Open(agent.Options{
		Log:           log,
		State:         state.Dir,
		Identity:      id,
		Key:           state.Key,
		Types:         types,
		NewWant:       resourcetype.NewWant,
		Version:       versionText(),
		Schema:        fsmstate.Schema,
		CheckInterval: f.interval,
		StepTimeout:   f.step,
		Access:        f.access,
		Proxy:         f.proxy,
		Binary:        binary,
		Guard:         guard,
		Supervisors:   f.supervisors(system),
		Inventory:     machine,
		Causes:        cause.New(system, causeTimeout),
		Patcher:       patcherOf(system, types, filepath.Join(state.Dir, "updates.json")),
		Streams:       f.streams(state, log),
		OrderEnded:    func() { freeMemory.Reset(freeMemoryDelay) },
		Connected:     func(up bool) { progress.reportConnection(up, id) },
		// If the bus refuses the agent or has an unknown certificate, a new enrollment token may let it recover.
		Refused:   f.withToken(state, log, agent.LeaveIfDeleted),
		Untrusted: f.withToken(state, log, agent.FollowToken),
	})
	if err != nil {
		return err
	}

	// If the old agent is testing this binary for an upgrade, it only has to prove that it can talk to the cluster.
	if upgrade.OnTrial() {
		go func() {
			if a.AwaitTrial(ctx) {
				upgrade.Pass()
				time.AfterFunc(trialRun, stop)
			}
		}()
	}

	service.SetProbe(a.Probe) // for systemd's watchdog
	log.Info("the agent is running", "agent", state.Identity.Agent, "organization", state.Identity.Organization,
		"environment", state.Identity.Environment, "host", state.Identity.Host, "version", versionText())
	err = a.Serve(ctx, f.state, f.urls)
	closeErr := a.Close()
	log.Info("the agent has stopped")
	return cmp.Or(err, closeErr)
}

// withToken returns a function that rereads the token file and passes the resulting options to use. The function does
// nothing if the file is missing or invalid.
func (f *runFlags) withToken(
	state *agent.State,
	log *slog.Logger,
	use func(context.Context, *agent.State, agent.EnrollOptions) error,
) func(context.Context) error {
	return func(ctx context.Context) error {
		o, err := f.enrollOptions(log)
		if err != nil {
			return nil //nolint:nilerr // an enrolled machine does not need a token
		}

		return use(ctx, state, o)
	}
}

// enrollOptions reads the token file and returns how to enroll the machine with it.
func (f *runFlags) enrollOptions(log *slog.Logger) (agent.EnrollOptions, error) {
	o := agent.EnrollOptions{Log: log, URLs: f.urls, Proxy: f.proxy, Name: f.name, Facts: agent.Facts(f.root)}
	o.Name = cmp.Or(o.Name, o.Facts["hostname"])

	if f.simulate {
		o.Facts["simulated"] = f.root
	}

	text, err := os.ReadFile(f.tokenFile)
	if err != nil {
		return o, fmt.Errorf("--token-file: %w", err)
	}

	if o.Token, err = wire.ParseEnrollToken(string(text)); err != nil {
		return o, fmt.Errorf("--token-file %s: %w", f.tokenFile, err)
	}

	return o, nil
}

// usesDiscovery reports whether the machine asks to join without a token. tokenErr is the error of enrollOptions.
func (f *runFlags) usesDiscovery(tokenErr error) bool {
	return f.discovery.Name != "" && errors.Is(tokenErr, os.ErrNotExist)
}

// enroll registers the machine with the cluster, unless it already has an identity. It uses the token file or, with
// --discover and no token file, asks to join and waits until someone accepts the machine.
func enroll(ctx context.Context, f runFlags, state *agent.State, progress progress, log *slog.Logger) error {
	if f.tokenFile == "" && f.discovery.Name == "" && state.Identity == nil {
		return usageError("this machine is not enrolled yet: pass an enrollment token with --token-file, or --discover")
	}

	// A missing or invalid token is not an error yet, because enrolled machines and discovery don't need one.
	o, tokenErr := f.enrollOptions(log)

	// A cloned machine must not act as the original, so its copied keys are replaced or refused.
	if err := state.BindToMachine(f.root, o.Token); err != nil {
		return err
	}

	if id := state.Identity; id != nil {
		if tokenErr == nil && o.Token.OrgID != id.OrgID {
			log.Warn("a token of another organization is ignored while the bus has the CA that this agent trusts. "+
				id.MoveAdvice(state.Dir), "token", o.Token.Organization)
		}

		return nil
	}

	discovers := f.usesDiscovery(tokenErr)
	if tokenErr != nil && !discovers {
		return tokenErr
	}

	// The server plans the host's first change from these facts.
	var err error
	if o.Inventory, err = f.readFacts(ctx, log); err != nil {
		return err
	}

	if discovers {
		f.discovery.Waiting = progress.reportDiscovery
		return agent.Discover(ctx, state, o, f.discovery)
	}

	log.Info("enrolling", "organization", o.Token.Organization, "environment", o.Token.Environment, "name", o.Name)
	return agent.Enroll(ctx, state, o)
}
