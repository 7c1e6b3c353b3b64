package agent

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/atomicfile"
)

// machineFile holds the machine-id of the machine that the keys belong to.
const machineFile = "machine-id"

// errOtherMachine means that the state directory was made on a machine with another machine-id.
var errOtherMachine = errors.New("the agent's identity belongs to another machine: /etc/machine-id has changed")

// readMachineID returns the id in a file, or "" if there is none, as in many containers.
func readMachineID(path string) (string, error) {
	data, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("read the machine-id: %w", err)
	}

	if id := string(bytes.TrimSpace(data)); id != "uninitialized" { // see machine-id(5)
		return id, nil
	}

	return "", nil
}

// machineIDs returns the machine-id that the state directory dir is bound to, and the actual machine-id below root.
func machineIDs(dir, root string) (bound, actual string, err error) {
	bound, err = readMachineID(filepath.Join(dir, machineFile))
	if err != nil {
		return "", "", err
	}

	actual, err = readMachineID(root + "/etc/machine-id")
	return bound, actual, err
}

// BindToMachine ties the agent's keys to the machine-id below root, so that a cloned machine does not act as the
// original.
//
// If the keys belong to another machine, they are replaced, provided that they are not enrolled yet or token is a new
// token of the same organization. Otherwise BindToMachine returns an error that says what to do. token may be zero.
func (s *State) BindToMachine(root string, token wire.EnrollToken) error {
	bound, actual, err := machineIDs(s.Dir, root)
	if err != nil || bound == actual {
		return err
	}

	// An empty bound means that the keys have not been tied to any machine yet.
	if bound != "" {
		if id := s.Identity; id != nil && (token.ID == id.Token || token.OrgID != id.OrgID) {
			return fmt.Errorf("%w. %s", errOtherMachine, id.otherMachineAdvice())
		}

		if err := os.RemoveAll(filepath.Join(s.Dir, identityFile)); err != nil {
			return fmt.Errorf("delete the identity of another machine: %w", err)
		}

		s.Identity = nil
		if err := clearFormerIdentity(s.Dir); err != nil {
			return err
		}

		if err := s.makeKeys(); err != nil {
			return err
		}
	}

	return atomicfile.Write(filepath.Join(s.Dir, machineFile), []byte(actual+"\n"))
}

func (id *Identity) otherMachineAdvice() string {
	return fmt.Sprintf(
		"If this machine is a copy of %s, assign it its own host name and paste the line from: muster token create. "+
			"If it replaces %[1]s, paste the line from: %s", id.Host, id.reenrollCommand())
}

func (id *Identity) reenrollCommand() string {
	return fmt.Sprintf("muster agent reenroll %q --org %q --env %q", id.Host, id.Organization, id.Environment)
}
