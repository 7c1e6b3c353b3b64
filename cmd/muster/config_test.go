package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCommandLineOfServerAndDev(t *testing.T) {
	data := t.TempDir()
	passwordFile := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(passwordFile, []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}

	for name, c := range map[string]struct {
		args []string
		code int
		want string
	}{
		"help":            {[]string{"--help"}, 0, "muster dev"},
		"nothing":         {nil, 0, "muster server --help"},
		"version":         {[]string{"--version"}, 0, "muster dev\n"},
		"unknown":         {[]string{"serve"}, exitUsage, `unknown command "serve"`},
		"server help":     {[]string{"server", "--help"}, 0, "--bootstrap-expect 3 --join"},
		"server argument": {[]string{"server", "now"}, exitUsage, "now"},
		"server flag":     {[]string{"server", "--fast"}, exitUsage, "--fast"},
		"server level":    {[]string{"server", "--name", "n1", "--log-level", "loud"}, exitUsage, `--log-level "loud"`},
		"server config":   {[]string{"server", "--config", data + "/absent"}, exitUsage, "absent"},
		"dev help":        {[]string{"dev", "--help"}, 0, "dev.json"},
		"dev nodes":       {[]string{"dev", "--nodes", "2", "--data", data}, exitUsage, "specify 1 or 3"},
		"dev address":     {[]string{"dev", "--http", "8000", "--data", data}, exitUsage, "127.0.0.1:8000"},
		"dev level":       {[]string{"dev", "--log-level", "loud", "--data", data}, exitUsage, "debug, info"},
		"join needs a file": {
			[]string{"cluster", "join", "a:1", "--user", "u", "--password-file", passwordFile},
			exitUsage,
			"--token-file",
		},
	} {
		t.Run(name, func(t *testing.T) {
			out, errs, code := muster(t, c.args...)
			if code != c.code || !strings.Contains(out+errs, c.want) {
				t.Errorf("status %d, expected %d; expected %q in\n%s%s", code, c.code, c.want, out, errs)
			}
		})
	}
}
