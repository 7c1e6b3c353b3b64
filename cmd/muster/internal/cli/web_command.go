package cli

import (
	"errors"
	"fmt"
	"net/url"
	"os/exec"
	"runtime"
	"strings"

	"github.com/spf13/pflag"
)

func webCommand() command {
	return command{
		use:   "web",
		short: "Open the web interface in a browser, signed in",
		run:   openWeb,
		raw:   true,
		long: `Open the web interface for the current organization, and sign in with your login. The page shows
your account and asks you to confirm. The URL works once, and expires after 60 seconds.

Set $BROWSER to choose the browser. Without a desktop, the command only prints the URL. On a shared
machine, pass --print, because other users can see the browser's arguments.`,
		example: "  muster web\n  muster web --org acme --print",
		flags:   func(f *pflag.FlagSet) { f.Bool("print", false, "print the URL instead of opening a browser") },
	}
}

// openWeb implements "muster web". It requests a one-time sign-in code, prints an address of the web interface that
// contains it, and opens that in a browser unless --print is set.
func openWeb(s *session) error {
	answer, err := s.cl.CreateSignInCode(s.ctx)
	if err != nil {
		return err
	}

	address := strings.TrimSuffix(s.cl.URL(), "/api") + "/"
	if org, err := s.configuredOrganization("."); err == nil && org != "" {
		address += "o/" + url.PathEscape(org)
	}

	address += "#code=" + url.QueryEscape(answer.Code)
	s.reported = true
	if _, err := fmt.Fprintln(s.cmd.OutOrStdout(), address); err != nil || s.on("print") {
		return err
	}

	if err := openBrowser(s.env, address); err != nil {
		s.note("open this address within 60 seconds (%v)", err)
	}

	return nil
}

// openBrowser starts the user's browser, and does not wait for it.
func openBrowser(env func(string) string, address string) error {
	argv := strings.Fields(env("BROWSER"))
	switch {
	case len(argv) > 0:
	case runtime.GOOS == "darwin":
		argv = []string{"open"}
	case runtime.GOOS == "windows":
		argv = []string{"rundll32", "url.dll,FileProtocolHandler"}
	case env("DISPLAY") != "" || env("WAYLAND_DISPLAY") != "":
		argv = []string{"xdg-open"}
	default:
		return errors.New("there is no desktop to open a browser on")
	}

	browser := exec.Command(argv[0], append(argv[1:], address)...)
	if err := browser.Start(); err != nil {
		return err
	}

	return browser.Process.Release()
}
