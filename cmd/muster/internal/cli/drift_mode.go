package cli

import (
	"cmp"
	"encoding/json"
	"maps"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

const driftModeHelp = `Show or set what agents do when they find drift. MODE is one of:

  report       report the drift (the default)
  enforce      report the drift, and correct it
  report-only  report the drift, and never correct it, even if another level says enforce
  inherit      remove the mode from this level

You can set a mode on a resource, application, host, environment or organization, and the first of
these that has a mode takes precedence. Without flags, the command acts on the organization. Agents
pick up a new mode within seconds, without reapplying anything.

With --host, the command shows the mode of each resource and where that mode comes from.`

func driftModeCommand() command {
	return command{
		use:    "mode [MODE]",
		short:  "Show or set whether drift is reported or corrected",
		long:   driftModeHelp,
		run:    driftMode,
		writes: true,
		example: "  muster drift mode enforce --env Prod\n" +
			"  muster drift mode enforce --app nginx --attempts 3 --backoff 1m\n" +
			"  muster drift mode report --app nginx --resource files/nginx.conf\n" +
			"  muster drift mode report-only --host db1\n" +
			"  muster drift mode --host web1",
		flags: func(f *pflag.FlagSet) {
			pathFlag(f, "host")
			pathFlag(f, "env")
			f.String("app", "", "`NAME` of an application, to act on it on all its hosts")
			f.String("resource", "", "one resource of the application in --app, as `TYPE/NAME`")
			f.Int("attempts", 0,
				"`NUMBER` of consecutive corrections after which the agent gives up; 0 inherits it, and the default is 5")
			f.Duration("backoff", 0,
				"`DURATION` to wait after the first correction, which doubles after each additional one; 0 inherits it, and the "+
					"default is 5s")
		},
	}
}

// driftMode implements "muster drift mode", which controls whether agents only report drift or also correct it. It
// stores any new values at the level that the flags select, and then prints that level's settings. For a host, it
// prints the effective settings of each resource.
func driftMode(s *session) error {
	patch, err := driftPatch(s)
	if err != nil {
		return err
	}

	level, err := driftLevel(s)
	if err != nil {
		return err
	}

	// level is a type such as "host" or "environment", and its routes use the plural.
	show, err := s.operation(level+"s.show", nil)
	if err != nil {
		return err
	}

	if len(patch) > 0 {
		if err := setDriftRule(s, level, show, patch); err != nil {
			return err
		}
	}

	if level == "host" {
		return printEnforcement(s, show.Params)
	}

	return printDriftRule(s, level, show)
}

// setDriftRule stores the drift settings in patch on the object that show reads, or with --resource on one resource of
// that application. A resource other than a file has no route of its own, so its whole list is read, modified and
// written back.
func setDriftRule(s *session, level string, show client.Op, patch map[string]any) error {
	update := client.Op{Name: level + "s.update", Params: show.Params, Body: patch}
	resource := s.text("resource")
	name, isFile := strings.CutPrefix(resource, model.TypeFiles+"/")
	if isFile { // an update of the application ignores its files
		update.Name = "files.update"
		update.Level = level
		if err := s.fill(&update, []string{name}); err != nil {
			return err
		}
	}

	if isFile || resource == "" {
		return s.cl.Call(s.ctx, update, nil)
	}

	return client.Modify(s.ctx, s.cl, show, update, func(doc json.RawMessage) (any, error) {
		fields, _ := output.Parse(doc).(map[string]any)
		list, item, err := findResource(fields, resource)
		if err == nil {
			maps.Copy(item, patch)
		}

		return map[string]any{list: fields[list]}, err
	})
}

func driftLevel(s *session) (string, error) {
	switch application := s.text("app") != ""; {
	case application && s.text("host") != "":
		return "", usagef("the mode of an application applies on all its hosts: pass --app or --host, not both")
	case application && s.peek("env") != "":
		return "", usagef("the mode of an application applies in all environments: pass --app or --env, not both")
	case application:
		return "application", nil
	case s.text("resource") != "":
		return "", usagef("--resource needs its application: pass --app")
	}

	return flagLevel(s)
}

// driftPatch returns the drift settings on the command line as fields for an update. The mode "inherit" becomes an
// empty string. The result is empty if the command only shows the settings.
func driftPatch(s *session) (map[string]any, error) {
	patch := map[string]any{}
	flags := s.cmd.Flags()
	if len(s.args) > 0 {
		switch mode := model.DriftMode(s.args[0]); mode {
		case "inherit":
			patch["drift"] = ""
		case model.DriftReport, model.DriftEnforce, model.DriftReportOnly:
			patch["drift"] = mode
		default:
			return nil, usagef(
				"%q is not a drift mode: specify report, enforce, report-only or inherit; to select a host, pass --host", mode)
		}
	}

	if flags.Changed("attempts") {
		patch["driftAttempts"], _ = flags.GetInt("attempts") // the flag is there
	}

	if wait, _ := flags.GetDuration("backoff"); wait%time.Second != 0 {
		return nil, usagef("--backoff is %s: specify whole seconds, like 5s or 2m", wait)
	} else if flags.Changed("backoff") {
		patch["driftWait"] = int(wait.Seconds())
	}

	return patch, nil
}

// findResource looks up a resource, written as COLLECTION/NAME, in an application's document. It returns the name of
// the list that holds the resource, and the resource itself, which the caller may modify in place. The error lists the
// resources that exist.
func findResource(doc map[string]any, resource string) (list string, item map[string]any, err error) {
	var known []string
	for _, list := range []string{
		"groups", "users", "repositories", "packages", "directories", "trees", "files", "resources", "services",
	} {
		items, _ := doc[list].([]any)
		for _, value := range items {
			item, _ := value.(map[string]any)
			resourceType := list
			switch list {
			case "repositories":
				resourceType = model.TypeRepositories
			case "resources":
				resourceType = output.Cell(item["collection"])
			}

			name := "/" + output.Cell(item["name"])
			if resource == resourceType+name || resource == list+name {
				return list, item, nil
			}

			known = append(known, resourceType+name)
		}
	}

	return "", nil, model.Errorf(model.NotFound, "the application has no resource %q; it has: %.400s",
		resource, cmp.Or(strings.Join(known, ", "), "none"))
}

// printDriftRule prints the drift settings that are set on one level, ignoring inherited values. show reads the object
// at that level. With --resource, it prints the settings of that resource of the application.
func printDriftRule(s *session, level string, show client.Op) (err error) {
	var doc map[string]any
	show.Query.Set("obfuscate", "true")
	if err := s.cl.Call(s.ctx, show, &doc); err != nil {
		return err
	}

	if resource := s.text("resource"); resource != "" {
		level = "resource"
		if _, doc, err = findResource(doc, resource); err != nil {
			return err
		}
	}

	rule := map[string]any{"level": level, "name": doc["name"]}
	for _, key := range []string{"drift", "driftAttempts", "driftWait"} {
		if text := output.Cell(doc[key]); text != "" && text != "0" {
			rule[key] = doc[key]
		} else if s.out.IsTabular() {
			rule[key] = "not set"
		}
	}

	return s.out.PrintOne(model.ToJSON(rule),
		output.Columns("LEVEL", "level", "NAME", "name", "MODE", "drift", "ATTEMPTS", "driftAttempts",
			"BACKOFF (S)", "driftWait"))
}

// printEnforcement prints the effective drift modes of a host and its resources. Below a table, it notes whether the
// host is paused or its agent is disconnected.
func printEnforcement(s *session, host map[string]string) error {
	enforcement, err := s.cl.GetEnforcement(s.ctx, host["org"], host["env"], host["host"])
	if err != nil {
		return err
	}

	cols := output.Columns("RESOURCE", "id", "MODE", "drift", "FROM", "from", "ATTEMPTS", "driftAttempts",
		"BACKOFF (S)", "driftWait", "NOTE", "note")
	if !s.out.IsTabular() {
		return s.out.PrintOne(model.ToJSON(enforcement), cols)
	}

	// The first row shows the mode of the host itself.
	rows := []json.RawMessage{model.ToJSON(model.EnforcedResource{
		ID:             "(host " + host["host"] + ")",
		EffectiveDrift: enforcement.EffectiveDrift,
	})}

	for _, r := range enforcement.Resources {
		rows = append(rows, model.ToJSON(r))
	}

	err = s.printList(rows, cols)
	if enforcement.Pause != nil {
		s.note("%s", output.OneLine(enforcement.Pause.String()))
		if !enforcement.PauseConfirmed && enforcement.Agent != "none" {
			s.warn("the agent has not confirmed the pause, and may still correct drift")
		}
	} else if enforcement.Agent == "disconnected" {
		s.note("the agent is disconnected, so it uses the modes that it last received")
	}

	if enforcement.LocalPause != "" {
		s.note("%s", output.OneLine(enforcement.LocalPause))
	}

	return err
}
