package inventory

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
)

// AllowedFile is the file in the plugin directory that names the allowed commands. Without it, all plugins are allowed.
const AllowedFile = "allowed"

const (
	maxFileSize    = 64 << 10
	maxPlugins     = 60
	defaultTimeout = time.Minute
	maxTimeout     = time.Hour
)

// Plugin is an inventory command. Its command line never leaves the machine.
type Plugin struct {
	Name        string `json:"name"`
	Description string `json:"description,omitempty"`
	Format      string `json:"format"`
	Alias       string `json:"alias,omitempty"`
	File        string `json:"file,omitempty"` // "" for a native command
	Allowed     bool   `json:"allowed"`

	argv    []string
	timeout time.Duration
}

// Commands are the inventory commands of a machine, and the value of its document "commands".
type Commands struct {
	Commands []Plugin `json:"commands"`
	Problems []string `json:"problems"` // as FILE:LINE: TEXT

	problemOf map[string]string // by the name of the command that it probably concerns
}

// Load returns the inventory commands of a machine, which are the things that it can be asked to report. They are the
// built-in commands and the plugins in the *.cfg files of dir, which need not exist. A bad file or section is reported
// in Problems and does not affect the others. If unprivileged users can change the directory, no plugin is loaded,
// because they could run programs as the agent.
func Load(dir fs.FS) Commands {
	c := Commands{
		Problems:  []string{},
		problemOf: map[string]string{},
		Commands: []Plugin{
			{Name: wire.CommandFacts, Description: "System, hardware and addresses", Format: "json", Allowed: true},
			{Name: wire.CommandPackages, Description: "Installed packages with their versions", Format: "json", Allowed: true},
			{
				Name:        wire.CommandUpdates,
				Description: "Pending updates, stale services and reasons for a reboot",
				Format:      "json",
				Allowed:     true,
			},
			{
				Name:        wire.CommandSources,
				Description: "Source packages, and the old versions that services still run",
				Format:      "json",
				Allowed:     true,
			},
			{
				Name:        wire.CommandCommands,
				Description: "Inventory commands, and mistakes in their files",
				Format:      "json",
				Allowed:     true,
			},
		},
	}

	entries, err := listProtected(dir)
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			c.report("the plugin directory", "", err)
		}

		return c
	}

	// The machine's owner can restrict the plugins by listing them in AllowedFile.
	allowed := func(string) bool { return true }
	if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == AllowedFile }) {
		names := c.loadAllowed(dir)
		allowed = func(name string) bool { return slices.Contains(names, name) }
	}

	for _, e := range entries {
		if strings.HasSuffix(e.Name(), ".cfg") && !strings.HasPrefix(e.Name(), ".") {
			c.loadFile(dir, e.Name(), allowed)
		}
	}

	return c
}

// listProtected returns the entries of a directory that passes the checks of statProtected.
func listProtected(dir fs.FS) ([]fs.DirEntry, error) {
	entries, err := fs.ReadDir(dir, ".")
	if err != nil {
		return nil, err
	}

	_, err = statProtected(dir, ".")
	return entries, err
}

// loadAllowed returns the names in AllowedFile. A file that cannot be read allows nothing.
func (c *Commands) loadAllowed(dir fs.FS) (names []string) {
	text, err := readProtected(dir, AllowedFile)
	if err != nil {
		c.report(AllowedFile, "", fmt.Errorf("%w; until then no plugin is allowed", err))
	}

	for i, line := range strings.Split(text, "\n") {
		line, _, _ = strings.Cut(line, "#")
		if name := strings.TrimSpace(line); isValidName(name) {
			names = append(names, name)
		} else if name != "" {
			c.report(AllowedFile, "", errorAt(i+1, "write the name of one command on each line"))
		}
	}

	return names
}

// loadFile adds the plugins of one configuration file, one per section, and reports mistakes as problems. A plugin
// replaces an earlier plugin with the same name, but never a built-in command.
func (c *Commands) loadFile(dir fs.FS, file string, allowed func(name string) bool) {
	sections, err := readSections(dir, file)
	if err != nil {
		c.report(file, strings.TrimSuffix(file, ".cfg"), err)
	}

	for _, s := range sections {
		p, err := parsePlugin(s)
		p.Allowed = allowed(p.Name)
		p.File = file
		same := slices.IndexFunc(c.Commands, func(other Plugin) bool { return other.Name == p.Name })
		switch {
		case err != nil:
			c.report(file, p.Name, err)
		case same >= 0 && c.Commands[same].File == "":
			c.report(file, p.Name, errorAt(s.options["name"].line, "%s is built into the agent: choose another name", p.Name))
		case same >= 0: // the last file wins, as in Vogeler
			c.Commands[same] = p
		case len(c.Commands) >= maxPlugins:
			c.report(file, p.Name, errorAt(s.line, "a machine has at most %d commands", maxPlugins))
		default:
			c.Commands = append(c.Commands, p)
		}
	}
}

func readSections(dir fs.FS, file string) ([]*section, error) {
	text, err := readProtected(dir, file)
	if err != nil {
		return nil, err
	}

	return parseINI(text)
}

func (c *Commands) report(file, command string, err error) {
	text := file + ": " + err.Error()
	if errors.As(err, new(lineError)) {
		text = file + ":" + err.Error()
	}

	c.problemOf[command] = text
	if len(c.Problems) < maxPlugins {
		c.Problems = append(c.Problems, text)
	}
}

// parsePlugin validates a section of a configuration file, and returns the plugin that it defines. A timeout without a
// unit is in seconds. After an error, only the plugin's name is valid.
func parsePlugin(s *section) (p Plugin, err error) {
	p = Plugin{Name: s.name, timeout: defaultTimeout}
	var command, timeout string
	for _, o := range []struct {
		key      string
		into     *string
		required bool
	}{
		{"name", &p.Name, true}, {"command", &command, true}, {"result_format", &p.Format, true},
		{"description", &p.Description, false}, {"command_alias", &p.Alias, false}, {"timeout", &timeout, false},
	} {
		value, err := s.value(o.key)
		if err != nil {
			return p, err
		}

		if value == "" && o.required {
			return p, errorAt(s.line, "section [%.64s] lacks the option %s", s.name, o.key)
		}

		*o.into = value
	}

	// These two are sent to the orchestrator, so limit their length.
	p.Description = fmt.Sprintf("%.200s", p.Description)
	p.Alias = fmt.Sprintf("%.64s", p.Alias)
	if !isValidName(p.Name) {
		return p, errorAt(s.options["name"].line,
			"a name has up to 64 letters, digits, dots, dashes and underscores, and begins with a letter or digit")
	}

	if parserOf(p.Format) == nil {
		return p, errorAt(s.options["result_format"].line, "there is no result_format %.20q: use %s", p.Format, formatNames)
	}

	if p.argv, err = splitWords(command); err != nil {
		return p, errorAt(s.options["command"].line, "command: %v", err)
	}

	if timeout == "" {
		return p, nil
	}

	if strings.Trim(timeout, "0123456789") == "" {
		timeout += "s"
	}

	if p.timeout, err = time.ParseDuration(timeout); err != nil || p.timeout <= 0 || p.timeout > maxTimeout {
		return p, errorAt(s.options["timeout"].line, "timeout: specify a duration of up to 1h, like 30s or 5m")
	}

	return p, nil
}

func isValidName(name string) bool {
	const alphanumeric = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
	return name != "" && len(name) <= 64 && strings.Contains(alphanumeric, name[:1]) &&
		strings.Trim(name, alphanumeric+"_-.") == ""
}

// find returns the command with this name or, failing that, with this alias. If the command is not allowed, failed to
// load, or does not exist, the error tells the user which of these it is.
func (c Commands) find(name string) (Plugin, error) {
	i := slices.IndexFunc(c.Commands, func(p Plugin) bool { return p.Name == name })
	if i < 0 {
		i = slices.IndexFunc(c.Commands, func(p Plugin) bool { return p.Alias == name })
	}

	switch {
	case i >= 0 && c.Commands[i].Allowed:
		return c.Commands[i], nil
	case i >= 0:
		return Plugin{}, fmt.Errorf("this machine does not allow %s: add it to the file %q in its plugin directory",
			c.Commands[i].Name, AllowedFile)
	case c.problemOf[name] != "":
		return Plugin{}, errors.New(c.problemOf[name])
	}

	var names []string
	for _, p := range c.Commands {
		if p.Allowed {
			names = append(names, p.Name)
		}
	}

	text := fmt.Sprintf("this machine has no command %s; it has %s", name, strings.Join(names, ", "))
	if len(c.Problems) > 0 {
		text += "; not loaded: " + c.Problems[0]
	}

	return Plugin{}, errors.New(text)
}

// statProtected is like fs.Stat, but fails if anybody other than root, the agent's user, and the directory's owner and
// group can change the file. Such a user could run commands as the agent.
func statProtected(dir fs.FS, name string) (fs.FileInfo, error) {
	info, err := fs.Stat(dir, name)
	if err != nil {
		return nil, err
	}

	file, onDisk := info.Sys().(*syscall.Stat_t)
	if !onDisk { // an in-memory file system has no owners
		return info, nil
	}

	dirInfo, err := fs.Stat(dir, ".")
	if err != nil {
		return nil, err
	}

	parent := dirInfo.Sys().(*syscall.Stat_t)
	otherOwner := file.Uid != 0 && file.Uid != parent.Uid && int(file.Uid) != os.Geteuid()
	otherGroup := info.Mode()&0o020 != 0 && file.Gid != parent.Gid
	if otherOwner || otherGroup || info.Mode()&0o002 != 0 {
		return nil, errors.New("other users can change it: use chown root and chmod go-w")
	}

	return info, nil
}

func readProtected(dir fs.FS, name string) (string, error) {
	info, err := statProtected(dir, name)
	if err != nil {
		return "", err
	}

	if !info.Mode().IsRegular() || info.Size() > maxFileSize {
		return "", fmt.Errorf("it must be a regular file of up to %d KiB", maxFileSize>>10)
	}

	data, err := fs.ReadFile(dir, name)
	return string(data), err
}
