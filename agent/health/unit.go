package health

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/resource/apt"
	"github.com/muster-hq/muster/agent/resource/pkgmgr"
)

// Unit is the state of a service, socket or mount in the terms of systemd, to which init scripts are mapped too.
type Unit struct {
	Name     string
	State    string // ActiveState
	SubState string
	Restarts int // automatic ones

	// Started and Changed identify the last start, and the last change of the state, which includes a reload.
	Started, Changed int64
	// Uptime and Age are the times elapsed after those two events, or 0 if they are unknown.
	Uptime, Age time.Duration
	// Invocation is systemd's ID for the present run, or "".
	Invocation string `json:"-"`

	IsHealthy      bool // it has passed its check; only Monitor.Begin sets this
	RefusesRestart bool
	IsFleeting     bool // it comes and goes by itself, instead of belonging to the machine's setup
	HasTrigger     bool // a socket, timer or path starts it on demand

	result       string // why it has failed
	exitStatus   string
	isOneshot    bool
	isTransient  bool // systemd-run has made it
	isSkipped    bool // a condition has prevented its last start
	isAgent      bool
	hasJob       bool
	startsAtBoot bool
}

// IsJob reports whether the unit does a piece of work instead of providing a service.
func (u Unit) IsJob() bool { return u.isTransient || u.isOneshot }

func (u Unit) isScheduled() bool { return u.isOneshot && u.HasTrigger }

func (u Unit) isUp() bool { return u.State == "active" || u.State == "reloading" }

func (u Unit) hasProcess() bool {
	return u.SubState == "running" && !strings.HasSuffix(u.Name, ".socket")
}

// hasExited reports whether systemd keeps a service active without a process, although it is not a job.
func (u Unit) hasExited() bool {
	return u.SubState == "exited" && strings.HasSuffix(u.Name, ".service") && !u.IsJob() && !u.hasJob
}

// elapsedSince returns the time between reading an earlier state of the unit and this one.
func (u Unit) elapsedSince(old Unit) time.Duration {
	return time.Duration(u.Changed-old.Changed)*time.Microsecond + u.Age - old.Age
}

// isBusy reports whether the unit is on its way to another state.
func (u Unit) isBusy() bool {
	return u.hasJob || !slices.Contains([]string{"active", "inactive", "failed"}, u.State)
}

func (u Unit) awaitsRestart() bool { return strings.HasPrefix(u.SubState, "auto-restart") }

// exits returns how often the unit has exited by itself. systemd counts an exit only once its delay is over.
func (u Unit) exits() int {
	if u.SubState == "auto-restart" {
		return u.Restarts + 1
	}

	return u.Restarts
}

// hasCrashedWithin reports whether the service manager has had to restart the unit during the last period.
func (u Unit) hasCrashedWithin(period time.Duration) bool {
	return u.awaitsRestart() || (u.isUp() && u.Restarts > 0 && u.Uptime < period)
}

// works reports whether the unit runs, and is not just between two crashes.
func (u Unit) works() bool { return u.isUp() && !u.hasCrashedWithin(minUptimeAfterCrash) }

// isStarting reports whether the unit is on its way up, and not just waiting for its next restart.
func (u Unit) isStarting() bool {
	return !u.awaitsRestart() && (u.State == "activating" || (u.State == "inactive" && u.hasJob))
}

const keepsRestarting = "keeps restarting"

// problem returns what is wrong with the unit's present state, or "". A stopped unit is in order if nobody expects it
// to run: it may start on demand, or was only started by hand before a reboot.
func (u Unit) problem(mustRun bool) string {
	mayRest := u.HasTrigger || u.IsJob() || u.isSkipped
	switch {
	case u.State == "failed" && u.result == "exit-code" && u.exitStatus != "0" && u.exitStatus != "": // a mount has none
		return "has failed (exit status " + u.exitStatus + ")"
	case u.State == "failed":
		return strings.TrimSuffix("has failed ("+u.result+")", " ()")
	case u.awaitsRestart():
		return keepsRestarting
	case u.isStarting():
		return "has not finished starting"
	case !u.isUp() && !mayRest && (mustRun || u.startsAtBoot):
		return "has stopped"
	}

	return ""
}

const unitProperties = "Id,ActiveState,SubState,Result,ExecMainStatus,MainPID,Type,InvocationID,NRestarts," +
	"InactiveExitTimestampMonotonic,StateChangeTimestampMonotonic,ConditionTimestampMonotonic,ConditionResult," +
	"Transient,Job,RefuseManualStart,RefuseManualStop,UnitFileState,WantedBy,RequiredBy,TriggeredBy"

// ShowUnits returns the units of systemd that have one of the names, or are loaded and match one as a pattern. Unlike
// D-Bus, which the resource type for services uses, systemctl works on every machine with systemd.
func ShowUnits(ctx context.Context, r apt.Runner, names []string) ([]Unit, error) {
	if len(names) == 0 {
		return nil, nil
	}

	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		return nil, fmt.Errorf("read the clock: %w", err)
	}

	argv := []string{"systemctl", "show", "--property=" + unitProperties, "--"}
	shown, err := pkgmgr.Query(ctx, r, append(argv, names...)...)
	if err != nil {
		return nil, fmt.Errorf("read the state of the services: %w", err)
	}

	return parseUnits(shown.Stdout, time.Duration(now.Nano())), nil
}

// parseUnits parses the output of systemctl show, which has a paragraph for each unit. now is the monotonic time.
func parseUnits(text string, now time.Duration) (units []Unit) {
	for paragraph := range strings.SplitSeq(text, "\n\n") {
		values := map[string]string{}
		for line := range strings.SplitSeq(paragraph, "\n") {
			key, value, _ := strings.Cut(line, "=")
			values[key] = value
		}

		if values["Id"] != "" {
			units = append(units, unitOf(values, now))
		}
	}

	return units
}

func unitOf(values map[string]string, now time.Duration) Unit {
	number := func(key string) int64 {
		n, _ := strconv.ParseInt(values[key], 10, 64) // some types of units lack the property
		return n
	}

	started := number("InactiveExitTimestampMonotonic")
	changed := number("StateChangeTimestampMonotonic")
	isUnmet := number("ConditionTimestampMonotonic") != 0 && values["ConditionResult"] == "no"
	u := Unit{
		Name:           values["Id"],
		State:          values["ActiveState"],
		SubState:       values["SubState"],
		Restarts:       int(number("NRestarts")),
		Started:        started,
		Changed:        changed,
		Uptime:         now - time.Duration(started)*time.Microsecond,
		Age:            now - time.Duration(changed)*time.Microsecond,
		Invocation:     values["InvocationID"],
		RefusesRestart: values["RefuseManualStart"] == "yes" || values["RefuseManualStop"] == "yes",
		result:         values["Result"],
		exitStatus:     values["ExecMainStatus"],
		isOneshot:      values["Type"] == "oneshot",
		isTransient:    values["Transient"] == "yes",
		isSkipped:      values["ActiveState"] == "inactive" && (isUnmet || values["Result"] == "exec-condition"),
		isAgent:        number("MainPID") == int64(os.Getpid()),
		hasJob:         number("Job") != 0,
		HasTrigger:     values["TriggeredBy"] != "",
		startsAtBoot:   isStartedAtBoot(values),
	}

	// Containers and users mount file systems all the time, and a mount without an invocation was there before systemd.
	isCasualMount := strings.HasSuffix(u.Name, ".mount") && (!u.startsAtBoot || values["InvocationID"] == "")
	isSession := strings.HasPrefix(u.Name, "user@") || strings.Contains(u.Name, "getty")
	u.IsFleeting = u.isTransient || u.isScheduled() || isCasualMount || isSession
	return u
}

// isStartedAtBoot reports whether the unit with these properties is enabled, and another unit starts it.
func isStartedAtBoot(values map[string]string) bool {
	if !slices.Contains([]string{"enabled", "enabled-runtime", "generated"}, values["UnitFileState"]) {
		return false
	}

	// Even a line of fstab with noauto is required by the units that use its directory, but not by a target.
	dependents := values["WantedBy"] + values["RequiredBy"]
	if strings.HasSuffix(values["Id"], ".mount") {
		return strings.Contains(dependents, ".target")
	}

	return dependents != ""
}
