package plan

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/systems"
)

// identifiesSystem reports whether checkCompatibility reads a fact.
func identifiesSystem(fact string) bool {
	return fact == "os" || fact == "osVersion" || fact == "osFamily"
}

// checkCompatibility returns an error unless the application supports the system that the facts describe, or the
// settings in vars accept that system.
func checkCompatibility(app *model.Application, vars, facts variables) error {
	system := systems.System{ID: textOf(facts["os"]), Version: textOf(facts["osVersion"])}
	system.Family = cmp.Or(textOf(facts["osFamily"]), systems.Family(system.ID))
	if app.Supports(system) {
		return nil
	}

	if system.ID == "" {
		return errors.New("the host has not reported its operating system yet")
	}

	accepted, err := acceptedSystems(vars[model.AcceptedSystemsKey])
	if err != nil {
		return err
	}

	if slices.ContainsFunc(accepted, func(c model.Compatibility) bool { return c.Matches(system) }) {
		return nil
	}

	var names []string
	for _, c := range app.Compatibility {
		names = append(names, c.String())
	}

	have := strings.TrimSpace(fmt.Sprintf("%.40s %.40s", system.ID, system.Version))
	return fmt.Errorf("the host has %s, but the application is made for %s. To try it anyway, add %q to the setting %s",
		have, strings.Join(names, ", "), have, model.AcceptedSystemsKey)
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
