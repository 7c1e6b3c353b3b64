// Package drivers defines the interface between provisioning and the platforms that create machines, such as a
// hypervisor or a cloud.
//
// Every driver implements Driver. Additional features, such as power actions and images, are optional interfaces that
// callers detect by type assertion. Package drivertest contains the tests that every driver must pass. See DESIGN.md.
package drivers

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/limits"
)

// Driver creates machines on platforms of one class. Its methods are called concurrently, but a leader makes only one
// changing call at a time for each machine. Any call may be repeated, even if it took effect and its result was lost.
// Call.Key identifies the machine.
//
// Errors are temporary and the call is retried, unless they are wrapped with Final. Users see the messages, so these
// must say what to change and contain no secrets.
type Driver interface {
	// Describe returns the description of the driver. It does not contact the platform.
	Describe() Description
	// Create performs the next step of creating the machine, and finds that step by inspecting the platform. While it
	// returns Preparing it is called again: immediately if Step or Progress changed, otherwise after a pause or an event.
	// It must return within seconds unless it reports progress. If it detects that the machine was destroyed, it returns a
	// final error; with the state Gone, the next provisioning gets a new key.
	Create(ctx context.Context, c Call, s Spec) (Machine, error)
	// Status returns the current state of the machine. For a machine that does not exist it returns Gone and no error.
	Status(ctx context.Context, c Call) (Machine, error)
	// Destroy deletes the machine and its disks. It succeeds if the machine does not exist. If something else depends on a
	// disk, it deletes nothing and returns a final error.
	Destroy(ctx context.Context, c Call) error
}

// Description holds a driver's name, timeouts and capabilities.
type Description struct {
	Name, Text string // shown to users
	// Connection is the key of the setting with the address of the platform, or "".
	Connection string
	// EnrollWithin is the timeout for the agent of a new machine to enroll; 0 means no limit. For distributions without
	// the setting "image", InstallWithin replaces it unless it is 0. The setting "provision.timeout" overrides both.
	EnrollWithin, InstallWithin time.Duration
	// StopWithin is the timeout of an orderly shutdown; 0 means no limit.
	StopWithin time.Duration
	// AtStart lists the settings whose changes take effect when an existing machine next starts. AtCreate lists the
	// settings that are read only when a machine is created.
	AtStart, AtCreate []string
	// PlatformOnly lists the settings that only a platform and its organization may set, such as an address that gets
	// credentials.
	PlatformOnly []string
	// Lacks lists the power actions that the driver does not support, even though it implements Power.
	Lacks []Action
	// ListEvery is the interval at which the idle machines of a driver without events are checked; 0 means never.
	ListEvery time.Duration
}

// Call holds the arguments that all driver methods share: the machine, its owner, and how to reach the platform.
type Call struct {
	// Key is the id of the machine, which is never reused. It is the idempotency key of Create.
	Key string
	// Handle is the driver's name for the machine, as Check or Create returned it. It is empty until then.
	Handle string
	// Epoch and Term identify the calling leader. A driver that can track them refuses calls below the highest it has
	// seen.
	Epoch, Term uint64
	// Begun is the time at which this operation was requested, or zero for a query. No Create starts after the machine's
	// destruction was requested.
	Begun time.Time
	// Settings holds the effective platform settings of the host, or the platform's own settings if the host has no
	// platform context.
	Settings map[string]json.RawMessage
	// Connection is the platform's address according to the settings of the platform and its organization, or "". Settings
	// may contain a different address, set by a user who has permission on only one host.
	Connection string
	// Properties holds the machine's properties. They identify a machine that the driver did not create.
	Properties map[string]string
	// Owner is written on every object that the call creates.
	Owner Owner
	// Reach limits the addresses to which the driver may connect.
	Reach Reach
	// Agent is set if the platform is reached through the agent of a host, and is nil otherwise.
	Agent *Agent
	// Memory limits the memory that all calls on this node use for the responses of platforms. A driver charges the bytes
	// it holds to Owner.Organization. If Memory is nil, there is no limit.
	Memory *limits.Shares
	// ClaimController reserves a physical machine's BMC, which ids identify. A driver calls it before each change that it
	// makes through a BMC, and makes no change if it fails. It is nil in calls that need no reservation.
	ClaimController func(ctx context.Context, ids []string) error
	// OnProgress receives the arguments of Report. It may be nil.
	OnProgress func(step Step, text string)
}

// Agent provides access to a host's hypervisor through the agent on that host.
type Agent struct {
	// Host is the name of the host.
	Host string
	// URI is the libvirt connection URL that the agent reports.
	URI string
	// Problem, if not empty, tells the user why the hypervisor cannot be used. The other fields may then be empty.
	Problem string
	// Dial connects to libvirt's socket if vncPort is 0, and otherwise to that port on the host's loopback address. ctx
	// limits only the dialing. Errors are temporary.
	Dial func(ctx context.Context, vncPort int) (net.Conn, error)
}

// Text returns a setting as text without surrounding space, and "" if it has no value.
func Text(settings map[string]json.RawMessage, key string) string {
	var text string
	if json.Unmarshal(settings[key], &text) != nil {
		text = string(settings[key])
	}

	return strings.TrimSpace(text)
}

// Report adds the start or progress of a step to the machine's timeline, and restarts the call's timeout. It is cheap
// enough to call often.
func (c Call) Report(step Step, text string) {
	if c.OnProgress != nil {
		c.OnProgress(step, text)
	}
}

// Owner identifies who owns an object on a platform. Before a driver changes a machine, it compares the key and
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

// InstallerReport is the latest report of the installer on a machine. It is empty before the first.
type InstallerReport string

// The reports of an installer.
const (
	InstallerStarted InstallerReport = "started"
	InstallerDone    InstallerReport = "done"
	InstallerFailed  InstallerReport = "failed"
)

// Spec describes the machine to create.
type Spec struct {
	Organization, Environment, Host string
	HostID                          string
	// Token is the enrollment token of the machine's agent. It is secret, and valid once and only for this machine.
	Token string
	// Agentless is true for a machine that gets no agent. Its token cannot enroll one, and its user data or answer file
	// reports when the installation is done.
	Agentless bool
	// Distribution is the operating system, or nil if the host has none.
	Distribution *Distribution
	// Bus holds the addresses of the bus, as machines reach it.
	Bus []string
	// Packages and Services are the names that the host's applications list.
	Packages, Services []string
	// URLs holds the addresses of the distribution's rendered files, by name, and ReportURL the one to which an installer
	// reports. They are secrets, and valid until the agent enrolls.
	URLs      map[string]string
	ReportURL string
	Installer InstallerReport
	// Installations is the number of network boots that have received the installer since provisioning was last restarted.
	Installations int
	// Enrolled is set once the machine's agent has enrolled.
	Enrolled bool
	// Retries counts how often provisioning was restarted after a failure.
	Retries int
	// PlatformFiles holds the names of the platform's files, for Render.
	PlatformFiles []string
	// Render renders a file of the platform or of the distribution for the host. vars adds variables that only the driver
	// knows, such as _mode. If the platform lacks the file, it renders the one from the driver's Defaults.
	Render func(ctx context.Context, of FileOf, name string, vars map[string]any) ([]byte, error)
}

// FileOf selects the owner of a file to render.
type FileOf string

// The owners of files.
const (
	OfPlatform     FileOf = "platform"
	OfDistribution FileOf = "distribution"
)

// Distribution describes the operating system of a machine.
type Distribution struct {
	Name     string
	Settings map[string]json.RawMessage // effective for the host, and rendered
	Files    []string                   // names, for Render
	// Origins records who chose the image, kernel and initrd, by setting key. A driver accepts a path on the platform only
	// from the distribution, and a path on the node only from a cluster administrator.
	Origins map[string]model.PathOrigin
}

// BelowMirror returns the location of the kernel or initrd that the setting key names. If the distribution has a
// mirror, a value that is not a URL is resolved relative to the mirror.
func (d *Distribution) BelowMirror(key string) string {
	place := Text(d.Settings, key)
	mirror := Text(d.Settings, model.FlavorMirror)
	scheme, _, ok := strings.Cut(place, "://")
	isURL := ok && scheme != "" && !strings.Contains(scheme, "/")
	if place == "" || mirror == "" || isURL {
		return place
	}

	return strings.TrimSuffix(mirror, "/") + "/" + strings.TrimPrefix(place, "/")
}

// State is the state of a machine.
type State string

// The states of a machine.
const (
	Preparing State = "preparing" // Create has more to do
	Starting  State = "starting"  // it is booting
	Running   State = "running"
	Paused    State = "paused"
	Stopped   State = "stopped"
	Failed    State = "failed" // it exists but is unusable
	Gone      State = "gone"   // it does not exist
)

// Machine is a driver's report about a machine.
type Machine struct {
	Handle     string // the driver's name for it; at most 4096 bytes, and not secret
	State      State
	Properties map[string]string // such as ip.eth0; shown to everyone who can read the host
	Step       Step              // while Preparing: the step that runs or comes next
	Progress   string            // while Preparing, such as "copying image debian-13: 41 %"
	// Reason says why the machine is Paused, Stopped or Failed, or what may keep a Running one from booting.
	Reason string
	// Booted is true if Create knows that the first boot of an agentless machine is over, so that no report is awaited.
	Booted bool
}

// finalError marks an error that retrying cannot fix.
type finalError struct{ error }

// Unwrap returns the marked error.
func (e finalError) Unwrap() error { return e.error }

// Final marks an error as final, so that the call is not retried automatically. It returns nil for nil.
func Final(err error) error {
	if err == nil {
		return nil
	}

	return finalError{err}
}

// IsFinal reports whether err, or an error that it wraps, was marked by Final.
func IsFinal(err error) bool {
	return errors.As(err, new(finalError))
}

// Set holds the drivers of a server by the class that platforms name. It is read-only once it is built.
type Set struct {
	ByClass map[string]Driver
	// Any is the fallback driver for all other classes, and for platforms without a connection setting. It may be nil.
	Any Driver
}

// Prefixes of class names. The oldest documents use the second.
const (
	ClassPrefix    = "com.guardis.cortex.server.driver."
	oldClassPrefix = "com.guardis.cortex.server.services.provisioning."
)

// ProgramPrefix begins the class of a driver that is a program. The name of its file follows.
const ProgramPrefix = "program."

// For returns the driver of a class, and whether there is one.
func (s Set) For(class string) (Driver, bool) {
	if name, ok := strings.CutPrefix(class, oldClassPrefix); ok {
		class = ClassPrefix + name
	}

	if d, ok := s.ByClass[class]; ok {
		return d, true
	}

	return s.Any, s.Any != nil
}
