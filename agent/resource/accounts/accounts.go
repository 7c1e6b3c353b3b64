// Package accounts finds and runs the tools that change users and groups: the shadow tools, or BusyBox.
package accounts

import (
	"cmp"
	"errors"
	"fmt"
	"os"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
)

// Provider returns the choice for resource.Detector.
func Provider(confined bool) resource.Provider {
	p, err := detect()
	if confined {
		err = resource.ErrUnavailable
	}

	if err != nil {
		return resource.Provider{Reason: err.Error()}
	}

	return p
}

// OnlyBusyBox reports whether the machine has the tools of BusyBox and lacks the shadow tools. It returns an error if
// it has neither.
func OnlyBusyBox() (bool, error) {
	p, err := detect()
	return p.Name == "busybox", err
}

// NeedsShadow returns the error for a change that BusyBox cannot make.
func NeedsShadow(change string) error {
	return fmt.Errorf("BusyBox cannot %s; install the package shadow (apk add shadow), or declare it in an application "+
		"that is installed first", change)
}

// detect chooses the shadow tools if useradd is installed, and otherwise BusyBox if it provides adduser.
func detect() (resource.Provider, error) {
	useradd, err := sys.FindProgram("useradd")
	if useradd != "" || err != nil {
		return resource.Provider{Name: "shadow", Reason: useradd + " exists"}, err
	}

	adduser, err := statProgram("adduser") // Debian's is a different program, which needs useradd
	busybox, busyboxErr := statProgram("busybox")
	if err := cmp.Or(err, busyboxErr); err != nil {
		return resource.Provider{}, err
	}

	if !os.SameFile(adduser, busybox) {
		return resource.Provider{}, errors.New(
			"this machine has neither useradd nor the adduser of BusyBox; install the package passwd, shadow-utils or shadow")
	}

	return resource.Provider{Name: "busybox", Reason: "useradd is not installed, and adduser is BusyBox"}, nil
}

// statProgram returns nil for a program that is not installed.
func statProgram(name string) (os.FileInfo, error) {
	path, err := sys.FindProgram(name)
	if path == "" {
		return nil, err
	}

	return os.Stat(path)
}
