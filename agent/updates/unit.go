package updates

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource/apt"
	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/agent/sys"
)

// unit is the state of a service, socket or mount of systemd.
type unit struct {
	name       string
	state      string // ActiveState
	subState   string
	result     string // why it has failed
	kind       string // Type
	invocation string // changes with each start
	restarts   int    // automatic ones
	// activeSince is the time after the boot at which it last became active.
	activeSince time.Duration

	transient      bool // it was made by systemd-run
	hasJob         bool
	refusesRestart bool
	startsAtBoot   bool
	hasTrigger     bool // a socket, timer or path starts it on demand
}

// isJob reports whether the unit does a piece of work instead of providing a service.
func (u unit) isJob() bool { return u.transient || u.kind == "oneshot" }

// isWorthChecking reports whether the unit belongs to the machine's setup. Containers and users mount and unmount file
// systems all the time, and a mount without an invocation was there before systemd.
func (u unit) isWorthChecking() bool {
	if strings.HasSuffix(u.name, ".mount") {
		return u.startsAtBoot && u.invocation != ""
	}

	return !u.transient && !strings.HasPrefix(u.name, "user@")
}

// isBusy reports whether the unit is on its way to another state.
func (u unit) isBusy() bool {
	return u.hasJob || !slices.Contains([]string{"active", "inactive", "failed"}, u.state)
}

// hasJustCrashed reports whether the unit is active only because systemd has restarted it a moment ago.
func (u unit) hasJustCrashed() bool {
	return u.state == "active" && u.restarts > 0 && sys.SinceBoot()-u.activeSince < steadyTimeAfterCrash
}

// problem returns what is wrong with a unit that ran earlier, or "". A stopped unit is in order if nobody expects it to
// run: it may start on demand, or was disabled, or was only started by hand before a reboot.
func (u unit) problem() string {
	mustRun := u.startsAtBoot && !u.hasTrigger && !u.isJob()
	switch {
	case u.state == "failed":
		return "has failed (" + u.result + ")"
	case strings.HasPrefix(u.subState, "auto-restart"):
		return "keeps restarting"
	case u.state == "activating" || (u.state == "inactive" && u.hasJob):
		return "has not finished starting"
	case (u.state == "inactive" || u.state == "deactivating") && mustRun:
		return "has stopped"
	}

	return ""
}

const unitProperties = "Id,ActiveState,SubState,Result,Type,InvocationID,NRestarts,ActiveEnterTimestampMonotonic," +
	"Transient,Job,RefuseManualStart,RefuseManualStop,UnitFileState,WantedBy,RequiredBy,TriggeredBy"

// showUnits returns the units that have one of the names, or are loaded and match one of them as a pattern.
func showUnits(ctx context.Context, r apt.Runner, names []string) ([]unit, error) {
	if len(names) == 0 {
		return nil, nil
	}

	argv := []string{"systemctl", "show", "--property=" + unitProperties, "--"}
	shown, err := pkgmgr.Query(ctx, r, append(argv, names...)...)
	if err != nil {
		return nil, fmt.Errorf("read the state of the services: %w", err)
	}

	return parseUnits(shown.Stdout), nil
}

// parseUnits parses the output of systemctl show, which has a paragraph for each unit.
func parseUnits(text string) (units []unit) {
	for paragraph := range strings.SplitSeq(text, "\n\n") {
		values := map[string]string{}
		for line := range strings.SplitSeq(paragraph, "\n") {
			key, value, _ := strings.Cut(line, "=")
			values[key] = value
		}

		if values["Id"] == "" {
			continue
		}

		restarts, _ := strconv.Atoi(values["NRestarts"]) // sockets have none
		microseconds, _ := strconv.ParseInt(values["ActiveEnterTimestampMonotonic"], 10, 64)
		units = append(units, unit{
			name:           values["Id"],
			state:          values["ActiveState"],
			subState:       values["SubState"],
			result:         values["Result"],
			kind:           values["Type"],
			invocation:     values["InvocationID"],
			restarts:       restarts,
			activeSince:    time.Duration(microseconds) * time.Microsecond,
			transient:      values["Transient"] == "yes",
			hasJob:         values["Job"] != "" && values["Job"] != "0",
			refusesRestart: values["RefuseManualStart"] == "yes" || values["RefuseManualStop"] == "yes",
			startsAtBoot:   isStartedAtBoot(values),
			hasTrigger:     values["TriggeredBy"] != "",
		})
	}

	return units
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
