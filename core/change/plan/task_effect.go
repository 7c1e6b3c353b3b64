package plan

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
)

// DescribeEffect says what a task that has changed its machine has done, such as "reloaded nginx". Unlike the task's
// description, it has no conditions, because they were true.
func DescribeEffect(t *model.Task) string {
	switch {
	case t.Type == patch.ResourceType:
		return describePatched(t)
	case t.Type == TypeAgent:
		args, _ := resourcetype.ParseObject(t.Args) // the server has encoded them
		return fmt.Sprint("upgraded the agent to version ", args["version"])
	case t.Label() == "":
		return t.Description
	case t.Type == model.TypeServices && t.Remarks.Restarted:
		return "restarted " + t.Resource
	case t.Verb == VerbApply:
		return describeApplied(t)
	case t.Verb == VerbRelease:
		return describeReleased(t)
	case t.Verb == verbForget:
		return "stopped watching " + t.Label()
	case t.Type == typeExecutables:
		return "ran " + t.Resource
	}

	switch strings.TrimPrefix(t.Action, ifRunning) {
	case actionRun:
		return "ran " + t.Label()
	case "restart":
		return "restarted " + t.Resource
	case "reload":
		return "reloaded " + t.Resource
	}

	return t.Description
}

func describeApplied(t *model.Task) string {
	want, _ := resourcetype.ParseObject(t.Want) // the server has encoded it
	switch {
	case t.Type == model.TypePackages:
		return describeAppliedPackage(t, want)
	case want["ensure"] == model.Absent:
		return "removed " + t.Label()
	case t.Type == model.TypeFiles:
		return "updated " + t.Resource
	case t.Type == model.TypeServices:
		return describeAppliedService(t.Resource, want)
	case t.Type == model.TypeRepositories:
		return "added " + t.Label()
	case t.Guard:
		return "ran guard " + model.DeclaredName(t.Origin.Name)
	case t.Once:
		return "prepared " + t.Label() + ", which runs once for its role"
	case t.Type == resourcetype.Commands && !resourcetype.HasCheck(want):
		return "prepared " + t.Label() + ", which runs only when notified"
	case t.Type == resourcetype.Commands, t.Type == resourcetype.Playbooks:
		return "ran " + t.Label()
	}

	return "configured " + t.Label()
}

func describeAppliedPackage(t *model.Task, want map[string]any) string {
	name := t.Origin.Name
	label := "package " + name
	if _, _, isStream := pkgname.Stream(name); isStream {
		label = "module stream " + name
		name = label
	}

	isRequested := t.Watch != nil // see InstallPackage
	switch {
	case want["ensure"] == model.Absent:
		return "removed " + label
	case isRequested && want["version"] != nil:
		return fmt.Sprintf("updated %s to %v", label, want["version"])
	case isRequested && want["ensure"] == "latest":
		return "updated " + label
	case want["ensure"] == "latest":
		return "installed or upgraded " + label
	}

	return "installed " + name
}

func describeAppliedService(name string, want map[string]any) string {
	// Each of them is nil if the application leaves it open.
	enabled := want["enabled"]
	running := want["running"]
	switch {
	case running == nil:
		return "kept " + name + " as it is"
	case enabled == true && running == true:
		return "enabled and started " + name
	case enabled == false && running == false:
		return "stopped and disabled " + name
	case enabled == false:
		return "disabled but started " + name
	case enabled == true:
		return "enabled but stopped " + name
	case running == true:
		return "started " + name
	}

	return "stopped " + name
}

func describeReleased(t *model.Task) string {
	switch {
	case t.Remarks.Kept:
		label := t.Label()
		if t.Type == model.TypeServices {
			label = t.Resource
		}

		return fmt.Sprintf("kept %s (%.300s)", label, strings.TrimPrefix(t.Output, resourcetype.KeptPrefix))
	case t.Action == actionStop:
		return "stopped " + t.Resource
	case t.Purge:
		return "purged " + t.Label()
	case t.Type == resourcetype.Commands:
		return "removed " + t.Label()
	}

	return "removed or restored " + t.Label()
}

func describePatched(t *model.Task) string {
	switch t.Verb {
	case patch.VerbUpgrade:
		var upgrades []patch.Upgrade
		if json.Unmarshal(t.Args, &upgrades) == nil {
			return "upgraded " + model.Quantity(len(upgrades), "package")
		}
	case patch.VerbRestart:
		return "restarted stale services"
	case patch.VerbReboot:
		return "rebooted"
	case patch.VerbVerify:
		return "checked services"
	}

	return t.Description
}
