package cli

import (
	"slices"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
)

func userNoun() noun {
	return noun{
		Type:     typeNamed("user"),
		word:     "user",
		argument: "NAME",
		columns: columns("NAME", "username", "FULL NAME", "fullname", "EMAIL", "email", "ADMIN", "admin", "DISABLED",
			"disabled"),
		fields: []fieldFlag{
			{name: "fullname", field: "fullname", help: "the person's name"},
			{name: "email", field: "email", help: "email address"},
		},
	}
}

func userCommand() command {
	users := userNoun()
	return command{
		use:     "user",
		short:   "Manage user accounts, and offboard people",
		plural:  "users",
		example: "  muster user create anna --new-password-file /run/anna.pw\n  muster group add users anna",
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
			short:   "list the user's logins at OpenID providers instead",
			route:   "users.identities.list",
			columns: identityColumns(),
			list:    true,
		},
	)
}

// credentialCommands returns the commands with which cluster administrators create users and manage their logins.
func credentialCommands() []command {
	password := func(f *pflag.FlagSet) { f.String("new-password-file", "", "file holding the new password") }
	read := func(s *session) (string, error) {
		if s.text("new-password-file") == "" {
			return "", usagef("specify the new password in a file: --new-password-file")
		}

		return readSecret(s.text("new-password-file"))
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
				f.String("fullname", "", "the person's name")
				f.String("email", "", "email address")
				f.Bool("admin", false, "cluster administrator: manages users, organizations and the cluster")
			},
			request: func(s *session, op *client.Op) error {
				secret, err := read(s)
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
			use:   "password NAME",
			short: "Set a user's password",
			route: "users.password",
			flags: password,
			request: func(s *session, op *client.Op) error {
				secret, err := read(s)
				if err != nil {
					return err
				}

				op.Body = map[string]string{"password": secret}
				return confirmPassword(s, op)
			},
		},
		enrollmentLinkCommand(),
		{use: "logout NAME", short: "End all sessions of a user", route: "users.sessions.delete"},
		{
			use:     "reset-mfa NAME",
			short:   "Turn off a user's one-time codes, if the user has lost the device",
			route:   "users.totp.delete",
			request: confirmPassword,
		},
		{
			use:     "link NAME",
			short:   "Link a login at an OpenID provider to a user",
			route:   "users.identities.create",
			columns: identityColumns(),
			flags: func(f *pflag.FlagSet) {
				f.String("issuer", "", "issuer of the provider")
				f.String("subject", "", "subject at the provider, which is not a name or email address")
			},
			request: func(s *session, op *client.Op) error {
				op.Body = map[string]string{"issuer": s.text("issuer"), "subject": s.text("subject")}
				if s.text("issuer") == "" || s.text("subject") == "" {
					return usagef("pass --issuer and --subject, as the provider's tokens have them (iss and sub)")
				}

				return confirmPassword(s, op)
			},
		},
		{
			use:     "unlink NAME ID",
			short:   "Remove a login at an OpenID provider from a user; ends the user's sessions",
			route:   "users.identities.delete",
			request: confirmPassword,
		},
	}
}

func sessionColumns() []column {
	return columns("ID", "uuid", "KIND", "kind", "LOGIN", "method", "MFA", "mfa", "FROM", "address", "BEGAN",
		"created", "ENDS", "expires", "WHAT", "description")
}

func identityColumns() []column {
	return columns("ID", "uuid", "ISSUER", "issuer", "SUBJECT", "subject", "SINCE", "created")
}
