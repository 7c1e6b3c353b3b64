package drivers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"

	"github.com/muster-hq/muster/fsm/model"
)

// Finding is a problem that a check found. Its messages hold no secret.
type Finding struct {
	Setting string // key of the setting to change, or name of the file; "" if there is none
	Problem string // such as `the pool "fast" does not exist`
	// Temporary marks a problem that may pass by itself, such as a platform that does not answer.
	Temporary bool
}

// String returns the finding as one line.
func (f Finding) String() string {
	if f.Setting == "" {
		return f.Problem
	}

	return f.Setting + ": " + f.Problem
}

// findingError is a finding in the form of an error.
type findingError struct{ Finding }

// Error implements error.
func (e findingError) Error() string { return e.String() }

// Invalid returns a final error that names the setting or file to change.
func Invalid(setting, format string, args ...any) error {
	return Final(findingError{Finding{Setting: setting, Problem: fmt.Sprintf(format, args...)}})
}

// Unavailable returns a temporary error that names the related setting, such as the address of a platform that does not
// respond.
func Unavailable(setting, format string, args ...any) error {
	return findingError{Finding{Setting: setting, Problem: fmt.Sprintf(format, args...), Temporary: true}}
}

// Findings converts errors to findings. A joined error yields one finding for each of its errors, and nil errors are
// skipped.
func Findings(errs ...error) []Finding {
	var all []Finding
	for _, err := range errs {
		if joined, ok := err.(interface{ Unwrap() []error }); ok {
			all = append(all, Findings(joined.Unwrap()...)...)
		} else if e, ok := errors.AsType[findingError](err); ok {
			all = append(all, e.Finding)
		} else if err != nil {
			all = append(all, Finding{Problem: err.Error(), Temporary: !IsFinal(err)})
		}
	}

	return all
}

// Tester is a driver that can test a platform's settings without a machine. The call has no key.
type Tester interface {
	Test(ctx context.Context, c Call) []Finding
}

// Checker is a driver that can tell beforehand whether a machine can be created.
type Checker interface {
	// Check returns all problems that it can find, and creates nothing. If there are none, it returns the machine's
	// handle, which is committed before the first Create. API requests also call it, on any node, with a throwaway key.
	Check(ctx context.Context, c Call, s Spec) (handle string, findings []Finding)
}

// DestroyChecker is a driver that can tell beforehand whether Destroy would refuse.
type DestroyChecker interface {
	// CheckDestroy deletes nothing. It returns a final error if something else depends on the machine's disks.
	CheckDestroy(ctx context.Context, c Call) error
}

// Local is a driver that can use the node itself as the platform.
type Local interface {
	// IsLocal reports whether calls with these settings need Reach.CheckLocal. It does not contact the platform.
	IsLocal(settings map[string]json.RawMessage) bool
}

// Cleaner is a driver that leaves the token on the platform for the machine to read.
type Cleaner interface {
	// CleanUp removes the token and the cloud-init seed after the agent has enrolled. The machine may be in any state. It
	// is called again after each stop, to remove files that the running machine still needed.
	CleanUp(ctx context.Context, c Call) error
}

// BootRequest is what a machine reports about itself when it boots from the network. None of it is authenticated.
type BootRequest struct {
	MAC                                 string // in lower case with colons
	UUID, Serial, Manufacturer, Product string
	Firmware                            string // "bios" or "uefi"
	From                                netip.Addr
	// ID is the same for the repeated requests of one boot, and known only to the machine.
	ID string
	// FailureURL is where the machine reports that it cannot start the installer. That request has Failed set.
	FailureURL string
	Failed     bool
}

// Booter is a driver whose machines boot from the network. Any node calls it.
type Booter interface {
	// Addresses returns the MAC addresses in a handle, in lower case with colons. The caller keeps them unique in the
	// cluster.
	Addresses(handle string) []string
	// Boot returns the iPXE script that starts the installer, which is secret. It changes nothing. The caller decides
	// whether the machine gets the script.
	Boot(ctx context.Context, c Call, s Spec, r BootRequest) ([]byte, error)
	// IsOn asks the BMC in the call's settings whether its machine has power. The call needs no key or handle.
	IsOn(ctx context.Context, c Call) (bool, error)
	// DHCP returns the lines with which DHCP servers send machines to the boot service at an address.
	DHCP(service netip.AddrPort) model.DHCPConfig
}

// Defaults holds the settings, parameters and files that a driver adds to a new platform (see "default" in section 2.1
// of the API contract). They do not replace entries that the platform already has.
type Defaults struct {
	Settings   []model.Setting
	Parameters []model.Parameter
	Files      map[string][]byte // templates by name
}

// Defaulter is a driver that has Defaults.
type Defaulter interface {
	Defaults() Defaults
}

// Action is a power action.
type Action string

// The power actions.
const (
	Start  Action = "start"
	Pause  Action = "pause"
	Resume Action = "resume"
	Stop   Action = "stop" // an orderly shutdown
	Off    Action = "off"
	Reboot Action = "reboot" // an orderly restart; a repeated call may restart the machine again
)

// Power is a driver that starts and stops machines. Power may return before the action is done; Status shows the
// result. Repeating an action that is already done succeeds.
type Power interface {
	Power(ctx context.Context, c Call, a Action) error
}

// Event says that a machine may have changed. Status shows how.
type Event struct{ Key string }

// Watcher is a driver that reports changes of machines.
type Watcher interface {
	// Place returns the hypervisor or region in a handle, without contacting it. All machines with the same platform and
	// place share one Watch.
	Place(handle string) string
	// Watch returns once it is subscribed to the events of all machines at the place of the call's handle. It closes the
	// channel when ctx ends or the connection is lost. The caller reads until then.
	Watch(ctx context.Context, c Call) (<-chan Event, error)
}

// Console is the VNC address of a machine.
type Console struct{ Host, Port string }

// Consoler is a driver whose machines have a VNC address. It returns the zero Console for a machine that has none now.
type Consoler interface {
	Console(ctx context.Context, c Call) (Console, error)
}

// Outputter is a driver that reads the serial console of machines.
type Outputter interface {
	// Output copies the machine's output to w as it appears, until ctx ends, the machine stops or the connection is lost.
	// A machine may allow only one reader at a time.
	Output(ctx context.Context, c Call, w io.Writer) error
}

// Screener is a driver that takes screenshots, as PNG.
type Screener interface {
	Screen(ctx context.Context, c Call) ([]byte, error)
}

// Dialer is a driver that connects to the VNC server of a machine. The stream lasts until it is closed or ctx ends.
type Dialer interface {
	Dial(ctx context.Context, c Call) (io.ReadWriteCloser, error)
}

// Attacher is a driver that takes over an existing machine, by its properties.
type Attacher interface {
	Attach(ctx context.Context, c Call, s Spec) (Machine, error)
}

// Imager is a driver that makes images of machines.
type Imager interface {
	// Images lists the images on the platform, except images that belong to other organizations. The ID of an image is the
	// value for a distribution's setting "image".
	Images(ctx context.Context, c Call) ([]model.Image, error)
	// ImageParameters returns the parameters of CreateImage.
	ImageParameters() []model.Parameter
	// CreateImage makes an image of the machine, which Images then lists under that name. A repeated call finds it.
	CreateImage(ctx context.Context, c Call, image model.Image) error
}

// Kind is the kind of an object on a platform.
type Kind string

// The kinds of objects.
const (
	KindMachine Kind = "machine"
	KindDisk    Kind = "disk" // also seeds and other volumes of one machine
	KindImage   Kind = "image"
)

// Found is an object on a platform.
type Found struct {
	Kind Kind
	ID   string // unique on the platform and short enough to type: a UUID, the name of a volume
	Name string
	// Key and Owner come from the call that created the object, and are empty if Muster did not create it. Images have no
	// key.
	Key   string
	Owner Owner
	// Handle is, for a machine that Muster created, the handle with which calls reach it.
	Handle     string
	State      State // of a machine
	Size       int64 // bytes
	Overlays   int   // disks that depend on an image
	Properties map[string]string
}

// Discoverer is a driver that lists the objects of all owners on a platform, or at the place of the call's handle if it
// has one.
type Discoverer interface {
	Discover(ctx context.Context, c Call) ([]Found, error)
}

// Deleter is a driver that deletes objects which Discover returned.
type Deleter interface {
	// Delete deletes f, and succeeds if it does not exist. It returns a final error if f does not belong to the call's
	// organization, or is an image in use.
	Delete(ctx context.Context, c Call, f Found) error
}
