package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/agenttest"
)

func TestDoctorBeforeEnrollmentChangesNothing(t *testing.T) {
	t.Parallel()
	o := agenttest.Start(t)
	state := filepath.Join(t.TempDir(), "state")
	ready := "token-file: " + o.TokenFile() + "\nbus: " + o.URL
	for _, c := range []struct {
		config, environment string
		code                int
		text                string
	}{
		{ready, "", exitOK, "the token can enroll this machine"},
		{"name: a", "", exitFailed, "Pass --bus"},
		{"bus: " + o.URL, "", exitFailed, "needs a token"},
		{"token-file: /dev/null\nbus: " + o.URL, "", exitFailed, "Write the complete output"},
		{ready + "\nproxy: http://u:s3cret@127.0.0.1:1", "", exitFailed, "the proxy runs"},
		{"bus: amqps://224.0.0.1", "HTTPS_PROXY=\"http://u:s3cret@127.0.0.1:1\"\nNO_PROXY=other",
			exitFailed, "the proxy runs"},
		{"bus: amqps://224.0.0.1", "HTTPS_PROXY=http://127.0.0.1:1\nNO_PROXY=224.0.0.1", exitFailed, "the bus 224.0.0.1"},
	} {
		config := writeConfig(t, c.config)
		if err := os.WriteFile(filepath.Join(filepath.Dir(config), "environment"), []byte(c.environment), 0o600); err != nil {
			t.Fatal(err)
		}

		p := start(t, "doctor", "--config", config, "--state", state, "--timeout", "1m")
		<-p.done
		code := p.cmd.ProcessState.ExitCode()
		out := p.out.String()
		if code != c.code || !strings.Contains(out, c.text) || strings.Contains(out, "s3cret") {
			t.Errorf("%q: status %d, want %d and %q:\n%s", c.config, code, c.code, c.text, out)
		}
	}

	if _, err := os.Stat(state); err == nil {
		t.Error("the state directory was created")
	}
}

func TestDoctorIgnoresTheProxyOfItsShell(t *testing.T) {
	t.Setenv("https_proxy", "http://127.0.0.1:1")
	t.Setenv("NO_PROXY", "other")
	p := start(t, "doctor", "--config", writeConfig(t, "bus: amqps://224.0.0.1"), "--state", t.TempDir())
	<-p.done
	if out := p.out.String(); !strings.Contains(out, "the bus 224.0.0.1") {
		t.Errorf("doctor takes another route than the service:\n%s", out)
	}
}
