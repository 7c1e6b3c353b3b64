package plan

import (
	"encoding/json"
	"fmt"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// tagWarnings returns a warning for each container among tasks whose image has no digest. These warnings appear only in
// plans, because the warnings of a change say that its host cannot reach the desired state.
func tagWarnings(tasks []model.Task) (warnings []string) {
	for i := range tasks {
		task := &tasks[i]
		if task.Type != resourcetype.Containers || task.Verb != VerbApply {
			continue
		}

		// The attributes of a task that has failed to render are empty.
		var want resourcetype.Container
		if json.Unmarshal(task.Want, &want) != nil || want.Image == "" || want.Ensure == model.Absent || want.HasDigest() {
			continue
		}

		warnings = append(warnings, fmt.Sprintf("container %s has an image without a digest, so hosts may get "+
			"different images if its tag moves: add @sha256:DIGEST to the image", task.Resource))
	}

	return warnings
}
