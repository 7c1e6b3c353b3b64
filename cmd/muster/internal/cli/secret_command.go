package cli

import (
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
)

func secretCommand() command {

	return command{
		use:    "secret",
		short:  "Set secrets, seal them for Git, and share them",
		plural: "secrets",
		example: "  muster secret set db_password --generate --role db\n" +
			"  muster secret share stripe_key --with Dev",
		sub: []command{
			{
				use:   "list",
				short: "List the secrets of a level",
				route: "settings.list",
				level: settingLevel,
				flags: settingLevelFlags,
				send:  listSecrets,
				variants: []command{{
					when:    "shared",
					short:   "list the secrets of all levels that are shared, and with whom",
					route:   "shares.list",
					list:    true,
					columns: columns("SETTING", "setting", "WITH", "with"),
				}},
			},
			{
				use:     "show KEY",
				short:   "Show a secret of a level; --show-secrets reveals its value",
				route:   "settings.show",
				level:   settingLevel,
				flags:   settingLevelFlags,
				request: checkIsSecret,
				columns: settingColumns(),
			},
			{
				use:   "set KEY[=VALUE] [VALUE]",
				short: "Set or generate a secret",
				long: "Set a secret, which is a setting whose value is masked. Other users can read arguments, so omit the " +
					"value:\n" +
					"Muster then asks for it, or reads it from standard input.",
				example: "  muster secret set db_password --generate --role db\n  muster secret set tls_key --env Prod < site.key",
				aliases: []string{"create", "update"},
				route:   "settings.bulk",
				level:   settingLevel,
				extra:   2,
				oneHost: true,
				waits:   waitsForAll,
				request: setSetting,
				send:    sendSetting,
				flags: func(f *pflag.FlagSet) {
					settingWriteFlags(f)
					f.Bool("json", false, "use the value as JSON instead of a string")
					f.Bool("generate", false, "store a new secret of random letters and digits")
					f.Int("length", 32, "with --generate: the number of characters")
				},
			},
			{
				use:     "delete KEY",
				short:   "Delete a secret from a level",
				route:   "settings.delete",
				level:   settingLevel,
				oneHost: true,
				flags:   settingWriteFlags,
				request: checkIsSecret,
				waits:   waitsForAll,
			},
			{
				use:   "seal KEY",
				short: "Encrypt a secret for a site in git",
				route: "organizations.sealing-key.show",
				extra: 1,
				run:   sealSetting,
				long: "Encrypt the value on standard input, without its last line break, and print it for the file of a site. " +
					"Only the server can open it,\n" +
					"and only as this key at the level that the flags name. That level must exist already. " +
					"Nothing is stored.",
				example: "  muster secret seal tls_key < site.key\n" +
					"  muster secret seal db_password --role database",
				flags: settingLevelFlags,
			},
			{
				use:     "share KEY",
				short:   "Let a secret reach another environment or host",
				route:   "shares.add",
				extra:   1,
				request: shareRequest,
				send:    sendShare("%s is now shared with %s"),
				flags:   shareFlags,
				long: "Let a secret reach an environment or a host outside of the level at which it is set. Anyone who can " +
					"deploy there can then read it.\n\n" +
					"The flags name the level at which the secret is set. Without any, that is the organization.\n" +
					"With --app but without --host, the secret is the default of that application's parameter.",
				example: "  muster secret share stripe_key --with Dev\n" +
					"  muster secret share db_password --host Prod/db1 --with Prod/web1",
				variants: []command{
					{
						when:    "revoke",
						short:   "stop sharing the secret",
						route:   "shares.remove",
						extra:   1,
						request: shareRequest,
						send:    sendShare("%s is no longer shared with %s. Machines keep what they have, so change its value too"),
						flags:   shareFlags,
					},
				},
			},
		},
	}
}

func shareFlags(f *pflag.FlagSet) {
	settingLevelFlags(f)
	f.String("with", "", "`ENVIRONMENT`, ENVIRONMENT/HOST, or * for every environment that is not isolated")
}

// isSecret reports whether the schema in a setting's document marks any part of its value as secret.
func isSecret(doc json.RawMessage) bool {
	var setting struct{ Schema json.RawMessage }
	return json.Unmarshal(doc, &setting) == nil && model.ParseSecrecy(setting.Schema) != nil
}

func listSecrets(s *session, op client.Op) error {
	settings, err := client.List[json.RawMessage](s.ctx, s.cl, op)
	if err != nil {
		return err
	}

	secrets := slices.DeleteFunc(settings, func(doc json.RawMessage) bool { return !isSecret(doc) })
	return s.printList(secrets, columns("KEY", "key", "VALUE", "value"))
}

// checkIsSecret returns an error unless the setting that op refers to is a secret.
func checkIsSecret(s *session, op *client.Op) error {
	var doc json.RawMessage
	show := client.Op{Name: "settings.show", Level: op.Level, Params: op.Params, Query: withParam(nil, "obfuscate")}
	if err := s.cl.Direct().Call(s.ctx, show, &doc); err != nil || isSecret(doc) {
		return err
	}

	return usagef("%s is not a secret: use muster setting %s", s.args[0], s.cmd.Name())
}

func shareRequest(s *session, op *client.Op) error {
	if s.text("with") == "" {
		return usagef("pass --with to name the environment or host that receives the secret")
	}

	level, err := secretLevel(s)
	op.Body = model.Share{Setting: strings.Join(append(level, "settings", s.args[0]), "/"), With: s.text("with")}
	return err
}

// secretLevel returns the path of the level that the flags name, as segments below the organization.
func secretLevel(s *session) (segments []string, err error) {
	objects := s.given("app", "platform", "distribution", "role")
	host := s.text("host")
	if host != "" {
		env, err := s.environment(host)
		if err != nil {
			return nil, err
		}

		segments = []string{"environments", env, "hosts", host}
	} else if s.cmd.Flags().Changed("env") {
		segments = []string{"environments", s.text("env")}
	}

	switch {
	case len(objects) == 0:
		return segments, nil
	case len(objects) > 1:
		return nil, usagef("specify one of --app, --platform, --distribution and --role")
	}

	flag := objects[0]
	name := s.text(flag)
	kind := kindWhere(func(k kind) bool { return k.flag == flag }).name
	switch {
	case host != "" && (kind == "platform" || kind == "distribution"):
		return append(segments, kind), nil
	case segments == nil, host != "" && kind == "application":
		return append(segments, kind+"s", name), nil
	}

	return nil, usagef("--%s and --env or --host name two levels: specify one", flag)
}

// sendShare returns a function that sends a share, and confirms it with a format for the setting and the recipient.
func sendShare(format string) func(*session, client.Op) error {
	return func(s *session, op client.Op) error {
		if err := s.cl.Call(s.ctx, op, nil); err != nil {
			return err
		}

		share, _ := op.Body.(model.Share)
		if !s.tabular() {
			return s.printOne(model.ToJSON(share), nil)
		}

		s.reported = true
		s.note("%s", oneLine(fmt.Sprintf(format, share.Setting, share.With)))
		return nil
	}
}

// fillSecret sets doc's value to the secret on the command line, or asks for the secret if there is none. It reads the
// existing setting, so that marking it as secret keeps the rest of its schema.
func (s *session) fillSecret(doc *model.Setting, bulk client.Op) error {
	if len(s.args) == 1 {
		// The value "-" makes typedValue prompt or read standard input.
		s.args = append(s.args, "-")
	} else if s.args[1] != "-" {
		s.note("warning: other users can read arguments: omit the secret, and type it or send it to standard input")
	}

	value, err := s.typedValue()
	if err != nil {
		return err
	}

	// A secret is a string, even if it looks like a number.
	if !s.on("json") {
		value = s.args[1]
	}

	var old model.Setting
	if err := s.cl.Call(s.ctx, s.showOp(bulk), &old); err != nil && model.CodeOf(err) != model.NotFound {
		return err
	}

	doc.Value = model.ToJSON(value)
	doc.Schema = model.SecretSchema(old.Schema)
	return nil
}

// sealSetting encrypts the value on standard input with the organization's public key, and prints it for use in a
// site's YAML files, which can then be kept in Git. The result is bound to the key and its owner's ID, so it cannot be
// used for another key or level. Nothing is stored.
func sealSetting(s *session) error {
	level, err := settingLevel(s)
	if err != nil {
		return err
	}

	// This request is never sent. It only supplies the setting's path.
	op := client.Op{Name: "settings.show", Level: level}
	if err := s.fill(&op, s.args); err != nil {
		return err
	}

	op.Query = nil
	_, path, err := op.Target()
	if err != nil {
		return err
	}

	// Keep the part below the organization, and undo the escaping that Target applied.
	path, _ = url.PathUnescape(strings.SplitN(strings.Trim(path, "/"), "/", 3)[2])
	var key model.SealingKey
	err = s.cl.Call(s.ctx, client.Op{
		Name:   "organizations.sealing-key.show",
		Params: map[string]string{"org": op.Params["org"]},
		Query:  url.Values{"setting": {path}},
	}, &key)
	if err != nil {
		return err
	}

	// The value "-" makes readValue prompt or read standard input.
	s.args = append(s.args, "-")
	value, err := s.readValue()
	if err != nil {
		return err
	}

	text, err := seal.SealSetting(key.Recipient, key.Generation, key.Place, value)
	if err != nil {
		return usageError(err)
	}

	if !s.tabular() {
		return s.printOne(model.ToJSON(model.Setting{Key: s.args[0], Sealed: text}), nil)
	}

	s.note("%s", oneLine("sealed for "+path+" of organization "+op.Params["org"]))
	_, err = fmt.Fprintln(s.w, "!sealed", text)
	return err
}
