package main

import (
	"flag"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func writeConfig(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "agent.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}

	return path
}

func TestFlagsWinOverTheConfiguration(t *testing.T) {
	t.Parallel()
	path := writeConfig(t, "bus: [amqps://a, amqps://b]\nname: web1\nstate: /srv/agent\n")
	for args, urls := range map[string]list{"": {"amqps://a", "amqps://b"}, "--bus amqps://c": {"amqps://c"}} {
		var f runFlags
		set := flag.NewFlagSet("", flag.ContinueOnError)
		f.define(set)
		err := parseWithConfig(set, append(strings.Fields(args), "--name", "web2", "--config", path), io.Discard)
		if err != nil || !slices.Equal(f.urls, urls) || f.name != "web2" || f.state != "/srv/agent" ||
			f.tokenFile != filepath.Join(filepath.Dir(path), "token") {
			t.Errorf("%q: %+v, %v", args, f, err)
		}
	}
}

func TestWrongConfigurationIsExplained(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"name: a\nbuss: x":     `line 2: there is no setting "buss"`,
		"name: [a, b]":         "line 1: specify one value for name",
		"name: a\n---\nbus: b": "line 3: there is a second document",
		"allow: []":            "allow is an empty list",
		"allow: [patch, ssh]":  `"ssh" is not one of inventory,changes`,
		"session-users: []":    "session-users is an empty list",
		"bus:":                 "line 1: specify one value for bus",
		"step-timeout: soon":   `"soon" is not a valid value for step-timeout`,
		"BUS=amqps://a":        "write lines like",
	} {
		if code, _, stderr := run(t, "run", "--config", writeConfig(t, text)); code != exitUsage ||
			!strings.Contains(stderr, want) {
			t.Errorf("%q: status %d, %s", text, code, stderr)
		}
	}

	if code, _, stderr := run(t, "status", "--config", "/nowhere"); code != exitFailed ||
		!strings.Contains(stderr, "/nowhere") {
		t.Errorf("a missing file: status %d, %s", code, stderr)
	}
}

func FuzzAgentConfig(f *testing.F) {
	f.Add([]byte("bus: [amqps://a, amqps://b]\nname: &n web1\nstate: *n\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if values, _ := decodeConfig(data); len(values["state"]) > 1 {
			t.Errorf("several state directories: %v", values)
		}
	})
}

func TestCredentialsFillInAndTheBusOutlivesThem(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	config := writeConfig(t, "name: web1")
	for name, text := range map[string]string{"muster.bus": "amqps://a amqps://[::1]\n", "muster.token": "secret"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	var fresh runFlags
	if err := fresh.useCredentials([]string{"/nowhere", dir}, config); err != nil ||
		fresh.tokenFile != filepath.Join(dir, "muster.token") {
		t.Errorf("%+v, %v", fresh, err)
	}

	configured := runFlags{urls: list{"amqps://c"}, tokenFile: config}
	if err := configured.useCredentials([]string{dir}, config); err != nil ||
		len(configured.urls) != 1 || configured.tokenFile != config {
		t.Errorf("credentials won over flags: %+v, %v", configured, err)
	}

	saved, _ := os.ReadFile(config)
	if values, err := decodeConfig(saved); err != nil ||
		!slices.Equal(values["bus"], []string{"amqps://a", "amqps://[::1]"}) {
		t.Errorf("%v in:\n%s", err, saved)
	}
}
