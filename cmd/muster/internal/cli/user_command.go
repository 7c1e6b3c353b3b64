package cli

import (
	"slices"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
)

func userNoun() noun {
	return noun{
		Type:     typeNamed("user"),
		word:     "user",
		argument: "NAME",
		columns: output.Columns("NAME", "username", "FULL NAME", "fullname", "EMAIL", "email", "ADMIN", "admin", "DISABLED",
			"disabled"),
		fields: []fieldFlag{
			{name: "fullname", field: "fullname", help: "the user's full `NAME`"},
			{name: "email", field: "email", help: "the user's email `ADDRESS`"},
		},
	}
}

func userCommand() command {
	users := userNoun()
	return command{
		use:    "user",
		short:  "Manage user accounts, and offboard people",
		plural: "users",
		example: `  muster user create anna --new-password-file anna.pw
  muster group add deployers anna --env Staging
  muster user offboard bob --dry-run`,
		sub: slices.Concat([]command{users.list(), showUserCommand(), users.edit(), users.delete()},
			credentialCommands(), offboardCommands()),
	}
}

func showUserCommand() command {
	return userNoun().show().or(
		command{
			when:    "sessions",
			short:   "list the user's sessions instead",
			route:   "users.sessions.list",
			columns: sessionColumns(),
			list:    true,
		},
		command{
			when:    "identities",
			short:   "list the OpenID logins that are linked to the user instead",
			route:   "users.identities.list",
			columns: identityColumns(),
			list:    true,
		},
	)
}

// credentialCommands returns the commands with which cluster administrators create users and manage their logins.
func credentialCommands() []command {
	password := func(f *pflag.FlagSet) {
		f.String("new-password-file", "", "read the new password from this `FILE` instead of asking for it")
	}

	return []command{
		{
			use:     "create NAME",
			short:   "Create a user",
			route:   "users.create",
			extra:   1,
			columns: userNoun().columns,
			flags: func(f *pflag.FlagSet) {
				password(f)
				f.String("fullname", "", "the user's full `NAME`")
				f.String("email", "", "the user's email `ADDRESS`")
				f.Bool("admin", false, "make the user a cluster administrator, who manages users, organizations and the cluster")
			},
			request: func(s *session, op *client.Op) error {
				secret, err := s.newPassword(s.args[0])
				op.Body = map[string]any{
					"username": s.args[0],
					"password": secret,
					"fullname": s.text("fullname"),
					"email":    s.text("email"),
					"admin":    s.on("admin"),
				}

				return err
			},
		},
		{
			use:     "password NAME",
			short:   "Set a user's password",
			aliases: []string{"passwd"},
			route:   "users.password",
			flags:   password,
			request: func(s *session, op *client.Op) error {
				secret, err := s.newPassword(s.args[0])
				if err != nil {
					return err
				}

				op.Body = map[string]string{"password": secret}
				return confirmPassword(s, op)
			},
		},
		enrollmentLinkCommand(),
		{use: "logout NAME", short: "Log a user out everywhere", route: "users.sessions.delete"},
		{
			use:     "reset-mfa NAME",
			short:   "Turn off a user's one-time codes, for example after they lose their device",
			route:   "users.totp.delete",
			request: confirmPassword,
		},
		{
			use:     "link NAME",
			short:   "Link an OpenID login to a user",
			route:   "users.identities.create",
			columns: identityColumns(),
			flags: func(f *pflag.FlagSet) {
				f.String("issuer", "", "issuer `URL` of the OpenID provider (the iss claim)")
				f.String("subject", "", "the user's `ID` at the OpenID provider (the sub claim), not their name or email address")
			},
			request: func(s *session, op *client.Op) error {
				op.Body = map[string]string{"issuer": s.text("issuer"), "subject": s.text("subject")}
				if s.text("issuer") == "" || s.text("subject") == "" {
					return usagef("the OpenID login is incomplete: pass --issuer and --subject with the iss and sub claims from " +
						"the provider's tokens")
				}

				return confirmPassword(s, op)
			},
		},
		{
			use:     "unlink NAME ID",
			short:   "Unlink an OpenID login from a user, and end the user's sessions",
			route:   "users.identities.delete",
			request: confirmPassword,
		},
	}
}

// newPassword returns the password in --new-password-file. Without that flag, it asks twice on the terminal,
// with the name of the account in the prompt.
func (s *session) newPassword(account string) (string, error) {
	if file := s.text("new-password-file"); file != "" {
		return readSecret(file)
	}

	const hint = "put it in a file, and pass --new-password-file"
	if !output.IsTerminal(s.cmd.InOrStdin()) {
		return "", usagef("the new password is missing: %s", hint)
	}

	password, err := s.ask("New password for "+account, "password", hint)
	if err != nil {
		return "", err
	}

	repeated, err := s.ask("Repeat the password", "password", hint)
	if err != nil {
		return "", err
	}

	if repeated != password {
		return "", usagef("the passwords differ, so nothing was changed: try again")
	}

	return password, nil
}

func sessionColumns() []output.Column {
	return output.Columns("ID", "uuid", "KIND", "kind", "LOGIN", "method", "MFA", "mfa", "FROM", "address", "STARTED",
		"created", "ENDS", "expires", "WHAT", "description")
}

func identityColumns() []output.Column {
	return output.Columns("ID", "uuid", "ISSUER", "issuer", "SUBJECT", "subject", "SINCE", "created")
}
