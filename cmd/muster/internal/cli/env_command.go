package cli

import (
	"cmp"
	"encoding/json"
	"slices"
	"strconv"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

func envNoun() noun {
	return noun{
		Type:     typeNamed("environment"),
		word:     "environment",
		argument: "ENVIRONMENT",
		columns:  output.Columns("NAME", "name", "HOSTS", "hosts", "DESCRIPTION", "description"),
		waits:    waitsForAll,
		fields: []fieldFlag{
			descriptionField(),
			driftField(),
			{
				name:  "promote-from",
				field: "promoteFrom",
				help: "`ENVIRONMENT` that receives shared changes first; they reach this environment only with muster promote; " +
					"\"\" turns that off",
			},
		},
		flags:    defaultWaveFlags,
		complete: addDefaultWaves("environments.show"),
	}
}

func envCommand() command {
	envs := envNoun()
	show := envs.show()
	show.columns = append(show.columns, defaultWaveColumns()...)

	isolated := envs.editSwitch("isolated",
		"withhold the organization's secrets from this environment unless they are shared with it; --isolated=false "+
			"turns that off",
		"isolate", "unisolate")

	return command{
		use:     "env",
		short:   "Manage environments such as Staging and Prod, with their waves and approval rules",
		aliases: []string{"environment", "environments"},
		plural:  "envs",
		example: `  muster env create Staging
  muster env create Prod --promote-from Staging
  muster env edit Prod --batch 10% --max-failures 2 --soak 10m`,
		sub: []command{
			envs.list(),
			show,
			envs.create().or(envs.createFrom()),
			envs.edit().or(isolated),
			envs.delete(),
			{
				use:   "gates [ENVIRONMENT]",
				short: "Show or set the approvals, maintenance windows and host limit of an environment",
				long: `Show or set an environment's gates, which restrict every change to its hosts. Gates can require a
second person's approval, allow changes only during maintenance windows, and limit how many hosts
change at the same time.

Only administrators can change gates, and weakening a gate requires approval.`,
				example: "  muster env gates Prod\n" +
					"  muster env gates Prod --approval-above 10 --max-hosts 25% --window 'sat 02:00-06:00 Europe/Brussels'",
				route: "environments.update",
				run:   environmentGates,
				flags: gateFlags,
			},
		},
	}
}

// defaultWaveFlags adds the flags that set the default waves of an organization or an environment.
func defaultWaveFlags(f *pflag.FlagSet) {
	f.String("batch", "", "default `SIZE` of the waves in which its hosts change, such as 5, 10% or all")
	f.Int("max-failures", 1, "default `NUMBER` of failed hosts that stops a rollout; requires --batch")
	f.String("soak", "", "default `DURATION` to watch each host after a change, such as 10m; \"\" turns that off")
	annotate(f, flagOfBody, "", "batch", "max-failures", "soak")
	mayBeEmpty(f, "soak")
}

func defaultWaveColumns() []output.Column {
	return output.Columns("BATCH", "waves.batch", "MAX FAILURES", "waves.maxFailures", "SOAK", "waves.soak")
}

// addDefaultWaves returns a function that copies the flags of defaultWaveFlags into a document. The API replaces waves
// as a whole, so an edit first reads them from showRoute.
func addDefaultWaves(showRoute string) func(s *session, doc map[string]any, verb string) error {
	return func(s *session, doc map[string]any, verb string) error {
		if !slices.ContainsFunc([]string{"batch", "max-failures", "soak"}, s.cmd.Flags().Changed) {
			return nil
		}

		current, err := model.Decode[wavesDocument](model.ToJSON(doc))
		if verb == "update" && doc["waves"] == nil {
			current, err = readWaves(s, showRoute)
		}

		if err != nil {
			return err
		}

		doc["waves"], err = changedWaves(s, current.Waves)
		return err
	}
}

// wavesDocument is a part of an organization or an environment.
type wavesDocument struct {
	Waves model.Waves `json:"waves"`
}

func readWaves(s *session, showRoute string) (wavesDocument, error) {
	op, err := s.operation(showRoute, s.args)
	if err != nil {
		return wavesDocument{}, err
	}

	return receive[wavesDocument](s, op)
}

// changedWaves returns waves with the values of the flags of defaultWaveFlags.
func changedWaves(s *session, waves model.Waves) (model.Waves, error) {
	switch batch := s.text("batch"); {
	case batch == model.BatchAll:
		waves = model.Waves{Soak: waves.Soak}
	case batch != "":
		waves.Batch = batch
		waves.MaxFailures, _ = s.cmd.Flags().GetInt("max-failures") // the flag is there
	case s.cmd.Flags().Changed("max-failures"):
		return waves, usagef("--max-failures needs the size of a wave: pass --batch too")
	}

	if s.cmd.Flags().Changed("soak") {
		waves.Soak = s.text("soak")
	}

	return waves, nil
}

// environmentGates prints an environment's gates. If flags specify new values, it stores them first.
func environmentGates(s *session) error {
	op, err := s.operation("environments.show", s.args)
	if err != nil {
		return err
	}

	env := struct {
		Gates json.RawMessage `json:"gates"`
	}{Gates: json.RawMessage("{}")}
	if err := s.cl.Call(s.ctx, op, &env); err != nil {
		return err
	}

	if hasGateFlags(s) {
		gates, err := changedGates(s, env.Gates)
		if err != nil {
			return err
		}

		op.Name = "environments.update"
		op.Body = map[string]any{"gates": gates}

		// The response omits the gates if the update has removed the last one.
		env.Gates = json.RawMessage("{}")
		if err := s.cl.Call(s.ctx, op, &env); err != nil {
			return err
		}
	}

	return s.out.PrintOne(env.Gates,
		output.Columns("APPROVAL ABOVE", "approvalAbove", "MAX HOSTS", "maxHosts", "WINDOWS", "windows"))
}

// gateFlags adds the flags that set the gates of an environment.
func gateFlags(f *pflag.FlagSet) {
	f.String("approval-above", "",
		"require approval when one person changes more than `N` hosts in an hour; 0 also covers SSH sessions; none "+
			"removes the gate")
	f.String("max-hosts", "",
		"`LIMIT` on the hosts that change at the same time across all rollouts, such as 5 or 25%; none removes the gate")
	f.StringArray("window", nil,
		"start changes only during this maintenance `WINDOW`, such as 'sat 02:00-06:00 Europe/Brussels'; may be repeated; "+
			"none removes all windows")
}

// changedGates returns an environment's gates (its rules for approvals, maintenance windows and concurrent hosts),
// updated with --approval-above, --max-hosts and --window. The value "none" removes a gate. Invalid values cause a
// usage error.
func changedGates(s *session, current json.RawMessage) (model.Gates, error) {
	g, err := decodeKnown[model.Gates]("the environment", current)
	if err != nil {
		return g, err
	}

	const none = "none"
	if text := s.text("approval-above"); text == none {
		g.ApprovalAbove = nil
	} else if n, err := strconv.Atoi(text); err == nil {
		g.ApprovalAbove = &n
	} else if text != "" {
		return g, usagef("--approval-above is %q: specify a number of hosts, or none", text)
	}

	g.MaxHosts = cmp.Or(s.text("max-hosts"), g.MaxHosts)
	if g.MaxHosts == none {
		g.MaxHosts = ""
	}

	if windows, _ := s.cmd.Flags().GetStringArray("window"); slices.Equal(windows, []string{none}) { // the flag is there
		g.Windows = nil
	} else if len(windows) > 0 {
		g.Windows = windows
	}

	if err := g.Validate(); err != nil {
		return g, usageError(err)
	}

	return g, nil
}

func hasGateFlags(s *session) bool {
	return slices.ContainsFunc([]string{"approval-above", "max-hosts", "window"}, s.cmd.Flags().Changed)
}
