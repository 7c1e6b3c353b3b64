package api

import (
	"context"
	"crypto/ed25519"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Discovery connects the API to machines that ask to join without a token.
type Discovery interface {
	// Pending asks the leader for the machines with these codes that wait to join an environment. For nil it returns all,
	// without inventories.
	Pending(ctx context.Context, orgID, envID string, codes []string) ([]enrollment.Candidate, error)
	// Token returns the id and the public key of the token that is derived from a name.
	Token(name string) (id string, key ed25519.PublicKey)
	// Install returns the fingerprint that machines trust, the shell command that installs an agent, and why that may not
	// work.
	Install(req *http.Request, r state.Reader, d *model.DiscoveryRow) (trust, line string, warnings []string)
	// SeesAddresses reports whether the broker reports the addresses of machines.
	SeesAddresses() bool
}

// discoveryEndpoints returns the endpoints for discovery, with which machines ask to join an environment without a
// token and wait until someone accepts them.
func discoveryEndpoints() map[string]endpoint {
	accept := endpoint{need: model.PermDeploy, secrets: noSecrets, body: objectBody}
	reject := accept
	accept.newSteps = prepared(fetchCandidates, acceptMachines)
	reject.newSteps = prepared(fetchCandidates, rejectMachines)
	all := throughoutEnvironment(map[string]endpoint{
		"discovery.show": reading(model.PermDeploy, noSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			return discoveryDoc(c, r, at), nil
		}),
		"discovery.update": changing(model.PermDeploy, noSecrets, withBody(updateDiscovery)),
		"discovery.accept": accept,
		"discovery.reject": reject,
	})

	all["discovery.machines.list"] = endpoint{need: model.PermVisit, secrets: noSecrets, run: listPendingMachines}
	return all
}

// discoveryDoc returns the document of an environment's discovery.
func discoveryDoc(c *call, r state.Reader, at scope) spec.Discovery {
	doc := spec.Discovery{Environment: at.env.Name, AutoAccept: []string{}, Rejected: []string{}}
	d, ok := state.Get[model.DiscoveryRow](r, at.env.ID)
	if !ok {
		return doc
	}

	doc.Enabled = d.On()
	doc.Observe = d.Observe
	doc.Rejected = notNil(d.Rejected)
	for _, network := range d.AutoAccept {
		doc.AutoAccept = append(doc.AutoAccept, network.String())
	}

	if len(d.AutoAccept) > 0 {
		doc.OwnerMark = model.OwnerMark{Owner: account.ActorName(r, d.OwnedBy), OwnerProblem: access.DiscoveryReason(r, d)}
	}

	if d.On() && c.srv.cfg.Discovery != nil {
		doc.Discover = d.Name
		doc.Trust, doc.Line, doc.Warnings = c.srv.cfg.Discovery.Install(c.req, r, d)
	}

	return doc
}

// updateDiscovery turns discovery, with which machines ask to join without a token, on or off for an environment. It
// also sets the networks from which machines are accepted automatically. Fields that the body omits are unchanged.
// Automatic acceptance needs a message broker that reports addresses.
func updateDiscovery(c *call, tx *state.Tx, at scope, doc spec.DiscoveryRequest) (_ any, err error) {
	service := c.srv.cfg.Discovery
	switch {
	case service == nil:
		return nil, model.Errorf(model.Conflict, "this server has no bus, so machines cannot reach it")
	case doc.Enabled == nil:
	case *doc.Enabled:
		name := at.org.Name + "/" + at.env.Name
		id, key := service.Token(name)
		err = enrollment.StartDiscovery(tx, at.env, name, id, key)
	default:
		err = enrollment.StopDiscovery(tx, at.env.ID)
	}

	if err != nil {
		return nil, err
	}

	if doc.Observe != nil {
		if err := enrollment.SetDiscoveryObserves(tx, at.env.ID, *doc.Observe); err != nil {
			return nil, err
		}
	}

	if doc.AutoAccept != nil {
		if err := enrollment.SetAutoAccept(tx, at.env.ID, *doc.AutoAccept); err != nil {
			return nil, err
		}
	}

	if doc.AutoAccept == nil || len(*doc.AutoAccept) == 0 {
		return discoveryDoc(c, tx, at), nil
	}

	if err := enrollment.SetDiscoveryOwner(tx, at.env.ID, c.caller.asActor()); err != nil {
		return nil, err
	}

	if !service.SeesAddresses() {
		return nil, model.Errorf(model.Conflict,
			"autoAccept: RabbitMQ does not report the addresses of machines: accept them by hand, or use an enrollment token")
	}

	switch {
	case len(c.srv.cfg.Login.Proxies) > 0:
		c.addWarnings([]string{"machines that connect through this server's load balancer are never accepted " +
			"automatically, because it hides their addresses: accept them by hand, or use an enrollment token"})
	case c.req.Header.Get("X-Forwarded-For") != "":
		// The header shows that there is a proxy which the hub can't recognize.
		return nil, model.Errorf(model.Conflict, "autoAccept: this server is behind a proxy that is not in its "+
			"trusted-proxies, so a rule could accept everyone behind that proxy: ask the operator to set trusted-proxies")
	}

	return discoveryDoc(c, tx, at), nil
}

// mayAccept reports whether the caller may accept machines into an environment. It mirrors the permissions in
// discoveryEndpoints.
func (at scope) mayAccept(envID string) bool {
	return at.grants.Throughout(envID).Has(model.PermDeploy)
}

// pendingMachines returns the machines that wait to join an environment. It does not ask the leader if discovery is
// off.
func pendingMachines(
	c *call, r state.Reader, env *model.EnvironmentRow, codes []string,
) ([]enrollment.Candidate, error) {
	if d, ok := state.Get[model.DiscoveryRow](r, env.ID); !ok || !d.On() || c.srv.cfg.Discovery == nil {
		return nil, nil
	}

	c.releaseCPUSlot()
	return c.srv.cfg.Discovery.Pending(c.req.Context(), env.OrgID, env.ID, codes)
}

// listPendingMachines lists the machines that wait to join an environment in which the caller may accept them, and that
// match the selector in the query parameter q.
func listPendingMachines(c *call, view *state.View, at scope) (any, error) {
	matches, err := fleet.CompilePendingSelector(c.query.Get("q"))
	if err != nil {
		return nil, err
	}

	var docs []spec.PendingMachine
	for _, env := range lookup.All[model.EnvironmentRow](view, at.org.ID) {
		if !at.mayAccept(env.ID) {
			continue
		}

		// With nil codes, the leader returns all machines that wait for this environment.
		candidates, err := pendingMachines(c, view, env, nil)
		if err != nil {
			return nil, err
		}

		// Count the list against the organization's memory limit until the response is sent.
		if err := c.reserveMemory(len(candidates) * pendingBytes); err != nil {
			return nil, err
		}

		for _, candidate := range candidates {
			doc := describePendingMachine(view, env, candidate)
			machine := fleet.PendingMachine{
				Name:        doc.Name,
				Code:        doc.Code,
				Environment: doc.Environment,
				Address:     doc.Address,
				OS:          doc.Facts["os"],
			}

			// The leader may have built its list before a machine was accepted or rejected.
			if matches(machine) && candidate.Pending(view) {
				docs = append(docs, doc)
			}
		}
	}

	return sortedList(docs), nil
}

func describePendingMachine(view *state.View, env *model.EnvironmentRow, m enrollment.Candidate) spec.PendingMachine {
	doc := spec.PendingMachine{
		Code:        m.Code,
		Name:        m.Name,
		Environment: env.Name,
		OS:          strings.TrimSpace(m.Facts["os"] + " " + m.Facts["osVersion"]),
		Since:       model.FormatTime(m.Since),
		Seen:        model.FormatTime(m.Seen),
		Duplicate:   m.DuplicateReason(view),
		Facts:       m.Facts,
	}

	if m.Address.IsValid() {
		doc.Address = m.Address.String()
	}

	return doc
}

// pendingBytes is an upper bound for the memory that a pending machine's facts take.
const pendingBytes = 4 << 10

// parseCodes returns codes in capitals and without repetitions.
func parseCodes(given []string) (codes []string, err error) {
	if len(given) == 0 || len(given) > spec.MaxCodes {
		return nil, model.Errorf(model.Invalid, "codes: specify 1 to %d codes of machines", spec.MaxCodes)
	}

	valid := regexp.MustCompile(`^[0-9A-Z]{4}(-[0-9A-Z]{4}){2}$`)
	for _, text := range given {
		code := strings.ToUpper(text)
		if !valid.MatchString(code) {
			return nil, model.Errorf(model.Invalid,
				"codes: %.40q is not the code of a machine: specify one like 7K2M-9QXD-41BF, which its agent logs", text)
		}

		if !slices.Contains(codes, code) {
			codes = append(codes, code)
		}
	}

	return codes, nil
}

// fetchCandidates asks the leader for the pending machines whose codes are in the body. They are not in the store, so
// this is a prepare step.
func fetchCandidates(c *call) ([]enrollment.Candidate, error) {
	doc, err := model.Decode[struct {
		Codes []string `json:"codes"`
	}](c.body)
	if err != nil {
		return nil, err
	}

	codes, err := parseCodes(doc.Codes)
	if err != nil {
		return nil, err
	}

	view, err := c.srv.cfg.Store.View(c.req.Context())
	if err != nil {
		return nil, err
	}

	at, err := c.scope(view)
	if err != nil {
		return nil, err
	}

	return pendingMachines(c, view, at.env, codes)
}

// candidatesOf returns the machines among fetched that have the specified codes. It returns NotFound if one is not
// pending in the scope's environment, and Invalid for a malformed code.
func candidatesOf(
	r state.Reader, at scope, fetched []enrollment.Candidate, given []string,
) (found []enrollment.Candidate, err error) {
	codes, err := parseCodes(given)
	for _, code := range codes {
		i := slices.IndexFunc(fetched, func(m enrollment.Candidate) bool {
			return m.Code == code && m.EnvID == at.env.ID
		})
		if i < 0 || !fetched[i].Pending(r) {
			return nil, model.Errorf(model.NotFound,
				"no machine with the code %s is pending in environment %q: see muster agent list; "+
					"after a change of leader, a machine is back within a minute", code, at.env.Name)
		}

		found = append(found, fetched[i])
	}

	return found, err
}

// acceptMachines turns the pending machines whose codes are in the body into hosts, and returns the hosts' names.
// fetched has the machines that the leader reported. A machine that looks like a duplicate must be accepted on its own,
// so that it cannot slip through in a batch.
func acceptMachines(c *call, tx *state.Tx, at scope, fetched []enrollment.Candidate) (any, error) {
	doc, err := model.Decode[spec.AcceptRequest](c.body)
	if err != nil {
		return nil, err
	}

	machines, err := candidatesOf(tx, at, fetched, doc.Codes)
	if err != nil {
		return nil, err
	}

	if doc.Host != "" && len(machines) > 1 {
		return nil, model.Errorf(model.Invalid, "host: only one machine can become a host: specify one code")
	}

	var out spec.Decisions
	for _, machine := range machines {
		// Compare with the state before the transaction, which does not have the machines accepted earlier in this loop.
		if why := machine.DuplicateReason(tx.Before()); why != "" && len(machines) > 1 {
			return nil, model.Errorf(model.Conflict, "the machine %s calls itself %q, and %s: leave it out, and accept it alone",
				machine.Code, machine.Name, why)
		}

		agent, err := enrollment.AcceptMachine(tx, machine, doc.Host, doc.Observe)
		if err != nil {
			return nil, err
		}

		host, _ := state.Get[model.HostRow](tx, agent.HostID)
		out.Machines = append(out.Machines, spec.Decision{Code: machine.Code, Host: host.Name})
	}

	return out, nil
}

// rejectMachines rejects the pending machines whose codes are in the body, or with undo lifts their rejection. fetched
// has the machines that the leader reported. Only a pending machine can be rejected.
func rejectMachines(c *call, tx *state.Tx, at scope, fetched []enrollment.Candidate) (any, error) {
	doc, err := model.Decode[spec.RejectRequest](c.body)
	if err != nil {
		return nil, err
	}

	codes, err := parseCodes(doc.Codes)
	if err != nil {
		return nil, err
	}

	var out spec.Decisions
	for _, code := range codes {
		out.Machines = append(out.Machines, spec.Decision{Code: code})
	}

	if doc.Undo {
		return out, enrollment.UndoRejections(tx, at.env.ID, codes)
	}

	// This only checks that each code belongs to a pending machine.
	if _, err := candidatesOf(tx, at, fetched, codes); err != nil {
		return nil, err
	}

	return out, enrollment.RejectMachines(tx, at.env.ID, codes)
}
