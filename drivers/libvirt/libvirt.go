// Package libvirt is the driver that creates virtual machines and containers on a libvirt hypervisor.
//
// It uses only libvirt's remote protocol and stores nothing about machines. Each call connects to the hypervisor and
// inspects it to find out what is left to do, so any call can be repeated. In libvirt's terms, a machine is a "domain",
// and its files are "volumes" in a storage "pool". See DESIGN.md.
package libvirt

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	virt "github.com/digitalocean/go-libvirt"

	"github.com/muster-hq/muster/drivers"
)

// Class is the class name of platforms that use this driver.
const Class = drivers.ClassPrefix + "LibvirtDriver"

// maxCopies is how many downloads a Driver runs at once.
const maxCopies = 2

// maxCopySlotTime is how long a download counts towards maxCopies. Without this limit, two endless downloads would
// block all organizations.
const maxCopySlotTime = 10 * time.Minute

// Driver implements drivers.Driver and its optional interfaces, except Attacher. A node has one.
type Driver struct {
	now func() time.Time

	mu      sync.Mutex
	copying map[string]time.Time // since when, by organization
}

// New returns a driver.
func New() *Driver { return &Driver{now: time.Now, copying: map[string]time.Time{}} }

// Describe implements drivers.Driver.
func (*Driver) Describe() drivers.Description {
	return drivers.Description{
		Name:          "libvirt",
		Text:          "virtual machines (KVM, QEMU) and containers (LXC) on a hypervisor with libvirt",
		Connection:    keyURL,
		EnrollWithin:  15 * time.Minute,
		InstallWithin: 90 * time.Minute,
		StopWithin:    5 * time.Minute,
		AtStart:       []string{keyMemory, keyCPUs, keyAutostart},
		AtCreate: []string{
			keyURL, keyPool, keyNetwork, keyBridge, keyType, keyHandover, keyCapacity, keyArch, keyFirmware, keyMAC,
		},
	}
}

// IsLocal implements drivers.Local.
func (*Driver) IsLocal(all map[string]json.RawMessage) bool {
	e, err := parseEndpoint(cmp.Or(settings(all).text(keyURL), defaultURL))
	return err == nil && e.transport == viaUnix
}

// beginCopy reserves a download slot for an organization, and reports whether one was free. The caller releases it with
// endCopy. An organization gets one slot at most, so that two calls never write the same image concurrently and a slow
// source cannot block other organizations.
func (d *Driver) beginCopy(organization string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	recent := 0
	for _, since := range d.copying {
		if d.now().Sub(since) < maxCopySlotTime {
			recent++
		}
	}

	if _, busy := d.copying[organization]; busy || recent >= maxCopies {
		return false
	}

	d.copying[organization] = d.now()
	return true
}

func (d *Driver) endCopy(organization string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.copying, organization)
}

func hasCode(err error, code virt.ErrorNumber) bool {
	e, ok := errors.AsType[virt.Error](err)
	return ok && e.Code == uint32(code)
}

// isRefusal reports whether libvirt rejected a request, as opposed to a lost connection or a timeout in a busy daemon.
func isRefusal(err error) bool {
	_, ok := errors.AsType[virt.Error](err)
	return ok && !hasCode(err, virt.ErrOperationTimeout)
}

// wrap prefixes err with the operation that failed. It returns nil if err is nil.
func wrap(what string, err error) error {
	if err == nil {
		return nil
	}

	return fmt.Errorf("%s: %w", what, err)
}

// explain returns the message of a libvirt error, followed by a remedy if the cause is a common one. XML errors are cut
// after their first line, because the remaining lines quote the document.
func explain(err error) string {
	text := strings.TrimSpace(err.Error())
	if hasCode(err, virt.ErrXMLDetail) || hasCode(err, virt.ErrXMLError) {
		text, _, _ = strings.Cut(text, "\n")
	}

	text = fmt.Sprintf("%.1000s", strings.ReplaceAll(text, "\n", "; "))
	switch lower := strings.ToLower(text); {
	case strings.Contains(text, "KVM") || strings.Contains(text, "'kvm'"):
		return text + "; on a hypervisor without KVM, set " + keyType + " to qemu"
	case strings.Contains(lower, "permission denied"):
		return text + "; check that the permissions of the pool's directory admit QEMU's user, " +
			"and look for denials of AppArmor or SELinux"
	case strings.Contains(lower, "filesystem type") || strings.Contains(lower, "failed to mount device"):
		return text + "; the image of a container is one file system without partitions"
	}

	return text
}
