package api

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/muster-hq/muster/api/answerfiles"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// createPlatform creates a platform. With default=true it adds the settings, parameters and files of the driver that
// the document lacks.
func createPlatform(c *call, tx *state.Tx, at scope, doc model.Platform) (*model.PlatformRow, error) {
	if !c.flag("default", false) {
		return orchestrate.CreatePlatform(tx, at.org.ID, doc)
	}

	settings, parameters, files := c.srv.cfg.Machines.Defaults(doc.Driver.ClassName)
	for _, s := range settings {
		if !slices.ContainsFunc(doc.Settings, func(o model.Setting) bool { return o.Key == s.Key }) {
			doc.Settings = append(doc.Settings, s)
		}
	}

	doc.Parameters = withParameters(doc.Parameters, parameters)
	doc.Files = withFiles(doc.Files, files)
	row, err := orchestrate.CreatePlatform(tx, at.org.ID, doc)
	if err != nil {
		return nil, err
	}

	if err := orchestrate.PutFileContents(tx, at.org.ID, row.ID, maps.All(files)); err != nil {
		return nil, err
	}

	return lookup.ByID[model.PlatformRow](tx, at.org.ID, row.ID)
}

// createDistribution creates a distribution. A flavor adds its answer file and that file's parameters, unless default
// is false.
func createDistribution(c *call, tx *state.Tx, at scope, doc model.Distribution) (*model.DistributionRow, error) {
	flavor, known := model.FlavorNamed(c.query.Get("flavor"))
	if !known || !c.flag("default", true) {
		return orchestrate.CreateDistribution(tx, at.org.ID, doc, c.query.Get("flavor"))
	}

	content, parameters := answerfiles.Of(flavor.Name)
	files := map[string][]byte{answerFileName(flavor, doc.Settings): content}
	doc.Parameters = withParameters(doc.Parameters, parameters)
	doc.Files = withFiles(doc.Files, files)
	row, err := orchestrate.CreateDistribution(tx, at.org.ID, doc, flavor.Name)
	if err != nil {
		return nil, err
	}

	if err := orchestrate.PutFileContents(tx, at.org.ID, row.ID, maps.All(files)); err != nil {
		return nil, err
	}

	return lookup.ByID[model.DistributionRow](tx, at.org.ID, row.ID)
}

// answerFileName returns the name that the settings give, or else that of the flavor.
func answerFileName(flavor model.Flavor, settings []model.Setting) (name string) {
	for _, p := range flavor.Parameters {
		if p.Key == model.FlavorConfig {
			_ = json.Unmarshal(p.Value, &name) // it is a string
		}
	}

	for _, s := range settings {
		if s.Key == model.FlavorConfig {
			_ = json.Unmarshal(s.Value, &name) // another type leaves the name
		}
	}

	return name
}

func withParameters(given, defaults []model.Parameter) []model.Parameter {
	for _, p := range defaults {
		if !slices.ContainsFunc(given, func(o model.Parameter) bool { return o.Key == p.Key || o.Name == p.Name }) {
			given = append(given, p)
		}
	}

	return given
}

func withFiles(given []model.File, defaults map[string][]byte) []model.File {
	for _, name := range slices.Sorted(maps.Keys(defaults)) {
		if !slices.ContainsFunc(given, func(f model.File) bool { return f.Name == name }) {
			given = append(given, model.File{Name: name})
		}
	}

	return given
}
