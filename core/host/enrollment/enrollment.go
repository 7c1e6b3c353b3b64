// Package enrollment decides which host a new agent becomes. It implements enrollment tokens, enrolling and
// re-enrolling, and the discovery of machines that have no token, as functions over a transaction. Callers verify the
// agent's signatures first. See DESIGN.md.
package enrollment

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// CreateEnrollToken stores a new enrollment token for an environment. uses is how many agents may enroll with it, or 0
// for any number. A zero expires means that it never expires. The caller generates the id and the key pair, and only
// the public key is stored. It can fail with an Invalid error, or a NotFound error if the environment does not exist.
func CreateEnrollToken(
	tx *state.Tx, envID, id string, key ed25519.PublicKey, uses int, expires time.Time, creator string,
) (*model.EnrollToken, error) {
	env, ok := state.Get[model.EnvironmentRow](tx, envID)
	if !ok || env.Deleting != nil || !lookup.OrganizationExists(tx, env.OrgID) {
		return nil, model.Errorf(model.NotFound, "environment not found")
	}

	if uses < 0 {
		return nil, model.Errorf(model.Invalid,
			"uses is %d: specify how many machines may enroll with the token, or 0 for any number", uses)
	}

	if !expires.IsZero() && !expires.After(tx.Now()) {
		return nil, model.Errorf(model.Invalid, "expires is %s, which is in the past: specify a future time, or omit it",
			expires.Format(time.RFC3339))
	}

	token := &model.EnrollToken{
		ID:        id,
		OrgID:     env.OrgID,
		EnvID:     envID,
		PublicKey: key,
		Uses:      uses,
		Expires:   expires,
		Created:   tx.Now(),
		Creator:   creator,
	}

	return token, state.Put(tx, token)
}

// TokenKey returns the public key of an enrollment token or of a discovery's token. It succeeds even if the token is
// used up or expired, so that its holder can log in and learn why enrolling fails. It can fail with a NotFound error.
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

// AgentKey returns the public key of an agent. It can fail with a NotFound error.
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
	Trusted    model.OrgPublicKeys // the organization's keys that the token trusts
	Name       string              // requested host name
	Facts      map[string]string
	// Report stores the inventory facts of the machine, which the first changes need. It may be nil.
	Report func(tx *state.Tx, h *model.HostRow) error
	Again  bool // only check whether the agent was deleted and its machine may enroll with new keys

	isNamedByPerson bool // the person who has accepted the machine has chosen Name
}

// Enroll registers a new agent and attaches it to a host in the token's environment, creating the host if necessary. It
// is idempotent: a repeated request from the same agent returns the same result and does not use the token again.
//
// A machine can claim an existing host by name if that host has no machine. Any holder of the token could request any
// name, however, so the claim is refused if the host has privileges beyond the token's (see privilegeReason).
//
// The errors are shown on the machine: NotFound (the token), Forbidden (the token is used up or expired, or the claim
// is refused), Conflict (the name is taken), Invalid (the name), Gone (request.Again is set, and the machine may enroll
// with new keys), orchestrate.ErrSuspended.
func Enroll(tx *state.Tx, request Enrollment) (*model.Agent, error) {
	token, ok := state.Edit[model.EnrollToken](tx, request.TokenID)
	if ok {
		_, err := lookup.EnvironmentByID(tx, token.OrgID, token.EnvID)
		ok = err == nil || token.MachineID != "" // the host of a provisioned machine may have moved
	}

	if !ok {
		return nil, model.Errorf(model.NotFound,
			"unknown enrollment token: it was deleted, or belongs to another cluster; ask for a new one")
	}

	// The agent repeats its request if the reply was lost.
	if agent, ok := state.Get[model.Agent](tx, request.AgentID); ok {
		if agent.TokenID == request.TokenID && bytes.Equal(agent.PublicKey, request.PublicKey) {
			return agent, nil
		}

		return nil, model.Errorf(model.Conflict,
			"this agent is enrolled already: start it without a token, or empty its state directory to enroll it again")
	}

	if !token.Expires.IsZero() && !tx.Now().Before(token.Expires) {
		return nil, model.Errorf(model.Forbidden, "the enrollment token expired at %s: ask for a new one",
			token.Expires.UTC().Format(time.RFC3339))
	}

	// The reason names people, so the machine does not learn it.
	if access.TokenReason(tx, token) != "" {
		return nil, model.Errorf(model.Forbidden,
			"the owner of the enrollment token may no longer enroll machines: ask for a new one")
	}

	if token.Uses > 0 && token.Used >= token.Uses {
		return nil, model.Errorf(model.Forbidden,
			"the enrollment token was valid for %s and is used up: ask for a new one",
			model.Quantity(token.Uses, "enrollment"))
	}

	agent, err := enrollWith(tx, token, request)
	if err != nil {
		return nil, err
	}

	token.Used++
	return agent, state.Put(tx, token)
}

// enrollWith finds or creates the host for a new agent, installs the token's applications, and stores the agent as
// connected. The caller has validated the token, which does not have to be stored.
func enrollWith(tx *state.Tx, token *model.EnrollToken, request Enrollment) (*model.Agent, error) {
	if lookup.Suspended(tx, token.OrgID) {
		return nil, orchestrate.ErrSuspended
	}

	before := tx.Snapshot()
	host, err := hostOfEnrollment(tx, token, request)
	if err != nil {
		return nil, err
	}

	// Again is set by an agent that was deleted and asks whether it may enroll again. The checks have passed, but it
	// must start over with new keys, because its journal would refuse the new host's orders, which are numbered from 1.
	// The error also discards the writes above.
	if request.Again {
		return nil, model.Errorf(model.Gone, "this agent was deleted: enroll the machine with new keys")
	}

	if err := applyTokenDefaults(tx, token, host.ID); err != nil {
		return nil, err
	}

	_, existed := state.Get[model.HostRow](before, host.ID)
	if err := delivery.CheckFirstReport(tx, before, host.ID, !existed && !request.isNamedByPerson); err != nil {
		return nil, err
	}

	// A token can start observe mode, but never end it.
	if token.Observe || host.Observed {
		if err := orchestrate.EnrollObserved(tx, host); err != nil {
			return nil, err
		}
	}

	if err := warnOfSharedMachineID(tx, host.ID); err != nil {
		return nil, err
	}

	agent := &model.Agent{
		ID:         request.AgentID,
		OrgID:      token.OrgID,
		EnvID:      host.EnvID(),
		HostID:     host.Key(),
		PublicKey:  request.PublicKey,
		SealingKey: request.SealingKey,
		TokenID:    request.TokenID,
		Enrolled:   tx.Now(),
	}

	// A machine must not be able to have someone else's host deleted by taking its name.
	if !existed {
		agent.Ephemeral = token.Ephemeral
	}

	// If a restore has lost a key rotation, the token trusts newer keys than the organization has. Rotate past them.
	if err := agents.OvertakeKeys(tx, agent.OrgID, request.Trusted); err != nil {
		return nil, err
	}

	if keys, ok := state.Get[model.OrgKey](tx, agent.OrgID); ok { // the agent receives them in its Welcome message
		agent.OrgKeys = keys.Public
		agent.KeyRound = keys.AgentRound
	}

	if err := state.Put(tx, agent); err != nil {
		return nil, err
	}

	// After a restore of the cluster (a new epoch), agents receive no orders until they report what they ran. A new
	// agent has nothing to report.
	if err := state.Put(tx, &model.AgentSync{AgentID: agent.ID, Epoch: tx.Epoch()}); err != nil {
		return nil, err
	}

	if err := notify.Admission(tx, model.NoticeAgent, agent.HostID, "a machine enrolled"); err != nil {
		return nil, err
	}

	return agent, state.Put(tx, &model.Presence{AgentID: agent.ID, Up: true, Since: tx.Now()})
}

// hostOfEnrollment returns the host that a new agent becomes, with a running machine and its installation queued. A
// token can be bound to a machine, to a host, or only to an environment.
func hostOfEnrollment(tx *state.Tx, token *model.EnrollToken, e Enrollment) (*model.HostRow, error) {
	switch {
	case token.MachineID != "":
		if h, ok := state.Get[model.HostRow](tx, token.HostID); ok && e.Report != nil {
			if err := e.Report(tx, h); err != nil {
				return nil, err
			}
		}

		return machines.CompleteEnrollment(tx, token, e.Facts)
	case token.HostID != "":
		h, err := lookup.ByID[model.HostRow](tx, token.OrgID, token.HostID)
		if err != nil || h.EnvID() != token.EnvID {
			return nil, model.Errorf(model.Forbidden,
				"the host of this enrollment token was deleted or moved: ask for a new one")
		}

		return adoptHost(tx, token, h.Name, e)
	}

	return claimHostByName(tx, token, e)
}

// adoptHost attaches an enrolling machine to the named host in the token's environment.
func adoptHost(tx *state.Tx, token *model.EnrollToken, name string, e Enrollment) (*model.HostRow, error) {
	props := instances.PropertiesFromFacts(e.Facts)
	return orchestrate.AdoptEnrollingHost(tx, token.OrgID, token.EnvID, name, token.Labels, props, e.Report)
}

// claimHostByName attaches a machine to the host whose name it requested, creating the host if necessary. It returns
// Forbidden if the host already exists with privileges beyond the token's, such as secrets or labels, unless the token
// allows takeovers.
func claimHostByName(tx *state.Tx, token *model.EnrollToken, request Enrollment) (*model.HostRow, error) {
	if err := instances.CheckRequestedName(request.Name); err != nil {
		return nil, err
	}

	_, existed := state.Find[model.HostRow](tx, model.ObjectNamed(token.EnvID, request.Name))
	host, err := adoptHost(tx, token, request.Name, request)
	if err != nil || !existed || token.TakeOver {
		return host, err
	}

	// Check after the adoption, which renders the host's files. An error discards the adoption again.
	privilege := privilegeReason(tx, token, host.ID)
	if privilege == "" {
		return host, nil
	}

	env, err := lookup.EnvironmentByID(tx, token.OrgID, token.EnvID)
	if err != nil {
		return nil, err
	}

	return nil, model.Errorf(model.Forbidden,
		"the host %q exists and has %s, and this token was not made for it: choose another name with --name. "+
			"If this is its machine, enroll it with the line from: muster token create --host %s --org %q --env %q",
		host.Name, privilege, host.Name, lookup.OrganizationName(tx, token.OrgID), env.Name)
}

// privilegeReason describes a privilege that a host has beyond what the token grants, or returns "". A machine must not
// obtain it just by choosing the host's name. Besides secrets, that includes labels and some applications, because
// roles and host lists trust them. A label counts even if no selector reads it yet.
func privilegeReason(tx *state.Tx, token *model.EnrollToken, hostID string) string {
	h, _ := state.Get[model.HostRow](tx, hostID)
	if resolve.HasSecrets(tx, h) {
		return "secrets"
	}

	if !maps.Equal(h.Labels, token.Labels) { // it has all keys of the token by now
		return "labels of its own"
	}

	for _, installation := range state.List[model.InstallationRow](tx, model.InstallationsOf(h.ID)) {
		if installation.ByRole || slices.Contains(token.AppIDs, installation.AppID) {
			continue
		}

		name := lookup.ApplicationName(tx, installation.AppID)
		for _, row := range delivery.HostListSettings(tx.Untracked(), h.OrgID) {
			if application, _ := model.SplitKey(row.PublicKey); application == name {
				return "an application whose public key a list of hosts contains"
			}

			if l, err := fleet.NewHostList(tx.Untracked(), h.OrgID, row.Hosts); err == nil && l.MayRead(name) {
				return "an application by which a list of hosts selects"
			}
		}
	}

	return ""
}

// warnOfSharedMachineID logs a warning if another machine in the organization has the same /etc/machine-id as a host's
// machine. It does not name the other host, because the reader may not have permission to see it.
func warnOfSharedMachineID(tx *state.Tx, hostID string) error {
	i, ok := state.Get[model.MachineRow](tx, hostID)
	if !ok {
		return nil
	}

	id, _ := i.Property(model.MachineIDProperty)
	same := state.Keys[model.MachineRow](tx.Before(), model.WithMachineID(i.OrgID, id))
	if !slices.ContainsFunc(same, func(other string) bool { return other != hostID }) {
		return nil
	}

	const text = "another host has the same /etc/machine-id (property machineId), so both may get the same address: " +
		"empty that file in the image"
	return errors.Join(notify.Host(tx, model.AgentLogOf, model.NoticeAgent, hostID, text),
		notify.MachineEntry(tx, hostID, model.MachineEntry{
			MachineID: i.ID,
			Step:      string(model.StepEnroll),
			Result:    model.StepWarning,
			Text:      text,
		}))
}
