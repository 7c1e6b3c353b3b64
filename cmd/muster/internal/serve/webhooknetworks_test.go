package serve

import (
	"strings"
	"testing"
)

func TestWebhookNetworks(t *testing.T) {
	c, err := loaded(t, "name: n1\nwebhook-allow: 10.1.2.3/16, 192.168.7.20\naudit-mib: 2\n", "--audit-age", "48h")
	if err != nil {
		t.Fatal(err)
	}

	all, err := c.webhookNetworks()
	if err != nil || len(all) != 2 || all[0].String() != "10.1.0.0/16" ||
		all[1].String() != "192.168.7.20/32" || c.AuditMiB != 2 {
		t.Errorf("%v, %v", all, err)
	}

	for _, bad := range [][2]string{{"--webhook-allow", "example.org"}, {"--audit-age", "1h"}, {"--audit-mib", "0"}} {
		if _, err := loaded(t, "name: n1\n", bad[0], bad[1]); err == nil || !strings.Contains(err.Error(), bad[0]) {
			t.Errorf("%v: %v", bad, err)
		}
	}
}
