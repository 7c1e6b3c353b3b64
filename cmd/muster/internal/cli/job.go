package cli

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/rollout"
)

// jobCommands returns the subcommands of job other than the standard ones.
func jobCommands() []command {
	return []command{
		{
			use:     "run JOB",
			short:   "Run a job now",
			route:   "jobs.run",
			waits:   waitsForAll,
			request: runJobRequest,
			long: "Run a job now, with your permissions. --batch, --max-failures, --canary, --check and --soak override " +
				"the settings " +
				"of the job for this run.",
		},
		{
			use:   "actions",
			short: "List the actions of jobs with --selector, and their arguments",
			route: "actions.list",
			send:  listActions,
		},
	}
}

// runJobRequest prepares "muster job run". The server does the waiting only for a job on one host. For a job
// with a selector the client waits, because a rollout may outlast an HTTP request.
func runJobRequest(s *session, op *client.Op) error {
	if !s.isWaiting {
		return nil
	}

	var job model.Job
	err := s.cl.Call(s.ctx, client.Op{Name: "jobs.show", Params: op.Params}, &job)
	if job.Query != "" {
		s.namedRollout = true
	} else {
		op.Query.Set("wait", "true")
	}

	return err
}

// noteSkippedJob warns if the response to jobs.run says that no host matched.
func (s *session) noteSkippedJob(response []byte) {
	var ran spec.JobResult
	if json.Unmarshal(response, &ran) == nil && ran.Result == model.RolloutSkipped {
		s.note("warning: no host matches the selector of the job, so nothing was done")
	}
}

// listActions prints the actions that a job can run on selected hosts. Optional arguments are shown in brackets.
func listActions(s *session, op client.Op) error {
	actions, err := client.List[model.ActionDefinition](s.ctx, s.cl, op)
	if err != nil {
		return err
	}

	if s.whole() {
		return s.printValue(actions)
	}

	var rows []map[string]string
	for _, action := range actions {
		var arguments []string
		for _, a := range action.Arguments {
			word := a.Name
			if a.Values != nil {
				word += "=" + strings.Join(a.Values, "|")
			}

			if !a.Required {
				word = "[" + word + "]"
			}

			arguments = append(arguments, word)
		}

		rows = append(rows, map[string]string{
			"name":      action.Name,
			"help":      action.Help,
			"arguments": strings.Join(arguments, " "),
		})
	}

	return s.printList(documentsOf(rows), columns("ACTION", "name", "DESCRIPTION", "help", "ARGUMENTS", "arguments"))
}

// jobFlags adds the flags of job create and job update for a job on a selection.
func jobFlags(f *pflag.FlagSet) {
	selectorFlag(f)
	waveFlags(f)
	f.StringArray("arg", nil, "argument of the action, as NAME=VALUE; may be repeated, and replaces all earlier ones")
	annotate(f, flagOfBody, "", waveFlagNames()...)
	mayBeEmpty(f, "selector", "batch", "canary", "check", "soak", "arg")
}

// addJobSelection copies the flags of jobFlags that the user passed into a job's document: the selector, the waves, and
// the action's arguments.
func (s *session) addJobSelection(doc map[string]any) (err error) {
	given := s.cmd.Flags().Changed
	for flag, field := range map[string]string{
		"batch":    "batch",
		"canary":   "canary",
		"check":    "check",
		"soak":     "soak",
		"selector": "q",
	} {
		if given(flag) {
			doc[field] = s.text(flag)
		}
	}

	if s.text("selector") != "" {
		doc["q"] = s.selector(s.text("selector"))
	}

	if given("max-failures") {
		n, _ := s.cmd.Flags().GetInt("max-failures") // the flag is there
		doc["maxFailures"] = cmp.Or(n, 1)            // 0 and 1 both stop at the first failure
	}

	if given("arg") {
		doc["arguments"], err = jobArguments(s.list("arg"))
	}

	return err
}

// jobArguments parses the NAME=VALUE pairs of --arg. A value is a string, unless it is valid JSON and some action
// declares that name with another type. Checking the names is left to the server.
func jobArguments(given []string) (map[string]any, error) {
	var known []model.ActionArgument
	for _, action := range rollout.Definitions() {
		known = append(known, action.Arguments...)
	}

	arguments := map[string]any{}
	for _, pair := range given {
		if pair == "" { // it removes all arguments
			continue
		}

		name, value, ok := strings.Cut(pair, "=")
		if _, twice := arguments[name]; !ok || twice {
			return nil, usagef("specify each --arg once, as NAME=VALUE: see muster job actions")
		}

		arguments[name] = value
		typed := slices.ContainsFunc(known, func(a model.ActionArgument) bool {
			return a.Name == name && a.Type != model.ArgumentString
		})
		if typed && json.Valid([]byte(value)) {
			arguments[name] = json.RawMessage(value)
		}
	}

	return arguments, nil
}
