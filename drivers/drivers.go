// Package drivers is the contract between provisioning and what makes machines: a hypervisor, a cloud, a boot server, a
// person. A driver is create, status and destroy; what else it can do are optional interfaces, asked for by type assertion.
// drivertest is the suite that every driver passes; DESIGN.md says what the contract rests on.
package drivers

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"time"
)

// Driver makes machines on platforms of one class. Its methods are called concurrently, but one leader makes only one call
// at a time that changes the same machine. Each may be called again after any outcome, also when the
// first call took effect and its answer was lost: the key of the call says that it is the same machine.
//
// An error is temporary, and the call is made again later, unless Final made it. Error texts are shown to people: they name
// what to change, and hold no secret.
type Driver interface {
	// Describe tells what the driver is. It does not fail and asks nobody.
	Describe() Description
	// Create does the next step towards the machine of the key, which it finds by looking at the platform. It is called
	// again while it returns Preparing: at once if Step or Progress changed, else after a pause or an event. It returns
	// within seconds, unless it reports progress. It refuses a key that was destroyed with a final error, where it can tell.
	Create(ctx context.Context, c Call, s Spec) (Machine, error)
	// Status tells of the machine as it is now; one that is not there is State Gone, and no error.
	Status(ctx context.Context, c Call) (Machine, error)
	// Destroy takes the machine away, with its disks. One that is not there is no error.
	Destroy(ctx context.Context, c Call) error
}

// Description is what a driver is.
type Description struct {
	Name, Text string // for people
	// Connection is the key of the setting that says where the platform is; "" if there is none.
	Connection string
	// EnrolWithin is how long a machine may take until its agent enrols; 0: no limit. InstallWithin replaces it, unless it
	// is 0, for distributions without the setting "image". The setting "provision.timeout" replaces both.
	EnrolWithin, InstallWithin time.Duration
	// StopWithin is how long an orderly shutdown may take until it counts as failed; 0: as long as it likes.
	StopWithin time.Duration
}

// Call is what every call carries: whose machine it is about, and how the platform is reached.
type Call struct {
	// Key is the instance's id: one machine, for ever. It is the idempotency key of Create.
	Key string
	// Handle is what the driver called the machine in its answer to Check or Create; "" before that is known.
	Handle string
	// Epoch and Term are those of the leader that calls: a driver that can tell refuses calls below the highest it has seen.
	Epoch, Term uint64
	// Settings are those that hold for the machine: of the host's platform context while there is one, else of the platform.
	Settings map[string]json.RawMessage
	// Properties are those of the instance, for machines that the driver did not make.
	Properties map[string]string
	// Owner is written on every object that the call creates.
	Owner Owner
	// Reach limits where the settings may lead the driver.
	Reach Reach
	// OnProgress receives what Report is given; it may be nil.
	OnProgress func(step Step, text string)
}

// Report says during a call that a step begins or advances, for the timeline. It is cheap, and renews the call's time limit.
func (c Call) Report(step Step, text string) {
	if c.OnProgress != nil {
		c.OnProgress(step, text)
	}
}

// Owner holds the ids of those to whom an object belongs. Before a driver changes a machine, it compares key and
// Organization, but not Cluster: a backup may be restored into another cluster.
type Owner struct{ Cluster, Organization string }

// Step names a step of Create in the timeline. A driver may have others.
type Step string

// The usual steps.
const (
	StepImage   Step = "image"
	StepDisk    Step = "disk"
	StepSeed    Step = "seed"
	StepDefine  Step = "define"
	StepStart   Step = "start"
	StepInstall Step = "install"
)

// InstallerReport is what the installer on a machine has reported last; "" before its first report.
type InstallerReport string

// The reports of an installer.
const (
	InstallerStarted InstallerReport = "started"
	InstallerDone    InstallerReport = "done"
	InstallerFailed  InstallerReport = "failed"
)

// Spec is what a machine is to become.
type Spec struct {
	Organization, Environment, Host string
	HostID                          string
	// Token is the text of the enrolment token of the machine's agent. It is a secret, good once, for this machine alone.
	Token string
	// Distribution is the operating system; nil when the host has none.
	Distribution *Distribution
	// Bus holds the addresses of the bus, as machines reach it.
	Bus []string
	// Packages and Services are the names that the host's applications list.
	Packages, Services []string
	// URLs holds the addresses of the distribution's rendered files, by name, and ReportURL the one to which an installer
	// reports. They are secrets, and valid until the agent enrols.
	URLs      map[string]string
	ReportURL string
	Installer InstallerReport
	// Retries counts how often the job was started again after it had failed.
	Retries int
	// PlatformFiles holds the names of the platform's files, for Render.
	PlatformFiles []string
	// Render renders a file of the platform or of the distribution for the host. vars adds variables that only the driver
	// knows, such as _mode. For a file that the platform lacks it renders the one of the driver's Defaults.
	Render func(ctx context.Context, of FileOf, name string, vars map[string]any) ([]byte, error)
}

// FileOf says whose file is rendered.
type FileOf string

// Whose files there are.
const (
	OfPlatform     FileOf = "platform"
	OfDistribution FileOf = "distribution"
)

// Distribution is an operating system as a driver needs it.
type Distribution struct {
	Name     string
	Settings map[string]json.RawMessage // that hold for the host, rendered
	Files    []string                   // names, for Render
}

// State is how a machine is.
type State string

// The states of a machine.
const (
	Preparing State = "preparing" // Create has more to do
	Starting  State = "starting"  // it boots
	Running   State = "running"
	Paused    State = "paused"
	Stopped   State = "stopped"
	Failed    State = "failed" // it is there and of no use
	Gone      State = "gone"   // it is not there
)

// Machine is a machine as a driver tells of it.
type Machine struct {
	Handle     string // what the driver calls it, at most 4096 bytes; no secret
	State      State
	Properties map[string]string // such as ip.eth0; shown to all who see the host
	Step       Step              // while Preparing: the step that runs or comes next
	Progress   string            // while Preparing, such as "copying image debian-13: 41 %"
	// Reason says why the machine is Paused, Stopped or Failed, or what may keep a Running one from booting.
	Reason string
}

// finalError is an error that no further attempt mends.
type finalError struct{ error }

// Unwrap gives the error.
func (e finalError) Unwrap() error { return e.error }

// Final makes an error final: the call is not made again by itself. nil stays nil.
func Final(err error) error {
	if err == nil {
		return nil
	}
	return finalError{err}
}

// IsFinal says whether Final made the error, or one that it wraps.
func IsFinal(err error) bool {
	var f finalError
	return errors.As(err, &f)
}

// Set is the drivers of a server, by the class that platforms name. It is made once and then only read.
type Set struct {
	ByClass map[string]Driver
	// Any answers for every other class, and for platforms without their connection setting; it may be nil.
	Any Driver
}

// Prefixes of class names. The oldest documents use the second.
const (
	ClassPrefix    = "com.guardis.cortex.server.driver."
	oldClassPrefix = "com.guardis.cortex.server.services.provisioning."
)

// For finds the driver of a class.
func (s Set) For(class string) (Driver, bool) {
	if name, ok := strings.CutPrefix(class, oldClassPrefix); ok {
		class = ClassPrefix + name
	}
	if d, ok := s.ByClass[class]; ok {
		return d, true
	}
	return s.Any, s.Any != nil
}
