package services

import (
	"context"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/pattern"
)

const scriptDir = "/etc/init.d"

// The states of an init script.
const (
	stateStarted    = "started"
	stateStopped    = "stopped"
	stateCrashed    = "crashed"    // it was started, but its daemon has ended
	stateRespawning = "respawning" // a supervisor is about to start the daemon again
	stateUnknown    = "unknown"    // the script has no status action, and names no daemon
)

// script is an init script.
type script struct {
	name     string
	present  bool     // it exists and is executable
	native   bool     // openrc-run interprets it
	noStatus bool     // it lists its actions, and status is not among them
	pidFiles []string // that it names
	daemon   string   // the name of the program that it starts, or ""

	// Set by scripts.inspect:
	state  string
	atBoot bool
}

func (s script) path() string     { return scriptDir + "/" + s.name }
func (s script) enabled() meaning { return meaningOf(s.atBoot) }
func (s script) stopped() bool    { return s.state == stateStopped || s.state == stateCrashed }

func (s script) running() (meaning, time.Duration) {
	switch s.state {
	case stateRespawning:
		return neither, maxRestartDelay
	case stateUnknown:
		return either, 0
	}

	return meaningOf(s.state == stateStarted), 0
}

func (s script) checkUsable() error {
	if !s.present {
		return fmt.Errorf(
			"%s does not exist on this machine or is not executable; install the package that contains it, or check the name",
			s.path())
	}

	return nil
}

// likelyPIDFiles returns the pid files that the script names, and the usual ones.
func (s script) likelyPIDFiles() []string {
	return append(slices.Clone(s.pidFiles), "/run/"+s.name+".pid", "/run/"+s.name+"/"+s.name+".pid")
}

// loadScript reads the script of a service. Debian keeps the script of a removed package, without the permission to
// execute it.
func loadScript(m System, id string) (script, error) {
	s := script{name: strings.TrimSuffix(id, ".service"), state: stateStopped}
	text, info, err := readFile(m, s.path())
	s.present = info != nil && info.Mode()&0o111 != 0
	s.parse(text)
	return s, err
}

var (
	assignment  = pattern.Lazy(`^\s*(\w+)=["']?([\w/.${}@-]+)["']?\s*$`)
	startBranch = pattern.Lazy(`\bstart["']?\s*[|)]`)
	// mayHaveStatus matches a branch or a function of that name, and a call of another program with the script's
	// arguments.
	mayHaveStatus = pattern.Lazy(`\bstatus["']?\s*[|()]|\$\{?[@*]`)
	// saysStopped matches a response of one line, such as "web is not running".
	saysStopped = pattern.Lazy(`(?i)^([\w.-]+:? )?(is )?(not running|stopped)[.!]*$`)
	pidFileName = pattern.Lazy(`(?:^|[\s"'=-])(/[\w/.@-]+\.pid)\b`)
)

// parse fills in s from the text of an init script. It finds the pid files and the daemon's name, expanding only the
// variables that have literal values. This is a heuristic that says where to look for processes. The script's status
// action still decides whether the service is running.
func (s *script) parse(text string) {
	first, _, _ := strings.Cut(text, "\n")
	s.native = strings.HasSuffix(first, "openrc-run") || strings.HasSuffix(first, "runscript")
	s.noStatus = startBranch().MatchString(text) && !mayHaveStatus().MatchString(text)
	variables := map[string]string{"RC_SVCNAME": s.name, "SVCNAME": s.name}
	lookUp := func(name string) string {
		if value, ok := variables[name]; ok {
			return value
		}

		// No pattern below accepts "?", so a value with an unknown variable is ignored.
		return "?"
	}

	for line := range strings.Lines(text) {
		line = os.Expand(line, lookUp)
		if m := assignment().FindStringSubmatch(line); m != nil && len(m[2]) < 256 {
			variables[m[1]] = m[2]
		}

		if m := pidFileName().FindStringSubmatch(line); m != nil && sys.CheckPath(m[1]) == nil &&
			!slices.Contains(s.pidFiles, m[1]) {
			s.pidFiles = append(s.pidFiles, m[1])
		}
	}

	// These are the variables in which scripts usually name their daemon. The last one that is set wins.
	for _, name := range []string{"prog", "exec", "command", "DAEMON"} {
		if program := variables[name]; program != "" {
			s.daemon = path.Base(program)
		}
	}
}

// call runs an action of the script.
func (s script) call(ctx context.Context, m System, verb string) (sys.Result, error) {
	return m.Run(ctx, sys.Command{
		Argv:          []string{s.path(), verb},
		Env:           []string{"EINFO_COLOR=no"},
		Limit:         maxOutput,
		StartsDaemons: true,
	})
}

// lacksAction reports whether a script's output says that it does not know the action.
func lacksAction(r sys.Result) bool {
	output := "\n" + strings.ToLower(r.Stdout+"\n"+r.Stderr)
	return strings.Contains(output, "\nusage:") || strings.Contains(output, "start|stop") ||
		strings.Contains(output, "unknown function")
}

// lsbState runs the script's status action, and interprets its exit status according to the Linux Standard Base. For a
// script without that action, it looks at the processes instead.
func (s script) lsbState(ctx context.Context, m System) (string, error) {
	r, err := s.call(ctx, m, "status")
	switch {
	case err != nil:
		return "", err
	case lacksAction(r), s.noStatus && r.Stdout+r.Stderr == "" && r.ExitCode <= 3:
		return s.stateByProcess(m)
	case r.ExitCode == 0 && saysStopped().MatchString(strings.TrimSpace(r.Stdout)):
		return stateStopped, nil // many scripts never set their exit code
	case r.ExitCode == 0:
		return stateStarted, nil
	case r.ExitCode <= 2:
		return stateCrashed, nil
	case r.ExitCode == 3:
		return stateStopped, nil
	}

	return "", failure(r, s.path(), "status")
}

func (s script) stateByProcess(m System) (string, error) {
	pids, err := s.findDaemons(m, s.likelyPIDFiles())
	switch {
	case len(pids) > 0:
		return stateStarted, err
	case len(s.pidFiles) > 0:
		return stateStopped, err
	}

	return stateUnknown, err
}
