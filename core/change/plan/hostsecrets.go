package plan

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// SecretSet describes the secrets that a host's desired state puts on its machine. It maps a fingerprint of each secret
// to the secret's name. Fingerprints contain secret values, so never store or show them.
//
// A setting counts once it is read, whatever the template does with it. Each string within a structured value also
// counts separately when it appears in the output, because ${passwords[_facts.hostname]} always reads the same setting.
type SecretSet map[fingerprint]string

// fingerprint identifies a secret. It includes the owner, so that nobody can test a guess with a secret of their own.
type fingerprint struct {
	ownerID     string
	isOwn       bool // the secret is set on the host itself
	kind, value string
}

// WithoutOwn removes the secrets that are set on the host itself, and returns s.
func (s SecretSet) WithoutOwn() SecretSet {
	maps.DeleteFunc(s, func(id fingerprint, _ string) bool { return id.isOwn })
	return s
}

// NewSince returns the sorted names of the secrets that known lacks.
func (s SecretSet) NewSince(known SecretSet) []string {
	var names []string
	for id, name := range s {
		if _, ok := known[id]; !ok {
			names = append(names, name)
		}
	}

	return model.Union(names)
}

// SecretsInView returns the secrets that all applications of a host deliver.
func SecretsInView(view revision.View) SecretSet {
	all := SecretSet{}
	for _, installed := range InstallationsByPosition(view, view.HostID()) {
		secrets, _ := SecretsOfInstallation(view, installed)
		maps.Copy(all, secrets)
	}

	return all
}

// SecretsOfInstallation returns the secrets that one application delivers to a host. isComplete is false if one of its
// templates fails. Generated secrets don't count, because each host has its own.
func SecretsOfInstallation(view revision.View, installed *model.InstallationRow) (secrets SecretSet, isComplete bool) {
	p := newPlanner(view, installed)
	if p == nil || p.failed != nil {
		return nil, false
	}

	secrets = p.literalSecrets()
	settings, refused := p.secretSettings()
	if len(refused) > 0 && readsAny(view, p.unexpanded, refused) {
		// Deleting other links would deliver whatever these lead to.
		secrets[fingerprint{kind: "unknown", value: model.NewID()}] = "any secret of " + p.app.Name
		return secrets, false
	}

	if len(settings) == 0 || !readsAny(view, p.unexpanded, slices.Collect(maps.Keys(settings))) {
		return secrets, true
	}

	// The renderer would claim that its error depends on every setting.
	if err := p.renderer().err; err != nil {
		// This limit depends on what else the transaction has planned, so the real plan may have succeeded.
		if errors.Is(err, errHostExhausted) {
			secrets[fingerprint{kind: "unknown", value: model.NewID()}] = "any secret of " + p.app.Name
		}

		return secrets, false
	}

	for _, key := range p.applyAndListKeys() {
		for _, setting := range settings[key] {
			isOwn := setting.ownerID == p.host.ID || setting.ownerID == installed.ID
			secrets[fingerprint{setting.ownerID, isOwn, "value", string(setting.value)}] = key
			for _, text := range setting.texts {
				if p.draft.contains(text) {
					secrets[fingerprint{setting.ownerID, isOwn, "text", text}] = key
				}
			}
		}
	}

	return secrets, !slices.ContainsFunc(p.draft.Tasks, func(task model.Task) bool { return task.Fail != "" })
}

// literalSecrets returns the passwords and secret attributes that are written in the current application itself.
func (p *planner) literalSecrets() SecretSet {
	secrets := SecretSet{}
	for _, res := range p.app.Document.Resources() {
		var isSecret bool
		switch res := res.(type) {
		case *model.UserResource:
			isSecret = res.Password != "" && model.BindingOf(res).Secret == ""
		case *model.Entry:
			isSecret = resolve.HasSecretAttribute(*res)
		}

		if isSecret {
			name := res.Ref().Label() + " of " + p.app.Name
			secrets[fingerprint{kind: "resource", value: name}] = name
		}
	}

	return secrets
}

// secretSetting is the effective value of a secret setting, with the secret strings in it.
type secretSetting struct {
	ownerID string
	value   json.RawMessage
	texts   []string
}

// secretSettings returns the secret settings that the current application could read, by key. It omits the empty and
// the generated ones. A setting with references has one element for each of its secret parts. refused has the keys
// that fail with resolve.ErrLinkLimit.
func (p *planner) secretSettings() (settings map[string][]secretSetting, refused []string) {
	chain := resolve.ListedChain(p.r, lookup.OwnerOf(p.installation))
	marked := resolve.NewMarks(p.r, p.host.OrgID)
	settings = map[string][]secretSetting{}
	for _, setting := range chain.All(p.r) {
		if errors.Is(setting.Problem(), resolve.ErrLinkLimit) {
			refused = append(refused, setting.Key)
			continue
		}

		for _, part := range setting.Pieces() {
			secrecy, _ := marked.SettingSecrecy(chain, part.Key, nil)
			if texts := secrecy.Texts(part.Value); len(texts) > 0 && !p.isGenerated(part) {
				secret := secretSetting{ownerID: part.Owner.ID, value: part.Value, texts: texts}
				settings[setting.Key] = append(settings[setting.Key], secret)
			}
		}
	}

	return settings, refused
}

// isGenerated reports whether a setting belongs to the host, and is for a parameter whose values are generated.
func (p *planner) isGenerated(setting resolve.Effective) bool {
	return setting.Owner.ID == p.host.ID &&
		slices.ContainsFunc(*p.unexpanded.ParameterList(), func(param model.Parameter) bool {
			return param.Key == setting.Key && param.Generate != 0
		})
}

// applyAndListKeys plans all resources of the current application, and returns the keys of the settings that they read,
// directly or through computed defaults.
func (p *planner) applyAndListKeys() []string {
	// The renderer has evaluated every default, including those that no resource reads.
	renderer := p.renderer()
	clear(renderer.sources)
	p.applyAll()

	// A default reads only earlier parameters, so one pass from the last one finds them all.
	renderer.bound = model.Binding{}
	for _, param := range slices.Backward(*p.unexpanded.ParameterList()) {
		_, isRead := renderer.sources[param.Key]
		if _, isComputed := renderer.defaults[param.Key]; isRead && isComputed {
			_, _, _ = renderer.evaluateJSON(param.Value) // only the keys that it reads matter
		}
	}

	return slices.Collect(maps.Keys(renderer.sources))
}

// contains reports whether a string appears in the draft's files or attributes.
func (d *Draft) contains(text string) bool {
	for _, content := range d.Contents {
		if bytes.Contains(content, []byte(text)) {
			return true
		}
	}

	escaped := bytes.Trim(model.ToJSON(text), `"`)
	return slices.ContainsFunc(d.Tasks, func(task model.Task) bool { return bytes.Contains(task.Want, escaped) })
}

// acceptedName returns the name of a host as its templates see it, or "" if its machine has chosen the name and nobody
// has approved that yet.
func acceptedName(r state.Reader, host *model.HostRow) string {
	if quarantine := lookup.Quarantine(r, host.ID); quarantine.HidesName(host) {
		return quarantine.Alias
	}

	return host.Name
}
