package resolve

import (
	"cmp"
	"encoding/json"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Destination is where a value would go: to a host, to all hosts of an environment if HostID is empty, or to the
// organization if both IDs are empty.
type Destination struct{ EnvID, HostID string }

// DestinationOf returns the hosts that inherit the settings of an owner. Roles, host groups, applications, platforms
// and distributions belong to the organization.
func DestinationOf(r state.Reader, owner model.Owner) Destination {
	hostID := owner.ID
	switch owner.Level {
	case model.LevelEnvironment:
		return Destination{EnvID: owner.ID}
	case model.LevelHost, model.LevelContext, model.LevelPlatformContext, model.LevelDistributionContext:
		hostID = cmp.Or(lookup.HostOfOwner(r, owner), hostID)
	default:
		return Destination{}
	}

	// An owner that no longer exists keeps an ID here, so that its secrets don't become the organization's.
	to := Destination{HostID: hostID}
	if host, ok := state.Get[model.HostRow](r, hostID); ok {
		to.EnvID = host.EnvID()
	}

	return to
}

// Recipient returns the host, environment or organization that the destination stands for.
func (d Destination) Recipient(orgID string) model.Owner {
	switch {
	case d.HostID != "":
		return model.Owner{Level: model.LevelHost, OrgID: orgID, ID: d.HostID}
	case d.EnvID != "":
		return model.Owner{Level: model.LevelEnvironment, OrgID: orgID, ID: d.EnvID}
	}

	return lookup.OwnerOfOrganizationID(orgID)
}

// Reaches reports whether a secret may go to a destination, because of where it is set or because it is shared.
func Reaches(r state.Reader, secret model.SecretRef, to Destination) bool {
	return isInScope(r, secret, to) || isShared(r, secret, to)
}

// isInScope reports whether a secret reaches a destination without being shared.
func isInScope(r state.Reader, secret model.SecretRef, to Destination) bool {
	switch home := DestinationOf(r, secret.Owner); {
	case home.HostID != "":
		return home.HostID == to.HostID
	case home.EnvID != "":
		return home.EnvID == to.EnvID
	}

	return !isIsolated(r, to.EnvID)
}

func isShared(r state.Reader, secret model.SecretRef, to Destination) bool {
	isSharedWith := func(id string) bool {
		if id == "" {
			return false
		}

		_, ok := state.Get[model.ShareRow](r, model.ShareKey(id, secret))
		return ok
	}

	// The environment comes first, so that a transaction for many hosts usually reads a single row.
	return isSharedWith(to.EnvID) || (!isIsolated(r, to.EnvID) && isSharedWith(secret.Owner.OrgID)) ||
		isSharedWith(to.HostID)
}

func isIsolated(r state.Reader, envID string) bool {
	if envID == "" {
		return false
	}

	env, ok := state.Get[model.EnvironmentRow](r, envID)
	return !ok || env.Isolated
}

// Destination returns where the values of a chain go.
func (c Chain) Destination() Destination {
	to := Destination{HostID: c.HostID}
	for _, owner := range c.Owners {
		if owner.Level == model.LevelEnvironment {
			to.EnvID = owner.ID
		}
	}

	return to
}

// secrecyOf returns the secret parts of a value, or nil if it has none. Only the place where the value is stored
// decides. A link cannot make a public value secret in this sense, because anyone can read its target.
func (c Chain) secrecyOf(r state.Reader, e *Effective) *model.Secrecy {
	if e.Stored == (model.SecretRef{}) {
		return nil
	}

	secrecy := c.secretKeys()[e.Stored.Owner.BaseKey(e.Stored.Key)].Or(lookup.ParseSecrecy(r, e.storedSchema))
	if len(secrecy.Texts(e.Value)) == 0 { // such as the empty default of an optional password
		return nil
	}

	return secrecy
}

// withhold masks a value if it is a secret that may not go to the chain's host or driver. Every value passes through
// here, so nothing that is rendered, compared or hashed for a host can depend on such a secret.
func (c Chain) withhold(r state.Reader, e *Effective) {
	if (c.HostID == "" && !c.isForDriver) || e.Stored == (model.SecretRef{}) {
		return
	}

	to := c.Destination()
	if isInScope(r, e.Stored, to) {
		return
	}

	masked := c.maskOf(r, e)
	if masked == nil || isShared(r, e.Stored, to) || c.isPlatformCredential(r, e) {
		return
	}

	e.Value = masked
	e.Version = ""
	e.Stamp = ""
	e.IsWithheld = true
}

// maskOf returns a value with its secret parts masked, or nil if it has none. Within getAll, all links to a value share
// the result.
func (c Chain) maskOf(r state.Reader, e *Effective) json.RawMessage {
	if len(e.Value) == 0 {
		return nil
	}

	id := valueID{e.Stored, &e.Value[0]}
	masked, ok := c.masks[id]
	if ok {
		return masked
	}

	if secrecy := c.secrecyOf(r, e); secrecy != nil {
		masked = secrecy.Mask(e.Value)
	}

	if c.masks != nil {
		c.masks[id] = masked
	}

	return masked
}

// isPlatformCredential reports whether a value is a secret that the organization has set for a platform's driver. The
// driver needs it for the machines of isolated environments too, and doesn't pass it on to them.
func (c Chain) isPlatformCredential(r state.Reader, e *Effective) bool {
	if !c.isForDriver || c.Owners[0].Level == model.LevelDistributionContext {
		return false
	}

	// An author can add links to the organization, which must not pass another secret off as a driver's setting.
	row := ActiveSetting(r, c, e.Key)
	isForPlatform := row == nil || row.Owner.Level == model.LevelPlatform ||
		(row.Owner.Level == model.LevelOrganization && e.Stored.Key == e.Key)
	return isForPlatform && Reaches(r, e.Stored, Destination{})
}

// WithheldError returns the Forbidden error for an application, platform or distribution that reads a secret which
// doesn't reach its host.
func WithheldError(r state.Reader, reader string, secret model.SecretRef, to Destination) error {
	name := RecipientName(r, Destination{EnvID: to.EnvID}.Recipient(secret.Owner.OrgID))

	// Sharing a host's secret with its whole environment would be far more than a link needs.
	if DestinationOf(r, secret.Owner).HostID != "" || to.EnvID == "" {
		name = RecipientName(r, to.Recipient(secret.Owner.OrgID))
	}

	with := name
	if name == model.EveryEnvironment {
		name = "the organization"
	}

	return model.Errorf(model.Forbidden, "%s reads the secret %s, which is not shared with %s. "+
		"Someone with the secrets permission can run: muster secret share %s --with %s",
		reader, SecretName(r, secret), name, shareArguments(r, secret), model.ShellWord(with))
}

// ReaderName names the application, platform or distribution of a chain.
func (c Chain) ReaderName() string {
	if c.Templated == nil {
		return "the template"
	}

	return c.Templated.Base().Name
}

// StoredValue is a value with the place where it is stored, after following links.
type StoredValue struct {
	model.SecretRef

	Value    json.RawMessage // for a property of a machine, its name
	IsSecret bool
}

// Locator finds out where values are stored and whether they are secret. A StoredValue is never withheld, so it is only
// for access checks.
type Locator struct {
	r             state.Reader
	secretKeys    func() map[string]*model.Secrecy
	isKnownSecret map[valueID]bool
}

// valueID identifies a stored value, whose bytes all links to it share.
type valueID struct {
	stored model.SecretRef
	start  *byte
}

// NewLocator returns a Locator for one version of an organization's desired state.
func NewLocator(r state.Reader, orgID string) Locator {
	return Locator{r: r, secretKeys: NewMarks(r, orgID).parameters, isKnownSecret: map[valueID]bool{}}
}

// isSecret reports whether a value has secret parts. It decodes a secret only once for all links to it.
func (l Locator) isSecret(chain Chain, e *Effective) bool {
	if len(e.Value) == 0 {
		return false
	}

	id := valueID{e.Stored, &e.Value[0]}
	if !l.isKnownSecret[id] && chain.secrecyOf(l.r, e) != nil {
		l.isKnownSecret[id] = true
	}

	return l.isKnownSecret[id]
}

// SecretKeys returns, by key, what the parameters in any version of the desired state mark as secret.
func (l Locator) SecretKeys() map[string]*model.Secrecy { return l.secretKeys() }

// Keys returns the sorted keys of a chain's settings and parameters.
func (l Locator) Keys(chain Chain) []string { return chain.Keys(l.r) }

// Locate returns the effective value of a key in a chain, and whether it has one.
func (l Locator) Locate(chain Chain, key string) (StoredValue, bool) {
	chain.secretKeys = l.secretKeys
	e, ok := lookUpKey(l.r, chain, key, nil)
	if e.composed != nil { // neither a driver nor a link gets such a value
		return StoredValue{}, false
	}

	if e.property != "" {
		setting := model.SecretRef{Owner: ActiveSetting(l.r, chain, key).Owner, Key: key}
		return StoredValue{SecretRef: setting, Value: model.ToJSON([]string{e.property})}, true
	}

	return StoredValue{SecretRef: e.Stored, Value: e.Value, IsSecret: ok && l.isSecret(chain, &e)}, ok
}

// LocateLink is like Locate, for the value that a link setting yields.
func (l Locator) LocateLink(link *model.SettingRow) (StoredValue, bool) {
	return l.Locate(Chain{Owners: []model.Owner{link.Owner}}, link.Name)
}

// Secrets returns the effective settings of a chain that are secret. A setting with references appears once for each of
// its secret parts.
func (l Locator) Secrets(chain Chain) (secrets []Effective) {
	chain.secretKeys = l.secretKeys
	for _, setting := range chain.withAllLinks().All(l.r) {
		for _, part := range setting.Pieces() {
			if l.isSecret(chain, &part) {
				part.Key = setting.Key
				secrets = append(secrets, part)
			}
		}
	}

	return secrets
}
