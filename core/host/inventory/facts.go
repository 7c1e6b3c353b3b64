package inventory

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/allow"
)

// FactNames returns the names of the built-in facts, except the per-interface ones such as ip.eth0. They are documented
// in docs/reference/inventory.md.
func FactNames() []string {
	return []string{
		"hostname", "os", "osVersion", "osMajorVersion", "osName", "osCodename", "osFamily", "kernel",
		"kernelName", "architecture", "cpus", "cpuModel",
		"memoryBytes", "swapBytes", "virtualization", "vendor", "product", "timezone",
		"bootTime", "uptime", "address", "mac", "selinux", "firewallManager", allow.Fact,
		model.HypervisorFact,
	}
}

// FactName returns the canonical name of a fact (a value that an agent reports about its machine), and whether the fact
// is known. It accepts the names that ComodIT's agent and Facter use as aliases. Names with a known prefix, such as
// "ip." or "plugin.", count as known whatever follows. An unknown name is returned unchanged.
func FactName(name string) (canonical string, known bool) {
	switch name {
	case "platform", "operatingsystem":
		return "os", true
	case "operatingsystemrelease":
		return "osVersion", true
	case "operatingsystemmajrelease":
		return "osMajorVersion", true
	case "osfamily":
		return "osFamily", true
	case "kernelrelease":
		return "kernel", true
	case "cpu", "processorcount":
		return "cpus", true
	case "memtotal":
		return "memoryBytes", true
	case "virtual":
		return "virtualization", true
	case "manufacturer":
		return "vendor", true
	case "productname":
		return "product", true
	case "uptime_seconds":
		return "uptime", true
	case "ip", "ipaddress":
		return "address", true
	case "macaddress", "mac_addresses":
		return "mac", true
	}

	for _, p := range [...]struct{ given, canonical string }{
		{"ip.", "ip."}, {"ip6.", "ip6."}, {"mac.", "mac."}, {"ipaddress_", "ip."},
		{"macaddress_", "mac."}, {"macaddress.", "mac."},
		{"mount.", "mount."}, {"mountDevice.", "mountDevice."}, {"mountOptions.", "mountOptions."},
		{"package.", "package."},
		{"provider.", "provider."}, {"providerReason.", "providerReason."},
	} {
		if device, ok := strings.CutPrefix(name, p.given); ok {
			return p.canonical + device, true
		}
	}

	return name, slices.Contains(FactNames(), name) || strings.HasPrefix(name, "plugin.")
}

// Facts is the decoded document of facts.
type Facts map[string]string

// UnmarshalJSON accepts an object of strings and numbers.
func (f *Facts) UnmarshalJSON(data []byte) error {
	var all map[string]any
	if err := json.Unmarshal(data, &all); err != nil {
		return err
	}

	*f = make(Facts, len(all))
	for name, value := range all {
		switch v := value.(type) {
		case string:
			(*f)[name] = v
		case float64:
			(*f)[name] = strconv.FormatFloat(v, 'f', -1, 64)
		default:
			return fmt.Errorf("the fact %.40q is neither a string nor a number", name)
		}

		if !isShortText(name) || !isShortText((*f)[name]) {
			return fmt.Errorf("the fact %.40q is too long or has control characters", name)
		}
	}

	return nil
}

// Fact returns a fact of a host by its name or alias.
func Fact(r state.Reader, hostID, name string) (string, bool) {
	return FactsOf(r, hostID).Get(name, r.Now())
}

// Allowed returns the operations that a host's agent reports as allowed, or all operations if it has reported nothing.
// The result is only informative, because the agent enforces the list.
func Allowed(r state.Reader, hostID string) (l allow.List) {
	_ = l.Set(FactsOf(r, hostID)[allow.Fact]) // the words before an unknown one count
	return l
}

// FactsOf returns the facts that a host has last reported. Do not change them.
func FactsOf(r state.Reader, hostID string) Facts {
	if all := decoded[Facts](r, hostID, model.DocumentFacts); all != nil {
		return *all
	}

	return nil
}

// AcceptedFacts is like FactsOf, but ignores a report that has not been planned or approved yet. Whatever can put
// secrets on a host must read these facts.
func AcceptedFacts(r state.Reader, hostID string) Facts {
	row, ok := state.Get[model.FactsRow](r, hostID)
	if !ok || (!row.Pending && row.Quarantine == nil) {
		return FactsOf(r, hostID)
	}

	facts, err := state.DecodedContent[Facts](r, row.OrgID, row.Digest)
	if err != nil { // the host has no earlier facts
		return nil
	}

	return *facts
}

// Get returns a fact by its name or alias.
func (f Facts) Get(name string, now time.Time) (string, bool) {
	if value, ok := f[name]; ok {
		return value, true
	}

	name, _ = FactName(name)
	if name == "uptime" { // not stored, or the document would change all the time
		if boot, err := time.Parse(time.RFC3339, f["bootTime"]); err == nil {
			return strconv.Itoa(max(0, int(now.Sub(boot).Seconds()))), true
		}
	}

	value, ok := f[name]
	return value, ok
}

// recordHypervisor stores the hypervisor that new facts report, so that the leader need not search the facts of all
// hosts.
func recordHypervisor(tx *state.Tx, d *model.DocumentRow, value []byte) error {
	var facts Facts
	_ = json.Unmarshal(value, &facts) // it was validated
	row, ok := state.Edit[model.HypervisorRow](tx, d.HostID)
	if !ok {
		row = &model.HypervisorRow{OrgID: d.OrgID, HostID: d.HostID}
	}

	if row.URI == facts[model.HypervisorFact] {
		return nil
	}

	row.URI = facts[model.HypervisorFact]
	return state.Put(tx, row)
}

// markFactsPending records that a host's facts have changed, so that its template applications and its roles are
// planned again. Until then they keep using the earlier facts, whose digest is previous. It does nothing for a host
// that has no FactsRow, no template application and no roles to join.
func markFactsPending(tx *state.Tx, d *model.DocumentRow, previous string) error {
	row, ok := state.Edit[model.FactsRow](tx, d.HostID)
	if !ok {
		row = &model.FactsRow{OrgID: d.OrgID, HostID: d.HostID, Digest: previous}
		view := revision.ViewOf(tx, d.HostID)
		isTemplate := func(installation *model.InstallationRow) bool {
			app, ok := state.Get[model.ApplicationRow](view, installation.AppID)
			return ok && app.Document.IsTemplate()
		}

		ok = state.Any[model.RoleRow](view, model.AssignedRolesOf(d.OrgID)) ||
			slices.ContainsFunc(state.List[model.InstallationRow](view, model.InstallationsOf(d.HostID)), isTemplate)
	}

	if !ok || row.Pending {
		return nil
	}

	row.Pending = true
	return state.Put(tx, row)
}
