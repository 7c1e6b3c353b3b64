package serve

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

func TestPlatformsReachOnlyWhatTheOperatorAllows(t *testing.T) {
	c, err := loaded(t,
		"name: n1\nplatform-allow: 10.1.2.3/16, my lab=local, acme=192.168.7.20, acme=program.lxd, acme=pxe\n")
	if err != nil {
		t.Fatal(err)
	}

	for organization, want := range map[string]string{
		"my lab": "{true false [10.1.0.0/16] [] false false}",
		"acme":   "{false false [10.1.0.0/16 192.168.7.20/32] [program.lxd] true false}",
		"other":  "{false false [10.1.0.0/16] [] false false}",
	} {
		if got := fmt.Sprint(c.reachOf(&model.OrganizationRow{Name: organization})); got != want {
			t.Errorf("%s reaches %s, want %s", organization, got, want)
		}
	}

	for _, bad := range []string{"all", "=local", "acme=", "acme=example.org", "program."} {
		if _, err := loaded(t, "name: n1\n", "--platform-allow", bad); err == nil ||
			!strings.Contains(err.Error(), "--platform-allow") {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

func TestWrongOptionsOfPXEAreNamed(t *testing.T) {
	for _, bad := range [][]string{
		{"--pxe-listen", ":8069"}, {"--pxe-listen", "0.0.0.0:8069"}, {"--pxe-listen", "10.0.0.5"},
		{"--pxe-listen", "[::1]:8069"}, {"--pxe-dhcp", "on"}, {"--pxe-dhcp", "proxy"},
		{"--pxe-listen", "10.0.0.5:8069"}, {"--pxe-organization", "acme"},
	} {
		if _, err := loaded(t, "name: n1\n", bad...); err == nil || !strings.Contains(err.Error(), bad[0]) {
			t.Errorf("%q: %v", bad, err)
		}
	}
}
