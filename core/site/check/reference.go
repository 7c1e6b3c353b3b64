package check

import (
	"slices"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/slicesx"
)

// linkReferences prepares the settings with references, once all settings are known. A reference to a key that the site
// lacks gets a stand-in, because the server may have that key.
func (c *checker) linkReferences() {
	for _, s := range c.settings {
		if s.doubt != certain {
			continue
		}

		keys, _ := model.ReferencedKeys(s.Value) // ReadSite has reported errors
		s.row.References = keys
		if i := slices.IndexFunc(keys, c.isUnknownKey); i >= 0 {
			s.unknownKey = keys[i]
			s.doubt = unknownType
			s.row.References = nil
			s.row.Value = model.ToJSON(sampleName)
		}
	}

	// A value is as doubtful as the values that it refers to. Doubts only grow, so this ends even with a cycle.
	for hasChanged := true; hasChanged; {
		hasChanged = false
		for _, s := range c.settings {
			level := c.doubtOfKeys(s.row.References)
			hasChanged = hasChanged || level > s.doubt
			s.doubt = max(s.doubt, level)
		}
	}
}

func (c *checker) doubtOfKeys(keys []string) (level doubt) {
	for _, key := range keys {
		if c.byKey[key] == nil { // a default, or a generated secret
			level = max(level, unknownValue)
		}

		for _, target := range c.byKey[key] {
			level = max(level, target.doubt)
		}
	}

	return level
}

// isUnknownKey reports whether a key has neither a setting nor a default in the site.
func (c *checker) isUnknownKey(key string) bool {
	return c.byKey[key] == nil && !slices.ContainsFunc(c.applications, func(app *application) bool {
		if app.row == nil {
			return false
		}

		param := app.row.Document.Parameter(key)
		return param != nil && len(param.Value) > 0
	})
}

// checkSettingReferences reports cycles, and warns about references to keys that the site lacks.
func (c *checker) checkSettingReferences() {
	for _, s := range c.settings {
		if s.unknownKey != "" && !c.isDeclared(s.unknownKey) {
			c.warn(s.node, "the setting %q refers to %q, which this site does not set: the server refuses it unless it "+
				"has that key", s.Key, s.unknownKey)
		}

		if len(s.row.References) == 0 {
			continue
		}

		isMissing, problem := resolve.ReferenceProblem(c.rows, resolve.ChainOf(c.rows, s.row.Owner), s.Key)
		if problem != nil && !isMissing {
			c.fail(s.node, "%v", problem)
		}
	}
}

func (c *checker) isDeclared(key string) bool {
	return slices.ContainsFunc(c.applications, func(app *application) bool { return slices.Contains(app.keys, key) })
}

// checkSharedKeys warns about a setting that changes two applications of a role or a host, because both declare its
// key.
func (c *checker) checkSharedKeys() {
	warned := map[*setting]bool{}
	for _, s := range c.samplesWithoutChecks() {
		apps := slicesx.Map(s.applications, func(app *application) *model.Application { return &app.row.Document })

		for _, shared := range model.SharedKeys(apps) {
			for _, general := range c.byKey[shared.Key] {
				if !warned[general] && s.changesBoth(general, shared) {
					warned[general] = true
					c.warn(general.node, "%s: move it to the settings of one application in the role", shared)
				}
			}
		}
	}
}

// samplesWithoutChecks returns the samples of roles and hosts, and discards the mistakes that building them finds.
// checkSamples reports those.
func (c *checker) samplesWithoutChecks() (all []*sample) {
	quiet := *c
	quiet.findings = findings{}
	if len(c.environments) == 0 {
		quiet.environments = []*model.EnvironmentRow{{Object: model.NewObject(c.org.ID, c.org.ID, sampleName)}}
	}

	for _, r := range c.roles {
		all = append(all, quiet.samplesOfRole(r)...)
	}

	return append(all, quiet.samplesOfHosts()...)
}

// changesBoth reports whether a sample inherits a general setting, and neither application has a value of its own.
func (s *sample) changesBoth(general *setting, shared model.SharedKey) bool {
	owner := general.row.Owner
	isInherited := owner.Level == model.LevelOrganization || owner.ID == s.environment.ID
	var own []*setting
	for _, r := range s.roles {
		isInherited = isInherited || owner.ID == r.row.ID
		own = append(own, r.settings...)
	}

	if s.host != nil {
		isInherited = isInherited || owner.ID == s.host.row.ID
	}

	hasOwnValue := func(app string) bool {
		isOnHost := s.host != nil && slices.ContainsFunc(s.host.byApplication[app], func(other *setting) bool {
			return other.Key == shared.Key
		})
		return isOnHost || slices.ContainsFunc(own, func(other *setting) bool {
			return other.Key == model.QualifiedKey(app, shared.Key)
		})
	}

	return isInherited && general.Key == shared.Key && !slices.ContainsFunc(shared.Applications[:], hasOwnValue)
}
