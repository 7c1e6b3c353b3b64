package cli

import (
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

func invitationColumns() []output.Column {
	return output.Columns("ORGANIZATION", "organization", "ENVIRONMENT", "environment", "HOST", "host", "GROUP",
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

// accountCommand declares "muster account", which manages the user's own account: sessions, invitations, registration,
// password resets and one-time codes. Linking a login at an OpenID provider needs a browser, so it has no command.
func accountCommand() command {
	code := func(s *session) (string, error) { return s.ask("Code", "code", "type it, or pipe it in") }
	codeAsBody := func(s *session, op *client.Op) error {
		text, err := code(s)
		op.Body = map[string]string{"code": text}
		return err
	}

	return command{
		use:   "account",
		short: "Manage your own account: sessions, invitations and one-time codes",
		example: `  muster account show --sessions
  muster account mfa begin
  muster account accept acme`,
		sub: []command{
			{
				use:     "show",
				short:   "Show your account",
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
						short:   "list your pending invitations to organizations and groups instead",
						route:   "account.invitations.list",
						list:    true,
						columns: invitationColumns(),
					},
					{
						when:    "identities",
						short:   "list the OpenID logins that are linked to your account instead",
						route:   "account.identities.list",
						list:    true,
						columns: identityColumns(),
					},
				},
			},
			{use: "revoke ID", short: "End one of your sessions", route: "account.sessions.delete"},
			{
				use:   "accept ORGANIZATION",
				short: "Accept your invitations to an organization, whose administrators then see your name and email",
				route: "account.invitations.accept",
				send:  acceptInvitations,
			},
			{
				use:   "decline ORGANIZATION",
				short: "Decline your invitations to an organization",
				route: "account.invitations.decline",
			},
			{
				use:    "register NAME",
				short:  "Register a new account, if the server allows registration",
				access: asGuest,
				route:  "account.register",
				extra:  1,
				flags: func(f *pflag.FlagSet) {
					f.String("new-password-file", "", "read the password from this `FILE` instead of asking for it")
					f.String("email", "", "email `ADDRESS` to send the confirmation to")
					f.String("fullname", "", "your full `NAME`")
				},
				request: func(s *session, op *client.Op) error {
					if s.text("email") == "" {
						return usagef("a new account needs an email address: pass --email")
					}

					password, err := s.newPassword(s.args[0])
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
				short:  "Confirm your registration by entering the token from the confirmation email",
				access: asGuest,
				route:  "account.confirm",
				request: func(s *session, op *client.Op) error {
					link, err := s.ask("Token", "token", "type it, or pipe it in")
					op.Body = map[string]string{"token": tokenOfLink(link)}
					return err
				},
			},
			{
				use:    "forgot-password NAME",
				short:  "Ask for an email with a link that resets your password; NAME is your username or email address",
				access: asGuest,
				route:  "account.password.forgot",
				extra:  1,
				request: func(s *session, op *client.Op) error {
					op.Body = spec.ForgottenPassword{Account: s.args[0]}
					return nil
				},
				send: reports("if %s matches an account that allows it, an email is on its way: " +
					"open its link, or paste it into muster account reset-password"),
			},
			{
				use:    "reset-password",
				short:  "Choose a new password by entering the link from the email of forgot-password",
				access: asGuest,
				route:  "account.password.reset",
				flags: func(f *pflag.FlagSet) {
					f.String("new-password-file", "", "read the password from this `FILE` instead of asking for it")
				},
				request: askForPasswordReset,
				send:    reports("reset your password and ended your sessions: run muster login"),
			},
			{
				use:   "mfa",
				short: "Set up one-time codes (TOTP) for your account",
				example: `  muster account mfa begin      # prints the secret for your authenticator app
  muster account mfa confirm    # asks for the first code; from then on, logging in requires a code
  muster account mfa off        # asks for the current code`,
				sub: []command{
					{
						use:     "begin",
						short:   "Create the secret for your authenticator app, and print it once",
						route:   "account.totp.begin",
						request: confirmPassword,
						columns: output.Columns("SECRET", "secret", "URI", "uri"),
					},
					{
						use:     "confirm",
						short:   "Turn on one-time codes by entering the first code from your authenticator app",
						route:   "account.totp.confirm",
						request: codeAsBody,
					},
					{
						use:     "enroll",
						short:   "Create the secret for your authenticator app by entering a link from an administrator",
						route:   "account.totp.enroll",
						request: askForEnrollmentLink,
						columns: output.Columns("SECRET", "secret", "URI", "uri"),
					},
					{
						use:     "verify",
						short:   "Confirm your current login by entering a one-time code",
						route:   "account.totp.verify",
						request: codeAsBody,
						send:    reports("confirmed your login"),
					},
					{
						use:   "off",
						short: "Turn off one-time codes by entering the current code",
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
				short:   "Unlink an OpenID login from your account, and end your sessions",
				route:   "account.identities.delete",
				request: confirmPassword,
			},
		},
	}
}

// acceptInvitations implements "muster account accept". It succeeds only if the user has access afterward.
func acceptInvitations(s *session, op client.Op) error {
	doc, err := receive[[]byte](s, op)
	if err != nil {
		return err
	}

	unconfirmed, err := model.Decode[spec.List[model.Invitation]](doc)
	if err != nil {
		return err
	}

	if s.out.IsDocument() {
		if err := s.out.PrintDocument(doc); err != nil {
			return err
		}
	}

	if len(unconfirmed.Items) == 0 {
		return nil
	}

	return unfinishedf("you have accepted, but have no access yet, because your account is newer than the invitation: "+
		"ask an administrator of %s to run muster group confirm %s",
		s.args[0], model.ShellWord(unconfirmed.Items[0].Username))
}

// askForPasswordReset reads the link from an email and the new password. The link is a secret, so it is not an
// argument.
func askForPasswordReset(s *session, op *client.Op) error {
	link, err := s.ask("Link", "link", "paste the link from the email, or pipe it in")
	if err != nil {
		return err
	}

	password, err := s.newPassword("your account")
	op.Body = spec.PasswordReset{Token: tokenOfLink(link), Password: password}
	return err
}

// tokenOfLink returns the token at the end of a link. A token without a link is returned as it is.
func tokenOfLink(link string) string {
	return strings.TrimSpace(link[strings.LastIndexByte(link, '=')+1:])
}

func accountColumns() []output.Column {
	return output.Columns("NAME", "username", "FULL NAME", "fullname", "EMAIL", "email", "ADMIN", "admin", "CODES",
		"totp", "SESSION", "session")
}
