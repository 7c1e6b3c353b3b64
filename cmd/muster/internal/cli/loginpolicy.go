package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

const loginPolicyHelp = `POLICY is any, mfa (requires a second factor) or oidc (requires the OpenID provider). Your own
login must satisfy the policy that you set. With mfa and oidc, sensitive commands also require a
login from the last 15 minutes.

The emergency account can always log in with its password and a one-time code. Each time it does,
Muster sends an alert.`

// organizationLoginPolicyCommand declares "muster org login-policy".
func organizationLoginPolicyCommand() command {
	c := loginPolicyCommand("loginpolicy")
	c.short = "Require members to log in with a second factor or the OpenID provider"
	c.example = "  muster org login-policy --org acme\n" +
		"  muster org login-policy oidc --org acme --emergency-account rescue"
	return c
}

// clusterLoginPolicyCommand declares "muster cluster login-policy".
func clusterLoginPolicyCommand() command {
	c := loginPolicyCommand("cluster.loginpolicy")
	c.short = "Require cluster administrators to log in with a second factor or the OpenID provider"
	c.example = "  muster cluster login-policy\n  muster cluster login-policy mfa"
	return c
}

// loginPolicyCommand declares the command for the routes that start with route.
func loginPolicyCommand(route string) command {
	return command{
		use:   "login-policy [POLICY]",
		long:  "Show or set the login policy.\n\n" + loginPolicyHelp,
		route: route + ".set",
		extra: 1,
		flags: func(f *pflag.FlagSet) {
			f.String("emergency-account", "", "`USER` who can always log in with a password and a one-time code")
		},
		run: func(s *session) error {
			cols := output.Columns("LOGIN", "login", "EMERGENCY ACCOUNT", "emergencyAccount")
			if len(s.args) == 0 {
				return command{route: route + ".show", columns: cols}.call(s)
			}

			s.verb = "set"
			return command{route: route + ".set", extra: 1, columns: cols, request: loginPolicyRequest}.call(s)
		},
	}
}

func loginPolicyRequest(s *session, op *client.Op) error {
	op.Body = model.LoginPolicy{Login: model.LoginRule(s.args[0]), EmergencyAccount: s.text("emergency-account")}
	return nil
}

// enrollmentLinkCommand declares "muster user mfa-link".
func enrollmentLinkCommand() command {
	return command{
		use:   "mfa-link NAME",
		short: "Create a link that lets a user set up one-time codes",
		long: `Create a link that lets a user set up one-time codes, even though their login doesn't satisfy the
login policy yet. The link works once, expires after 3 days, and requires the user's own login. The
user opens it in a browser, or pastes it into muster account mfa enroll.`,
		example: "  muster user mfa-link anna",
		route:   "users.totp.link",
		raw:     true,
		request: confirmPassword,
		send: func(s *session, op client.Op) error {
			link, err := receive[spec.EnrollmentLink](s, op)
			if err != nil {
				return err
			}

			s.reported = true
			s.note("send this link to %s; it works once, until %s", s.args[0], link.Expires)
			_, err = fmt.Fprintf(s.out.W, "%s/account/enroll#token=%s\n", strings.TrimSuffix(s.cl.URL(), "/api"), link.Token)
			return err
		},
	}
}

// askForEnrollmentLink completes the request of "muster account mfa enroll".
func askForEnrollmentLink(s *session, op *client.Op) error {
	link, err := s.ask("Link", "link", "paste the link from your administrator")
	op.Body = spec.EnrollmentLink{Token: tokenOfLink(link)}
	return err
}
