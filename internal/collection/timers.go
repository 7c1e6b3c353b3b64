package collection

import (
	"cmp"
	"errors"
	"strings"
)

// Timer is a program that systemd runs by a calendar.
type Timer struct {
	Ensure      string            `json:"ensure,omitempty" enum:"present,absent"` // whether the timer exists
	Calendar    string            `json:"calendar,omitempty"`                     // when it runs, as in systemd.time(7); required unless it is absent
	Command     []string          `json:"command,omitempty"`                      // the program and its arguments, without a shell; required unless it is absent
	User        string            `json:"user,omitempty"`                         // who runs it; root by default
	Environment map[string]string `json:"environment,omitempty"`                  // variables for the program
	Persistent  bool              `json:"persistent,omitempty"`                   // make up for a run that was missed while the machine was off
	Enabled     *bool             `json:"enabled,omitempty"`                      // whether it is started, now and at boot; true by default
}

func timers() Definition {
	return Definition{
		Name:    "timers",
		Noun:    "timer",
		New:     func() Attributes { return new(Timer) },
		Example: `{"calendar": "Mon..Fri 02:30", "command": ["/usr/local/bin/backup", "--all"], "persistent": true}`,
	}
}

// ID returns the name.
func (t *Timer) ID(name string) string { return name }

// Validate implements Attributes.
func (t *Timer) Validate(string) error {
	switch {
	case t.Ensure == "absent":
		return nil
	case !matchesWhole(`[\w*@][\w *,./:~+-]*`, t.Calendar):
		return errors.New(`calendar must be an event of systemd.time(7), such as "daily" or "Mon..Fri 02:30"`)
	case len(t.Command) == 0 || !matchesWhole(`\w[\w.+-]*|/[^"'\\$[:cntrl:]]+`, t.Command[0]):
		return errors.New(
			"command must begin with the name or the absolute path of a program; each argument is an item of its own")
	case strings.Contains(strings.Join(t.Command, ""), "\x00"):
		return errors.New("command contains a NUL character")
	}

	return cmp.Or(checkLogin(t.User), checkVariables(t.Environment))
}
