package enrollment

import (
	"crypto/ed25519"
	"encoding/json"
	"net/netip"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of an environment's discovery.
const (
	maxAutoAccept     = 100     // networks
	maxRejected       = 2000    // rejected codes; beyond this, the oldest is forgotten
	maxCandidateBytes = 4 << 10 // total size of a machine's facts and inventory
	// closedLogins is how long machines can log in after discovery was turned off, so that accepted ones still receive
	// their Welcome message.
	closedLogins = 24 * time.Hour
)

// Candidate is a machine that asks to join an environment through discovery. Only its keys and its address have been
// verified. Everything else is what the machine claims.
type Candidate struct {
	Code    string     `json:"code"` // derived from PublicKey
	EnvID   string     `json:"envId"`
	Name    string     `json:"name"`
	Address netip.Addr `json:"address,omitzero"` // zero if the broker does not report it
	Since   time.Time  `json:"since"`
	Seen    time.Time  `json:"seen"`
	Shared  bool       `json:"shared,omitempty"` // another candidate of the environment has the same name

	Facts      map[string]string   `json:"facts,omitempty"`
	Inventory  json.RawMessage     `json:"inventory,omitempty"`
	AgentID    string              `json:"agentId"`
	PublicKey  ed25519.PublicKey   `json:"publicKey,omitempty"`
	SealingKey []byte              `json:"sealingKey,omitempty"`
	Trusted    model.OrgPublicKeys `json:"trusted,omitzero"`
}

// Trim drops invalid facts, and the facts and the inventory that exceed the limit. It returns Invalid if the name is
// invalid.
func (c *Candidate) Trim() error {
	if err := instances.CheckRequestedName(c.Name); err != nil {
		return err
	}

	left := maxCandidateBytes
	facts := map[string]string{}
	for _, p := range instances.PropertiesFromFacts(c.Facts) {
		if size := len(p.Key) + len(p.Value); size <= left {
			facts[p.Key] = p.Value
			left -= size
		}
	}

	c.Facts = facts
	if len(c.Inventory) > left {
		c.Inventory = nil // the agent is asked for it when it is connected
	}

	return nil
}

// DuplicateReason explains what else has the candidate's name, or returns "" if the name is unique.
func (c *Candidate) DuplicateReason(r state.Reader) string {
	if _, ok := state.Find[model.HostRow](r, model.ObjectNamed(c.EnvID, c.Name)); ok {
		return "a host has this name"
	}

	if c.Shared {
		return "another pending machine has this name"
	}

	return ""
}

// Pending reports whether nobody has accepted or rejected a candidate.
func (c *Candidate) Pending(r state.Reader) bool {
	d, ok := state.Get[model.DiscoveryRow](r, c.EnvID)
	_, enrolled := state.Get[model.Agent](r, c.AgentID)
	return ok && d.On() && !enrolled && !slices.Contains(d.Rejected, c.Code)
}

// MatchesRule reports whether a pending candidate with a unique name is in one of the networks that are accepted
// automatically. Rules use only the address, because a machine could lie about everything else.
func (c *Candidate) MatchesRule(r state.Reader) bool {
	d, ok := state.Get[model.DiscoveryRow](r, c.EnvID)
	return ok && c.Pending(r) && c.DuplicateReason(r) == "" && access.DiscoveryReason(r, d) == "" &&
		slices.ContainsFunc(d.AutoAccept, func(p netip.Prefix) bool {
			return p.Contains(c.Address)
		})
}

// DiscoveryOfToken returns the discovery that machines reach with a token. It prefers one that is on, and otherwise
// returns the one that was turned off most recently, within closedLogins.
func DiscoveryOfToken(r state.Reader, tokenID string) (found *model.DiscoveryRow, ok bool) {
	for _, d := range state.List[model.DiscoveryRow](r, model.DiscoveriesWithToken(tokenID)) {
		if _, err := lookup.EnvironmentByID(r, d.OrgID, d.EnvID); err != nil || !lookup.OrganizationExists(r, d.OrgID) {
			continue
		}

		if d.On() {
			return d, true
		}

		if r.Now().Sub(d.Closed) < closedLogins && (found == nil || d.Closed.After(found.Closed)) {
			found = d
		}
	}

	return found, found != nil
}

// StartDiscovery lets machines ask to join an environment by name. The token and its key are derived from that name. It
// does nothing if discovery is already on. It returns a Conflict error if a renamed environment still uses the name.
func StartDiscovery(tx *state.Tx, env *model.EnvironmentRow, name, tokenID string, key ed25519.PublicKey) error {
	d, ok := state.Edit[model.DiscoveryRow](tx, env.ID)
	if !ok {
		d = &model.DiscoveryRow{EnvID: env.ID, OrgID: env.OrgID}
	} else if d.On() {
		return nil
	}

	if other, ok := DiscoveryOfToken(tx, tokenID); ok && other.On() {
		return model.Errorf(model.Conflict, "machines that ask for %q reach an environment that had this name before: "+
			"turn discovery off there, or choose another name", name)
	}

	d.Name = name
	d.TokenID = tokenID
	d.PublicKey = key
	d.Closed = time.Time{}
	return state.Put(tx, d)
}

// StopDiscovery turns the discovery of an environment off, and deletes its rules. Rejected machines stay rejected.
func StopDiscovery(tx *state.Tx, envID string) error {
	d, ok := state.Edit[model.DiscoveryRow](tx, envID)
	if !ok || !d.On() {
		return nil
	}

	d.Closed = tx.Now()
	d.AutoAccept = nil
	return state.Put(tx, d)
}

// SetAutoAccept replaces the networks, in CIDR notation, whose machines an environment accepts automatically when they
// ask to join it through discovery. It can fail with an Invalid error, or a Conflict error if discovery is off.
func SetAutoAccept(tx *state.Tx, envID string, networks []string) error {
	if len(networks) > maxAutoAccept {
		return model.Errorf(model.Invalid, "autoAccept: specify at most %d networks", maxAutoAccept)
	}

	var prefixes []netip.Prefix
	for _, text := range networks {
		prefix, err := netip.ParsePrefix(text)
		if err != nil || prefix != prefix.Masked() || prefix.Addr().Is4In6() {
			return model.Errorf(model.Invalid,
				"autoAccept: %.60q is not a network: specify one like 10.1.0.0/16, or 10.1.2.3/32 for one address", text)
		}

		if !slices.Contains(prefixes, prefix) {
			prefixes = append(prefixes, prefix)
		}
	}

	discovery, ok := state.Edit[model.DiscoveryRow](tx, envID)
	switch {
	case !ok && len(prefixes) == 0, ok && slices.Equal(discovery.AutoAccept, prefixes):
		// A request that changes nothing succeeds even while discovery is off.
		return nil
	case !ok || !discovery.On():
		return errDiscoveryOff()
	}

	discovery.AutoAccept = prefixes
	return state.Put(tx, discovery)
}

// SetDiscoveryObserves decides whether all machines that an environment accepts become observed hosts. It returns a
// Conflict error if discovery is off.
func SetDiscoveryObserves(tx *state.Tx, envID string, observe bool) error {
	discovery, ok := state.Edit[model.DiscoveryRow](tx, envID)
	switch {
	case !ok && !observe, ok && discovery.Observe == observe:
		return nil
	case !ok || !discovery.On():
		return errDiscoveryOff()
	}

	discovery.Observe = observe
	return state.Put(tx, discovery)
}

// SetDiscoveryOwner records in whose name an environment accepts machines automatically. It does nothing if the
// environment has no such rules.
func SetDiscoveryOwner(tx *state.Tx, envID string, owner model.Actor) error {
	discovery, ok := state.Edit[model.DiscoveryRow](tx, envID)
	if !ok || len(discovery.AutoAccept) == 0 {
		return nil
	}

	discovery.OwnedBy = owner
	return state.Put(tx, discovery)
}

func errDiscoveryOff() error {
	return model.Errorf(model.Conflict,
		"discovery is off in this environment: turn it on with muster agent discovery --env ENVIRONMENT on")
}

// RejectMachines keeps the machines with these codes out of an environment's waiting list. It returns a Conflict error
// if discovery is off.
func RejectMachines(tx *state.Tx, envID string, codes []string) error {
	d, ok := state.Edit[model.DiscoveryRow](tx, envID)
	if !ok || !d.On() {
		return errDiscoveryOff()
	}

	for _, code := range codes {
		if !slices.Contains(d.Rejected, code) {
			d.Rejected = append(d.Rejected, code)
		}
	}

	d.Rejected = d.Rejected[max(0, len(d.Rejected)-maxRejected):]
	return state.Put(tx, d)
}

// UndoRejections lets rejected machines ask again. It can fail with a NotFound error.
func UndoRejections(tx *state.Tx, envID string, codes []string) error {
	d, ok := state.Edit[model.DiscoveryRow](tx, envID)
	for _, code := range codes {
		if !ok || !slices.Contains(d.Rejected, code) {
			return model.Errorf(model.NotFound, "no machine with the code %s is rejected in this environment", code)
		}
	}

	if len(codes) == 0 {
		return nil
	}

	d.Rejected = slices.DeleteFunc(d.Rejected, func(code string) bool { return slices.Contains(codes, code) })
	return state.Put(tx, d)
}

// AcceptMachine enrolls a candidate. If host is "", the candidate becomes a new host with the name that it requested.
// Otherwise it becomes the named host, and replaces that host's machine if it has one that is offline. The new agent
// counts as offline until it connects. With observe, the host is observed.
//
// It returns a NotFound error if the candidate is not pending, a Conflict error if the name is taken or the host's
// machine is online, and an Invalid error if the name is invalid.
func AcceptMachine(tx *state.Tx, c Candidate, host string, observe bool) (*model.Agent, error) {
	a, err := enrollCandidate(tx, c, host, notify.AskedBy(tx), observe)
	if err != nil {
		return nil, err
	}

	return a, state.Put(tx, &model.Presence{AgentID: a.ID, Since: tx.Now(), Accepted: true})
}

// AcceptByRule enrolls a candidate whose address matches an automatic rule. It returns Conflict if no rule matches, and
// the errors of AcceptMachine and orchestrate.CheckQuota.
func AcceptByRule(tx *state.Tx, c Candidate) (*model.Agent, error) {
	if !c.MatchesRule(tx) {
		return nil, model.Errorf(model.Conflict, "no rule accepts the machine %s", c.Code)
	}

	a, err := enrollCandidate(tx, c, "", " by a rule", false)
	if err != nil {
		return nil, err
	}

	return a, orchestrate.CheckQuota(tx)
}

// enrollCandidate enrolls a candidate, which is a machine that has asked to join an environment without a secret token,
// and returns its new agent. If hostName is empty, the machine becomes a new host with the name that it requested.
// Otherwise it becomes the named host. acceptedBy is appended to the log line, and says who accepted the machine.
func enrollCandidate(
	tx *state.Tx, candidate Candidate, hostName, acceptedBy string, observe bool,
) (*model.Agent, error) {
	if !candidate.Pending(tx) {
		return nil, model.Errorf(model.NotFound, "the machine %s is no longer pending", candidate.Code)
	}

	// Pending has found this row.
	discovery, _ := state.Get[model.DiscoveryRow](tx, candidate.EnvID)
	request := Enrollment{
		TokenID:    discovery.TokenID,
		AgentID:    candidate.AgentID,
		PublicKey:  candidate.PublicKey,
		SealingKey: candidate.SealingKey,
		Trusted:    candidate.Trusted,
		Name:       candidate.Name,
		Facts:      candidate.Facts,
		Report:     ReportFacts(candidate.Inventory),
	}

	if hostName != "" {
		request.Name = hostName
		request.isNamedByPerson = true
	}

	// Enroll with a temporary token that is never stored. A machine becomes an existing host only if the user named that
	// host, because a machine can request any name.
	token := &model.EnrollToken{
		ID:      discovery.TokenID,
		OrgID:   discovery.OrgID,
		EnvID:   discovery.EnvID,
		Observe: observe || discovery.Observe,
	}
	if h, exists := state.Find[model.HostRow](tx, model.ObjectNamed(discovery.EnvID, request.Name)); exists {
		if hostName == "" {
			return nil, model.Errorf(model.Conflict, "the machine %s calls itself %q, and a host has this name: "+
				"if it is the machine of that host, accept it with --host %[2]s; otherwise pass another name to --host",
				candidate.Code, candidate.Name)
		}

		// Bind the token to that host, and revoke the agent of its previous machine. This fails if that agent is still
		// connected.
		if err := releaseHost(tx, h, token); err != nil {
			return nil, err
		}
	}

	agent, err := enrollWith(tx, token, request)
	if err != nil {
		return nil, err
	}

	text := "the machine " + candidate.Code
	if candidate.Address.IsValid() {
		text += " at " + candidate.Address.String()
	}

	return agent, notify.Host(tx, model.AgentLogOf, model.NoticeAgent, agent.HostID, text+" was accepted"+acceptedBy)
}

// releaseHost binds a token to an existing host. If the host has a machine, it revokes that machine's agent, as
// Reenroll does. It returns a Conflict error if that agent is connected.
func releaseHost(tx *state.Tx, h *model.HostRow, token *model.EnrollToken) error {
	token.HostID = h.ID
	if _, ok := state.Get[model.MachineRow](tx, h.ID); !ok {
		return nil
	}

	if p, ok := lookup.PresenceOf(tx, h.ID); ok && p.Up {
		return model.Errorf(model.Conflict,
			"the host %q has a machine whose agent is connected: stop that agent first, or choose another name", h.Name)
	}

	return reenroll(tx, h.OrgID, h.ID, token)
}

// ReportFacts returns an Enrollment.Report function that stores facts in the host's inventory. It ignores invalid
// facts, because the agent is asked for them again later.
func ReportFacts(facts []byte) func(*state.Tx, *model.HostRow) error {
	return func(tx *state.Tx, h *model.HostRow) error {
		if err := inventory.Put(tx, h, model.DocumentFacts, facts); model.CodeOf(err) != model.Invalid {
			return err
		}

		return nil
	}
}
