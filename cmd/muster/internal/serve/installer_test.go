package serve

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/muster-hq/muster/cluster"
)

func installsOf(cfg config, name string, members int) installs {
	cfg.Name = name
	return installs{
		cfg: cfg,
		api: "[::]:8000",
		hub: "[::]:5671",
		ca:  func() string { return "ca" },
		key: func(string) (*ecdsa.PrivateKey, error) { return ecdsa.GenerateKey(elliptic.P256(), rand.Reader) },
		members: func() []cluster.Member {
			return []cluster.Member{
				{Name: "n1", ClusterAddr: "n1:8001"},
				{Name: "n2", ClusterAddr: "[fd00::2]:8001"},
				{Name: "n3", ClusterAddr: "n3:8001"},
			}[:members]
		},
	}
}

// The script comes from a node that joined after the line was printed.
func TestLineHasReachableAddressesAndFitsEveryNode(t *testing.T) {
	const hubs = "amqps://[fd00::2]:5671' --bus 'amqps://"
	for _, c := range []struct {
		cfg              config
		asked, node, bus string
	}{
		{config{}, "http://localhost:8000", "http://n1:8000", hubs + "n1:5671"},
		{config{}, "http://nat:8000", "http://nat:8000", hubs + "nat:5671"},
		{config{}, "https://Balancer:443", "https://balancer", hubs + "n1:5671"},
		{config{PublicURL: "https://m/api/", PublicBusURL: "amqps://b:443"}, "http://n1:8000", "https://m", "amqps://b:443"},
		{config{Bus: "amqps://muster:secret@rabbit:5671/%2f"}, "http://n1:8000", "http://n1:8000", "amqps://rabbit:5671/%2f"},
	} {
		line, warnings := installsOf(c.cfg, "n1", 2).line(httptest.NewRequest(http.MethodPost, c.asked, nil), "token")
		w := httptest.NewRecorder()
		installsOf(c.cfg, "n3", 3).handler(nil).ServeHTTP(w,
			httptest.NewRequest(http.MethodGet, c.node+"/agent/install.sh", nil))
		for _, want := range []string{
			"'" + c.node + "/agent/install.sh'",
			`" --node '` + c.node + `' --bus '` + c.bus + "')",
			fmt.Sprintf("%x", sha256.Sum256(w.Body.Bytes())),
		} {
			if !strings.Contains(line, want) {
				t.Errorf("%s: the line lacks %s: %s", c.asked, want, line)
			}
		}

		if len(warnings) != 1 || !strings.Contains(warnings[0], "no agent packages") {
			t.Errorf("%s: warnings %q", c.asked, warnings)
		}
	}
}

func TestHostHeaderCannotInjectCommands(t *testing.T) {
	in := installsOf(config{}, "n1", 1)
	r := httptest.NewRequest(http.MethodGet, "/agent/install.sh", nil)
	w := httptest.NewRecorder()
	r.Host = "a'$(injected)'"
	in.handler(nil).ServeHTTP(w, r)
	if line, _ := in.line(r, "token"); line != "" || w.Code != http.StatusBadRequest ||
		strings.Contains(w.Body.String(), "injected") {
		t.Errorf("line %q, status %d: %s", line, w.Code, w.Body)
	}
}

func TestPublicBusURLIsValidated(t *testing.T) {
	for url, valid := range map[string]bool{
		"amqps://a:1,amqp://b/v": true,
		"a:5671":                 false,
		"https://a":              false,
		"amqps://u:p@a":          false,
	} {
		if err := (&config{PublicBusURL: url}).checkPublicBus(); (err == nil) != valid {
			t.Errorf("%s: %v", url, err)
		}
	}
}
