package main

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/internal/sdnotify"
)

// progressFile is in the state directory. It has one line: a phase, a space, and a human-readable status. install.sh
// waits for a phase and prints the status. The file stays when the agent stops.
const progressFile = "progress"

type phase string

const (
	phaseConnecting phase = "connecting"
	phaseWaiting    phase = "waiting" // on the list of machines that someone may accept
	phaseConnected  phase = "connected"
)

// progress tells systemd and install.sh how far the agent has come.
type progress struct {
	service  *sdnotify.Service
	stateDir string
}

// report writes the file first, so that it never describes an earlier process once systemctl restart has returned.
func (p progress) report(current phase, status string) {
	line := string(current) + " " + status + "\n"
	_ = os.WriteFile(filepath.Join(p.stateDir, progressFile), []byte(line), 0o600) // the agent works without it
	p.service.Ready(status)
}

// reportDiscovery reports the outcome of a request to join that has not enrolled the machine.
func (p progress) reportDiscovery(status string, isListed bool) {
	if isListed {
		p.report(phaseWaiting, status)
	} else {
		p.report(phaseConnecting, status)
	}
}

func (p progress) reportConnection(isConnected bool, id agent.Identity) {
	if !isConnected {
		p.report(phaseConnecting, "Not connected to the bus; muster-agent doctor says why")
		return
	}

	p.report(phaseConnected, fmt.Sprintf("Connected; enrolled as host %s in environment %s of organization %s",
		id.Host, id.Environment, id.Organization))
}
