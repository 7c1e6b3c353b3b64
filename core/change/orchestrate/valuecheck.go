package orchestrate

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/jsonschema"
)

// freeSchemaSteps is how much work the schemas of a request may take before it needs admission.
const freeSchemaSteps = 1 << 22

// schemaChecker returns the checker that all settings and parameters in r's transaction share, so that its limit
// applies to the whole request.
func schemaChecker(r state.Reader, orgID string) *jsonschema.Checker {
	type key struct{ orgID string }
	return state.Cached(r, key{orgID}, func() *jsonschema.Checker {
		checker := &jsonschema.Checker{}
		checker.BeforeWork = func(int) error {
			if checker.Steps() > freeSchemaSteps {
				state.Admit(r, orgID)
			}

			return nil
		}

		return checker
	})
}

// CheckSettingValue validates a setting's value as storing it at an owner would. It can fail with an Invalid error.
func CheckSettingValue(r state.Reader, owner model.Owner, doc *model.Setting) error {
	writer := newSettingWriter(r, owner)
	checker, err := writer.forKey(r, doc.Key)
	if err != nil {
		return err
	}

	return checker.checkValue(r, doc, false)
}

// CheckSettingPlace returns an error if a setting overrides a final one, or has a reference where none can be read.
func CheckSettingPlace(r state.Reader, owner model.Owner, doc *model.Setting) error {
	writer := newSettingWriter(r, owner)
	if err := writer.checkNotFinalIn(r, owner.BaseKey(doc.Key)); err != nil {
		return err
	}

	if keys, err := model.ReferencedKeys(doc.Value); err != nil || (len(keys) == 0 && !doc.IsAddition()) {
		return err
	}

	row := &model.SettingRow{Name: doc.Key, Link: doc.Link, Property: doc.Property, Add: doc.IsAddition()}
	return writer.checkMayRefer(row)
}

// checkValue validates a setting's value against its own schema, and against the parameters with the same key. If
// skipValue is set, it checks only that the schema is valid: see fillValue. Errors never contain the value. It can fail
// with an Invalid error.
func (p *settingWriter) checkValue(r state.Reader, doc *model.Setting, skipValue bool) error {
	schema, err := p.checker.Compile(doc.Schema)
	if err != nil {
		return model.Errorf(model.Invalid, "setting %q: %s", doc.Key, schemaError(err))
	}

	// The author can't choose this rule, so it confirms no guess about a sealed value.
	if !skipValue || doc.Sealed != "" {
		if err := p.checkPrivateKey(doc); err != nil {
			return err
		}
	}

	if doc.IsAddition() {
		secrecy := lookup.ParameterSchema(r, p.owner, doc.Key).Secrecy.Or(model.ParseSecrecy(doc.Schema))
		if secrecy.IsWrittenIn(doc.Value) {
			return model.InvalidAt("value", "setting %q: %s", doc.Key, model.SecretInAddition)
		}
	}

	if doc.Kind() == model.SettingProperty || len(doc.Value) == 0 || skipValue {
		return nil
	}

	// References get their values on each host, and the application's parameters are checked there.
	if keys, _ := model.ReferencedKeys(doc.Value); len(keys) > 0 && !doc.IsAddition() {
		return nil
	}

	if err := p.checkSchema(schema, doc); err != nil {
		return model.InvalidAt("value", "setting %q: the value does not match its schema: %v", doc.Key, err)
	}

	return p.checkAgainstParameters(r, doc)
}

// checkPrivateKey returns an Invalid error if a setting can only be meant for parameters with "generate: ssh", and its
// value is not such a key. The values of references and links are checked when a host is planned.
func (p *settingWriter) checkPrivateKey(doc *model.Setting) error {
	references, _ := model.ReferencedKeys(doc.Value)
	if doc.Kind() != model.SettingSimple || len(doc.Value) == 0 || len(references) > 0 {
		return nil
	}

	application, key := model.SplitKey(doc.Key)
	needsKey := false
	for _, object := range p.templated() {
		param := model.ParameterFor(object, key)
		if param == nil || (application != "" && object.Base().Name != application) {
			continue
		}

		if param.Generate != model.GenerateSSH {
			return nil
		}

		needsKey = true
	}

	if !needsKey {
		return nil
	}

	if _, err := model.PublicKeyOf(doc.Value); err != nil {
		return model.InvalidAt("value", "setting %q: %v", doc.Key, err)
	}

	return nil
}

// checkSchema validates a setting's value against a schema. For an addition, it checks the entries as far as they are
// known. The rules for the whole value, such as its length, are checked on each host.
func (p *settingWriter) checkSchema(schema *jsonschema.Schema, doc *model.Setting) error {
	if !doc.IsAddition() {
		return p.checker.Check(schema, doc.Value)
	}

	value := model.ReplaceReferences(doc.Value, func(string) json.RawMessage { return json.RawMessage(lookup.Mask) })
	return p.checker.CheckMasked(schema, value, jsonschema.Mask{Text: model.MaskText, Partial: true})
}

// checkAgainstParameters validates a setting's value against the parameters with the same key. Several applications,
// platforms or distributions may have one. The setting could be meant for any of them, so it is enough that one accepts
// the value. It can fail with an Invalid error.
func (p *settingWriter) checkAgainstParameters(r state.Reader, doc *model.Setting) error {
	// An error that names the object is more helpful, so it is preferred.
	var namedErr, anonymousErr error
	for _, object := range p.templated() {
		param := model.ParameterFor(object, p.owner.BaseKey(doc.Key))
		if param == nil {
			continue
		}

		schema, err := p.checker.Compile(param.Schema)
		if errors.Is(err, jsonschema.ErrExhausted) {
			return model.Errorf(model.Invalid, "setting %q: %v", doc.Key, err)
		}

		if err != nil {
			return nil //nolint:nilerr // a parameter with an invalid schema accepts every value
		}

		err = p.checkSchema(schema, doc)
		switch {
		case err == nil:
			return nil
		case p.owner.Level == model.LevelHost && !hostUses(r, p.owner, object.Base().ID):
			// For a host's setting, name only objects that the host uses.
			anonymousErr = model.InvalidAt("value", "setting %q: the value does not match parameter %q of any %s: %v",
				doc.Key, param.Name, object.Table(), err)
		case namedErr == nil:
			namedErr = model.InvalidAt("value", "setting %q: the value does not match parameter %q of %s %q: %v",
				doc.Key, param.Name, object.Table(), object.Base().Name, err)
		}
	}

	if namedErr != nil {
		return namedErr
	}

	return anonymousErr
}

// hostUses reports whether a host has the application, platform or distribution with an id.
func hostUses(r state.Reader, host model.Owner, id string) bool {
	if _, p, err := lookup.PlatformOf(r, host.OrgID, host.ID); err == nil && p.ID == id {
		return true
	}

	if _, d, err := lookup.DistributionOf(r, host.OrgID, host.ID); err == nil && d.ID == id {
		return true
	}

	return slices.ContainsFunc(state.List[model.InstallationRow](r, model.InstallationsOf(host.ID)),
		func(c *model.InstallationRow) bool { return c.AppID == id })
}

// CheckParameter checks that a parameter's schema is valid, and that it accepts the default and any secret that would
// be generated. It also requires a default for one of the drivers' secret keys to be marked as secret. of is the object
// that the parameter belongs to. It can fail with an Invalid error.
func CheckParameter(of model.TemplatedRow, param *model.Parameter, checker *jsonschema.Checker) error {
	schema, err := checker.Compile(param.Schema)
	if err != nil {
		return model.Errorf(model.Invalid, "parameter %q: %s", param.Name, schemaError(err))
	}

	if _, ok := of.(*model.ApplicationRow); !ok && param.Generate != 0 {
		return model.Errorf(model.Invalid, "parameter %q: only applications have generate: use muster secret set --generate",
			param.Name)
	}

	// An invalid parameter is reported by the document's own validation.
	if err := param.Validate(); err == nil && param.Generate != 0 &&
		checker.Check(schema, param.Generate.Sample()) != nil {
		return model.Errorf(model.Invalid,
			"parameter %q: the schema refuses %v: change it, or generate",
			param.Name, param.Generate)
	}

	hasDefault := !slices.Contains([]string{"", "null", `""`}, string(param.Value))
	if hasDefault && slices.Contains(lookup.DriverSecrets(), param.Key) && !model.ParseSecrecy(param.Schema).Whole() {
		return model.Errorf(model.Invalid, `parameter %q: %s is a private key: add "secret": true to the schema`,
			param.Name, param.Key)
	}

	if model.HasComputedDefault(of, param) {
		return nil // the default contains templates, so it is checked when they are expanded
	}

	if err := checker.Check(schema, param.Value); err != nil {
		return model.Errorf(model.Invalid, "parameter %q: the value does not match the schema: %v", param.Name, err)
	}

	return nil
}

// checkParameters checks all parameters of a new object.
func checkParameters(r state.Reader, k model.TemplatedRow) error {
	checker := schemaChecker(r, k.Base().OrgID)
	list := *k.ParameterList()
	for i := range list {
		if err := CheckParameter(k, &list[i], checker); err != nil {
			return model.InField(model.ItemPath("parameters", i), err)
		}
	}

	return nil
}

// checkLinkCycle follows a link from target to target. It returns Invalid if the chain loops or is longer than
// resolve.MaxLinks. A link whose target does not exist is allowed. Call it after all settings are written, because they
// may link to one another.
func checkLinkCycle(r state.Reader, row *model.SettingRow) error {
	var chain []*model.SettingRow
	for current := row; current != nil && current.Kind() == model.SettingLink; {
		if i := slices.IndexFunc(chain, func(o *model.SettingRow) bool { return o.Key() == current.Key() }); i >= 0 {
			var names []string
			for _, o := range append(chain[i:], current) {
				names = append(names, lookup.OwnerPath(r, o.Owner)+"/settings/"+o.Name)
			}

			return model.Errorf(model.Invalid, "setting %q: its link leads to itself: %s: change one of them",
				row.Name, strings.Join(names, " -> "))
		}

		chain = append(chain, current)
		if len(chain) > resolve.MaxLinks {
			return model.Errorf(model.Invalid,
				"setting %q: its link passes through more than %d links: link to the value itself", row.Name, resolve.MaxLinks)
		}

		owners, key, ok := resolve.LinkTarget(r, current)
		if !ok {
			return nil // the link ends the chain, so there is no cycle
		}

		current = resolve.ActiveSetting(r, owners, key)
		if current != nil && current.Add {
			return model.Errorf(model.Invalid, "setting %q: its link leads to an addition: use a reference instead", row.Name)
		}

		if current != nil && len(current.References) > 0 {
			return model.Errorf(model.Invalid, "setting %q: its link leads to a setting that contains a reference: "+
				"link to the value itself", row.Name)
		}
	}

	return nil
}

// checkLinkCycles checks the given settings of an owner.
func checkLinkCycles(r state.Reader, o model.Owner, docs []model.Setting) error {
	for i := range docs {
		if docs[i].Kind() != model.SettingLink {
			continue
		}

		if row, ok := state.Get[model.SettingRow](r, model.SettingKey(o.ID, docs[i].Key)); ok {
			if err := checkLinkCycle(r, row); err != nil {
				return err
			}
		}
	}

	return nil
}

// schemaError returns the text of an error with the prefix "schema".
func schemaError(err error) string {
	if errors.As(err, new(jsonschema.KeywordError)) {
		return err.Error()
	}

	return "schema: " + err.Error()
}
