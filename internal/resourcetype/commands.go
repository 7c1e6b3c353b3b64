package resourcetype

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// Commands is the name of the resource type of Command.
const Commands = "commands"

// Once is the name of the attribute Command.Once.
const Once = "once"

// Guard is the name of the attribute Command.Guard.
const Guard = "guard"

// Defaults and limits of a Command, in seconds.
const (
	DefaultCommandTimeout  = 300
	DefaultCommandInterval = 600
	maxCommandTimeout      = 24 * 3600
	maxCommandInterval     = 30 * 24 * 3600
)

// Limits of Command.Retry.
const (
	minRetryInterval = 10 * time.Second
	maxRetryInterval = 24 * time.Hour
)

// Command is a script that runs when its check fails, when a handler executes it, or once for a whole role.
type Command struct {
	// Run is a script for sh -e that brings the machine into its desired state. It is never a template.
	Run string `json:"run" id:"true" script:"true"`
	// Check is a script that exits with status 0 if the machine is in its desired state. Without a check or once,
	// only handlers run the command.
	Check string `json:"check,omitempty" script:"true"`
	// Once runs the command on only one host of each role and environment, while the other hosts wait for it. It runs
	// again only when its script, environment, user or directory is new. Use it for database migrations.
	Once bool `json:"once,omitempty"`
	// Retry is how long to wait before Muster retries a change in which the command has failed, such as 20m. It can be
	// 10s to 24h, and requires a check. By default, only a person retries a change.
	Retry string `json:"retry,omitempty"`
	// Guard makes run a test of whether the application may be installed. It runs before all other tasks of a change, and
	// stops the change if it fails. Once it has passed, it doesn't run again. It must change nothing, like a readOnly
	// check.
	Guard bool `json:"guard,omitempty"`
	// ReadOnly declares that the check changes nothing, so that it also runs on observed hosts. File systems are
	// read-only for it, except $TMPDIR, but it can still ask a service to make a change.
	ReadOnly bool `json:"readOnly,omitempty"`
	// Undo is a script that runs when the application is uninstalled with --purge.
	Undo string `json:"undo,omitempty" script:"true"`
	// User is the user who runs the scripts. The default is root.
	User string `json:"user,omitempty"`
	// Directory is the working directory. The default is /.
	Directory string `json:"directory,omitempty"`
	// Environment is a set of variables for the scripts. It is the only way to pass values to them.
	Environment map[string]string `json:"environment,omitempty"`
	// Timeout is the number of seconds that each script may take. The default is 300.
	Timeout *int `json:"timeout,omitempty"`
	// Interval is the maximum number of seconds between two checks. The default is 600.
	Interval *int `json:"interval,omitempty"`
}

func commands() Definition {
	return Definition{
		Name: Commands,
		Noun: "command",
		New:  func() Attributes { return new(Command) },
		Example: `{"user": "postgres", "environment": {"DB": "shop"}, ` +
			`"check": "psql \"$DB\" -c 'select 1'", "run": "createdb \"$DB\""}`,
	}
}

// HasCheck reports whether the attributes of a command include a check. Applying any other command changes nothing.
func HasCheck(attributes map[string]any) bool {
	return attributes["check"] != nil && attributes["check"] != ""
}

// ID returns the name and a digest of the script, because two applications may use the same name for different
// commands.
func (c *Command) ID(name string) string {
	return fmt.Sprintf("%s#%.4x", name, sha256.Sum256([]byte(c.Run)))
}

// Validate implements Attributes. It checks the scripts, the time limits, the environment, the user and the directory,
// and returns the first error. It does not parse the scripts.
func (c *Command) Validate(string) error {
	switch {
	case strings.TrimSpace(c.Run) == "":
		return about("run").errorf("run is empty: write a script")
	case c.Check != "" && strings.TrimSpace(c.Check) == "":
		return about("check").errorf("check is empty, so it would always pass: write a script, or omit it")
	case strings.ContainsRune(c.Run+c.Check+c.Undo, 0):
		return about("run", "check", "undo").errorf("run, check and undo cannot contain a NUL character")
	case c.Timeout != nil && (*c.Timeout < 1 || *c.Timeout > maxCommandTimeout):
		return about("timeout").errorf("timeout must be 1 to %d seconds", maxCommandTimeout)
	case c.Interval != nil && (*c.Interval < 1 || *c.Interval > maxCommandInterval):
		return about("interval").errorf("interval must be 1 to %d seconds", maxCommandInterval)
	case c.Interval != nil && c.Check == "":
		return about("interval", "check").errorf("interval is the time between two checks: add a check, or omit it")
	case c.Retry != "" && c.retryInterval() == 0:
		return about("retry").errorf("retry must be a duration from 10s to 24h, such as 20m")
	case c.Retry != "" && c.Check == "":
		return about("retry", "check").errorf("retry repeats the command until its check passes: add a check, or omit retry")
	case c.ReadOnly && c.Check == "":
		return about("readOnly", "check").errorf("readOnly describes the check: add a check, or omit it")
	case c.Guard && (c.Once || c.Check+c.Undo != ""):
		return about(Guard, "check", Once, "undo").errorf(
			"a guard only tests the machine with run: remove check, once and undo")
	}

	for _, name := range slices.Sorted(maps.Keys(c.Environment)) {
		// Check only the name here, because checkVariables would reject a value with several lines.
		if err := checkVariables(map[string]string{name: ""}); err != nil {
			return err
		}

		if strings.ContainsRune(c.Environment[name], 0) {
			return about("environment").errorf("environment: %s contains a NUL character", name)
		}
	}

	if err := checkLogin(c.User); err != nil {
		return err
	}

	// checkPath rejects "/", which is a valid working directory.
	if c.Directory == "" || c.Directory == "/" {
		return nil
	}

	return checkPath("directory", c.Directory)
}

// retryInterval returns the value of Retry, or 0 if it is empty or invalid.
func (c *Command) retryInterval() time.Duration {
	interval, err := time.ParseDuration(c.Retry)
	if err != nil || interval < minRetryInterval || interval > maxRetryInterval {
		return 0
	}

	return interval
}

// RetryInterval returns the attribute retry of a resource with the rendered attributes want. It returns 0 unless the
// resource is a command that has this attribute.
func RetryInterval(kind string, want json.RawMessage) time.Duration {
	var command Command
	if kind != Commands || json.Unmarshal(want, &command) != nil {
		return 0
	}

	return command.retryInterval()
}

// IsGuard reports whether want, the attributes of a resource of the named type, describes a guard.
func IsGuard(name string, want json.RawMessage) bool {
	var c struct{ Guard bool }
	return name == Commands && json.Unmarshal(want, &c) == nil && c.Guard
}

// CheckOnce returns an error if the attribute once or guard of a command is a template, or if once is combined with a
// check or a guard. It needs no rendering.
func CheckOnce(attributes map[string]any) error {
	for _, name := range []string{Once, Guard} {
		if _, isText := attributes[name].(string); isText {
			return about(name).errorf("%s cannot be a template or a string: write true or false", name)
		}
	}

	if attributes[Once] == true && attributes[Guard] == true {
		return about(Guard, Once).errorf("a guard must run on every host: remove once")
	}

	if check, _ := attributes["check"].(string); attributes[Once] == true && check != "" {
		return about("check", Once).errorf("a check would run the command on every host where it fails: " +
			"remove the check, because once runs the command whenever its script or environment is new")
	}

	return nil
}
