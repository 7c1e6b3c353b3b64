package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
	"github.com/muster-hq/muster/fsm/model"
)

func hostNoun() noun {
	return noun{
		Type:     typeNamed("host"),
		word:     "host",
		argument: "HOST",
		columns: output.Columns("NAME", "name", "APPLICATIONS", "applications", "DESCRIPTION", "description",
			"REASON", "reason"),
		waits: waitsForAll,
		fields: []fieldFlag{
			descriptionField(),
			driftField(),
			{name: "app", field: "applications", help: "`NAME` of an application to install; " +
				"may be repeated", list: true, createOnly: true},
			{name: "platform", field: "platform", help: "`NAME` of the platform that creates the " +
				"host's machine", createOnly: true},
			{name: "distribution", field: "distribution", help: "`NAME` of the distribution to install on the " +
				"host's machine", createOnly: true},
		},
	}
}

func hostCommand() command {
	hosts := hostNoun()
	show := hosts.show()
	show.send = showHost

	create := hosts.create().withFlags(settingFlag)
	create.waits = waitsForAll
	create.run = createHost
	create.long = `Create a host that has no machine yet. You can then create its machine with muster machine provision.

You don't need this command for a server that already exists. Run muster token create instead, and
the host is created when the server enrolls.`

	remove := hosts.delete()
	remove.use = "delete HOST..."
	remove.short = "Delete hosts that have no machine; for others, see muster host retire"

	return command{
		use:    "host",
		short:  "List, inspect, label and pause the servers that Muster manages",
		plural: "hosts",
		long: `List, inspect, label and pause hosts. A host is a server that Muster manages through an agent, and
belongs to one environment.

To add existing servers, run muster token create. To choose what is installed on them, label them
and see muster role --help.`,
		example: "  muster host list\n" +
			"  muster host label web1 tier=web\n" +
			"  muster host timeline web1",
		sub: []command{
			hostListCommand(),
			show,
			create.or(cloneHostVariant()),
			hosts.edit().or(assignVariant("platform"), assignVariant("distribution")),
			remove,
			hostObserveCommand(),
			hostManageCommand(),
			hostRetireCommand(),
			hostLabel(),
			{
				use:   "move HOST ENVIRONMENT",
				short: "Move a host to another environment",
				route: "hosts.update",
				extra: 1,
				waits: waitsForAll,
				request: func(s *session, op *client.Op) error {
					op.Body = map[string]any{"environment": s.args[1]}
					return nil
				},
			},
			hostFactsCommand(),
			hostInspectCommand(),
			timelineCommand(),
			hostServiceCommand(),
			{
				use:   "pause HOST...",
				short: "Pause hosts, so that they receive no changes and their drift is not corrected",
				route: "hosts.pause",
				long: `Pause hosts while you work on them. A paused host receives no changes until the pause expires or you
run muster host resume. A change that has already started finishes first. Drift is still reported,
but not corrected.

The command waits for the agent to confirm the pause, and exits with status 4 if it doesn't. To
suspend a virtual machine instead, use muster machine pause.`,
				example: `  muster host pause web1 --for 2h --reason 'Replacing a disk'
  muster host pause -l rack=7 --for 30m`,
				send: pauseHost,
				flags: func(f *pflag.FlagSet) {
					f.Duration("for", time.Hour, "`DURATION` of the pause, up to 30d")
					f.Lookup("for").Value = daysValue{f.Lookup("for").Value}
					f.String("reason", "", "`TEXT` that tells others why the host is paused")
				},
				request: func(s *session, op *client.Op) error {
					op.Body = model.HostAction{For: s.text("for"), Reason: s.text("reason")}
					return nil
				},
			},
			{use: "resume HOST...", short: "Resume paused hosts, so that they receive changes again", route: "hosts.resume"},
			{
				use:   "reapply HOST [APPLICATION FILE]",
				short: "Apply a host's whole desired state again, or one file",
				route: "host.applications.files.update",
				waits: waitsForHost,
				run:   reapplyHost,
				long: `Apply a host's whole desired state again, or write one file again, even if no drift was reported. To
restore only the resources that have drifted, use muster drift reapply.`,
				example: "  muster host reapply web1\n  muster host reapply web1 nginx nginx.conf --dry-run\n" +
					"  muster host reapply -l state:not-applied --batch 5",
				variants: []command{
					packageVariant("host.applications.packages.install", "reapply HOST", "install only this `PACKAGE` of the "+
						"application in --app"),
					reapplyWithNewFactsVariant(),
				},
			},
		},
	}
}

// createHost creates a host. People also try this command to add a server, so it says how to do that.
func createHost(s *session) error {
	err := hostNoun().createObject(s)
	if err == nil && s.out.IsTabular() && len(s.given("platform", "file")) == 0 {
		s.note("To enroll an existing server as this host: muster token create --host %s%s",
			syntax.QuoteWord(s.args[0]), s.levelArguments("env"))
	}

	return err
}

// cloneHostVariant declares "muster host create --from".
func cloneHostVariant() command {
	return command{
		when: "from",
		run:  cloneHost,
		flags: func(f *pflag.FlagSet) {
			f.String("from", "", "create it as a copy of this `HOST`, in the same environment")
		},
		route: "hosts.clone",
	}
}

// cloneHost copies the host in --from. The server names the copy, so another name takes a second request.
func cloneHost(s *session) error {
	source, err := s.splitHost(s.text("from"))
	if err != nil {
		return err
	}

	op, err := s.operation("hosts.clone", []string{source})
	if err != nil {
		return err
	}

	doc, err := receive[json.RawMessage](s, op)
	if err != nil {
		return err
	}

	if len(s.args) > 0 {
		op.Name = "hosts.update"
		op.Params["host"] = output.Field(output.Parse(doc), "name")
		op.Body = map[string]string{"name": s.args[0]}
		if err := s.cl.Direct().Call(s.ctx, op, &doc); err != nil {
			return fmt.Errorf("the copy was created as %s, but cannot be renamed: %w", op.Params["host"], err)
		}
	}

	return hostNoun().printCopy(s, doc)
}

// assignVariant returns the variant of "muster host edit" for the flag "platform" or "distribution".
func assignVariant(flag string) command {
	return command{
		when:  flag,
		use:   "edit HOST",
		route: "host." + flag + ".set",
		flags: func(f *pflag.FlagSet) {
			f.String(flag, "", "assign the "+flag+" with this `NAME`; an empty value removes it")
			mayBeEmpty(f, flag)
			annotate(f, namesKind, syntax.KindOfWord(flag).Param, flag)
		},
		run: func(s *session) error {
			if s.text(flag) == "" {
				s.verb = "delete"
				return command{route: "host." + flag + ".delete"}.call(s)
			}

			s.verb = "set"
			return command{
				route:   "host." + flag + ".set",
				columns: output.Columns("HOST", "host", "NAME", flag, "SETTINGS", "settings"),
				request: func(s *session, op *client.Op) error {
					op.Body = map[string]string{flag: s.text(flag)}
					return nil
				},
			}.call(s)
		},
	}
}

// packageVariant returns a variant that acts on one package of an application. help describes --package.
func packageVariant(route, use, help string) command {
	return command{
		when:  "package",
		use:   use,
		route: route,
		extra: -2, // --app and --package supply the last two path parameters
		waits: waitsForHost,
		flags: func(f *pflag.FlagSet) {
			f.String("package", "", help)
			f.String("app", "", "`NAME` of the application that declares the package")
			f.String("release", "", "`VERSION` of the package")
		},
		run: func(s *session) error {
			if s.text("app") == "" {
				return usagef("--package needs the application that declares it: pass --app")
			}

			s.args = append(s.args, s.text("app"), s.text("package"))
			return command{route: route, waits: waitsForHost}.call(s)
		},
	}
}

// showHost prints a host. A table is followed by the host's failed tasks, and by commands that help to fix them.
func showHost(s *session, op client.Op) error {
	doc, err := receive[json.RawMessage](s, op)
	if err != nil {
		return err
	}

	var host model.Host
	if err := json.Unmarshal(doc, &host); err != nil {
		return fmt.Errorf("reading the host: %w", err)
	}

	// JSON and YAML print the document unchanged. Tables and CSV also have values that the document lacks.
	if !s.out.IsDocument() && s.out.Format != "name" {
		var err error
		if doc, err = s.withStatus(op.Params["org"], host.UUID, doc); err != nil {
			return err
		}

		if doc, err = withRevision(s, &host, doc); err != nil {
			return err
		}
	}

	cols := output.Columns("NAME", "name", "ENVIRONMENT", "environment", "STATUS", "status")

	// Show these columns only if the host has a value for them.
	optionalColumns := output.Columns("REASON", "reason", "DESCRIPTION", "description", "ADDRESS", "address",
		"SYSTEM", "os", "AGENT", "agent", "REVISION", "revision", "OBSERVED", "observed", "ROLES", "roles",
		"APPLICATIONS", "applications", "DRIFT MODE", "drift", "LABELS", "labels")
	for _, optional := range optionalColumns {
		if output.Field(output.Parse(doc), optional.Field) != "" {
			cols = append(cols, optional)
		}
	}

	if err := s.out.PrintOne(doc, cols); err != nil || !s.out.IsTabular() {
		return err
	}

	for _, line := range hostRevisionLines(&host) {
		s.note("%s", output.OneLine(line))
	}

	return noteHostProblems(s, &host, op.Params)
}

// noteHostProblems prints the errors of a host's failed changes, and suggests commands that fix or explain its state.
// hostParams holds the host's path parameters.
func noteHostProblems(s *session, host *model.Host, hostParams map[string]string) error {
	for _, num := range host.Failed {
		change, err := s.cl.GetChange(s.ctx, hostParams["org"], hostParams["env"], hostParams["host"], num)
		if model.CodeOf(err) == model.NotFound { // the change was deleted after the host was read
			continue
		}

		if err != nil {
			return err
		}

		s.noteFailures(change)

		// The change's rollout may have expired, or may no longer be retried as a whole.
		args := host.Flags()
		ro, err := s.cl.GetRollout(s.ctx, hostParams["org"], change.Rollout)
		if err == nil && slices.Contains(ro.Actions, "retry") {
			args = change.Rollout + " " + args
		}

		s.note("  to repeat what failed: muster rollout retry %s", args)
	}

	if host.Sync == model.SyncNotApplied && len(host.Failed) == 0 {
		s.note("  to apply the desired state: muster host reapply %s", host.Arguments())
	}

	unexplainedError := host.State == model.HostError && len(host.Failed) == 0
	if host.Sync == model.SyncNotApplied || host.Sync == model.SyncDrifted || unexplainedError {
		s.note("  to see more: muster drift list %s", host.Arguments())
	}

	return nil
}

// withStatus adds the status, address, system and agent from the list of hosts to a document about a host.
func (s *session) withStatus(org, hostID string, doc json.RawMessage) (json.RawMessage, error) {
	list, err := s.cl.SelectHosts(s.ctx, org, client.WithQ(model.Term("id", hostID)))
	if err != nil {
		return nil, err
	}

	if len(list.Items) == 0 { // it was deleted since
		return doc, nil
	}

	summary := list.Items[0]
	agent := summary.Agent
	if summary.AgentVersion != "" {
		agent += ", version " + summary.AgentVersion
	}

	if summary.Ephemeral != "" {
		agent += "; ephemeral, so the host is retired after " + summary.Ephemeral + " offline"
	}

	fields := map[string]any{"status": summary.Status, "address": summary.Address, "os": summary.OS, "agent": agent}
	return withFields(doc, fields), nil
}

// withRevision adds the newest revision that concerns a host. hostRevisionLines says if the host doesn't have it yet.
func withRevision(s *session, host *model.Host, doc json.RawMessage) (json.RawMessage, error) {
	newest, err := s.cl.ListRevisions(s.ctx, host.Organization,
		client.WithHost(host.Environment+"/"+host.Name), client.WithLimit(1))
	if err != nil || len(newest) == 0 {
		return doc, err
	}

	text := fmt.Sprintf("%d (%s): %s", newest[0].Number, newest[0].State, newest[0].Title)
	return withFields(doc, map[string]any{"revision": text}), nil
}

// withFields adds fields at the start of a JSON object. Neither may be empty.
func withFields(doc json.RawMessage, fields map[string]any) json.RawMessage {
	return slices.Concat(bytes.TrimSuffix(model.ToJSON(fields), []byte("}")), []byte(","), bytes.TrimSpace(doc)[1:])
}

// reapplyHost applies the whole desired state of a host, or one of its files.
func reapplyHost(s *session) error {
	if _, err := reappliedFile(s); err != nil {
		return err
	}

	if len(s.args) == 1 {
		return command{route: "host.compliance.rebuild", waits: waitsForHost}.call(s)
	}

	return command{route: "host.applications.files.update", waits: waitsForHost}.call(s)
}

// reapplyWithNewFactsVariant declares "muster host reapply --force".
func reapplyWithNewFactsVariant() command {
	return command{
		when:  "force",
		use:   "reapply HOST APPLICATION",
		route: "host.applications.update",
		waits: waitsForHost,
		flags: func(f *pflag.FlagSet) {
			f.Bool("force", false, "apply APPLICATION with the latest facts, even if that removes resources")
		},
		request: func(_ *session, op *client.Op) error {
			op.Body = struct{}{}
			return nil
		},
	}
}

// reappliedFile returns the id of the file in the arguments of host reapply, "" if they name none.
func reappliedFile(s *session) (string, error) {
	switch len(s.args) {
	case 1:
		return "", nil
	case 2:
		return "", usagef("the file of application %s is missing: specify both APPLICATION and FILE, or neither to "+
			"reapply everything", s.args[1])
	}

	return model.Origin{Application: s.args[1], Type: model.TypeFiles, Name: s.args[2]}.ID(), nil
}
