package resourcetype

import "strings"

// Timer is a program that systemd runs on a schedule.
type Timer struct {
	// Ensure is whether the timer exists.
	Ensure string `json:"ensure,omitempty" enum:"present,absent"`
	// Calendar is when the program runs, as in systemd.time(7). It is required unless the timer is absent.
	Calendar string `json:"calendar,omitempty"`
	// Command is the program and its arguments, which run without a shell. It is required unless the timer is absent.
	Command []string `json:"command,omitempty"`
	// User is the user who runs the program. The default is root.
	User string `json:"user,omitempty"`
	// Environment is a set of variables for the program.
	Environment map[string]string `json:"environment,omitempty"`
	// Persistent is whether to make up for a run that was missed while the machine was off.
	Persistent bool `json:"persistent,omitempty"`
	// Enabled is whether the timer is started, now and at boot. The default is true.
	Enabled *bool `json:"enabled,omitempty"`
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
		return about("calendar").errorf(`calendar must be an event of systemd.time(7), such as "daily" or "Mon..Fri 02:30"`)
	case len(t.Command) == 0 || !matchesWhole(`\w[\w.+-]*|/[^"'\\$[:cntrl:]]+`, t.Command[0]):
		return about("command").errorf(
			"command must begin with the name or the absolute path of a program; each argument is an item of its own")
	case strings.Contains(strings.Join(t.Command, ""), "\x00"):
		return about("command").errorf("command contains a NUL character")
	}

	if err := checkLogin(t.User); err != nil {
		return err
	}

	return checkVariables(t.Environment)
}
