package collection

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Commands is the name of the collection of Command.
const Commands = "commands"

// Defaults and limits of a Command, in seconds.
const (
	DefaultCommandTimeout  = 300
	DefaultCommandInterval = 600
	maxCommandTimeout      = 24 * 3600
	maxCommandInterval     = 30 * 24 * 3600
)

// Command is a script that runs when its check fails, or when a handler executes it.
type Command struct {
	Run         string            `json:"run" id:"true" script:"true"`   // script for sh -e that makes the machine as described; never a template
	Check       string            `json:"check,omitempty" script:"true"` // script that ends with status 0 if the machine is as described; without one, only handlers run the command
	Undo        string            `json:"undo,omitempty" script:"true"`  // script that runs when the application is uninstalled with --purge
	User        string            `json:"user,omitempty"`                // who runs the scripts; root by default
	Directory   string            `json:"directory,omitempty"`           // the working directory; / by default
	Environment map[string]string `json:"environment,omitempty"`         // variables for the scripts, and the only way to give them values
	Timeout     *int              `json:"timeout,omitempty"`             // seconds that each script may take; 300 by default
	Interval    *int              `json:"interval,omitempty"`            // most seconds between two checks; 600 by default
}

func commands() Definition {
	return Definition{
		Name:    Commands,
		Noun:    "command",
		New:     func() Attributes { return new(Command) },
		Example: `{"user": "postgres", "environment": {"DB": "shop"}, "check": "psql \"$DB\" -c 'select 1'", "run": "createdb \"$DB\""}`,
	}
}

// ID returns the name and a digest of the script, since two applications may well give one name to different commands.
func (c *Command) ID(name string) string {
	return fmt.Sprintf("%s#%.4x", name, sha256.Sum256([]byte(c.Run)))
}

// Validate implements Attributes.
func (c *Command) Validate(string) error {
	switch {
	case strings.TrimSpace(c.Run) == "":
		return errors.New("run is empty: write a script")
	case c.Check != "" && strings.TrimSpace(c.Check) == "":
		return errors.New("check is empty, so it would always pass: write a script, or leave it out")
	case strings.ContainsRune(c.Run+c.Check+c.Undo, 0):
		return errors.New("run, check and undo cannot contain a NUL character")
	case c.Timeout != nil && (*c.Timeout < 1 || *c.Timeout > maxCommandTimeout):
		return fmt.Errorf("timeout must be 1 to %d seconds", maxCommandTimeout)
	case c.Interval != nil && (*c.Interval < 1 || *c.Interval > maxCommandInterval):
		return fmt.Errorf("interval must be 1 to %d seconds", maxCommandInterval)
	case c.Interval != nil && c.Check == "":
		return errors.New("interval is the time between two checks: add a check, or leave it out")
	}

	for _, name := range slices.Sorted(maps.Keys(c.Environment)) {
		if err := checkVariables(map[string]string{name: ""}); err != nil { // a value may have several lines
			return err
		}

		if strings.ContainsRune(c.Environment[name], 0) {
			return fmt.Errorf("environment: %s contains a NUL character", name)
		}
	}

	if c.Directory == "" || c.Directory == "/" {
		return checkLogin(c.User)
	}

	return cmp.Or(checkLogin(c.User), checkPath("directory", c.Directory))
}
