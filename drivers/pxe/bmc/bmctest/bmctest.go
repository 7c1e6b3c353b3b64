// Package bmctest provides a fake Redfish BMC for tests. It simulates the power state and boot device of one machine,
// and can inject errors and lost responses.
package bmctest

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// The credentials of a new FakeRedfish.
const (
	User     = "admin"
	Password = "bmc-s3cret"
)

const (
	systemPath = "/redfish/v1/Systems/1"
	resetPath  = systemPath + "/Actions/ComputerSystem.Reset"

	settingsPath   = systemPath + "/Settings"
	actionInfoPath = systemPath + "/ResetActionInfo"
	resetTypes     = `["On", "ForceOff", "GracefulShutdown", "PowerCycle"]`
)

// Machine is the state of a FakeRedfish.
type Machine struct {
	On       bool
	Target   string   // of the boot override: None, Pxe or Hdd
	Override string   // Disabled, Once or Continuous
	Mode     string   // Legacy or UEFI
	Boots    []string // the target of each start
	Resets   []string // the type of each accepted reset
	Password string
	UUID     string
	// Indirect makes the BMC accept a boot override only at its settings resource, as iDRAC 10 does, and list its types
	// of reset in a resource of their own.
	Indirect bool
	// LacksRestart makes the BMC advertise no forced restart, as some versions of iDRAC 8 do.
	LacksRestart bool
	// DefaultMode is the mode after an override that has none. ForcedMode is the mode after any override.
	DefaultMode, ForcedMode string
	// Status, if not 0, is the HTTP status of every response.
	Status int
	// CutAfter, unless it is 0, counts requests down. The last one takes effect, and its connection is closed without a
	// response.
	CutAfter int
	// Requests counts all requests.
	Requests int
}

// FakeRedfish is a BMC with one system. Like strict real ones, it needs If-Match, and refuses resets that do not fit
// the power state.
type FakeRedfish struct {
	*httptest.Server
	mu      sync.Mutex
	machine Machine
	version int
}

// NewFakeRedfish starts a BMC on the loopback address until the test ends. Its machine is off.
func NewFakeRedfish(t testing.TB) *FakeRedfish { return NewFakeRedfishOn(t, nil) }

// NewFakeRedfishOn is NewFakeRedfish with a listener, unless that is nil.
func NewFakeRedfishOn(t testing.TB, listener net.Listener) *FakeRedfish {
	f := &FakeRedfish{machine: Machine{Target: "None", Override: "Disabled", Mode: "Legacy", Password: Password}}
	f.Server = httptest.NewUnstartedServer(http.HandlerFunc(f.serve))
	if listener != nil {
		f.Listener.Close()
		f.Listener = listener
	}

	f.Config.ErrorLog = log.New(io.Discard, "", 0)
	f.StartTLS()
	t.Cleanup(f.Close)
	return f
}

// Settings returns the settings of a host with this BMC.
func (f *FakeRedfish) Settings() map[string]string {
	return map[string]string{
		"power.type":        "redfish",
		"power.address":     strings.TrimPrefix(f.URL, "https://"),
		"power.user":        User,
		"power.password":    Password,
		"power.certificate": fmt.Sprintf("sha256:%x", sha256.Sum256(f.Certificate().Raw)),
	}
}

// Machine returns a copy of the state.
func (f *FakeRedfish) Machine() Machine {
	f.mu.Lock()
	defer f.mu.Unlock()

	m := f.machine
	m.Boots = slices.Clone(m.Boots)
	m.Resets = slices.Clone(m.Resets)
	return m
}

// Update changes the state.
func (f *FakeRedfish) Update(change func(*Machine)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(&f.machine)
}

func (f *FakeRedfish) serve(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.machine.Requests++
	status, body := f.respond(r)
	if f.machine.CutAfter > 0 {
		f.machine.CutAfter--
		if f.machine.CutAfter == 0 {
			panic(http.ErrAbortHandler)
		}
	}

	w.Header().Set("ETag", f.etag())
	w.WriteHeader(status)
	_, _ = io.WriteString(w, body) // the client may be gone
}

func (f *FakeRedfish) etag() string { return strconv.Quote(strconv.Itoa(f.version)) }

// respond handles one Redfish request and returns the status and body of the response. It supports listing and reading
// the system, changing its boot override, and resetting it. The caller holds f.mu.
func (f *FakeRedfish) respond(r *http.Request) (status int, body string) {
	m := &f.machine
	var doc struct {
		ResetType string
		Boot      struct{ BootSourceOverrideTarget, BootSourceOverrideEnabled, BootSourceOverrideMode string }
	}

	_ = json.NewDecoder(r.Body).Decode(&doc) // a GET has no body
	user, password, _ := r.BasicAuth()
	switch request := r.Method + " " + r.URL.Path; {
	case m.Status != 0:
		return m.Status, `{"error": {"message": "the BMC is busy"}}`
	case user != User || password != m.Password:
		return http.StatusUnauthorized, ""
	case request == "GET /redfish/v1/Systems":
		return http.StatusOK, `{"Members": [{"@odata.id": "` + systemPath + `"}]}`
	case request == "GET "+systemPath:
		return http.StatusOK, m.systemJSON()
	case request == "GET "+settingsPath:
		return http.StatusOK, fmt.Sprintf(`{"Boot": {"BootSourceOverrideTarget": %q}}`, m.Target)
	case request == "GET "+actionInfoPath:
		return http.StatusOK, `{"Parameters": [{"Name": "ResetType", "AllowableValues": ` + resetTypes + `}]}`
	case r.Method == http.MethodPatch && r.URL.Path != m.bootPath():
		return http.StatusBadRequest, `{"error": {"message": "the property is read-only"}}`
	case r.Method == http.MethodPatch && r.Header.Get("If-Match") != f.etag():
		return http.StatusPreconditionFailed, ""
	case r.Method == http.MethodPatch:
		m.Target = doc.Boot.BootSourceOverrideTarget
		m.Override = doc.Boot.BootSourceOverrideEnabled
		m.Mode = cmp.Or(m.ForcedMode, doc.Boot.BootSourceOverrideMode, m.DefaultMode, m.Mode)
		f.version++
		return http.StatusNoContent, ""
	case request == "POST "+resetPath:
		return m.reset(doc.ResetType), ""
	}

	return http.StatusNotFound, ""
}

func (m *Machine) reset(kind string) (status int) {
	switch {
	case !slices.Contains([]string{"On", "ForceOff", "GracefulShutdown", "PowerCycle"}, kind):
		return http.StatusBadRequest
	case m.On == (kind == "On"):
		return http.StatusConflict
	}

	m.Resets = append(m.Resets, kind)
	m.On = kind == "On" || kind == "PowerCycle"
	if m.On {
		m.Boots = append(m.Boots, m.Target)
	}

	if m.On && m.Override == "Once" {
		m.Target = "None"
		m.Override = "Disabled"
	}

	return http.StatusNoContent
}

// systemJSON returns the machine as a Redfish ComputerSystem resource.
func (m *Machine) systemJSON() string {
	power := "Off"
	if m.On {
		power = "On"
	}

	settings := ""
	resets := `"ResetType@Redfish.AllowableValues": ` + resetTypes
	if m.LacksRestart {
		resets = strings.Replace(resets, "PowerCycle", "GracefulRestart", 1)
	}

	if m.Indirect {
		settings = `"@Redfish.Settings": {"SettingsObject": {"@odata.id": "` + settingsPath + `"}},`
		resets = `"@Redfish.ActionInfo": "` + actionInfoPath + `"`
	}

	return fmt.Sprintf(`{"PowerState": %q, "UUID": %q, "Boot": {"BootSourceOverrideMode": %q}, %s
		"Actions": {"#ComputerSystem.Reset": {"target": %q, %s}}}`, power, m.UUID, m.Mode, settings, resetPath, resets)
}

// bootPath returns the resource that accepts a boot override.
func (m *Machine) bootPath() string {
	if m.Indirect {
		return settingsPath
	}

	return systemPath
}
