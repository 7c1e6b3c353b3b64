package sys

import (
	"os"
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
