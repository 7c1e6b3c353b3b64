package services

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"
)

// OpenRC's state since the boot.
const (
	openRCDir = "/run/openrc"
	softLevel = openRCDir + "/softlevel"
)

// The exit codes of the status action of openrc-run.
const (
	openRCStopped      = 3
	openRCStopping     = 4
	openRCStarting     = 8
	openRCInactive     = 16 // started, and waits for an event such as a network link
	openRCCrashed      = 32
	openRCUnsupervised = 64 // its supervisor has ended
)

// openRC has the runlevels of OpenRC. On Debian they also hold scripts of System V, whose state OpenRC does not track.
type openRC struct{ sys System }

// state runs the script's status action and maps its exit status to a state. A script that is not an openrc-run script
// uses the System V exit statuses instead.
func (o openRC) state(ctx context.Context, s script) (string, error) {
	if !s.native {
		return s.lsbState(ctx, o.sys)
	}

	result, err := s.call(ctx, o.sys, "status")
	if err != nil {
		return "", err
	}

	switch result.ExitCode {
	// OpenRC's own record may be outdated, so daemonState checks the processes too.
	case 0, openRCUnsupervised:
		return o.daemonState(s, stateStarted)
	case openRCCrashed:
		return o.daemonState(s, stateCrashed)
	case openRCInactive:
		return stateStarted, nil
	case openRCStarting, openRCStopping:
		return stateStopped, nil
	case 1, openRCStopped: // a script with a status function of its own may contradict OpenRC
		if marked, err := exists(o.sys, startedMark(s)); marked || err != nil {
			return stateCrashed, err
		}

		return stateStopped, nil
	}

	return "", failure(result, s.path(), "status")
}

// daemonState corrects the state that OpenRC has reported by looking at the service's processes. OpenRC may still call
// a service started after they were killed.
func (o openRC) daemonState(s script, reported string) (string, error) {
	pidFiles, err := o.recordedPIDFiles(s)
	if err != nil || len(pidFiles) == 0 {
		return reported, err
	}

	daemons, err := livePIDs(o.sys, pidFiles...)
	children, childErr := livePIDs(o.sys, option(s, "child_pid"))
	supervised, optionErr := exists(o.sys, option(s, "respawn_max"))
	err = cmp.Or(err, childErr, optionErr)
	switch {
	case len(children) > 0:
		return stateStarted, err
	case len(daemons) == 0:
		return stateCrashed, err
	case supervised:
		return stateRespawning, err
	}

	return reported, err
}

func startedMark(s script) string { return openRCDir + "/started/" + s.name }

// option returns the file in which OpenRC keeps a value of a started service.
func option(s script, name string) string { return path.Join(openRCDir, "options", s.name, name) }

// recordedPIDFiles returns the pid file that OpenRC recorded when it started the service. OpenRC records none for a
// script with its own start function, so the fallback is the existing pid files that the script mentions. If it
// mentions several, only the ones with the service's name count, because the others may belong to other daemons.
func (o openRC) recordedPIDFiles(s script) (files []string, err error) {
	name, _, err := readFile(o.sys, option(s, "pidfile"))
	if err != nil {
		return nil, err
	}

	if path.IsAbs(name) {
		root, _, err := readFile(o.sys, option(s, "chroot"))
		return []string{path.Join("/", root, name)}, err
	}

	for _, name := range s.pidFiles {
		found, err := exists(o.sys, name)
		if err != nil {
			return nil, err
		}

		if found && (len(s.pidFiles) == 1 || strings.Contains(name, s.name)) {
			files = append(files, name)
		}
	}

	return files, nil
}

func (o openRC) pidFiles(s script) ([]string, error) {
	files, err := o.recordedPIDFiles(s)
	return slices.Concat(files, s.likelyPIDFiles(), []string{option(s, "child_pid")}), err
}

func (openRC) marks(s script) (started string, links []string, err error) {
	for _, level := range bootLevels() {
		links = append(links, levelLink(level, s))
	}

	return startedMark(s), links, nil
}

func bootLevels() []string { return []string{"sysinit", "boot", "default"} }

func levelLink(level string, s script) string { return "/etc/runlevels/" + level + "/" + s.name }

// levelsOf returns the runlevels of a boot that have the script.
func (o openRC) levelsOf(s script) (levels []string, err error) {
	for _, level := range bootLevels() {
		found, err := exists(o.sys, levelLink(level, s))
		if err != nil {
			return nil, err
		}

		if found {
			levels = append(levels, level)
		}
	}

	return levels, nil
}

func (o openRC) enabled(s script) (bool, error) {
	levels, err := o.levelsOf(s)
	return len(levels) > 0, err
}

func (o openRC) setEnabled(ctx context.Context, s script, on bool) error {
	if on {
		return run(ctx, o.sys, "rc-update", "add", s.name, "default")
	}

	levels, err := o.levelsOf(s)
	if err != nil {
		return err
	}

	return run(ctx, o.sys, append([]string{"rc-update", "del", s.name}, levels...)...)
}
