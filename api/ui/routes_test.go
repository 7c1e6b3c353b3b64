package ui

import (
	"os"
	"regexp"
	"testing"
)

// A screen that the server doesn't know works when the page navigates to it, but not from a link or after a reload.
func TestEveryRouteOfThePageIsServed(t *testing.T) {
	source, err := os.ReadFile("static/routes.js")
	if err != nil {
		t.Fatal(err)
	}

	routes := regexp.MustCompile(`(?m)^  \["(/[^"]*)", "`).FindAllSubmatch(source, -1)
	if len(routes) == 0 {
		t.Fatal("routes.js has no routes")
	}

	for _, route := range routes {
		if !isScreen(string(route[1])) {
			t.Errorf("%s is not served: add it to isScreen", route[1])
		}
	}
}
