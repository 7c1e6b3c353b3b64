package sys

import (
	"os"
	"regexp"
	"strings"
)

// ProxyEnvironment returns the agent's variables that name proxies, for programs that download.
func ProxyEnvironment() (env []string) {
	for _, name := range []string{"HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy"} {
		if value := os.Getenv(name); value != "" {
			env = append(env, strings.ToLower(name)+"="+value) // wget knows only these; the last one wins
		}
	}

	return env
}

// proxyLogin matches a variable up to the end of its user and password. The scheme is optional.
var proxyLogin = regexp.MustCompile(`(?s)^(\w+=(?:\w+://)?).*@`)

// PublicProxyEnvironment is like ProxyEnvironment, but removes user names and passwords. It is for programs that run as
// other users, who could read them.
func PublicProxyEnvironment() []string {
	env := ProxyEnvironment()
	for i, variable := range env {
		env[i] = proxyLogin.ReplaceAllString(variable, "$1")
	}

	return env
}
