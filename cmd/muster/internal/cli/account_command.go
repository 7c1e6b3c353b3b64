package cli

import (
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
)

func invitationColumns() []column {
	return columns("ORGANIZATION", "organization", "ENVIRONMENT", "environment", "HOST", "host", "GROUP",
		"group", "BY", "by", "SINCE", "created", "ACCEPTED", "accepted")
}

// confirmPassword adds the user's password to a request that changes how the account logs in, because a session token
// alone must not allow that. It does nothing if the command authenticates with --user or an API key.
func confirmPassword(s *session, op *client.Op) (err error) {
	switch file := s.value("password-file"); {
	case !s.usesLogin():
	case file != "":
		op.Password, err = readSecret(file)
	case !hasPassword(s):
	default:
		op.Password, err = s.ask("Your own password", "password", "type your own, or pass --password-file")
	}

	return err
}

// hasPassword reports whether the user's account may have a password.
func hasPassword(s *session) bool {
	account, err := s.cl.GetAccount(s.ctx)
	return err != nil || !account.FromProvider // the command's own request reports an error
}

// accountCommand declares "muster account", which manages the user's own account: sessions, invitations, registration
// and one-time codes. Linking a login at an OpenID provider needs a browser, so it has no command.
func accountCommand() command {
	code := func(s *session) (string, error) { return s.ask("Code", "code", "type it, or send it there") }
	return command{
		use:   "account",
		short: "Manage your own account: sessions, invitations and one-time codes",
		example: "  muster account show --sessions\n  muster account revoke ID\n" +
			"  muster account confirm      # asks for the token in the email",
		sub: []command{
			{
				use:     "show",
				short:   "Show who you are",
				route:   "account.show",
				columns: accountColumns(),
				variants: []command{
					{
						when:    "sessions",
						short:   "list your sessions instead",
						route:   "account.sessions.list",
						list:    true,
						columns: sessionColumns(),
					},
					{
						when:    "invitations",
						short:   "list the organizations and groups that you are invited to instead",
						route:   "account.invitations.list",
						list:    true,
						columns: invitationColumns(),
					},
					{
						when:    "identities",
						short:   "list your logins at OpenID providers instead",
						route:   "account.identities.list",
						list:    true,
						columns: identityColumns(),
					},
				},
			},
			{use: "revoke ID", short: "End one of your sessions", route: "account.sessions.delete"},
			{
				use:     "accept ORGANIZATION",
				short:   "Accept all invitations to an organization; its administrators then see your name and email address",
				route:   "account.invitations.accept",
				list:    true,
				columns: invitationColumns(),
			},
			{
				use:   "decline ORGANIZATION",
				short: "Decline all invitations to an organization",
				route: "account.invitations.decline",
			},
			{
				use:    "register NAME",
				short:  "Register an account, if the server allows that",
				access: asGuest,
				route:  "account.register",
				extra:  1,
				flags: func(f *pflag.FlagSet) {
					f.String("new-password-file", "", "file holding the password of the new account")
					f.String("email", "", "email address, where the confirmation goes")
					f.String("fullname", "", "your name")
				},
				request: func(s *session, op *client.Op) error {
					if s.text("new-password-file") == "" || s.text("email") == "" {
						return usagef("pass --new-password-file and --email")
					}

					password, err := readSecret(s.text("new-password-file"))
					op.Body = map[string]any{
						"username": s.args[0],
						"password": password,
						"email":    s.text("email"),
						"fullname": s.text("fullname"),
					}

					return err
				},
			},
			{
				use:    "confirm",
				short:  "Confirm a registration with the token from its email, which is asked for or read from standard input",
				access: asGuest,
				route:  "account.confirm",
				request: func(s *session, op *client.Op) error {
					token, err := s.ask("Token", "token", "type it, or send it there")
					op.Body = map[string]string{"token": token}
					return err
				},
			},
			{
				use:   "mfa",
				short: "Set up one-time codes (TOTP) for your account",
				example: "  muster account mfa begin        # asks for your password, and prints the secret and an address for " +
					"an authenticator\n" +
					"  muster account mfa confirm      # asks for the first code; from then on logins need one\n" +
					"  muster account mfa off          # asks for the present one",
				sub: []command{
					{
						use:     "begin",
						short:   "Create a secret for an authenticator app; it is shown only now",
						route:   "account.totp.begin",
						request: confirmPassword,
						columns: columns("SECRET", "secret", "URI", "uri"),
					},
					{
						use:   "confirm",
						short: "Turn on one-time codes, with a first code: it is asked for, or read from standard input",
						route: "account.totp.confirm",
						request: func(s *session, op *client.Op) (err error) {
							var text string
							text, err = code(s)
							op.Body = map[string]string{"code": text}
							return err
						},
					},
					{
						use:     "enroll",
						short:   "Create a secret with an administrator's link, which is asked for or read from standard input",
						route:   "account.totp.enroll",
						request: askForEnrollmentLink,
						columns: columns("SECRET", "secret", "URI", "uri"),
					},
					{
						use:   "verify",
						short: "Confirm your login with a code, which is asked for or read from standard input",
						route: "account.totp.verify",
						request: func(s *session, op *client.Op) error {
							text, err := code(s)
							op.Body = map[string]string{"code": text}
							return err
						},
						send: reports("confirmed your login"),
					},
					{
						use:   "off",
						short: "Turn off one-time codes; the current code is asked for, or read from standard input",
						route: "account.totp.delete",
						request: func(s *session, op *client.Op) (err error) {
							if op.Code, err = code(s); err != nil {
								return err
							}

							return confirmPassword(s, op)
						},
					},
				},
			},
			{
				use:     "unlink ID",
				short:   "Remove a login at an OpenID provider; ends your sessions",
				route:   "account.identities.delete",
				request: confirmPassword,
			},
		},
	}
}

func accountColumns() []column {
	return columns("NAME", "username", "FULL NAME", "fullname", "EMAIL", "email", "ADMIN", "admin", "CODES",
		"totp", "SESSION", "session")
}
