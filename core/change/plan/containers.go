package plan

import (
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// tagWarnings returns a warning for each container among tasks whose image has no digest. These warnings appear only in
// plans, because the warnings of a change say that its host cannot reach the desired state.
func tagWarnings(tasks []model.Task) (warnings []string) {
	for i := range tasks {
		task := &tasks[i]
		if want, ok := wantedContainer(task); !ok || want.HasDigest() {
			continue
		}

		warnings = append(warnings, fmt.Sprintf("container %s has an image without a digest, so hosts may get "+
			"different images if its tag moves: add @sha256:DIGEST to the image", task.Resource))
	}

	return warnings
}

// volumeWarnings returns a warning for each volume that a container among tasks and a container of another application
// both write to. Compose prefixes a volume's name with its project, so people expect the two to be separate.
func (o *HostPlan) volumeWarnings(tasks []model.Task) (warnings []string) {
	own := volumeWriters(tasks)
	if len(own) == 0 {
		return nil
	}

	// A volume's name may come from a setting that the caller may not see.
	if !o.See(model.Owner{OrgID: o.Host.OrgID, Level: model.LevelOrganization, ID: o.Host.OrgID}, false) {
		return nil
	}

	all := volumeWriters(o.containerTasks())
	for volume, writers := range own {
		first := writers[0]
		isOther := func(task *model.Task) bool { return task.AppID != first.AppID && task.Resource != first.Resource }
		if i := slices.IndexFunc(all[volume], isOther); i >= 0 {
			warnings = append(warnings, fmt.Sprintf("applications %s and %s both write to the volume %s: "+
				"rename it in the newer one, unless they should share their data",
				first.Origin.Application, all[volume][i].Origin.Application, volume))
		}
	}

	slices.Sort(warnings)
	return warnings
}

// containerTasks returns the tasks that would apply all containers of the host.
func (o *HostPlan) containerTasks() (tasks []model.Task) {
	for _, installed := range InstallationsByPosition(o.After, o.Host.ID) {
		p := newPlanner(o.After, installed)
		if p == nil || p.failed != nil {
			continue
		}

		for i := range p.app.Document.Entries {
			if e := &p.app.Document.Entries[i]; e.Type == resourcetype.Containers {
				tasks = append(tasks, p.plan(e))
			}
		}
	}

	return tasks
}

// volumeWriters returns, by the name of a volume, the tasks whose containers mount it for writing.
func volumeWriters(tasks []model.Task) map[string][]*model.Task {
	writers := map[string][]*model.Task{}
	for i := range tasks {
		want, _ := wantedContainer(&tasks[i])
		for _, mount := range want.Volumes {
			source, rest, _ := strings.Cut(mount, ":")
			_, options, _ := strings.Cut(rest, ":")
			if !path.IsAbs(source) && !slices.Contains(strings.Split(options, ","), "ro") {
				writers[source] = append(writers[source], &tasks[i])
			}
		}
	}

	return writers
}

// wantedContainer returns the container that a task runs, or the zero value and false.
func wantedContainer(task *model.Task) (want resourcetype.Container, ok bool) {
	if task.Type != resourcetype.Containers || task.Verb != VerbApply {
		return want, false
	}

	// The attributes of a task that has failed to render are empty.
	if json.Unmarshal(task.Want, &want) != nil || want.Image == "" || want.Ensure == model.Absent {
		return resourcetype.Container{}, false
	}

	return want, true
}
