package plan

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/slicesx"
	"github.com/muster-hq/muster/internal/systems"
)

// unknownSystem is the error for an application that depends on the system of a host without facts.
const unknownSystem = "the host has not reported its operating system yet"

// dependsOnSystem reports whether checkCompatibility or checkPodman may refuse an application.
func dependsOnSystem(app *model.Application) bool {
	return len(app.Compatibility) > 0 ||
		slices.ContainsFunc(app.Entries, func(e model.Entry) bool { return e.Type == resourcetype.Containers })
}

// systemOf returns the system that facts describe.
func systemOf(facts variables) systems.System {
	system := systems.System{ID: textOf(facts["os"]), Version: textOf(facts["osVersion"])}
	system.Family = cmp.Or(textOf(facts["osFamily"]), systems.Family(system.ID))
	return system
}

// identifiesSystem reports whether systemOf reads a fact.
func identifiesSystem(fact string) bool {
	return fact == "os" || fact == "osVersion" || fact == "osFamily"
}

// checkCompatibility returns an error unless the application supports the system that the facts describe, or the
// settings in vars accept that system.
func checkCompatibility(app *model.Application, vars, facts variables) error {
	system := systemOf(facts)
	if app.Supports(system) {
		return nil
	}

	if system.ID == "" {
		return errors.New(unknownSystem)
	}

	if accepted, err := isAccepted(system, vars); accepted || err != nil {
		return err
	}

	names := slicesx.Map(app.Compatibility, model.Compatibility.String)

	have := strings.TrimSpace(fmt.Sprintf("%.40s %.40s", system.ID, system.Version))
	return fmt.Errorf("the host has %s, but the application is made for %s. To try it anyway, add %q to the setting %s",
		have, strings.Join(names, ", "), have, model.AcceptedSystemsKey)
}

// checkPodman returns an error if an expanded application has containers, and the system that the facts describe comes
// with a Podman that cannot run them. Users who have installed a newer Podman can accept the system in vars.
func checkPodman(app *model.Application, vars, facts variables) error {
	system := systemOf(facts)
	if !system.HasOldPodman() || len(app.Containers()) == 0 {
		return nil
	}

	if accepted, err := isAccepted(system, vars); accepted || err != nil {
		return err
	}

	have := fmt.Sprintf("%.40s %.40s", system.ID, system.Version)
	return fmt.Errorf("the Podman of %s is too old, because containers need version %s or later: use Debian 13, "+
		"Ubuntu 24.04 or RHEL 9. If you have installed a newer Podman, add %q to the setting %s",
		have, systems.MinPodman, have, model.AcceptedSystemsKey)
}

// isAccepted reports whether the setting model.AcceptedSystemsKey in vars includes a system.
func isAccepted(system systems.System, vars variables) (bool, error) {
	accepted, err := acceptedSystems(vars[model.AcceptedSystemsKey])
	return slices.ContainsFunc(accepted, func(c model.Compatibility) bool { return c.Matches(system) }), err
}

// acceptedSystems decodes the value of the setting model.AcceptedSystemsKey, which is one system or a list of them.
func acceptedSystems(value json.RawMessage) ([]model.Compatibility, error) {
	if len(value) == 0 {
		return nil, nil
	}

	names := []string{""}
	if json.Unmarshal(value, &names[0]) != nil && json.Unmarshal(value, &names) != nil {
		return nil, fmt.Errorf(`the setting %s must be a list of systems, such as ["debian 14", "fedora"]`,
			model.AcceptedSystemsKey)
	}

	var accepted []model.Compatibility
	for _, name := range names {
		id, version, _ := strings.Cut(name, " ")
		accepted = append(accepted, model.Compatibility{Type: id, Version: version})
	}

	return accepted, nil
}
