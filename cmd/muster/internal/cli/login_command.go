package cli

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

func loginCommand() command {
	return command{
		use:    "login [URL]",
		short:  "Log in to a Muster server",
		access: offline,
		raw:    true,
		run:    logIn,
		long: `Log in to a Muster server. Other commands use this login unless you specify other credentials with
flags or environment variables. The session's token is stored in ~/.config/muster/contexts.yaml, or
below $XDG_CONFIG_HOME, where only you can read it.

By default, you log in with your browser, which also works with an OpenID provider. Set $BROWSER to
choose the browser. If the browser is on another machine, pass --no-browser and paste the code that
it shows.

With --user, you log in with a password instead. Muster asks for it, or reads it from standard input
or --password-file, and never stores it.

To keep several logins, name each one with --context. The new login becomes the current context.`,
		example: "  muster login https://muster.example.org\n" +
			"  muster login --no-browser\n" +
			"  muster login --user anna --password-file /run/anna.pw --expires 720h",
		flags: func(f *pflag.FlagSet) {
			f.String("user", "", "log in as this `USER` with a password instead of a browser ($MUSTER_USER)")
			f.Bool("no-browser", false, "print the login URL instead of opening it, and ask for the code that it shows")
			f.String("password-file", "", "read the password from this `FILE` instead of asking for it ($MUSTER_PASSWORD_FILE)")
			f.String("code", "", "one-time `CODE` from your authenticator app, if your account requires one")
			f.String("expires", "", "`DURATION` after which the session expires, up to 720h (default 12h)")
		},
	}
}

// logIn implements "muster login". It obtains a session token, and stores it as the current context. A context that is
// reused for the same server keeps its organization.
func logIn(s *session) error {
	name := cmp.Or(s.text("context"), "default")
	server, err := loginServer(s, name)
	if err != nil {
		return err
	}

	user := s.value("user")

	var session model.Session
	switch {
	case s.on("no-browser") && s.text("user") != "":
		return usagef("--no-browser cannot be combined with --user, which logs in with a password: pass only one of them")
	case s.on("no-browser") || user == "":
		session, user, err = logInWithBrowser(s, server)
	default:
		session, err = logInWithPassword(s, server, user)
	}

	if err != nil {
		return err
	}

	err = updateContexts(s.env, func(all *contexts) error {
		all.Current = name
		newLogin := login{Server: serverOf(server), User: user, Token: session.Token}
		if old := all.Contexts[all.Current]; old.Server == newLogin.Server {
			newLogin.Organization = old.Organization
		}

		newLogin.Organization = cmp.Or(s.text("org"), newLogin.Organization)
		all.Contexts[all.Current] = newLogin
		return nil
	})
	if err != nil {
		return fmt.Errorf("store the login: %w", err)
	}

	s.note("logged in as %s at %s until %s", user, serverOf(server), session.Expires)
	return nil
}

// loginServer returns the root of the API at which to log in: the argument, the first node in --server, or else the
// server that the named context has.
func loginServer(s *session, context string) (string, error) {
	if len(s.args) > 0 {
		if s.peek("server") != "" {
			return "", usagef("specify URL or --server, not both")
		}

		return rootOf(s.args[0]), nil
	}

	if first, _, _ := strings.Cut(s.value("server"), ","); first != "" {
		return rootOf(strings.TrimSpace(first)), nil
	}

	all, err := readContexts(s.env)
	return cmp.Or(all.Contexts[context].root(), defaultAPI), err
}

// logInWithPassword exchanges a user's password, and a one-time code if the account has them, for a session.
func logInWithPassword(s *session, server, user string) (session model.Session, err error) {
	cfg := client.Config{URL: server, User: user, Code: s.text("code")}
	if file := s.value("password-file"); file != "" {
		cfg.Password, err = readSecret(file)
	} else {
		cfg.Password, err = s.ask("Password for "+user, "password", "type it, or pass --password-file")
	}

	if err != nil {
		return session, err
	}

	cl, err := s.newClient(cfg)
	if err != nil {
		return session, err
	}

	body := spec.SessionRequest{Description: sessionDescription(), Expires: s.text("expires")}
	session, err = cl.CreateSession(s.ctx, body)
	if cfg.Code == "" && model.CodeOf(err) == model.Unauthenticated {
		return session, fmt.Errorf("%w (if your account uses one-time codes, pass the current code with --code)", err)
	}

	return session, err
}
