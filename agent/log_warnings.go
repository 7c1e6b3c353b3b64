package agent

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// logWarning quotes the errors that a working service has logged. It may have ignored a part of its new files.
func (ex *execution) logWarning(v verdict, unit string) string {
	return resourcetype.LogWarningPrefix + unit + ": " + ex.maskSecrets(v, strings.Join(v.loggedErrors[unit], "\n"))
}

// addLogWarnings adds the warnings of a verdict to the output of its steps, in which the server masks all secrets.
func (ex *execution) addLogWarnings(v verdict) {
	ex.mu.Lock()
	defer ex.mu.Unlock()

	for _, unit := range slices.Sorted(maps.Keys(v.loggedErrors)) {
		num, isNamed := v.steps[unit]
		if !isNamed {
			num = v.culprit
		}

		r := &ex.results[num]
		var output resource.Output
		_ = json.Unmarshal(r.Output, &output) // most steps have none
		output.Stderr = strings.TrimPrefix(output.Stderr+"\n"+ex.logWarning(v, unit), "\n")
		r.Output = asJSON(output, r)
	}
}
