package resourcetype

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// maxCronText keeps a command or variable below the 1,000 bytes that cron reads.
const maxCronText = 900

// CronEntry is a command that cron runs.
type CronEntry struct {
	// Ensure is whether the entry exists.
	Ensure string `json:"ensure,omitempty" enum:"present,absent"`
	// Schedule is five cron fields, or a word such as @daily. It is required unless the entry is absent.
	Schedule string `json:"schedule,omitempty"`
	// Command is a command line for /bin/sh, in which % needs no escaping. It is required unless the entry is absent.
	Command string `json:"command,omitempty"`
	// User is the user who runs the command. The default is root.
	User string `json:"user,omitempty" id:"true"`
	// Environment is a set of variables that apply only to this entry.
	Environment map[string]string `json:"environment,omitempty"`
}

func cron() Definition {
	return Definition{
		Name:    "cron",
		Noun:    "cron entry",
		New:     func() Attributes { return new(CronEntry) },
		Example: `{"schedule": "30 2 * * mon-fri", "command": "tar czf /var/backups/shop-$(date +%F).tgz /srv/shop"}`,
	}
}

// ID returns USER#NAME.
func (c *CronEntry) ID(name string) string { return cmp.Or(c.User, "root") + "#" + name }

// Validate implements Attributes. It rejects anything that would not fit on a crontab line, or that cron would read
// differently than intended.
func (c *CronEntry) Validate(string) error {
	if err := checkLogin(c.User); err != nil {
		return err
	}

	if err := checkOneLine("command", c.Command); err != nil {
		return err
	}

	if err := checkVariables(c.Environment); err != nil {
		return err
	}

	if c.Ensure == "absent" {
		return nil
	}

	for name, value := range c.Environment {
		if len(name)+len(value) > maxCronText || (strings.Contains(value, `"`) && strings.Contains(value, "'")) {
			return about("environment").errorf(
				"environment: cron cannot read %.40s, which has both kinds of quotes or more than %d bytes",
				name, maxCronText)
		}
	}

	switch command := strings.TrimSpace(c.Command); {
	case command == "":
		return about("command").errorf("command is missing")
	// Each % takes an extra byte, because the crontab escapes it with a backslash.
	case len(command)+strings.Count(command, "%") > maxCronText:
		return about("command").errorf("command is longer than %d bytes: put it into a script", maxCronText)
	case strings.Contains(command, `\\`) || strings.HasSuffix(command, `\`):
		return about("command").errorf(
			"command has a double or final backslash, which versions of cron read differently: put it into a script")
	}

	return checkCronSchedule(strings.Fields(c.Schedule))
}

// checkCronSchedule validates a schedule that has been split at spaces: either five fields, or one word such as @daily.
func checkCronSchedule(fields []string) error {
	const words = "@reboot @hourly @daily @midnight @weekly @monthly @yearly @annually"
	if len(fields) == 1 && slices.Contains(strings.Fields(words), fields[0]) {
		return nil
	}

	if len(fields) != 5 {
		return about("schedule").errorf(
			"schedule must have five fields (minute, hour, day, month, weekday) or be one of " + words)
	}

	for i, f := range []cronField{
		{"minute", 0, 59, ""}, {"hour", 0, 23, ""}, {"day", 1, 31, ""},
		{"month", 1, 12, "jan feb mar apr may jun jul aug sep oct nov dec"}, {"weekday", 0, 7, "sun mon tue wed thu fri sat"},
	} {
		for item := range strings.SplitSeq(fields[i], ",") {
			if !f.accepts(item) {
				return about("schedule").errorf("schedule: the %s must be a list of *, N, N-M, */STEP or N-M/STEP, from %d to %d",
					f.name, f.first, f.last)
			}
		}
	}

	return nil
}

// cronField describes one of the five fields of a schedule: its range, and the words that may replace its numbers.
type cronField struct {
	name        string
	first, last int
	words       string
}

// accepts reports whether item is a valid *, N, N-M, */STEP or N-M/STEP for this field.
func (f cronField) accepts(item string) bool {
	span, step, hasStep := strings.Cut(item, "/")
	if n, err := strconv.ParseUint(step, 10, 8); hasStep && (err != nil || n == 0 || int(n) > f.last+1) {
		return false
	}

	if from, to, isRange := strings.Cut(span, "-"); isRange {
		return f.number(from) >= f.first && f.number(from) <= f.number(to)
	}

	return span == "*" || (!hasStep && f.number(span) >= f.first)
}

// number returns the value of a number or word, or -1.
func (f cronField) number(text string) int {
	if i := slices.Index(strings.Fields(f.words), strings.ToLower(text)); i >= 0 {
		return f.first + i
	}

	if n, err := strconv.ParseUint(text, 10, 8); err == nil && int(n) <= f.last {
		return int(n)
	}

	return -1
}
