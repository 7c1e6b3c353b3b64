package serve

import (
	"fmt"
	"strings"
	"testing"
)

func TestPlatformsReachOnlyWhatTheOperatorAllows(t *testing.T) {
	c, err := loaded(t, "name: n1\nplatform-allow: 10.1.2.3/16, my lab=local, acme=192.168.7.20, acme=program.lxd\n")
	if err != nil {
		t.Fatal(err)
	}
	for organization, want := range map[string]string{
		"my lab": "{true false [10.1.0.0/16] []}", "acme": "{false false [10.1.0.0/16 192.168.7.20/32] [program.lxd]}", "other": "{false false [10.1.0.0/16] []}",
	} {
		if got := fmt.Sprint(c.reachOf(organization)); got != want {
			t.Errorf("%s reaches %s, want %s", organization, got, want)
		}
	}
	for _, bad := range []string{"all", "=local", "acme=", "acme=example.org", "program."} {
		if _, err := loaded(t, "name: n1\n", "--platform-allow", bad); err == nil || !strings.Contains(err.Error(), "--platform-allow") {
			t.Errorf("%q: %v", bad, err)
		}
	}
}
