package machines

import (
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/instances"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// BootLink returns the secret in the addresses at which the installer of a machine gets its files and reports. It is
// derived, so every node and every attempt has the same one.
func BootLink(r state.Reader, i *model.InstanceRow) (string, error) {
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

// InstanceOfBootLink returns the machine that a result of BootLink belongs to, until its agent enrolls. Error:
// NotFound.
func InstanceOfBootLink(r state.Reader, link string) (*model.InstanceRow, error) {
	hostID, _, _ := strings.Cut(link, ".")
	if i, ok := state.Get[model.InstanceRow](r, hostID); ok && isBeingInstalled(r, i) &&
		lookup.OrganizationThere(r, i.OrgID) {
		if want, err := BootLink(r, i); err == nil && subtle.ConstantTimeCompare([]byte(link), []byte(want)) == 1 {
			return i, nil
		}
	}

	return nil, model.Errorf(model.NotFound,
		"this address is invalid: the addresses of an installation work until its agent enrolls or its machine is destroyed")
}

// isBeingInstalled is false for a machine that awaits a second enrollment: its old addresses are in logs and on its
// copies.
func isBeingInstalled(r state.Reader, i *model.InstanceRow) bool {
	w, ok := state.Get[model.MachineWork](r, i.ID)
	return ok && w.Provisions() && i.Provisioning
}

// warnOfOldAgent says in the timeline which lines of a distribution's files install ComodIT's agent.
func warnOfOldAgent(tx *state.Tx, i *model.InstanceRow) error {
	_, d, err := lookup.DistributionOf(tx, i.OrgID, i.HostID)
	if err != nil {
		return nil //nolint:nilerr // a host may have no distribution
	}

	for _, f := range *d.FileList() {
		lines := plan.OldAgentLines(tx.Untracked(), d, i.HostID, f.Name)
		if len(lines) == 0 {
			continue
		}

		text := fmt.Sprintf(
			"file %q of distribution %q installs comodit-agent, which no longer exists, so the host will not become ready: "+
				"replace it in lines %s as docs/how-to/provisioning.md shows under \"Old kickstart files\"",
			f.Name, d.Name, strings.Join(lines, ", "))
		if err := notify.MachineEntry(tx, i.HostID, model.MachineEntry{
			Instance: i.ID,
			Step:     "check",
			Result:   model.StepWarning,
			Text:     text,
		}); err != nil {
			return err
		}
	}

	return nil
}
