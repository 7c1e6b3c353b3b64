package access

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A driver sends its credentials wherever its connection settings point. Both can come from any level, from defaults
// and through links, so no single row tells whether a write redirects a credential. Instead, we list which credential
// goes where before and after the transaction. Each combination that is new requires the secrets permission on its
// credential.

// DriverKeys returns the keys of the connection settings and credentials that a driver class declares, which only a
// platform and its organization may set. A nil DriverKeys knows only the built-in drivers.
type DriverKeys func(class string) []string

// connection is a group of settings with which a driver reaches something.
type connection struct {
	name      string   // the prefix of its keys, or the class of its driver
	keys      []string // all its keys; nil for those with the prefix
	addresses []string // the keys that decide who answers; nil for all whose values are public
	// isPlatform means that the other side also receives enrollment tokens, and with them the secrets of new machines. Its
	// address is then protected like a credential, even if there is no other.
	isPlatform bool
}

func builtInConnections() []connection {
	return []connection{
		{name: "ec2.", addresses: []string{"ec2.endpoint"}, isPlatform: true},
		{
			name:       "libvirt.",
			addresses:  []string{"libvirt.connectUrl", "libvirt.sshHostKey", "libvirt.caCert"},
			isPlatform: true,
		},
		{name: model.PowerPrefix, addresses: []string{model.PowerAddress, "power.certificate"}},
	}
}

func (c connection) hasKey(key string) bool {
	return slices.Contains(c.keys, key) || (c.keys == nil && strings.HasPrefix(key, c.name))
}

// connectionsOf returns the connections that a platform's settings can describe. The platform may be nil. The built-in
// ones always count, because the platform's driver can change.
func (d DriverKeys) connectionsOf(platform *model.PlatformRow) []connection {
	all := builtInConnections()
	if d == nil || platform == nil {
		return all
	}

	class := platform.Document.Driver.ClassName
	keys := slices.DeleteFunc(slices.Clone(d(class)), func(key string) bool {
		return slices.ContainsFunc(all, func(c connection) bool { return c.hasKey(key) })
	})
	if len(keys) == 0 {
		return all
	}

	return append(all, connection{name: class, keys: keys, isPlatform: true})
}

// handover says that a driver sends a credential to an address.
type handover struct {
	credential model.SecretRef
	key        string // the setting under which the driver reads the credential
	address    string // a digest of the connection's name and addresses
}

// checkConnections returns a Forbidden error if a transaction sends a credential that the actor may not read to an
// address that didn't receive it before.
func checkConnections(tx *state.Tx, orgID string, grants Grants, driverKeys DriverKeys) error {
	if grants.Everywhere().Has(model.PermSecrets) {
		return nil
	}

	search := handoverSearch{orgID: orgID, driverKeys: driverKeys}
	if !search.limitTo(tx) {
		return nil
	}

	r := tx.Untracked()
	before := search.handovers(tx.Before())
	var denied []string
	for h := range search.handovers(r) {
		if !before[h] && !grants.mayRead(r, h.credential) {
			denied = append(denied, h.key)
		}
	}

	if len(denied) == 0 {
		return nil
	}

	return model.Errorf(model.Forbidden, "this changes where a driver connects or which credentials it sends, "+
		"which requires the secrets permission where %s is set. Ask someone who has it to make the change",
		slices.Min(denied))
}

// handoverSearch lists the handovers of an organization.
type handoverSearch struct {
	orgID      string
	driverKeys DriverKeys
	hostIDs    []string // the hosts to look at, unless isForAll is set
	isForAll   bool
}

// limitTo chooses the hosts whose connections a transaction may change, and reports whether it can change any at all.
func (s *handoverSearch) limitTo(tx *state.Tx) bool {
	r := tx.Untracked()
	s.isForAll = len(state.Changed[model.PlatformRow](tx)) > 0
	for _, c := range state.Changed[model.PlatformContextRow](tx) {
		s.hostIDs = append(s.hostIDs, cmp.Or(c.New, c.Old).HostID)
	}

	written := revision.DeltaOf(tx.Before(), r, s.orgID, state.WrittenSince(tx, tx.Before(), revision.IsInput)).Settings
	for _, row := range state.Created[model.RevisionRow](tx) {
		if !row.EditsTrack() || row.Before == "" {
			continue
		}

		// A promotion or a revert can combine an address and a credential that were never together.
		names := revision.LoadDiff(r, s.orgID, row.Before, row.After).Names()
		delta := revision.DeltaOf(revision.Head(tx.Before(), row.Track), revision.Head(r, row.Track), s.orgID, names)
		written = append(written, delta.Settings...)
	}

	if len(written) == 0 {
		return s.isForAll || len(s.hostIDs) > 0
	}

	connections := builtInConnections()
	for _, platform := range lookup.All[model.PlatformRow](r, s.orgID) {
		connections = append(connections, s.driverKeys.connectionsOf(platform)...)
	}

	for _, place := range revision.Places(s.orgID, written, revision.Versions(r, s.orgID)...) {
		if !slices.ContainsFunc(connections, func(c connection) bool { return c.hasKey(place.Key) }) {
			continue
		}

		if hostID := resolve.DestinationOf(r, place.Owner).HostID; hostID != "" {
			s.hostIDs = append(s.hostIDs, hostID)
		} else {
			s.isForAll = true
		}
	}

	return s.isForAll || len(s.hostIDs) > 0
}

// handovers returns the handovers in all versions of the desired state that a host can have. An address and a
// credential are different rows, so one can be released while the other is held.
func (s *handoverSearch) handovers(latest state.Reader) map[handover]bool {
	hostIDs := model.Union(s.hostIDs)
	if s.isForAll {
		hostIDs = state.Keys[model.HostRow](latest, model.HostsOfOrganization(s.orgID))
	}

	all := map[handover]bool{}
	for _, r := range slices.Concat(revision.Versions(latest, s.orgID), revision.WithoutEachRollout(latest, s.orgID)) {
		locator := resolve.NewLocator(r, s.orgID)
		for _, chain := range slices.Concat(s.sharedChains(r), s.hostChains(r, hostIDs)) {
			platform, _ := chain.Templated.(*model.PlatformRow)
			keys := locator.Keys(chain)
			for _, c := range s.driverKeys.connectionsOf(platform) {
				maps.Copy(all, c.handovers(locator, chain, keys))
			}
		}
	}

	return all
}

// driverChain returns the chain of a driver's settings. The platform may be nil.
func driverChain(platform *model.PlatformRow, owners ...model.Owner) resolve.Chain {
	if platform == nil {
		return resolve.Chain{Owners: owners}
	}

	return resolve.Chain{Owners: append(owners, lookup.OwnerOf(platform)), Templated: platform}
}

// sharedChains returns the chains of the hosts without connection settings of their own, including future hosts.
func (s *handoverSearch) sharedChains(r state.Reader) (chains []resolve.Chain) {
	org := lookup.OwnerOfOrganizationID(s.orgID)
	environments := lookup.All[model.EnvironmentRow](r, s.orgID)
	for _, platform := range append([]*model.PlatformRow{nil}, lookup.All[model.PlatformRow](r, s.orgID)...) {
		chains = append(chains, driverChain(platform, org))
		for _, env := range environments {
			chains = append(chains, driverChain(platform, lookup.OwnerOf(env), org))
		}
	}

	return chains
}

// hostChains returns the chains of the listed hosts that have settings of their own.
func (s *handoverSearch) hostChains(r state.Reader, hostIDs []string) (chains []resolve.Chain) {
	for _, id := range hostIDs {
		host, ok := state.Get[model.HostRow](r, id)
		if !ok {
			continue
		}

		owners := []model.Owner{lookup.OwnerOf(host)}
		attachment, platform, err := lookup.PlatformOf(r, s.orgID, id)
		if err == nil {
			owners = slices.Insert(owners, 0, lookup.OwnerOf(attachment))
		} else {
			platform = nil
		}

		hasSettings := func(o model.Owner) bool { return state.Any[model.SettingRow](r, model.SettingsOf(o.ID)) }
		if slices.ContainsFunc(owners, hasSettings) {
			env := model.Owner{Level: model.LevelEnvironment, OrgID: s.orgID, ID: host.EnvID()}
			chains = append(chains, driverChain(platform, append(owners, env, lookup.OwnerOfOrganizationID(s.orgID))...))
		}
	}

	return chains
}

// handovers returns what a driver with the settings of a chain sends through the connection. keys are the chain's keys.
func (c connection) handovers(locator resolve.Locator, chain resolve.Chain, keys []string) map[handover]bool {
	credentials := map[string]model.SecretRef{}
	address := []any{c.name}
	for _, key := range keys {
		if !c.hasKey(key) {
			continue
		}

		value, ok := locator.Locate(chain, key)
		if !ok || isEmpty(value.Value) {
			continue
		}

		isAddress := slices.Contains(c.addresses, key) || (c.addresses == nil && !value.IsSecret)
		if isAddress {
			address = append(address, key, value.Value)
		}

		if value.IsSecret || (isAddress && c.isPlatform) {
			credentials[key] = value.SecretRef
		}
	}

	all := map[handover]bool{}
	for key, credential := range credentials {
		all[handover{credential: credential, key: key, address: state.Digest(model.ToJSON(address))}] = true
	}

	return all
}
