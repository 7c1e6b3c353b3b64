package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/mattn/go-runewidth"
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

func settingCommand() command {
	return command{
		use:    "setting",
		short:  "Set the variables that applications use, for the organization, a role or a host",
		plural: "settings",
		long: `Manage settings, which are the variables that applications use in their templates. When you change a
setting, Muster updates the hosts that use it.

Pass --env, --role or --host to choose the level of a setting. Without them, the level is the
organization. As with group_vars and host_vars in Ansible, the most specific level takes precedence:
host, then role, then environment, then organization, and finally the application's default. Add
--app to --role or --host for a setting that only one application gets.

To see which settings an application has, run muster app show or muster library show. For passwords
and keys, use muster secret.`,
		example: `  muster setting set nginx_max_body=10m --env Prod
  muster setting set nginx_connections=2048 --role web --canary web1
  muster setting explain nginx_connections --host web1 --app nginx`,
		sub: []command{
			{
				use:     "list",
				short:   "List the settings that are set on one level",
				route:   "settings.list",
				level:   settingLevel,
				flags:   settingLevelFlags,
				list:    true,
				columns: settingColumns(),
				variants: []command{
					{
						when:    "effective",
						short:   "also list inherited values, and show where each value comes from",
						route:   "settings.explain.list",
						level:   settingLevel,
						flags:   settingLevelFlags,
						list:    true,
						columns: output.Columns("KEY", "key", "VALUE", "value", "FROM", "from"),
					},
					{when: "all", short: "list the settings of all levels", route: "tree.settings.list", send: settingTree},
				},
			},
			{
				use:   "show KEY",
				short: "Show a setting as it is set on one level",
				route: "settings.show",
				level: settingLevel,
				flags: settingLevelFlags,
				send:  showSetting,
			},
			setSettingCommand(),
			{
				use:     "delete KEY",
				short:   "Delete a setting from one level, so that the inherited value applies again",
				aliases: []string{"unset"},
				route:   "settings.delete",
				level:   settingLevel,
				flags:   settingWriteFlags,
				send:    deleteSetting,
				waits:   waitsForAll,
			},
			{
				use:   "explain KEY",
				short: "Explain where a setting's value comes from, and which values it overrides",
				route: "settings.explain.show",
				level: settingLevel,
				send:  explain,
				flags: settingLevelFlags,
			},
		},
	}
}

func settingColumns() []output.Column {
	return output.Columns("KEY", "key", "VALUE", "value", "ADD", "add", "LINK", "link", "PROPERTY", "property",
		"HOSTS", "hosts", "PROBLEM", "problem")
}

// showSetting prints a setting or a secret of one level.
func showSetting(s *session, op client.Op) error {
	doc, err := receive[json.RawMessage](s, op)
	if err != nil {
		return s.explainMissing(op, err)
	}

	err = s.out.PrintOne(doc, settingColumns())
	if s.out.IsTabular() && isSecret(doc) && s.peek("show-secrets") != "true" {
		s.note("The value is masked. To see it, pass --show-secrets.")
	}

	return err
}

// explainMissing says where else to look if err means that the level of op doesn't have the setting.
func (s *session) explainMissing(op client.Op, err error) error {
	key := op.Params["key"]
	if kind, _ := model.KindOf(err); kind != model.KindNoSetting {
		return err
	}

	var e model.Explanation
	explain := client.Op{
		Name:   "settings.explain.show",
		Level:  op.Level,
		Params: op.Params,
		Query:  withParam(nil, "obfuscate"),
	}

	if s.cl.Direct().Call(s.ctx, explain, &e) != nil || len(e.Candidates) == 0 {
		return model.Errorf(model.NotFound, "%s on %s: to search all levels, run %s list --all",
			err, settingOwner(op), s.cmd.Parent().CommandPath())
	}

	source := e.Candidates[max(0, slices.IndexFunc(e.Candidates, func(c model.Candidate) bool { return c.Counts }))]
	value := runewidth.Truncate(output.Field(output.Parse(model.ToJSON(source)), "value"), maxShownValue, "…")
	line := "muster setting explain " + model.ShellWord(key)
	for _, flag := range s.given("env", "role", "host", "app", "platform", "distribution") {
		line += " --" + flag + " " + model.ShellWord(s.peek(flag))
	}

	return model.Errorf(model.NotFound, "%s is not set on %s; its value %s comes from %s: see %s",
		key, settingOwner(op), cmp.Or(value, `""`), sourceOf(source.From, key), line)
}

// maxShownValue is the width of a setting's value in a message.
const maxShownValue = 40

// settingWriteFlags adds the flags of the commands that change a setting.
func settingWriteFlags(f *pflag.FlagSet) {
	settingLevelFlags(f)
	f.Bool("no-handlers", false,
		"save the setting without writing files or running handlers, which leaves the hosts not-applied")
}

func setSettingCommand() command {
	return command{
		use:     "set KEY[=VALUE] [VALUE]",
		short:   "Set a setting, and update the hosts that use it",
		aliases: []string{"create", "add", "update"},
		route:   "settings.bulk",
		level:   settingLevel,
		extra:   2,
		waits:   waitsForAll,
		request: setSetting,
		send:    sendSetting,
		long: `Set a setting, and update the hosts that use it. Pass --env, --role or --host to choose its level.
Without them, the level is the organization.

To try the change on one host first, pass --canary. To undo it, run muster revert with its revision
number.

Values such as 8080, true, lists and objects are stored as JSON. Anything else is a string,
including numbers that JSON would print differently, such as 3.10, 007 and 1e3. If the setting's
schema requires a string, the value is always a string.

With --add, a list or a map extends the value of the less specific levels, so that several roles can
contribute to it. VALUE replaces what this level has added before. The setting remains an addition
until you pass --add=false.

If VALUE is -, Muster asks for the value, or reads it from standard input without its final newline.
For passwords and keys, use muster secret set.`,
		example: `  muster setting set nginx_connections=2048 --role web
  muster setting set nginx_connections=4096 --role web --canary web1 --check 'curl -fsS localhost'
  muster setting set motd - --env Prod < motd.txt
  muster setting set password --ref db_password --role web --app shop
  muster setting set firewall_tcp_ports '[8080]' --add --role shop
  muster setting set haproxy_backends --hosts role:web --role balancer`,
		flags: func(f *pflag.FlagSet) {
			settingWriteFlags(f)
			f.Bool("add", false, "extend the inherited list or map instead of replacing it")
			f.Bool("string", false, "store the value as a string, even if it is valid JSON")
			f.Bool("json", false,
				"store the value as JSON, even if it is a number such as 3.10 that templates print differently")
			f.String("hosts", "", "make the value an automatically updated list of the hosts that match this `SELECTOR`, "+
				"with their names, environments and addresses")
			f.String("public-key", "", "with --hosts, add each host's public key for this `APPLICATION:PARAMETER`")
			f.String("ref", "", "use the value that this other `KEY` has on each host")
			f.StringP("file", "f", "", "read the whole setting, such as a link or a schema, from this JSON or YAML `FILE`")
		},
	}
}

// splitAssignment turns the argument KEY=VALUE into two arguments.
func (s *session) splitAssignment() error {
	key, value, isAssignment := strings.Cut(s.args[0], "=")
	switch {
	case !isAssignment:
	case key == "":
		return usagef("KEY is empty: write KEY=VALUE")
	case len(s.args) > 1:
		return usagef("%s sets one value: write KEY=VALUE, and quote a value that has spaces", s.cmd.CommandPath())
	default:
		s.args = []string{key, value}
	}

	return nil
}

// settingFromFile returns the setting in --file, with the key in the argument.
func settingFromFile(s *session) (model.Setting, error) {
	if len(s.args) > 1 || s.on("string") || s.on("json") {
		return model.Setting{}, usagef("with --file, the file has the value: omit the value, --string and --json")
	}

	doc, err := s.readDocument("settings.create")
	if err != nil {
		return model.Setting{}, err
	}

	doc["key"] = s.args[0]
	return model.Decode[model.Setting](model.ToJSON(doc))
}

// maxTypedValue is the size of a value on standard input, in bytes.
const maxTypedValue = 1 << 20

// readValue returns the value of setting set: the argument, or for "-" what the user types or standard input contains.
func (s *session) readValue() (string, error) {
	if len(s.args) < 2 {
		return "", usagef("the value is missing: specify it after the key, or - to read it from standard input")
	}

	if s.args[1] != "-" {
		return s.args[1], nil
	}

	text, err := askText(s.ctx, s.cmd.InOrStdin(), s.cmd.ErrOrStderr(), "Value of "+s.args[0], maxTypedValue+1)
	if err != nil {
		return "", err
	}

	if len(text) > maxTypedValue {
		return "", usagef("the value on standard input is larger than %d bytes", maxTypedValue)
	}

	if text == "" {
		return "", usagef("there is no value on standard input: type it or pipe it in; to set the value to a dash, pass " +
			"--json '\"-\"'")
	}

	// The newline after a single line is not part of the value. A file with several lines keeps it, as with !file in a
	// site, because programs such as OpenSSH reject a key without it.
	if line := strings.TrimSuffix(strings.TrimSuffix(text, "\n"), "\r"); !strings.Contains(line, "\n") {
		return line, nil
	}

	return text, nil
}

// typedValue returns the value of setting set, as text or as what its JSON means.
func (s *session) typedValue() (value any, err error) {
	text, err := s.readValue()
	if err != nil {
		return nil, err
	}

	s.args[1] = text
	value = ordered.ParseValue(text)
	switch {
	case s.on("string") && s.on("json"):
		return nil, usagef("pass --string or --json, not both")
	case s.on("string"):
		value = s.args[1]
	case s.on("json"):
		if value, err = ordered.Decode([]byte(s.args[1])); err != nil {
			return nil, usagef("the value is not JSON: %s", err)
		}
	}

	return value, nil
}

// setSetting builds the request of "muster setting set". The value is plain data from the command line, a secret, a
// generated secret, or a list of hosts that the server maintains. The request uses the bulk route, with no_delete so
// that the other settings stay.
func setSetting(s *session, op *client.Op) error {
	if err := s.splitAssignment(); err != nil {
		return err
	}

	doc := model.Setting{Key: s.args[0]}
	sources := s.valueSources()
	switch {
	case len(sources) > 1:
		return usagef("pass --%s or --%s, not both", sources[0], sources[1])
	case s.cmd.Flags().Changed("public-key") && !slices.Contains(sources, "hosts"):
		return usagef("--public-key applies only to a host list: pass --hosts too")
	case slices.Equal(sources, []string{"secret"}):
		if err := s.fillSecret(&doc, *op); err != nil {
			return err
		}
	case slices.Equal(sources, []string{"file"}):
		var err error
		if doc, err = settingFromFile(s); err != nil {
			return err
		}
	case len(sources) == 0:
		value, err := s.typedValue()
		if err != nil {
			return err
		}

		doc.Value = model.ToJSON(value)
	case len(s.args) > 1 || s.on("string") || s.on("json"):
		return usagef("with --%s, Muster supplies the value: omit the value, --string and --json", sources[0])
	case sources[0] == "hosts":
		doc.Hosts = s.text("hosts")
		doc.PublicKey = s.text("public-key")
	case sources[0] == "ref":
		doc.Value = model.Reference(s.text("ref"))
	default:
		// --generate is the only source left. Atoi cannot fail, because --length is an integer flag.
		doc.Generate, _ = strconv.Atoi(s.text("length"))
		if s.on("generate") && doc.Generate == 0 {
			return usagef("--length must be greater than 0: specify the number of characters to generate")
		}
	}

	if s.cmd.Flags().Changed("add") {
		doc.Add = new(s.on("add"))
	}

	op.Body = settingBody(doc)
	op.Query.Set("no_delete", "true")
	return nil
}

// valueSources returns the flags that supply a setting's value in another way than as plain data in an argument. For
// "muster secret set" without such a flag, it returns "secret".
func (s *session) valueSources() []string {
	sources := slices.DeleteFunc([]string{"generate", "hosts", "ref", "file"}, func(name string) bool {
		return !s.cmd.Flags().Changed(name) || s.peek(name) == "false"
	})

	if len(sources) == 0 && s.cmd.Parent().Name() == "secret" {
		return []string{"secret"}
	}

	return sources
}

func settingBody(doc model.Setting) any { return model.SettingBulk{Settings: &[]model.Setting{doc}} }

// sendSetting stores a setting, and for tables prints its old and new values. If the server rejects a value that was
// guessed to be JSON, such as 8080, it retries with a string, because the schema may require one.
func sendSetting(s *session, op client.Op) error {
	before := shownSetting(s, op)
	err := s.cl.Call(s.ctx, op, nil)
	if model.CodeOf(err) == model.Invalid && !s.on("string") && !s.on("json") && len(s.valueSources()) == 0 {
		doc := model.Setting{Key: s.args[0], Value: model.ToJSON(s.args[1])}
		if s.cmd.Flags().Changed("add") {
			doc.Add = new(s.on("add"))
		}

		op.Body = settingBody(doc)
		if again := s.cl.Call(s.ctx, op, nil); model.CodeOf(again) != model.Invalid {
			err = again
		}
	}

	if err != nil {
		return err
	}

	after := shownSetting(s, op)

	// The value was already stored, so this request caused no changes on hosts that a wait could follow.
	if before == after && !s.rollout.HasChanges() {
		s.expectDesiredState(op) // make the wait check the hosts, where this value may have failed before
	}

	if !s.out.IsTabular() {
		return nil
	}

	// Print a specific confirmation instead of the generic one.
	s.reported = true
	change := before + " -> " + after
	if before == after || slices.Contains(s.valueSources(), "secret") { // masked values cannot be compared
		change = after
	}

	s.note("%s", output.OneLine("Set "+s.args[0]+" on "+settingOwner(op)+": "+change))

	// The setting is new. If nothing uses it, its key may be misspelled.
	if before == noSetting {
		warnUnused(s, op)
	}

	if (before == noSetting || s.cmd.Parent().Name() == "secret") && !s.rollout.HasChanges() {
		warnOverridden(s, op)
	}

	return nil
}

// settingOwner describes the level of an operation on settings, such as "role web".
func settingOwner(op client.Op) string {
	// The first part is the settings themselves.
	if parts := objectParts(routeNamed("settings.list", op.Level), op.Params, ""); len(parts) > 1 {
		return strings.Join(parts[1:], " of ")
	}

	return "organization " + op.Params["org"]
}

// deleteSetting deletes a setting, and for tables prints the value that it had.
func deleteSetting(s *session, op client.Op) error {
	before := shownSetting(s, op)
	if err := s.cl.Call(s.ctx, op, nil); err != nil || !s.out.IsTabular() {
		return err
	}

	s.reported = true
	s.note("%s", output.OneLine("Deleted "+s.args[0]+" from "+settingOwner(op)+": "+before+" -> "+noSetting))
	return nil
}

// warnUnused prints a warning if nothing uses a new setting, because its key may be misspelled.
func warnUnused(s *session, bulk client.Op) {
	op := client.Op{
		Name:   "settings.explain.show",
		Level:  bulk.Level,
		Params: maps.Clone(bulk.Params),
		Query:  url.Values{"check_use": {"true"}, "obfuscate": {"true"}},
	}

	op.Params["key"] = s.args[0]
	var e model.Explanation
	if s.cl.Call(s.ctx, op, &e) != nil || !e.Unused {
		return // the setting was stored
	}

	hint := ""
	if e.Similar != "" {
		hint = fmt.Sprintf(": is %q meant?", e.Similar)
	}

	s.warn("%s",
		output.OneLine(fmt.Sprintf("no template, parameter, handler or other setting names %q%s", s.args[0], hint)))
}

// warnOverridden prints a warning if the key that a request has set on the organization or an environment is also set
// on a more specific level. Otherwise, someone who rotates a password on the wrong level believes it is replaced.
func warnOverridden(s *session, bulk client.Op) {
	if bulk.Level != string(model.LevelOrganization) && bulk.Level != string(model.LevelEnvironment) {
		return
	}

	tree, err := s.readLevelSettings(client.Op{
		Name:   "tree.settings.list",
		Params: map[string]string{"org": bulk.Params["org"]},
		Query:  url.Values{"obfuscate": {"true"}},
	})
	if err != nil {
		return // the setting was stored
	}

	env := bulk.Params["env"]
	var levels []string
	for _, row := range settingRows(tree) {
		setting, _ := row.Object.(model.Setting)
		switch {
		case setting.Key != s.args[0], setting.IsAddition():
		case row.role != "":
			levels = append(levels, "role "+row.role)
		case row.Host != "" && (env == "" || env == row.Environment):
			levels = append(levels, "host "+row.Environment+"/"+row.Host)
		case row.Environment != "" && env == "":
			levels = append(levels, "environment "+row.Environment)
		}
	}

	if len(levels) > 0 {
		s.warn("%s", output.OneLine(fmt.Sprintf("%s is also set on %s, which takes precedence: see %s list --all",
			s.args[0], someHosts(slices.Compact(levels)), s.cmd.Parent().CommandPath())))
	}
}

// noSetting is the text for a setting that does not exist.
const noSetting = "(none)"

// showOp returns the operation that reads the setting which a bulk operation writes.
func (s *session) showOp(bulk client.Op) client.Op {
	op := client.Op{
		Name:   "settings.show",
		Level:  bulk.Level,
		Params: maps.Clone(bulk.Params),
		Query:  url.Values{"obfuscate": {strconv.FormatBool(s.peek("show-secrets") != "true")}},
	}

	op.Params["key"] = s.args[0]
	return op
}

// shownSetting returns the value of the setting as text, masked if it is secret.
func shownSetting(s *session, bulk client.Op) string {
	if !s.out.IsTabular() && !s.isWaiting {
		return ""
	}

	var doc json.RawMessage
	if err := s.cl.Call(s.ctx, s.showOp(bulk), &doc); err != nil {
		return map[bool]string{true: noSetting, false: "(hidden)"}[model.CodeOf(err) == model.NotFound]
	}

	var list struct {
		Hosts string
		Value []model.ListedHost
	}

	if json.Unmarshal(doc, &list) == nil && list.Hosts != "" {
		return hostCount(len(list.Value)) + " of " + list.Hosts
	}

	var reference struct{ Value map[string]string }
	if json.Unmarshal(doc, &reference) == nil && reference.Value[model.ReferenceField] != "" {
		return "!ref " + reference.Value[model.ReferenceField]
	}

	value := runewidth.Truncate(output.Field(output.Parse(doc), "value"), maxShownValue, "…")
	var addition struct{ Add bool }
	if json.Unmarshal(doc, &addition) == nil && addition.Add {
		return "!add " + value
	}

	return value
}

// explain implements "muster setting explain". It prints a setting's effective value. A table is followed by the
// candidates: the values at each level, and why they do or don't apply.
func explain(s *session, op client.Op) error {
	response, err := receive[json.RawMessage](s, op)
	if err != nil {
		return err
	}

	if err := s.out.PrintOne(response,
		output.Columns("KEY", "key", "VALUE", "value", "FROM", "from", "LINKS TO", "way")); err != nil ||
		!s.out.IsTabular() {
		return err
	}

	var doc model.Explanation
	if err := json.Unmarshal(response, &doc); err != nil {
		return fmt.Errorf("reading the explanation: %w", err)
	}

	if doc.Problem != "" {
		s.warn("%s", output.OneLine(doc.Problem))
	}

	var rows []json.RawMessage
	for _, candidate := range doc.Candidates {
		candidate.From = sourceOf(candidate.From, doc.Key)
		if candidate.Counts {
			candidate.Why = "applies"
		}

		if candidate.Add {
			candidate.Kind = "addition"
		}

		if candidate.Final {
			candidate.Why += " (final)"
		}

		rows = append(rows, model.ToJSON(candidate))
	}

	_, _ = fmt.Fprintln(s.out.W)
	err = s.printList(rows, output.Columns("VALUE", "value", "KIND", "kind", "SOURCE", "from", "RESULT", "why"))
	if err != nil || len(doc.Entries) == 0 {
		return err
	}

	return printEntryOrigins(s, doc)
}

// printEntryOrigins prints where each entry of a value with additions comes from.
func printEntryOrigins(s *session, doc model.Explanation) error {
	var rows []json.RawMessage
	for _, entry := range doc.Entries {
		entry.From = sourceOf(entry.From, doc.Key)
		rows = append(rows, model.ToJSON(entry))
	}

	_, _ = fmt.Fprintln(s.out.W)
	return s.printList(rows, output.Columns("ENTRY", "entry", "SOURCE", "from"))
}

// sourceOf shortens the path of a setting to its owner within the organization, such as "roles/web".
func sourceOf(path, key string) string {
	path = strings.TrimSuffix(path, "/settings/"+key)
	rest, ok := strings.CutPrefix(path, "organizations/")
	if !ok {
		return path
	}

	_, owner, _ := strings.Cut(rest, "/")
	return cmp.Or(owner, "organization")
}
