package machines

import (
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// BootLink returns the secret part of the URLs from which a machine's installer downloads its files and to which it
// reports. The secret is derived, so it is the same on every node and in every attempt.
func BootLink(r state.Reader, i *model.MachineRow) (string, error) {
	_, seed, err := instances.MachineToken(r, i.OrgID, i.ID)
	if err != nil {
		return "", err
	}

	secret, err := hkdf.Key(sha256.New, seed, nil, "muster: boot link", 16)
	if err != nil {
		return "", fmt.Errorf("derive the addresses of a machine: %w", err)
	}

	return i.HostID + "." + hex.EncodeToString(secret), nil
}

// MachineOfBootLink returns the machine that a BootLink belongs to. A link is valid only while the machine is being
// provisioned. It can fail with a NotFound error.
func MachineOfBootLink(r state.Reader, link string) (*model.MachineRow, error) {
	hostID, _, _ := strings.Cut(link, ".")
	if i, ok := state.Get[model.MachineRow](r, hostID); ok && isBeingInstalled(r, i) &&
		lookup.OrganizationExists(r, i.OrgID) {
		if want, err := BootLink(r, i); err == nil && subtle.ConstantTimeCompare([]byte(link), []byte(want)) == 1 {
			return i, nil
		}
	}

	return nil, model.Errorf(model.NotFound,
		"this address is invalid: the addresses of an installation work until its agent enrolls or its machine is destroyed")
}

// isBeingInstalled reports whether a driver is provisioning the machine. It is false for a machine that waits to enroll
// again, because its old URLs may be known from logs and from copies of the machine.
func isBeingInstalled(r state.Reader, i *model.MachineRow) bool {
	w, ok := state.Get[model.MachineWork](r, i.ID)
	return ok && w.Provisions() && i.Provisioning
}

// warnOfOldAgent adds a warning to a machine's timeline for each file of its distribution that still installs ComodIT's
// agent. Such a machine would never enroll.
func warnOfOldAgent(tx *state.Tx, machine *model.MachineRow) error {
	_, distribution, err := lookup.DistributionOf(tx, machine.OrgID, machine.HostID)
	if err != nil {
		return nil //nolint:nilerr // a host may have no distribution
	}

	for _, f := range *distribution.FileList() {
		lines := plan.OldAgentLines(tx.Untracked(), distribution, machine.HostID, f.Name)
		if len(lines) == 0 {
			continue
		}

		text := fmt.Sprintf(
			"file %q of distribution %q installs comodit-agent, which no longer exists, so the host will not become ready: "+
				"replace it in lines %s as docs/reference/provisioning.md shows under \"Installers\"",
			f.Name, distribution.Name, strings.Join(lines, ", "))
		if err := notify.MachineEntry(tx, machine.HostID, model.MachineEntry{
			MachineID: machine.ID,
			Step:      "check",
			Result:    model.StepWarning,
			Text:      text,
		}); err != nil {
			return err
		}
	}

	return nil
}
