package cli

import (
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/slicesx"
)

// settingLevelFlags adds the flags that settingLevel reads.
func settingLevelFlags(f *pflag.FlagSet) {
	f.String("app", "", "`NAME` of the application that the setting is for, with --host or --role")
	f.String("platform", "", "`NAME` of a platform; with --host, the platform's settings for that host")
	f.String("distribution", "", "`NAME` of a distribution; with --host, the distribution's settings for that host")
	for _, param := range []string{"env", "role", "host", "app", "plat", "dist"} {
		pathFlag(f, param)
	}
}

// settingLevel returns the level of a setting, which only the flags determine.
func settingLevel(s *session) (string, error) {
	owners := s.given("app", "platform", "distribution", "role")
	hasHost := s.text("host") != ""
	switch {
	case slices.Equal(owners, []string{"app", "role"}) && !hasHost && s.peek("env") == "":
		return "role", s.qualifyKey()
	case len(owners) > 1:
		return "", usagef("a setting belongs to one level: specify one of --app, --platform, --distribution and --role")
	case len(owners) == 0:
		return flagLevel(s)
	case owners[0] == "app" && !hasHost:
		return "", usagef("--app selects an application on one host or in a role: pass --host or --role too")
	case owners[0] == "role" && hasHost:
		return "", usagef("--role and --host select two levels: pass only one of them")
	case owners[0] == "app":
		return "context", nil
	case hasHost:
		return owners[0] + "context", nil
	case s.peek("env") != "":
		return "", usagef("--%s and --env select two levels: pass only one of them", owners[0])
	}

	return owners[0], nil
}

// qualifyKey turns the first argument into APPLICATION:KEY, under which a role stores a setting for the application in
// --app.
func (s *session) qualifyKey() error {
	if len(s.args) == 0 {
		return usagef("a role's settings for one application are listed as APPLICATION:KEY: omit --app")
	}

	if prefix := model.QualifiedKey(s.text("app"), ""); !strings.HasPrefix(s.args[0], prefix) {
		s.args[0] = prefix + s.args[0]
	}

	return nil
}

// flagLevel returns "host" for --host, "environment" for --env, and otherwise "organization". Neither the context nor
// the number of environments has a say, so that a command line means the same everywhere.
func flagLevel(s *session) (string, error) {
	switch {
	case s.peek("host") != "":
		return "host", nil
	case s.peek("env") != "":
		return "environment", nil
	}

	return "organization", nil
}

// given returns the flags that have values.
func (s *session) given(flags ...string) []string {
	return slicesx.Filter(flags, func(name string) bool { return s.peek(name) != "" })
}
