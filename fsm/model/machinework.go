package model

import (
	"cmp"
	"strings"
	"time"
)

// MachineAction is what a driver does to a machine.
type MachineAction string

// The actions. Power actions have the names from the contract's paths (section 2.1).
const (
	ActionCreate  MachineAction = "create"
	ActionDestroy MachineAction = "destroy"
	ActionStart   MachineAction = "start"
	ActionPause   MachineAction = "pause"
	ActionResume  MachineAction = "resume"
	ActionStop    MachineAction = "stop" // an orderly shutdown
	ActionOff     MachineAction = "off"
	ActionReboot  MachineAction = "reboot"
	ActionCleanUp MachineAction = "clean_up" // remove token and seed after the enrollment
	ActionImage   MachineAction = "create_image"
	ActionAttach  MachineAction = "attach" // connect an existing machine
)

// MachineStep is the current step of the work on a machine.
type MachineStep string

// The steps. A step is repeated until the driver's result is committed.
const (
	StepCheck  MachineStep = "check"  // get the handle; nothing exists on the platform yet
	StepCall   MachineStep = "call"   // call the driver
	StepBoot   MachineStep = "boot"   // wait until the machine is in the expected state
	StepEnroll MachineStep = "enroll" // wait until the machine's agent enrolls
	StepApply  MachineStep = "apply"  // wait until the rest of a site's apply has succeeded
	StepUnlist MachineStep = "unlist" // wait until the host has left its host lists
)

// MachineWork is the row of a driver's work on a machine (design section 9). A machine has at most one.
type MachineWork struct {
	MachineID  string        `json:"instanceId"`
	OrgID      string        `json:"orgId"`
	HostID     string        `json:"hostId"`
	PlatformID string        `json:"platformId"`
	Class      string        `json:"class"` // class of the driver
	Name       string        `json:"name"`  // ENVIRONMENT/HOST, when the work began
	Do         MachineAction `json:"do"`
	Step       MachineStep   `json:"step"`
	Mark       string        `json:"mark"` // random id of this work: results for other work are ignored
	Begun      time.Time     `json:"begun"`
	Actor      string        `json:"actor,omitempty"`
	Epoch      uint64        `json:"epoch"` // in which the work was requested

	// ErasesServer means that the work installs a physical server, whose disk may have anything on it.
	ErasesServer bool `json:"erasesServer,omitempty"`
	// BuiltFrom is a digest of the image or installer with which a new machine was first started.
	BuiltFrom string `json:"builtFrom,omitempty"`

	Attempts int       `json:"attempts,omitempty"` // attempts at the current step
	Next     time.Time `json:"next,omitzero"`      // next attempt after an error
	Error    string    `json:"error,omitempty"`    // error from the last attempt
	Failed   bool      `json:"failed,omitempty"`   // it is not retried
	// Inputs is a digest of the settings and templates with which the last attempt failed.
	Inputs  string `json:"inputs,omitempty"`
	Retries int    `json:"retries,omitempty"` // how often it was started again after it had failed

	Stage    string    `json:"stage,omitempty"`    // the current step of the timeline
	Progress string    `json:"progress,omitempty"` // description of that step
	Since    time.Time `json:"since,omitzero"`     // when the machine was started; the time limit counts from here
	// Console is the end of the console output or installer log. It is set after a failure, or when the installer asks a
	// question.
	Console string `json:"console,omitempty"`
	// Boots lists the IDs of the network boots that were served the installer since a user last requested it.
	Boots []string `json:"boots,omitempty"`
	// Firmware describes the firmware with which the machine has tried to boot, if Muster cannot serve it.
	Firmware string `json:"firmware,omitempty"`
	InstallerState

	// AwaitsRollout is the ID of a rollout whose revisions must be released before the machine is created.
	AwaitsRollout string `json:"awaitsRollout,omitempty"`
	// Apply is the apply that must succeed before the machine is destroyed, or nil.
	Apply *AwaitedApply `json:"apply,omitempty"`
	// DeletesHost means that the host is deleted once its machine is destroyed.
	DeletesHost bool `json:"deletesHost,omitempty"`
	// Handle and Properties are copied from the machine, for a destruction that outlives its row.
	Handle     string     `json:"handle,omitempty"`
	Properties []Property `json:"properties,omitempty"`

	Image *Image `json:"image,omitempty"` // the image to create
}

// AwaitedApply identifies the work that an apply has started. OutcomeScope describes the fields.
type AwaitedApply struct {
	Site        string    `json:"site"`
	Only        []string  `json:"only,omitempty"`
	Rollouts    []string  `json:"rollouts,omitempty"`
	Machines    []string  `json:"machines,omitempty"`
	DriftBefore time.Time `json:"driftBefore,omitzero"`
}

// MACAddressKey is the setting with the addresses by which a machine is recognized when it boots from the network.
const MACAddressKey = "mac_address"

// IsHardwareKey reports whether a setting identifies one physical machine, and so must not be copied to another host.
func IsHardwareKey(key string) bool {
	return key == MACAddressKey || strings.HasPrefix(key, PowerPrefix)
}

// Settings of the power control of a machine that boots from the network.
const (
	PowerPrefix   = "power."
	PowerType     = PowerPrefix + "type"
	PowerAddress  = PowerPrefix + "address"
	PowerPassword = PowerPrefix + "password"
)

// InstallerState is what is known of the installer on a machine.
type InstallerState struct {
	Installer string    `json:"installer,omitempty"` // last status that it reported: started, done or failed
	Fetched   bool      `json:"fetched,omitempty"`   // it has downloaded a file of its distribution
	Question  string    `json:"question,omitempty"`  // question that it is waiting at
	Asked     time.Time `json:"asked,omitzero"`      // when it reported that
}

// WaitsAtQuestion begins the text that shows an installer's question.
const WaitsAtQuestion = "the installer waits at a question: "

// Table names the table of work on machines.
func (*MachineWork) Table() string { return "machinework" }

// Key returns the id of the machine.
func (w *MachineWork) Key() string { return w.MachineID }

// Ranges returns the work of the organization, of the platform and of the host, and all open or all failed work. A
// destruction whose apply has succeeded is also in UnlistedMachinesOf.
func (w *MachineWork) Ranges() []string {
	rs := []string{MachineWorkOf(w.OrgID), MachineWorkOfPlatform(w.PlatformID), MachineWorkOfHost(w.HostID)}
	if w.Failed {
		return append(rs, FailedMachineWork)
	}

	if w.Apply != nil && w.Step != StepApply {
		rs = append(rs, UnlistedMachinesOf(w.OrgID))
	}

	return append(rs, OpenMachineWork)
}

// UnlistedMachinesOf returns the range of an organization's destructions that keep their hosts out of host lists.
func UnlistedMachinesOf(orgID string) string { return "unlisted/" + orgID }

// IsPostponed reports whether the work is a destruction that has yet to reach the driver, because it ends an apply.
func (w *MachineWork) IsPostponed() bool { return w.Step == StepApply || w.Step == StepUnlist }

// Provisions reports whether the work ends with the enrollment of an agent.
func (w *MachineWork) Provisions() bool { return w.Do == ActionCreate || w.Do == ActionAttach }

// Blocks reports whether other work on the machine has to wait for this work. Cleanup doesn't block: it yields to the
// other work and is repeated afterward.
func (w *MachineWork) Blocks() bool { return !w.Failed && w.Do != ActionCleanUp }

// Parent returns the organization.
func (w *MachineWork) Parent() (table, key string) { return "organization", w.OrgID }

// OpenMachineWork is the range of all work that did not fail.
const OpenMachineWork = "open"

// FailedMachineWork is the range of all work that failed.
const FailedMachineWork = "failed"

// MachineWorkOf returns the range of the work on machines of an organization.
func MachineWorkOf(orgID string) string { return "org/" + orgID }

// MachineWorkOfPlatform returns the range of the work on machines of a platform.
func MachineWorkOfPlatform(platformID string) string { return "platform/" + platformID }

// MachineWorkOfHost returns the range of the work on machines that a host has or had.
func MachineWorkOfHost(hostID string) string { return "host/" + hostID }

// PlanMachine describes what a request would do to a host's machine on its platform.
type PlanMachine struct {
	Host   string        `json:"host"` // ENVIRONMENT/HOST
	Action MachineAction `json:"action"`
	Effect string        `json:"effect"` // what would happen, including any power action

	// HostID is the ID of the host.
	HostID string `json:"-"`
	// UsesBMC is true if the action resets or turns off a physical server.
	UsesBMC bool `json:"-"`
}

// MachineOperation describes a driver's ongoing or failed work on a machine. It is not part of the ComodIT API.
type MachineOperation struct {
	ID           string        `json:"id"` // ID of the machine
	Organization string        `json:"organization"`
	Platform     string        `json:"platform"`
	Host         string        `json:"host"` // ENVIRONMENT/HOST, when the work began
	Do           MachineAction `json:"do"`
	Step         string        `json:"step"`           // the current step
	Attempts     int           `json:"attempts"`       // how often the step was tried
	Next         string        `json:"next,omitempty"` // time of the next attempt
	Error        string        `json:"error,omitempty"`
	Failed       bool          `json:"failed"` // it is not tried again by itself
	Begun        string        `json:"begun"`  // when the work began
}

// Image is a disk image of a machine (contract section 3.3).
type Image struct {
	ID                 string    `json:"id,omitempty"`
	Name               string    `json:"name"`
	Description        string    `json:"description,omitempty"`
	CreateDistribution LooseBool `json:"createDistribution"` // also create a distribution that uses the image
	Settings           []Setting `json:"settings"`
	Size               int64     `json:"size,omitempty" readonly:"true"` // bytes; set by the server
	Overlays           int       `json:"overlays" readonly:"true"`       // disks that depend on it; set by the server
}

// Ownership says to whom an object on a platform belongs.
type Ownership string

// The kinds of ownership.
const (
	OwnedInUse   Ownership = "used"    // a host uses it, or it is an image that disks or a distribution use
	OwnedOrphan  Ownership = "orphan"  // made for this organization by this cluster, and no longer used
	OwnedForeign Ownership = "foreign" // made by another cluster or by a person
	OwnedUnknown Ownership = "unknown" // it has booted from the network, and belongs to no host
)

// PlatformObject is a machine, disk or image on a platform. It is not part of the ComodIT API.
type PlatformObject struct {
	ID        string    `json:"id"`
	Kind      string    `json:"kind"` // machine, disk or image
	Name      string    `json:"name"`
	Status    Ownership `json:"status"`
	Host      string    `json:"host,omitempty"`      // ENVIRONMENT/HOST
	MachineID string    `json:"instance,omitempty"`  // id of the machine that it was made for
	State     string    `json:"state,omitempty"`     // as the platform reports it
	Size      int64     `json:"size,omitempty"`      // bytes
	Overlays  int       `json:"overlays,omitempty"`  // disks that depend on it
	Adoptable bool      `json:"adoptable,omitempty"` // a host can adopt it

	Boot *UnknownBoot `json:"boot,omitempty"` // last network boot of an unknown machine
}

// UnknownBoot describes the last network boot of a machine that belongs to no host. All fields except the IP address
// and the time are reported by the machine and are not verified.
type UnknownBoot struct {
	MAC      string    `json:"mac"`                       // MAC address of the card that booted
	Serial   string    `json:"serial,omitempty"`          // serial number
	Vendor   string    `json:"vendor,omitempty"`          // manufacturer
	Product  string    `json:"product,omitempty"`         // name of the model
	UUID     string    `json:"uuid,omitempty"`            // UUID reported by the firmware
	Firmware string    `json:"firmware" enum:"bios,uefi"` // type of firmware
	Address  string    `json:"address"`                   // the IP address from which it asked
	Seen     time.Time `json:"seen"`                      // when it asked
}

// DHCPConfig is the configuration that your own DHCP server needs for machines that boot from the network.
type DHCPConfig struct {
	Nodes   []string    `json:"nodes"`   // the addresses of --pxe-listen; the lines name the first
	Servers []DHCPLines `json:"servers"` // one for each kind of DHCP server
}

// DHCPLines is a part of the configuration of a DHCP server.
type DHCPLines struct {
	Name  string `json:"name"`  // name of the DHCP server
	Place string `json:"place"` // where the lines belong
	Lines string `json:"lines"` // configuration lines to paste
}

// LooseBool is a boolean that the published client sends as a string.
type LooseBool bool

// UnmarshalJSON accepts booleans and their strings; null and "" are false.
func (b *LooseBool) UnmarshalJSON(data []byte) error {
	switch text := strings.ToLower(strings.Trim(string(data), `"`)); text {
	case "", "null", "false", "true":
		*b = text == "true"
		return nil
	}

	return Errorf(Invalid, "createDistribution: specify true or false, not %s", data)
}

// IsMachineName reports whether a machine may request a name for its host: up to 253 letters, digits, dots, dashes and
// underscores, starting with a letter or a digit. People can choose from a wider range of names.
func IsMachineName(name string) bool {
	for i, c := range name {
		isAlphanumeric := (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9')
		if !isAlphanumeric && (i == 0 || !strings.ContainsRune("._-", c)) {
			return false
		}
	}

	return name != "" && len(name) <= 253
}

// Hostname turns the name of a host into one that a machine accepts: at most 63 lower-case letters, digits, dashes and
// dots (RFC 1123).
func Hostname(name string) string {
	var labels []string
	for label := range strings.SplitSeq(strings.ToLower(name), ".") {
		if words := strings.FieldsFunc(label, func(r rune) bool {
			return (r < 'a' || r > 'z') && (r < '0' || r > '9')
		}); len(words) > 0 {
			labels = append(labels, strings.Join(words, "-"))
		}
	}

	name = strings.Join(labels, ".")
	return cmp.Or(strings.TrimRight(name[:min(len(name), 63)], ".-"), "host")
}
