package enrollment

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/fleet"
	"github.com/muster-hq/muster/fsm/rules/instances"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/machines"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// CreateEnrollToken stores the public key of a new enrollment token. uses is how many agents may enroll with it, 0 for
// any number; a zero expires means never. The caller generates id and key, and shows the private key once. Errors:
// NotFound (the environment), Invalid.
func CreateEnrollToken(
	tx *state.Tx, envID, id string, key ed25519.PublicKey, uses int, expires time.Time, creator string,
) (*model.EnrollToken, error) {
	env, ok := state.Get[model.EnvironmentRow](tx, envID)
	if !ok || env.Deleting != nil || !lookup.OrgKept(tx, env.OrgID) {
		return nil, model.Errorf(model.NotFound, "environment not found")
	}

	if uses < 0 {
		return nil, model.Errorf(model.Invalid,
			"uses is %d: give how many machines may enroll with the token, or 0 for any number", uses)
	}

	if !expires.IsZero() && !expires.After(tx.Now()) {
		return nil, model.Errorf(model.Invalid, "expires is %s, which is in the past: give a future time, or leave it out",
			expires.Format(time.RFC3339))
	}

	t := &model.EnrollToken{
		ID:        id,
		OrgID:     env.OrgID,
		EnvID:     envID,
		PublicKey: key,
		Uses:      uses,
		Expires:   expires,
		Created:   tx.Now(),
		Creator:   creator,
	}

	return t, state.Put(tx, t)
}

// TokenKey returns the public key of an enrollment token, even if it is used up or expired: its holder may log in to
// learn why enrolling fails. The token may be that of a discovery. Error: NotFound.
func TokenKey(r state.Reader, id string) (ed25519.PublicKey, error) {
	if t, ok := state.Get[model.EnrollToken](r, id); ok {
		return t.PublicKey, nil
	}

	if d, ok := DiscoveryOfToken(r, id); ok {
		return d.PublicKey, nil
	}

	return nil, model.Errorf(model.NotFound, "unknown enrollment token")
}

// TokenOrganization returns the id of the organization of a token that TokenKey knows, or "".
func TokenOrganization(r state.Reader, id string) string {
	if t, ok := state.Get[model.EnrollToken](r, id); ok {
		return t.OrgID
	}

	if d, ok := DiscoveryOfToken(r, id); ok {
		return d.OrgID
	}

	return ""
}

// AgentKey returns the public key of an agent. Error: NotFound.
func AgentKey(r state.Reader, id string) (ed25519.PublicKey, error) {
	a, ok := state.Get[model.Agent](r, id)
	if !ok {
		return nil, model.Errorf(model.NotFound, "unknown agent")
	}

	return a.PublicKey, nil
}

// Enrollment is a request to enroll whose signatures were verified.
type Enrollment struct {
	TokenID    string
	AgentID    string
	PublicKey  ed25519.PublicKey
	SealingKey []byte
	Trusted    model.OrgPublicKeys // by the token
	Name       string              // requested host name
	Facts      map[string]string
	// Report stores the inventory facts of the machine, which the first changes need. It may be nil.
	Report func(tx *state.Tx, h *model.HostRow) error
	Again  bool // only check whether the agent was deleted and its machine may enroll with new keys
}

// Enroll makes a machine a host in the token's environment. If the same agent repeats its request, it gets the same
// response and the token is not used again. A DEFINED host of the requested name is taken over, unless the name would
// give the machine more than the token allows (gainByName). One that has an agent is not. A name proves nothing: any
// holder of the token could claim it.
//
// Errors, which are shown at the machine: NotFound (the token), Forbidden (used up, expired, gainByName), Conflict (the
// name), Invalid (the name), Gone (answers e.Again: yes), ErrSuspended.
func Enroll(tx *state.Tx, e Enrollment) (*model.Agent, error) {
	token, ok := state.Edit[model.EnrollToken](tx, e.TokenID)
	if ok {
		_, err := lookup.EnvironmentByID(tx, token.OrgID, token.EnvID)
		ok = err == nil || token.InstanceID != "" // the host of a provisioned machine may have moved
	}

	if !ok {
		return nil, model.Errorf(model.NotFound,
			"unknown enrollment token: it was deleted, or belongs to another cluster; ask for a new one")
	}

	if a, ok := state.Get[model.Agent](tx, e.AgentID); ok {
		if a.TokenID == e.TokenID && bytes.Equal(a.PublicKey, e.PublicKey) {
			return a, nil
		}

		return nil, model.Errorf(model.Conflict,
			"this agent is enrolled already: start it without a token, or empty its state directory to enroll it again")
	}

	if !token.Expires.IsZero() && !tx.Now().Before(token.Expires) {
		return nil, model.Errorf(model.Forbidden, "the enrollment token expired at %s: ask for a new one",
			token.Expires.UTC().Format(time.RFC3339))
	}

	if token.Uses > 0 && token.Used >= token.Uses {
		return nil, model.Errorf(model.Forbidden,
			"the enrollment token was valid for %d enrollment(s) and is used up: ask for a new one", token.Uses)
	}

	a, err := enrollWith(tx, token, e)
	if err != nil {
		return nil, err
	}

	token.Used++
	return a, state.Put(tx, token)
}

// enrollWith enrolls a new agent with a valid token, which need not be stored.
func enrollWith(tx *state.Tx, token *model.EnrollToken, e Enrollment) (*model.Agent, error) {
	if lookup.Suspended(tx, token.OrgID) {
		return nil, orchestrate.ErrSuspended
	}

	host, err := hostOfEnrollment(tx, token, e)
	if err != nil {
		return nil, err
	}

	if e.Again { // the agent's journal would refuse the orders of a new host, which are numbered from 1
		return nil, model.Errorf(model.Gone, "this agent was deleted: enroll the machine with new keys")
	}

	if err := applyTokenDefaults(tx, token, host.ID); err != nil {
		return nil, err
	}

	if err := warnOfSharedMachineID(tx, host.ID); err != nil {
		return nil, err
	}

	a := &model.Agent{
		ID:         e.AgentID,
		OrgID:      token.OrgID,
		EnvID:      host.EnvID(),
		HostID:     host.Key(),
		PublicKey:  e.PublicKey,
		SealingKey: e.SealingKey,
		TokenID:    e.TokenID,
		Enrolled:   tx.Now(),
	}

	if err := agents.OvertakeKeys(tx, a.OrgID, e.Trusted); err != nil {
		return nil, err
	}

	if keys, ok := state.Get[model.OrgKey](tx, a.OrgID); ok { // the Welcome brings them
		a.OrgKeys = keys.Public
		a.KeyRound = keys.AgentRound
	}

	if err := state.Put(tx, a); err != nil {
		return nil, err
	}

	if err := state.Put(tx, &model.AgentSync{AgentID: a.ID, Epoch: tx.Epoch()}); err != nil {
		return nil, err
	}

	if err := notify.Host(tx, model.AgentLogOf, model.NoticeAgent, a.HostID, "a machine enrolled"); err != nil {
		return nil, err
	}

	return a, state.Put(tx, &model.Presence{AgentID: a.ID, Up: true, Since: tx.Now()})
}

// hostOfEnrollment returns the host for a new agent: that of the token, or else the one with the requested name.
func hostOfEnrollment(tx *state.Tx, token *model.EnrollToken, e Enrollment) (*model.HostRow, error) {
	if token.InstanceID != "" {
		if h, ok := state.Get[model.HostRow](tx, token.HostID); ok && e.Report != nil {
			if err := e.Report(tx, h); err != nil {
				return nil, err
			}
		}

		return machines.CompleteEnrollment(tx, token, e.Facts)
	}

	if token.HostID != "" {
		h, err := lookup.ByID[model.HostRow](tx, token.OrgID, token.HostID)
		if err != nil || h.EnvID() != token.EnvID {
			return nil, model.Errorf(model.Forbidden,
				"the host of this enrollment token was deleted or moved: ask for a new one")
		}

		return orchestrate.AdoptEnrollingHost(tx, token.OrgID, token.EnvID, h.Name, token.Labels,
			instances.PropertiesFromFacts(e.Facts), e.Report)
	}

	if err := instances.CheckRequestedName(e.Name); err != nil {
		return nil, err
	}

	_, described := state.Find[model.HostRow](tx, model.ObjectNamed(token.EnvID, e.Name))
	h, err := orchestrate.AdoptEnrollingHost(tx, token.OrgID, token.EnvID, e.Name, token.Labels,
		instances.PropertiesFromFacts(e.Facts), e.Report)
	if err != nil || !described || token.TakeOver {
		return h, err
	}

	gain := gainByName(tx, token, h.ID) // after the adoption, which renders the files
	if gain == "" {
		return h, nil
	}

	env, err := lookup.EnvironmentByID(tx, token.OrgID, token.EnvID)
	if err != nil {
		return nil, err
	}

	return nil, model.Errorf(model.Forbidden,
		"the host %q exists and has %s, and this token was not made for it: choose another name with --name. "+
			"If this is its machine, enroll it with the line from: muster enroll-token create --host %s -O %q -E %q",
		h.Name, gain, h.Name, lookup.OrganizationName(tx, token.OrgID), env.Name)
}

// gainByName describes what a machine must not get by choosing the name of a host, or returns "". Roles and lists of
// hosts trust labels and applications, since only people and tokens give them. A label counts before any selector reads
// it: one may be written later.
func gainByName(tx *state.Tx, token *model.EnrollToken, hostID string) string {
	h, _ := state.Get[model.HostRow](tx, hostID)
	if plan.HasSecrets(tx, h) {
		return "secrets"
	}

	if !maps.Equal(h.Labels, token.Labels) { // it has all keys of the token by now
		return "labels of its own"
	}

	for _, ctx := range state.List[model.ContextRow](tx, model.ContextsOf(h.ID)) {
		if ctx.ByRole || slices.Contains(token.AppIDs, ctx.AppID) {
			continue
		}

		name := lookup.ApplicationName(tx, ctx.AppID)
		for _, row := range orchestrate.HostListSettings(tx.Untracked(), h.OrgID) {
			if l, err := fleet.NewHostList(tx.Untracked(), h.OrgID, row.Hosts); err == nil && l.MayRead(name) {
				return "an application by which a list of hosts selects"
			}
		}
	}

	return ""
}

// warnOfSharedMachineID warns if another machine of the organization has the machine id of a host's. The other host is
// not named, since the reader may have no right to see it.
func warnOfSharedMachineID(tx *state.Tx, hostID string) error {
	i, ok := state.Get[model.InstanceRow](tx, hostID)
	if !ok {
		return nil
	}

	id, _ := i.Property(model.MachineIDProperty)
	same := state.Keys[model.InstanceRow](tx.Before(), model.InstancesWithMachineID(i.OrgID, id))
	if !slices.ContainsFunc(same, func(other string) bool { return other != hostID }) {
		return nil
	}

	const text = "another host has the same /etc/machine-id (property machineId), so both may get the same address: " +
		"empty that file in the image"
	return errors.Join(notify.Host(tx, model.AgentLogOf, model.NoticeAgent, hostID, text),
		notify.MachineEntry(tx, hostID, model.MachineEntry{
			Instance: i.ID,
			Step:     string(model.StepEnroll),
			Result:   model.StepWarning,
			Text:     text,
		}))
}
