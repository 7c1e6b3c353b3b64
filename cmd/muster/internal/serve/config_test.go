package serve

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/test/site"
)

// loaded returns the configuration from a file, arguments and the environment.
func loaded(t *testing.T, file string, args ...string) (config, error) {
	t.Helper()
	var c config
	all := &settings{FlagSet: pflag.NewFlagSet("server", pflag.ContinueOnError)}
	c.define(all)
	if err := all.Parse(args); err != nil {
		t.Fatal(err)
	}

	if file != "" {
		path := filepath.Join(t.TempDir(), "muster.yaml")
		if err := os.WriteFile(path, []byte(file), 0o600); err != nil {
			t.Fatal(err)
		}

		file = path
	}

	err := all.load(file)
	return c, err
}

// openTestServer opens a node on free local ports until the test ends.
func openTestServer(t *testing.T, args ...string) *server {
	t.Helper()
	m, log := openLoggedServer(t, testServerConfig(t, args...))
	t.Cleanup(func() { site.CheckPanics(t, log()) })
	return m
}

func testServerConfig(t *testing.T, args ...string) config {
	t.Helper()
	c, err := loaded(t, "", append([]string{
		"--name", "n1", "--data", t.TempDir(), "--http", "127.0.0.1:0", "--cluster", "127.0.0.1:0", "--gossip", "127.0.0.1:0",
		"--bus-listen", "127.0.0.1:0", "--advertise", "127.0.0.1", "--drain", "0s",
	}, args...)...)
	if err != nil {
		t.Fatal(err)
	}

	return c
}

// openLoggedServer opens a node until the test ends, and returns a function that reads its log.
func openLoggedServer(t *testing.T, c config) (*server, func() string) {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { log.Close() })
	m, err := openServer(t.Context(), c, slog.New(slog.NewTextHandler(log, nil)))
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		if err := m.shutdown(); err != nil {
			t.Error(err)
		}
	})

	return m, func() string {
		text, err := os.ReadFile(log.Name())
		if err != nil {
			t.Error(err)
		}

		return string(text)
	}
}

func TestFlagsOverEnvironmentOverFileOverDefaults(t *testing.T) {
	t.Setenv("MUSTER_HTTP", ":2")
	t.Setenv("MUSTER_GOSSIP", ":22")
	t.Setenv("MUSTER_BOOTSTRAP_EXPECT", "1")
	c, err := loaded(t, "name: n7\nhttp: ':3'\ngossip: ':33'\ncluster: ':333'\nbootstrap-expect: 5\n", "--http", ":1")
	if err != nil {
		t.Fatal(err)
	}

	for what, v := range map[string][2]any{
		"flag":                {c.HTTP, ":1"},
		"environment":         {c.Gossip, ":22"},
		"number there":        {c.BootstrapExpect, 1},
		"file":                {c.Cluster, ":333"},
		"another of file":     {c.Name, "n7"},
		"default":             {c.BusListen, ":5671"},
		"default log level":   {c.LogLevel, "info"},
		"default data":        {c.Data, "/var/lib/muster"},
		"nothing":             {c.Join, ""},
		"no broker by itself": {c.Bus, ""},
	} {
		if v[0] != v[1] {
			t.Errorf("%s: %v, expected %v", what, v[0], v[1])
		}
	}
}

func TestPublicURL(t *testing.T) {
	for text, ok := range map[string]bool{
		"https://muster.example.org/api": true,
		"http://h:8000/api/":             true,
		"muster.example.org":             false,
		"ftp://h/api":                    false,
		"https://u:p@h/api":              false,
		"https://h/api?x":                false,
	} {
		if c, err := loaded(t, "name: n1\ndrain: 4s\npublic-url: '"+text+"'\n"); (err == nil) != ok ||
			(err == nil && (c.PublicURL != text || c.Drain != 4*time.Second)) {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestInvalidConfiguration(t *testing.T) {
	for name, c := range map[string]struct {
		file string
		args []string
		want []string
	}{
		"unknown key": {
			file: "name: n1\nhtpt: ':1'\n",
			want: []string{`there is no setting "htpt"`, "line 2", "names of the flags"},
		},
		"a second document":   {file: "name: n1\n---\njoin: a:1\n", want: []string{"line 3", "second document"}},
		"no YAML":             {file: "name: [n1\n", want: []string{"muster.yaml", "line 1"}},
		"a word for a number": {file: "bootstrap-expect: many\n", want: []string{"line 1", "many"}},
		"no address":          {args: []string{"--http", "8000"}, want: []string{"--http", `"8000"`, ":8000"}},
		"no such port":        {args: []string{"--gossip", ":70000"}, want: []string{"--gossip", "70000"}},
		"a name with blanks":  {args: []string{"--name", "node 1"}, want: []string{"--name", "node 1", "lower-case"}},
		"a name in capitals":  {args: []string{"--name", "N1"}, want: []string{"--name", "N1", "lower-case"}},
		"no data":             {args: []string{"--data", ""}, want: []string{"--data is empty"}},
		"an even number":      {args: []string{"--bootstrap-expect", "2"}, want: []string{"1, 3, 5 or 7"}},
		"four":                {args: []string{"--bootstrap-expect", "4"}, want: []string{"1, 3, 5 or 7"}},
		"expecting whom": {
			args: []string{"--bootstrap-expect", "3"},
			want: []string{"--bootstrap-expect needs --join", "--token-file"},
		},
		"expecting by what": {
			args: []string{"--bootstrap-expect", "3", "--join", "a:1,b:1"},
			want: []string{"--token-file with a secret"},
		},
		"join without token": {
			args: []string{"--join", "a:1"},
			want: []string{"--join needs --token-file", "muster cluster token create"},
		},
		"join where": {
			args: []string{"--join", "a", "--token-file", "f"},
			want: []string{`--join "a"`, "n1.example.org:8001"},
		},
		"join one of two where": {args: []string{"--join", "a:1,b", "--token-file", "f"}, want: []string{`--join "b"`}},
		"join at a port only": {
			args: []string{"--join", ":8001", "--token-file", "f"},
			want: []string{`--join ":8001" has no usable host`},
		},
		"join at every address": {
			args: []string{"--join", "0.0.0.0:8001", "--token-file", "f"},
			want: []string{"has no usable host"},
		},
		"join at port 0": {
			args: []string{"--join", "n1:0", "--token-file", "f"},
			want: []string{"no port from 1 to 65535"},
		},
		"every address advertised": {
			args: []string{"--advertise", "0.0.0.0"},
			want: []string{"--advertise 0.0.0.0", "cannot reach"},
		},
		"every address of IPv6": {args: []string{"--advertise", "::"}, want: []string{"--advertise ::", "cannot reach"}},
		"a multicast address": {
			args: []string{"--advertise", "224.0.0.1"},
			want: []string{"--advertise 224.0.0.1", "cannot reach"},
		},
		"the broadcast address": {
			args: []string{"--advertise", "255.255.255.255"},
			want: []string{"--advertise 255.255.255.255", "cannot reach"},
		},
		"brackets advertised": {
			args: []string{"--advertise", "[::1]"},
			want: []string{`--advertise "[::1]"`, "without port and brackets"},
		},
		"a port advertised": {
			args: []string{"--advertise", "10.0.0.1:8001"},
			want: []string{"without port", "--cluster"},
		},
		"a URL advertised":        {args: []string{"--advertise", "http://n1"}, want: []string{"host name or an address"}},
		"half an address":         {args: []string{"--advertise", "10.0.0"}, want: []string{"host name or an address"}},
		"an address without port": {args: []string{"--cluster", "[::1]"}, want: []string{`--cluster "[::1]"`, "[::1]:8000"}},
		"no broker":               {args: []string{"--bus", "http://x"}, want: []string{"--bus is not a broker's address"}},
		"a certificate of an hour": {
			args: []string{"--certificate-life", "1h"},
			want: []string{"--certificate-life 1h0m0s", "24h to 43800h"},
		},
		"a gossip key for ever": {
			file: "gossip-key-life: 100000h\n",
			want: []string{"--gossip-key-life 100000h0m0s", "1h to 8760h"},
		},
		"a multiplier of 0": {
			args: []string{"--raft-multiplier", "0"},
			want: []string{"--raft-multiplier 0", "1 to 10"},
		},
		"a large multiplier": {file: "raft-multiplier: 11\n", want: []string{"--raft-multiplier 11", "1 to 10"}},
		"no such log store": {
			args: []string{"--raft-store", "lmdb"},
			want: []string{`--raft-store "lmdb"`, "wal or boltdb"},
		},
		"a mapping for a value": {file: "raft: {store: wal}\n", want: []string{"line 1", `one value for "raft"`}},
		"two faults":            {args: []string{"--bus", "x", "--name", "-"}, want: []string{"--bus", "--name"}},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := loaded(t, c.file, append([]string{"--name", "n1"}, c.args...)...)
			if err == nil {
				t.Fatal("it was taken")
			}

			for _, w := range c.want {
				if !strings.Contains(err.Error(), w) {
					t.Errorf("the error is %q, expected %q in it", err, w)
				}
			}
		})
	}
}

func TestErrorNamesTheEnvironmentVariable(t *testing.T) {
	t.Setenv("MUSTER_BOOTSTRAP_EXPECT", "many")
	if _, err := loaded(t, "", "--name", "n1"); err == nil || !strings.Contains(err.Error(), "MUSTER_BOOTSTRAP_EXPECT") {
		t.Errorf("the error is %v; it should name the variable", err)
	}
}

// The cluster package has the same rule for names.
func TestNodeNames(t *testing.T) {
	for name, good := range map[string]bool{
		"n1":                    true,
		"a":                     true,
		"node-1.example.com":    true,
		strings.Repeat("a", 63): true,
		"":                      false,
		"-":                     false,
		"a-":                    false,
		"A":                     false,
		"a b":                   false,
		"a/b":                   false,
		strings.Repeat("a", 64): false,
	} {
		if nodeName().MatchString(name) != good {
			t.Errorf("%q: good is %v, expected %v", name, !good, good)
		}
	}
}

func TestCertificateAndGossipKeyLife(t *testing.T) {
	t.Parallel()
	c, err := loaded(t, "name: n1\ncertificate-life: 48h\n", "--gossip-key-life", "2h")
	if err != nil || c.CertificateLife != 48*time.Hour || c.GossipKeyLife != 2*time.Hour {
		t.Fatalf("%+v, %v", c, err)
	}

	st, err := openTestServer(t, "--certificate-life", "48h").core.cluster.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	ends := st.Members[0].CertExpires
	if left := time.Until(ends); left > 48*time.Hour || left < 47*time.Hour {
		t.Errorf("the certificate ends at %s ", ends)
	}
}

func TestNamesAndAddressesCanBeAdvertised(t *testing.T) {
	for _, host := range []string{"n1", "n1.example.org", "10.0.0.1", "::1", "fd00::1", "muster_1.local."} {
		if _, err := loaded(t, "", "--name", "n1", "--advertise", host); err != nil {
			t.Errorf("%s: %v", host, err)
		}
	}
}

// A member needs no token to find the others again.
func TestMemberNeedsNoTokenToJoin(t *testing.T) {
	m := openTestServer(t)
	c, err := loaded(t, "", "--name", "n1", "--data", m.cfg.Data, "--join", "n2:8001, n3:8001")
	if err != nil {
		t.Fatal(err)
	}

	if boot, err := c.bootstrap(); err != nil || len(boot.Join) != 2 {
		t.Errorf("it starts with %+v, %v", boot, err)
	}
}
