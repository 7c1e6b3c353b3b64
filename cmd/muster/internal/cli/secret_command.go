package cli

import (
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
)

func secretCommand() command {
	return command{
		use:    "secret",
		short:  "Store passwords and keys, encrypt them for Git, and share them",
		plural: "secrets",
		example: "  muster secret set db_password --generate --role db\n" +
			"  muster secret share stripe_key --with Dev",
		sub: []command{
			{
				use:   "list",
				short: "List the secrets that are set on one level",
				route: "settings.list",
				level: settingLevel,
				flags: settingLevelFlags,
				send:  listSecrets,
				variants: []command{
					{when: "all", short: "list the secrets of all levels", route: "tree.settings.list", send: secretTree},
					{
						when:    "shared",
						short:   "list the shared secrets of all levels instead, and where they are shared",
						route:   "shares.list",
						list:    true,
						columns: output.Columns("SETTING", "setting", "WITH", "with"),
					},
				},
			},
			{
				use:     "show KEY",
				short:   "Show a secret, with its value masked unless you pass --show-secrets",
				route:   "settings.show",
				level:   settingLevel,
				flags:   settingLevelFlags,
				request: checkIsSecret,
				send:    showSetting,
			},
			{
				use:   "set KEY[=VALUE] [VALUE]",
				short: "Set or generate a secret",
				long: `Set or generate a secret, which is a setting whose value is masked in all output. Pass --env, --role
or --host to choose its level. Without them, the level is the organization.

Other users on this machine can see a command's arguments, so omit the value. Muster then asks for
it, or reads it from standard input.`,
				example: `  muster secret set db_password --generate --role db
  muster secret set nginx_key --env Prod < example.org.key`,
				aliases: []string{"create", "add", "update"},
				route:   "settings.bulk",
				level:   settingLevel,
				extra:   2,
				oneHost: true,
				waits:   waitsForAll,
				request: setSetting,
				send:    sendSetting,
				flags: func(f *pflag.FlagSet) {
					settingWriteFlags(f)
					f.Bool("json", false, "parse the value as JSON instead of storing it as a string")
					f.Bool("generate", false, "generate a random value of letters and digits")
					f.Int("length", 32, "`NUMBER` of characters for --generate")
				},
			},
			{
				use:     "delete KEY",
				short:   "Delete a secret from one level",
				aliases: []string{"unset"},
				route:   "settings.delete",
				level:   settingLevel,
				oneHost: true,
				flags:   settingWriteFlags,
				request: checkIsSecret,
				send:    deleteSetting,
				waits:   waitsForAll,
			},
			{
				use:   "seal KEY",
				short: "Encrypt a secret so that you can commit it to Git",
				route: "organizations.sealing-key.show",
				extra: 1,
				run:   sealSetting,
				long: `Encrypt a secret so that you can commit it to Git, like ansible-vault encrypt_string. The command
reads the value from standard input, without its final newline, and prints the text to paste into
muster.yaml. Nothing is stored on the server.

Only the server can decrypt the result, and only for this KEY on the level that your flags select.
That level must already exist.`,
				example: `  muster secret seal nginx_key < example.org.key
  muster secret seal db_password --role db`,
				flags: settingLevelFlags,
			},
			{
				use:     "share KEY",
				short:   "Share a secret with another environment or host",
				route:   "shares.add",
				extra:   1,
				request: shareRequest,
				send:    sendShare("%s is now shared with %s"),
				flags:   shareFlags,
				long: `Share a secret with an environment or a host outside the level where it is set. Anyone who can
deploy there can then read the secret.

Pass --env, --role or --host to say where the secret is set. Without them, it is a secret of the
organization. With --app and without --host, it is the default value of that application's
parameter.`,
				example: "  muster secret share stripe_key --with Dev\n" +
					"  muster secret share db_password --host Prod/db1 --with Prod/web1",
				variants: []command{
					{
						when:    "revoke",
						short:   "stop sharing the secret",
						route:   "shares.remove",
						extra:   1,
						request: shareRequest,
						send: sendShare("%s is no longer shared with %s. Machines keep the value that they already have, so change " +
							"the secret too"),
						flags: shareFlags,
					},
				},
			},
		},
	}
}

func shareFlags(f *pflag.FlagSet) {
	settingLevelFlags(f)
	f.String("with", "",
		"`TARGET` to share with: ENVIRONMENT, ENVIRONMENT/HOST, or * for every environment that is not isolated")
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
	return s.printList(secrets, output.Columns("KEY", "key", "VALUE", "value"))
}

// checkIsSecret returns an error unless the setting that op refers to is a secret.
func checkIsSecret(s *session, op *client.Op) error {
	var doc json.RawMessage
	show := client.Op{Name: "settings.show", Level: op.Level, Params: op.Params, Query: withParam(nil, "obfuscate")}
	if err := s.cl.Direct().Call(s.ctx, show, &doc); err != nil || isSecret(doc) {
		return s.explainMissing(show, err)
	}

	return usagef("%s is not a secret: use muster setting %s", s.args[0], s.cmd.Name())
}

func shareRequest(s *session, op *client.Op) error {
	if s.text("with") == "" {
		return usagef("the recipient is missing: pass --with and the environment or host that receives the secret")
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
	case slices.Equal(objects, []string{"app", "role"}) && segments == nil:
		return []string{"roles", s.text("role")}, s.qualifyKey()
	case len(objects) > 1:
		return nil, usagef("a secret belongs to one level: specify one of --app, --platform, --distribution and --role")
	}

	flag := objects[0]
	name := s.text(flag)
	kind := syntax.KindWhere(func(k syntax.Kind) bool { return k.Flag == flag }).Name
	switch {
	case host != "" && (kind == "platform" || kind == "distribution"):
		return append(segments, kind), nil
	case segments == nil, host != "" && kind == "application":
		return append(segments, kind+"s", name), nil
	}

	return nil, usagef("--%s selects a different level than --env or --host: pass only one of them", flag)
}

// sendShare returns a function that sends a share, and confirms it with a format for the setting and the recipient.
func sendShare(format string) func(*session, client.Op) error {
	return func(s *session, op client.Op) error {
		if err := s.cl.Call(s.ctx, op, nil); err != nil {
			return err
		}

		share, _ := op.Body.(model.Share)
		if !s.out.IsTabular() {
			return s.out.PrintOne(model.ToJSON(share), nil)
		}

		s.reported = true
		s.note("%s", output.OneLine(fmt.Sprintf(format, share.Setting, share.With)))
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
		s.warn("other users can read arguments: omit the value, and type it at the prompt or pipe it to " +
			"standard input")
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
	key, err := s.cl.GetSealingKey(s.ctx, op.Params["org"], client.WithSetting(path))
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

	if !s.out.IsTabular() {
		return s.out.PrintOne(model.ToJSON(model.Setting{Key: s.args[0], Sealed: text}), nil)
	}

	s.note("%s", output.OneLine("sealed for "+path+" of organization "+op.Params["org"]))
	_, err = fmt.Fprintln(s.out.W, "!sealed", text)
	return err
}
