package cli

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"strings"

	"github.com/mattn/go-runewidth"
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/ordered"
)

func extendSetting(n noun, c *command) {
	c.in = []string{"env", "host", "app", "plat", "dist", "hg", "role"}
	c.flags = func(f *pflag.FlagSet) {
		f.String("application", "", "application on the host, for the settings of its context")
		f.String("platform", "", "platform; with --host, the platform of the host, for any value")
		f.String("distribution", "", "distribution; with --host, the distribution of the host, for any value")
		f.Bool("no-handlers", false, "only save: write no files and run no handlers; hosts are then not-applied")
		noEnvironmentFlag(f)
	}
	value := columns("KEY", "key", "VALUE", "value", "FROM", "from")
	c.sub = append(c.sub,
		command{use: "set KEY VALUE", short: "Set the value of a setting, or create it", route: "settings.bulk", level: n.level, extra: 2, waits: waitsForAll, request: setSetting, send: sendSetting,
			long: "Set the value of a setting, or create it. The value is a string, unless it is valid JSON that templates print as you typed it:\n" +
				"8080, true, lists and objects are JSON, but 3.10, 007 and 1e3 are strings. If the schema requires a string, the value is one.\n\n" +
				"The value - is asked for, or read from standard input without its last line break. Give secrets and long strings like that.",
			flags: func(f *pflag.FlagSet) {
				f.Bool("string", false, "use the value as a string, even if it is valid JSON")
				f.Bool("json", false, "use the value as JSON, even a number that templates print differently")
			}},
		command{use: "origin KEY", short: "Show the value for an application on a host, and where it comes from", route: "host.applications.origin-settings.show", columns: value},
		command{use: "explain KEY", short: "Show why a setting has its value: all candidates, the one in use, and the targets of links", route: "settings.explain.show", level: n.level, send: explain},
		command{use: "effective", short: "List the values that apply at a level, and where each comes from", route: "settings.explain.list", level: n.level, list: true,
			columns: columns("KEY", "key", "VALUE", "value", "FROM", "from")},
		command{use: "tree", short: "Show all settings of an organization at all levels", route: "tree.settings.list", send: settingTree},
		command{use: "impact KEY", short: "Show what a change of a setting would affect: handlers on hosts, and links and files that no handler writes", route: "settings.impact.show", level: n.level,
			columns: columns("HANDLERS", "settingHandlerContexts", "OTHERS", "otherResources", "ORCHESTRATIONS", "orchestrationHandlerExecution")},
		command{use: "properties", short: "List the properties of packages and modules", route: "application_properties.list", level: n.level, list: true, columns: columns("ID", "id", "VALUE", "value")})
}

// maxTypedValue is the size of a value on standard input, in bytes.
const maxTypedValue = 1 << 20

// readValue returns the value of setting set: the argument, or for "-" what the user types or standard input contains.
func (s *session) readValue() (string, error) {
	if s.args[1] != "-" {
		return s.args[1], nil
	}
	text, err := askText(s.ctx, s.cmd.InOrStdin(), s.cmd.ErrOrStderr(), "Value of "+s.args[0], maxTypedValue+1)
	if err == nil && len(text) > maxTypedValue {
		err = usagef("the value on standard input is larger than %d bytes", maxTypedValue)
	}
	if err == nil && text == "" {
		err = usagef("there is no value on standard input: type it, or send it there; --json '\"-\"' sets a dash")
	}
	return strings.TrimSuffix(strings.TrimSuffix(text, "\n"), "\r"), err
}

// typedValue returns the value of setting set, as text or as what its JSON means.
func (s *session) typedValue() (value any, err error) {
	if s.args[1], err = s.readValue(); err != nil {
		return nil, err
	}
	value = ordered.ParseValue(s.args[1])
	switch {
	case s.on("string") && s.on("json"):
		return nil, usagef("give --string or --json, not both")
	case s.on("string"):
		value = s.args[1]
	case s.on("json"):
		if value, err = ordered.Decode([]byte(s.args[1])); err != nil {
			return nil, usagef("the value is not JSON: %s", err)
		}
	}
	return value, nil
}

func setSetting(s *session, op *client.Op) error {
	value, err := s.typedValue()
	if err != nil {
		return err
	}
	op.Body = settingBody(s.args[0], value)
	op.Query.Set("no_delete", "true")
	return nil
}

func settingBody(key string, value any) any {
	return map[string]any{"newOrUpdatedSettings": []any{map[string]any{"key": key, "value": value}}}
}

// sendSetting sends a setting, and again as text if the server refuses the value: the schema may want a string that reads as JSON. It
// prints the value before and after.
func sendSetting(s *session, op client.Op) error {
	before := s.shownSetting(op)
	err := s.cl.Call(s.ctx, op, nil)
	if model.CodeOf(err) == model.Invalid && !s.on("string") && !s.on("json") {
		op.Body = settingBody(s.args[0], s.args[1])
		if again := s.cl.Call(s.ctx, op, nil); model.CodeOf(again) != model.Invalid {
			err = again
		}
	}
	if err != nil {
		return err
	}
	after := s.shownSetting(op)
	if before == after && !s.rollout.HasChanges() {
		s.expectDescription(op) // the same value may have failed before
	}
	if !s.tabular() {
		return nil
	}
	s.reported = true
	change := before + " -> " + after
	if before == after {
		change = after
	}
	org, place := objectOf(routeNamed(op.Name, op.Level), op.Params, "")
	s.note("%s", oneLine(org+"setting "+s.args[0]+strings.TrimPrefix(place, "settings")+": "+change))
	if before == noSetting {
		s.warnUnused(op)
	}
	return nil
}

// warnUnused prints a warning if nothing uses a new setting, since its key may be misspelled.
func (s *session) warnUnused(bulk client.Op) {
	op := client.Op{Name: "settings.explain.show", Level: bulk.Level, Params: maps.Clone(bulk.Params), Query: url.Values{"check_use": {"true"}, "obfuscate": {"true"}}}
	op.Params["key"] = s.args[0]
	var e model.Explanation
	if strings.HasPrefix(bulk.Name, "hostgroups.") || s.cl.Call(s.ctx, op, &e) != nil || !e.Unused {
		return // the setting was stored
	}
	hint := ""
	if e.Similar != "" {
		hint = fmt.Sprintf(": is %q meant?", e.Similar)
	}
	s.note("%s", oneLine(fmt.Sprintf("warning: no template, parameter, handler or other setting names %q%s", s.args[0], hint)))
}

// noSetting is the text for a setting that does not exist.
const noSetting = "(none)"

// shownSetting returns the value of the setting as text, masked if it is secret.
func (s *session) shownSetting(bulk client.Op) string {
	if !s.tabular() && !s.on("wait") {
		return ""
	}
	op := client.Op{Name: "settings.show", Level: bulk.Level, Params: maps.Clone(bulk.Params), Query: url.Values{"obfuscate": bulk.Query["obfuscate"]}}
	if strings.HasPrefix(bulk.Name, "hostgroups.") {
		op.Name = "hostgroups.settings.show"
	}
	op.Params["key"] = s.args[0]
	var doc json.RawMessage
	if err := s.cl.Call(s.ctx, op, &doc); err != nil {
		return map[bool]string{true: noSetting, false: "(hidden)"}[model.CodeOf(err) == model.NotFound]
	}
	return runewidth.Truncate(field(parse(doc), "value"), 40, "…")
}

// explain prints the value of a setting, and all candidates for it.
func explain(s *session, op client.Op) error {
	var whole json.RawMessage
	if err := s.cl.Call(s.ctx, op, &whole); err != nil {
		return err
	}
	if err := s.printOne(whole, columns("KEY", "key", "VALUE", "value", "FROM", "from", "LINKS TO", "way")); err != nil || !s.tabular() {
		return err
	}
	var doc struct {
		Candidates []json.RawMessage `json:"candidates"`
		Problem    string            `json:"problem"`
	}
	if err := json.Unmarshal(whole, &doc); err != nil {
		return fmt.Errorf("reading the explanation: %w", err)
	}
	if doc.Problem != "" {
		s.note("%s", oneLine("warning: "+doc.Problem))
	}
	_, _ = fmt.Fprintln(s.w)
	return s.printList(doc.Candidates, columns("COUNTS", "counts", "VALUE", "value", "KIND", "kind", "FINAL", "final", "WHY NOT", "why", "CANDIDATE", "from"))
}
