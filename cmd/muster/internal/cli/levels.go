package cli

// templateLevel returns the type of object that a file or parameter belongs to, from the flags.
func templateLevel(s *session) (string, error) {
	if of := s.given("application", "platform", "distribution"); len(of) == 1 {
		return of[0], nil
	}

	return "", usagef("of what? specify one of --application, --platform and --distribution")
}

// settingLevel returns the innermost level in the flags, or else the result of scopeLevel.
func settingLevel(s *session) (string, error) {
	of := s.given("application", "platform", "distribution", "hostgroup", "role")
	host := s.text("host") != ""
	switch {
	case len(of) > 1:
		return "", usagef("specify one of --application, --platform, --distribution, --hostgroup and --role")
	case len(of) == 0:
		return scopeLevel(s)
	case of[0] == "application" && !host:
		return "", usagef("--application names an application on a host: pass --host too")
	case (of[0] == "hostgroup" || of[0] == "role") && host:
		return "", usagef("--%s and --host name two places: specify one", of[0])
	case host:
		return map[string]string{
			"application":  "context",
			"platform":     "platformcontext",
			"distribution": "distributioncontext",
		}[of[0]], nil
	}

	return of[0], nil
}

// scopeLevel returns host, environment or organization, whichever is innermost. As for hosts, the environment may come
// from a variable or the login. --no-environment means the organization.
func scopeLevel(s *session) (string, error) {
	level, err := flagLevel(s)
	if s.on("no-environment") {
		if level != "organization" {
			return "", usagef("pass --no-environment or --%s, not both", level)
		}
	} else if level == "organization" && s.environment(s.organization()) != "" {
		level = "environment"
	}

	return level, err
}

// flagLevel is like scopeLevel, but ignores the default environment. Logs use it, because the organization's log
// contains more than an environment's.
func flagLevel(s *session) (string, error) {
	return append(s.given("host", "environment"), "organization")[0], nil
}

// given returns the flags that have values.
func (s *session) given(flags ...string) (names []string) {
	for _, name := range flags {
		if s.peek(name) != "" {
			names = append(names, name)
		}
	}

	return names
}
