package e2e

import (
	"context"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/poll"
)

// deafAgent runs the agent with a wrong key for the organization. It can log in and send heartbeats, but read nothing.
const deafAgent = `#!/bin/sh
cp -a web1/state web1/broken
sed -i 's|"signing": "[^"]*"|"signing": "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="|' web1/broken/identity.json
exec ./installed "$@" --state web1/broken
`

// withOtherEncryption returns an agent's binary that derives other keys, as if its version had changed the envelope.
func withOtherEncryption(t *testing.T, binary string) string {
	const label = "muster-message-key-v1"
	if !strings.Contains(binary, label) {
		t.Fatalf("the agent no longer derives its keys from %s", label)
	}

	return strings.ReplaceAll(binary, label, "muster-message-key-v9")
}

func TestHostFailsWithinAMinuteIfItsAgentCannotDecrypt(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: starts an agent in its own process")
	}

	t.Parallel()
	d := newDisaster(t)
	n := d.nodes[0]
	n.start().waitLogin(n.passwordFile())
	d.describe(n)
	kill := d.startAgent("web1", n)
	d.have("s3cret before", "web1")
	waitForStatus := func(status string) {
		must(t, poll.Wait(t.Context(), "the host to be "+status, time.Minute, func(context.Context) (bool, error) {
			return strings.Contains(d.run(n, asFormerAdministrator+"muster host list"), status), nil
		}))
	}

	waitForStatus("in-sync")
	kill()
	d.write("other", withOtherEncryption(t, mustRead(t, filepath.Join(d.bin, "muster-agent"))))
	d.run(n, "chmod +x other; echo edited > web1/root/conf")
	d.spawn(n, "./other run --bus amqps://"+n.bus+" --state web1/state --root web1/root")
	waitForStatus("failed")

	out := d.run(n, asFormerAdministrator+"muster host show Prod/web1")
	if !strings.Contains(out, "the agent has version") || !strings.Contains(out, "the cluster has version") {
		t.Errorf("the reason doesn't name both versions:\n%s", out)
	}
}

func TestUpgradeKeepsTheOldAgentIfTheNewOneCannotReadMessages(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: starts an agent in its own process")
	}

	t.Parallel()
	d := newDisaster(t)
	n := d.nodes[0]
	n.args = append(n.args, "--agent-packages", d.dir)
	n.start().waitLogin(n.passwordFile())
	d.describe(n)

	old := mustRead(t, filepath.Join(d.bin, "muster-agent"))
	installed := filepath.Join(d.dir, "installed")
	d.run(n, "cp $(command -v muster-agent) installed")
	d.spawn(n, "./installed run --bus amqps://"+n.bus+
		" --token-file token --name web1 --state web1/state --root web1/root")
	d.have("s3cret before", "web1")
	offer := func(binary string) {
		must(t, os.WriteFile(filepath.Join(d.dir, "muster-agent-linux-"+runtime.GOARCH), []byte(binary), 0o600))
	}

	d.write("VERSION", "2.0")
	for _, binary := range []string{deafAgent, withOtherEncryption(t, old)} {
		offer(binary)
		out := d.run(n, asFormerAdministrator+"muster agent upgrade web1 --trial 5s --yes || echo status $?")
		out += d.run(n, asFormerAdministrator+"muster host show Prod/web1")
		for _, want := range []string{"could not exchange messages", "dropped a message", "status 3"} {
			if !strings.Contains(out, want) {
				t.Errorf("the output lacks %q:\n%s", want, out)
			}
		}

		if mustRead(t, installed) != old {
			t.Fatal("the old binary was replaced")
		}
	}

	offer(old + "2")
	d.run(n, asFormerAdministrator+"muster agent upgrade web1 --yes")
	if mustRead(t, installed) != old+"2" {
		t.Error("a working binary was not installed")
	}

	poll.Until(t, "the host to be in sync", func() bool {
		return strings.Contains(d.run(n, asFormerAdministrator+"muster host list"), "in-sync")
	})

	d.run(n, "muster-agent doctor --state web1/state --root web1/root")
}
