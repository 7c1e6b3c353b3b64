package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/fsm/model"
)

func machineColumns() []output.Column {
	return output.Columns("HOST", "host", "STATE", "state", "AGENT", "synapseState", "HOSTNAME", "hostname",
		"WAITS", "waiting", "REASON", "reason", "ERROR", "error")
}

func machineCommand() command {
	turnOff := powerCommand("off", "cut the power instead of shutting down cleanly", model.MachineStopped)
	turnOff.use = ""
	turnOff.when = "force"
	turnOff.verb = "off"

	return command{
		use:    "machine",
		short:  "Provision, start, stop and destroy virtual or physical machines",
		plural: "machines",
		example: "  muster machine provision web1\n" +
			"  muster machine show web1 -o yaml\n" +
			"  muster machine start -l env:Dev --batch 5",
		sub: []command{
			machineListCommand(),
			{use: "show HOST", short: "Show a host's machine", route: "host.instance.show", columns: machineColumns()},
			{
				use:     "provision HOST...",
				short:   "Create a host's machine on its platform",
				route:   "host.instance.set",
				waits:   waitsItself,
				timeout: provisionTimeout,
				send:    provisionAndFollow,
				long: `Create a host's machine on its platform. The host is ready when the machine is running, its agent
has enrolled and its applications are installed. To add a server that already exists, use
muster token create instead.

Muster checks the platform first. If it finds problems, it lists them and creates nothing. If
provisioning fails later, run the command again to continue with the same machine, or to replace a
machine that was deleted on the platform.

On a platform with the driver free, create the machine yourself, and start its agent with the token
from muster token create --machine. If the distribution sets provision.agent to none, the machine
gets no agent, and the host is ready when its first boot reports that it is done.`,
				example: "  muster machine provision web1\n" +
					"  muster machine provision web1 --property ip.eth0=192.0.2.7",
				flags: func(f *pflag.FlagSet) {
					f.StringArray("property", nil,
						"register an existing machine with this property, as `KEY=VALUE`, instead of creating one; may be repeated")
				},
				request: provision,
			},
			{
				use:   "destroy HOST...",
				short: "Destroy a host's machine, but keep the host",
				route: "host.instance.delete",
				waits: waitsItself,
				asks:  true,
				send:  destroyMachine,
				long: `Destroy a host's machine, but keep the host. The host keeps its machine and its agent until the
platform has confirmed the destruction. If the platform refuses, nothing changes.`,
				example: "  muster machine destroy web1\n  muster machine list --operations",
			},
			adoptMachineCommand(),
			{
				use:   "forget HOST...",
				short: "Stop managing a host's machine, without destroying it",
				route: "host.instance.forget",
				waits: waitsForHost,
				variants: []command{
					{
						when: "operation",
						use:  "forget",
						flags: func(f *pflag.FlagSet) {
							f.String("operation", "",
								"stop retrying the destroy operation with this `ID`; its machine may continue to exist")
						},
						route: "machines.delete",
						extra: -1,
						run: func(s *session) error {
							s.args = []string{s.text("operation")}
							return command{route: "machines.delete"}.call(s)
						},
					},
				},
			},
			{use: "retry ID", short: "Retry a failed operation from muster machine list --operations", route: "machines.retry"},
			powerCommand("start", "Start machines", model.MachineRunning),
			powerCommand("stop", "Shut down machines", model.MachineStopped).or(turnOff),
			rebootMachineCommand(),
			powerCommand("pause", "Suspend virtual machines", model.MachinePaused),
			powerCommand("resume", "Resume suspended virtual machines", model.MachineRunning),
			consoleCommand(),
			{
				use:     "render HOST FILE",
				short:   "Preview a distribution or platform file with a host's settings, with secrets masked",
				route:   "host.distribution.files.show",
				raw:     true,
				run:     renderMachineFile,
				example: "  muster machine render web1 user-data",
			},
			{
				use:   "image HOST NAME",
				short: "Create an image of a host's machine",
				route: "host.instance.create_image",
				extra: 1,
				waits: waitsItself,
				send:  onMachine(isIdle),
				flags: func(f *pflag.FlagSet) {
					f.Bool("distribution", false, "also create a distribution with the same name")
					f.StringArray("setting", nil, "set an image parameter of the platform's driver, as `KEY=VALUE`; may be repeated")
				},
				request: image,
			},
			{
				use:   "lock HOST...",
				short: "Protect a host's machine from being destroyed, stopped or rebooted",
				route: "host.instance.lock",
			},
			{use: "unlock HOST...", short: "Unlock a host's machine, so that it can be destroyed, " +
				"stopped or rebooted", route: "host.instance.unlock"},
		},
	}
}

func machineListCommand() command {
	return command{
		use:   "list",
		short: "List the hosts that have a platform, with the state of their machines",
		flags: selectorFlag,
		run: func(s *session) error {
			hosts, err := s.selectedHosts(bothSelectors(s.givenSelector(), "platform:*"))
			if err != nil {
				return err
			}

			return printStructs(s, hosts.Items,
				output.Columns("HOST", "name", "ENVIRONMENT", "environment", "PLATFORM", "platform",
					"DISTRIBUTION", "distribution", "POWER", "power", "STATUS", "status", "ADDRESS", "address"))
		},
		variants: []command{{
			when:  "operations",
			short: "list the operations that are creating, starting, stopping or destroying machines instead",
			route: "machines.list",
			list:  true,
			columns: output.Columns("ID", "id", "HOST", "host", "PLATFORM", "platform", "DO", "do", "STEP", "step",
				"ATTEMPTS", "attempts", "FAILED", "failed", "ERROR", "error"),
		}},
	}
}

// powerCommand returns a command that starts or stops machines, and waits until they have reached a state.
func powerCommand(verb, short string, state model.MachineState) command {
	return command{
		use:     verb + " HOST...",
		short:   short,
		route:   powerRoute(verb),
		waits:   waitsItself,
		timeout: 20 * time.Minute,
		send: onMachine(func(m machine) (bool, error) {
			return !m.isBusy() && m.machine.State == state, m.failure()
		}),
	}
}

// rebootMachineCommand returns the command that reboots machines without the help of their agents.
func rebootMachineCommand() command {
	c := powerCommand("reboot", "Reboot machines through their platform, for example when muster reboot can't "+
		"reach the agent", model.MachineRunning)
	c.long = `Reboot machines through their platform, for example when muster reboot can't reach the agent.

The command waits until the agent is back. Unlike muster reboot, it doesn't check that the services
work afterward.`

	reboot := c.send
	c.send = func(s *session, op client.Op) error {
		err := reboot(s, op)
		if err == nil && s.isWaiting {
			s.note("%s: rebooted, but its services were not checked", op.Params["host"])
		}

		return err
	}

	return c
}

// renderMachineFile prints the file from the host's distribution, or else from its platform.
func renderMachineFile(s *session) error {
	err := command{route: "host.distribution.files.show", raw: true}.call(s)
	if model.CodeOf(err) != model.NotFound {
		return err
	}

	platformErr := command{route: "host.platform.files.show", raw: true}.call(s)
	if model.CodeOf(platformErr) == model.NotFound && platformErr.Error() != err.Error() {
		return fmt.Errorf("%w; %w", err, platformErr)
	}

	return platformErr
}

// powerRoute returns the route of a verb of the action power, or "".
func powerRoute(verb string) string {
	power, _ := rollout.ActionNamed("power") // it exists
	for _, route := range power.Routes {
		if route.Verb == verb {
			return route.Name
		}
	}

	return ""
}

// pairs parses the values of a flag with the format KEY=VALUE.
func (s *session) pairs(flag string) (all []model.Property, err error) {
	for _, text := range s.list(flag) {
		key, value, ok := strings.Cut(text, "=")
		if !ok || key == "" {
			return nil, usagef("--%s %q: write it as KEY=VALUE", flag, text)
		}

		all = append(all, model.Property{Key: key, Value: value})
	}

	return all, nil
}

// provision sets the body for creating a machine, or for using an existing one.
func provision(s *session, op *client.Op) error {
	properties, err := s.pairs("property")
	op.Body = map[string]any{}
	if len(properties) > 0 {
		op.Name = "host.instance.properties.set"
		op.Body = properties
	}

	return err
}

func image(s *session, op *client.Op) error {
	settings, err := s.pairs("setting")
	img := model.Image{
		Name:               s.args[1],
		CreateDistribution: model.LooseBool(s.on("distribution")),
		Settings:           []model.Setting{},
	}

	for _, p := range settings {
		img.Settings = append(img.Settings, model.Setting{Key: p.Key, Value: model.ToJSON(p.Value)})
	}

	op.Body = img
	return err
}

// machine is the state of a host and its machine.
type machine struct {
	host    model.Host
	machine model.Machine
	exists  bool
}

// isBusy reports whether a driver is working on the machine.
func (m machine) isBusy() bool { return m.machine.Step != "" }

// failure returns the machine's permanent error, nil if there is none.
func (m machine) failure() error {
	if m.exists && !m.isBusy() && m.machine.Error != "" {
		return errors.New(m.machine.Error)
	}

	return nil
}

func isIdle(m machine) (bool, error) {
	if !m.exists {
		return false, failedf("the machine was removed from its host in the meantime")
	}

	return !m.isBusy(), m.failure()
}

// isReady reports whether a host has finished provisioning, or returns an error if that failed. It also waits for the
// platform's driver: the agent can enroll before the driver's last call returns, and other work is refused until then.
func isReady(m machine) (bool, error) {
	if m.host.State != model.HostError {
		return m.host.State == model.HostReady && !m.isBusy(), nil
	}

	if err := m.failure(); err != nil {
		return false, err
	}

	return false, failedError(1, "task")
}

func (m machine) String() string {
	text := string(m.host.State)
	if m.exists {
		text += ", machine " + string(m.machine.State)
	}

	for _, more := range []string{m.machine.Waiting, m.machine.Error} {
		if more != "" {
			text += ": " + more
		}
	}

	return output.OneLine(text)
}

func (s *session) machine(ctx context.Context, host map[string]string) (m machine, err error) {
	if m.host, err = s.cl.GetHost(ctx, host["org"], host["env"], host["host"], client.Pinned(host)); err != nil {
		return m, err
	}

	m.machine, err = s.cl.GetMachine(ctx, host["org"], host["env"], host["host"], client.Pinned(host))
	if model.CodeOf(err) == model.NotFound {
		return m, nil
	}

	m.exists = err == nil
	return m, err
}

// onMachine returns a send function that calls the command's route. Unless --detach is set, it then polls the host's
// machine until done returns true or an error.
func onMachine(done func(m machine) (bool, error)) func(s *session, op client.Op) error {
	return func(s *session, op client.Op) error {
		if err := s.cl.Call(s.ctx, op, nil); err != nil || !s.isWaiting {
			return err
		}

		return s.waitShownBy("muster machine show "+op.Params["host"], func(ctx context.Context) error {
			return pollMachine(ctx, s, op.Params, done)
		})
	}
}

// pollMachine reads a host's machine until done returns true or an error, or ctx ends. It prints each new state.
func pollMachine(ctx context.Context, s *session, host map[string]string, done func(machine) (bool, error)) error {
	lastState := ""
	return pollUntil(ctx, func() (bool, error) {
		m, err := s.machine(ctx, host)
		if err != nil {
			return false, err
		}

		if text := m.String(); text != lastState {
			s.note("%s", text)
			lastState = text
		}

		return done(m)
	})
}

// destroyMachine requests the destruction of a host's machine. Unless --detach is set, it then waits until the
// platform's driver has finished.
func destroyMachine(s *session, op client.Op) error {
	if !s.isWaiting {
		return s.cl.Call(s.ctx, op, nil)
	}

	// The host may have another machine, or none, by the time the request returns.
	before, err := s.machine(s.ctx, op.Params)
	if err != nil {
		return err
	}

	if err := s.cl.Call(s.ctx, op, nil); err != nil {
		return err
	}

	err = s.waitShownBy("muster machine list --operations", func(ctx context.Context) error {
		outcome, err := s.waitForDestruction(ctx, op.Params, before.machine.UUID)
		if err == nil {
			s.note("%s: %s", op.Params["host"], output.OneLine(outcome))
		}

		return err
	})
	if err != nil {
		return err
	}

	// The host leaves its host lists only now.
	s.expectDesiredState(op)
	return s.waitForHosts()
}

// waitForDestruction waits until the platform has destroyed the machine with an ID, and returns the outcome from the
// timeline of its host. The host may be deleted with the machine.
func (s *session) waitForDestruction(ctx context.Context, host map[string]string, id string) (string, error) {
	name := host["env"] + "/" + host["host"]
	isOwn := func(work model.MachineOperation) bool { return work.ID == id && work.Do == model.ActionDestroy }
	var watch blockedWatch
	var entries []model.MachineEntry
	err := pollUntil(ctx, func() (bool, error) {
		all, err := s.cl.ListMachineWork(ctx, host["org"])
		switch i := slices.IndexFunc(all, isOwn); {
		case err != nil:
			return false, err
		case i < 0:
			entries, err = s.cl.ListMachineTimeline(ctx, host["org"], host["env"], host["host"], client.Pinned(host))
			return err == nil, err
		case all[i].Failed:
			return true, failedf("the machine of %s was not destroyed: %s; to try again: muster machine retry %s",
				name, all[i].Error, all[i].ID)
		case watch.givesUp(all[i].Error != ""):
			return true, unfinishedf("the machine of %s is not destroyed yet: %s; Muster keeps trying: see "+
				"muster machine list --operations", name, all[i].Error)
		}

		return false, nil
	})
	if err != nil {
		return "", err
	}

	outcome, isRemoved := model.RemovalOf(entries, id)
	if !isRemoved {
		return "", failedf("the destruction was called off, so the machine of %s may still exist: see "+
			"muster host timeline %s", name, model.ShellWord(name))
	}

	return outcome, nil
}

func adoptMachineCommand() command {
	return command{
		use:     "adopt HOST ID",
		short:   "Assign an orphaned machine to a host",
		route:   "host.machine.adopt",
		extra:   1,
		columns: machineColumns(),
		long: `Assign an orphaned machine to a host. To find its ID, run muster platform machines.

The host must use the same platform, and must not have a machine yet. You can start, stop and
destroy the machine immediately. To make the host ready, run muster agent reenroll, and run the
command that it prints on the machine.`,
		example: "  muster machine adopt web1 5f0c1e9a-77b2-4c1d-9a53-0e6d2b8c41f7",
		request: func(s *session, op *client.Op) error {
			op.Query.Set("machine", s.args[1])
			return nil
		},
	}
}
