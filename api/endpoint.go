package api

import (
	"maps"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

type (
	readFunc  = func(c *call, r state.Reader, at scope) (any, error)
	writeFunc = func(c *call, tx *state.Tx, at scope) (any, error)
	runFunc   = func(c *call, view *state.View, at scope) (any, error)
)

// endpoint describes how a route is served. It has exactly one kind of handler: read, write (or newSteps), or run.
// Rules that differ between routes belong here as fields.
type endpoint struct {
	// need is the permission that the caller must have at the organization, environment or host in the path. Edits of
	// the desired state need only model.PermEdit here, because access.Check requires model.PermDeploy wherever they take
	// effect.
	need model.Permission
	// hostNeed, if set, is also required at every host of the environment.
	hostNeed model.Permission
	// parentNeed, if set, is also required at the object's parent, where a clone is created.
	parentNeed   model.Permission
	clusterAdmin bool // only cluster administrators may use the endpoint
	// ordinaryUsers, if set, opens a clusterAdmin endpoint to all users if it returns nil for the server's configuration.
	ordinaryUsers func(cfg *Config) error

	body    bodyKind
	secrets secrecy // whether responses can have secrets; required
	audit   auditing

	local         bool // uses this node's state, so it works without a leader
	outlivesHost  bool // also serves a deleted host: see addDeletedHostScope
	takesCode     bool // accepts a one-time code with the password
	webSocket     bool // stays open, so it counts as a waiting request
	ownWait       bool // handles the query parameter wait itself
	respondsLater bool // the after step makes the response, so none is stored for the idempotency key
	creates       bool // the path is a list, and the audit log names the object that was added to it
	copies        bool // clones what the caller can read, including its gates
	restores      bool // writes back earlier rows of any kind, so it is an edit of the desired state
	overQuota     bool // works even if a quota is used up, because it stops work
	decides       bool // approves, rejects or withdraws a stored request, so it cannot be scheduled itself
	repeats       bool // timers call it, so a request that writes nothing is not audited
	dryRunField   bool // the body can also ask for a dry run
	clusterLog    bool // audited in the cluster's log, because it deletes the organization's log

	// whileSuspended makes the endpoint work in a suspended organization, for cluster administrators or with a secret URL.
	whileSuspended bool
	// exports makes the endpoint work for the administrators of a suspended organization, who may take their data along.
	exports bool

	// read computes the response from one view of the state.
	read readFunc
	// write runs in a transaction, and again after a conflict.
	write writeFunc
	// run does everything else: it streams, asks machines, or changes the cluster.
	run runFunc

	// owner takes the place of credentials for a run endpoint whose URL is a secret. It returns the id of the organization
	// that owns the URL, or NotFound.
	owner func(c *call, r state.Reader) (orgID string, err error)
	// prepare runs once before the transaction, for slow or large work.
	prepare func(c *call) error
	// markDeleted replaces write if a deletion is too large for one transaction. The leader deletes in the background.
	markDeleted func(c *call, tx *state.Tx, at scope) error
	// after runs once write is committed, and returns the response.
	after func(c *call) (any, error)

	// newSteps is for endpoints whose prepare, write and after steps pass values to each other. It is called once for each
	// request and replaces those three fields, so the steps can share variables.
	newSteps func() steps
}

// steps are the prepare, write and after functions of an endpoint for one request. Only write is required.
type steps struct {
	prepare func(c *call) error
	write   writeFunc
	after   func(c *call) (any, error)
}

// forRequest returns a copy of the endpoint for one request.
func (e endpoint) forRequest() endpoint {
	if e.newSteps != nil {
		own := e.newSteps()
		e.prepare = own.prepare
		e.write = own.write
		e.after = own.after
	}

	return e
}

// prepared returns the newSteps function for an endpoint whose write step needs the result of its prepare step.
func prepared[T any](
	prepare func(c *call) (T, error), write func(c *call, tx *state.Tx, at scope, prepared T) (any, error),
) func() steps {
	return func() steps {
		var value T
		return steps{
			prepare: func(c *call) (err error) {
				value, err = prepare(c)
				return err
			},
			write: func(c *call, tx *state.Tx, at scope) (any, error) { return write(c, tx, at, value) },
		}
	}
}

// isWrite reports whether the endpoint runs in a transaction.
func (e *endpoint) isWrite() bool { return e.write != nil || e.newSteps != nil }

// secrecy says whether an endpoint's responses can have secrets, such as passwords, tokens, or the values of secret
// settings.
type secrecy int

const (
	undeclared   secrecy = iota
	noSecrets            // never
	marksSecrets         // the handler sets showsSecret in each response that shows one
	holdsSecrets         // always, or possibly
)

// auditing says how an endpoint with a run handler is recorded in the audit log. A write handler is always recorded in
// its own transaction.
type auditing int

const (
	unaudited      auditing = iota // a GET that changes nothing; invalid for other methods
	changesNothing                 // for any method
	auditedAfter                   // once it has succeeded
	auditsItself                   // the handler records it, or a write that it causes
)

// changes reports whether a request with this method may change something.
func (e *endpoint) changes(method string) bool {
	return e.isWrite() || e.audit > changesNothing || (e.audit == unaudited && !isRead(method))
}

// incompleteReason returns what is wrong with the declaration of a route's endpoint, or "" if it is complete.
func (e endpoint) incompleteReason(r spec.Route) string {
	switch {
	case !r.Built():
		return ""
	case e.read == nil && !e.isWrite() && e.run == nil:
		return "has no handler"
	case e.secrets == undeclared:
		return "does not say whether its responses can hold secrets"
	case e.run != nil && e.audit == unaudited && !isRead(r.Method):
		return "does not say how it gets into the audit log"
	}

	return ""
}

// withBody returns a handler that decodes the body and passes the document to f.
func withBody[D, X any, R state.Reader](
	f func(c *call, r R, at X, doc D) (any, error),
) func(c *call, r R, at X) (any, error) {
	return func(c *call, r R, at X) (any, error) {
		doc, err := model.Decode[D](c.body)
		if err != nil {
			return nil, err
		}

		return f(c, r, at, doc)
	}
}

// listEmpty responds with an empty list, for types that Muster does not implement.
func listEmpty(*call, state.Reader, scope) (any, error) { return list[struct{}](nil), nil }

// reading returns an endpoint that only reads.
func reading(need model.Permission, secrets secrecy, f readFunc) endpoint {
	return endpoint{need: need, secrets: secrets, read: f}
}

// changing returns an endpoint that takes a JSON object.
func changing(need model.Permission, secrets secrecy, f writeFunc) endpoint {
	return endpoint{need: need, secrets: secrets, body: objectBody, write: f}
}

// creating returns an endpoint that takes a JSON object and adds it to the list at the path.
func creating(need model.Permission, secrets secrecy, f writeFunc) endpoint {
	return endpoint{need: need, secrets: secrets, body: objectBody, creates: true, write: f}
}

// copying returns an endpoint that makes a copy and takes no body.
func copying(need model.Permission, f writeFunc) endpoint {
	return endpoint{need: need, secrets: marksSecrets, copies: true, write: f}
}

// acting returns an endpoint that takes no body.
func acting(need model.Permission, secrets secrecy, f writeFunc) endpoint {
	return endpoint{need: need, secrets: secrets, write: f}
}

// endpoints returns all endpoints by route name.
func endpoints() map[string]endpoint {
	all := map[string]endpoint{}
	for _, group := range []map[string]endpoint{
		accountEndpoints(), oidcEndpoints(), invitationEndpoints(), organizationEndpoints(), groupEndpoints(),
		keyEndpoints(), offboardEndpoints(), settingEndpoints(), shareEndpoints(), environmentEndpoints(),
		fleetEndpoints(),
		discoveryEndpoints(), factReviewEndpoints(),
		sshEndpoints(),
		loginPolicyEndpoints(),
		tenantEndpoints(),
		rolloutEndpoints(), storedRequestEndpoints(), actionEndpoints(), siteEndpoints(), libraryEndpoints(),
		revisionEndpoints(), promotionEndpoints(), siteProblemEndpoints(),
		documentEndpoints(), inventoryRunEndpoints(), designEndpoints(),
		hostEndpoints(), contextEndpoints(), machineEndpoints(), changeEndpoints(), complianceEndpoints(),
		applicationEndpoints(), fileEndpoints(), treeEndpoints(), parameterEndpoints(), userEndpoints(), enrollEndpoints(),
		clusterEndpoints(), eventEndpoints(), snapshotEndpoints(), previewEndpoints(), auditEndpoints(),
		quotaEndpoints(), documentationEndpoints(), reportEndpoints(), vulnerabilityEndpoints(),
		bootEndpoints(), consoleEndpoints(), driftResolutionEndpoints(),
		platformEndpoints(), imageEndpoints(), platformObjectEndpoints(), distributionEndpoints(), flavorEndpoints(),
		attachmentEndpoints(), linkEndpoints(), hostgroupEndpoints(), roleEndpoints(),
		workflowEndpoints(), comoditWorkflowEndpoints(),
		definitionEndpoints(), webhookEndpoints(), agentEndpoints(), driftEndpoints(),
	} {
		maps.Copy(all, group)
	}

	warnOfUnappliedTypes(all)

	// A rename is an update with another name; their paths differ only in the final slash.
	for _, t := range spec.Types() {
		all[t.Route+".rename"] = all[t.Route+".update"]
	}

	warnOfSiteEdits(all)
	return all
}
