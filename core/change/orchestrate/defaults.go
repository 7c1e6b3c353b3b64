package orchestrate

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Defaults are what a driver adds to a new platform, unless the platform's document already has an item of that name.
type Defaults struct {
	Settings   []model.Setting
	Parameters []model.Parameter
	Files      map[string][]byte // content by name
}

// CreatePlatformWithDefaults is like CreatePlatform, but adds the defaults of the platform's driver.
func CreatePlatformWithDefaults(
	tx *state.Tx, orgID string, doc model.Platform, defaults Defaults,
) (*model.PlatformRow, error) {
	for _, s := range defaults.Settings {
		if !slices.ContainsFunc(doc.Settings, func(o model.Setting) bool { return o.Key == s.Key }) {
			doc.Settings = append(doc.Settings, s)
		}
	}

	doc.Parameters = withDefaultParameters(doc.Parameters, defaults.Parameters)
	doc.Files = withDefaultFiles(doc.Files, defaults.Files)
	row, err := CreatePlatform(tx, orgID, doc)
	if err != nil {
		return nil, err
	}

	if err := PutFileContents(tx, orgID, row.ID, maps.All(defaults.Files)); err != nil {
		return nil, err
	}

	// Storing the files has changed the row.
	return lookup.ByID[model.PlatformRow](tx, orgID, row.ID)
}

// CreateDistributionWithAnswerFile is like CreateDistribution, but adds an answer file for the flavor's installer, and
// the parameters that this file uses.
func CreateDistributionWithAnswerFile(
	tx *state.Tx, orgID string, doc model.Distribution, flavor model.Flavor, content []byte, parameters []model.Parameter,
) (*model.DistributionRow, error) {
	files := map[string][]byte{answerFileName(flavor, doc.Settings): content}
	doc.Parameters = withDefaultParameters(doc.Parameters, parameters)
	doc.Files = withDefaultFiles(doc.Files, files)
	row, err := CreateDistribution(tx, orgID, doc, flavor.Name)
	if err != nil {
		return nil, err
	}

	if err := PutFileContents(tx, orgID, row.ID, maps.All(files)); err != nil {
		return nil, err
	}

	// Storing the file has changed the row.
	return lookup.ByID[model.DistributionRow](tx, orgID, row.ID)
}

// answerFileName returns the name of a distribution's answer file: the one in its settings, or else the flavor's
// default.
func answerFileName(flavor model.Flavor, settings []model.Setting) (name string) {
	for _, p := range flavor.Parameters {
		if p.Key == model.FlavorConfig {
			_ = json.Unmarshal(p.Value, &name) // a flavor's default is always a string
		}
	}

	for _, s := range settings {
		if s.Key == model.FlavorConfig {
			_ = json.Unmarshal(s.Value, &name) // a value that is not a string keeps the default
		}
	}

	return name
}

func withDefaultParameters(specified, defaults []model.Parameter) []model.Parameter {
	for _, p := range defaults {
		if !slices.ContainsFunc(specified, func(o model.Parameter) bool { return o.Key == p.Key || o.Name == p.Name }) {
			specified = append(specified, p)
		}
	}

	return specified
}

func withDefaultFiles(specified []model.File, defaults map[string][]byte) []model.File {
	for _, name := range slices.Sorted(maps.Keys(defaults)) {
		if !slices.ContainsFunc(specified, func(f model.File) bool { return f.Name == name }) {
			specified = append(specified, model.File{Name: name})
		}
	}

	return specified
}
