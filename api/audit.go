package api

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// record returns an audit record that says who sent the request and what it did to object, which is a path below the
// API's root. It does not store the record. The message is c.summary if the handler has set one, and is otherwise built
// from the method and the path.
func (c *call) record(at scope, object string) model.AuditRecord {
	rec := c.recordWithMessage(at, object, c.summary)
	if c.summary == "" {
		rec.Verb = auditVerb(c)
		if rec.Action == actionReapply {
			rec.Verb = "reapply"
		}

		rec.Message = rec.Verb + " " + auditSubject(&rec)
	} else {
		rec.Verb = c.summarized.verb
		rec.Title = c.summarized.title
		rec.Started = c.summarized.rolloutID
	}

	// If the change needed an approval or was declared an emergency, c.gates.audited says so.
	rec.AddNote(c.gates.audited)
	return rec
}

// recordWithMessage is like record, but takes a message, which all views show as it is.
func (c *call) recordWithMessage(at scope, object, message string) model.AuditRecord {
	rec := model.AuditRecord{
		Actor:    c.caller.name,
		Kind:     model.ActorOpen,
		Address:  addressText(c),
		Request:  c.id,
		Action:   c.route.Name,
		Object:   object,
		Message:  message,
		Approver: c.gates.approver,
	}

	switch {
	case c.caller.user != nil:
		rec.Kind = model.ActorUser
		rec.Fullname = c.caller.user.Fullname
	case c.caller.key != nil:
		rec.Kind = model.ActorKey
	}

	if at.env != nil {
		rec.EnvID = at.env.ID
	}

	if at.host != nil {
		rec.HostID = at.host.ID
	}

	return rec
}

// summarizedWork is the rollout or stored request that the summary of a request describes.
type summarizedWork struct {
	verb      string
	title     string
	rolloutID string
}

// summarizeRollout makes the audit record describe the rollout that the request has started.
func (c *call) summarizeRollout(title string) {
	c.summary = "rollout " + c.rollout.ID + ": " + title
	c.summarized = summarizedWork{verb: "started", title: title, rolloutID: c.rollout.ID}
}

// actionReapply is the route that reapplies a host. It has ComodIT's words in its path.
const actionReapply = "host.compliance.rebuild"

// auditSubject returns the path, within the organization, of the object to which a record's verb applies. It returns ""
// if the record has no verb, or has a title instead.
func auditSubject(rec *model.AuditRecord) string {
	if rec.Verb == "" || rec.Title != "" {
		return ""
	}

	subject := trimOrganization(rec.Object)
	if rec.Action == actionReapply {
		return strings.TrimSuffix(subject, "/compliance/_rebuild")
	}

	// A last segment such as /_clone names the action, and has become the verb.
	return strings.TrimSuffix(subject, "/_"+rec.Verb)
}

// auditVerb returns the word that describes the request in an audit message, such as "created".
func auditVerb(c *call) string {
	if action, ok := strings.CutPrefix(c.segments[len(c.segments)-1], "_"); ok {
		return action
	}

	switch {
	case c.endpoint.creates:
		return "created"
	case c.req.Method == http.MethodDelete:
		return "deleted"
	case c.req.Method == http.MethodPut:
		return "updated"
	case c.isRead():
		return "read"
	}

	return c.route.Name[strings.LastIndexByte(c.route.Name, '.')+1:]
}

// trimOrganization removes the organization from the start of a path, because each audit log belongs to one
// organization.
func trimOrganization(object string) string {
	if rest, ok := strings.CutPrefix(object, "organizations/"); ok {
		if _, inside, ok := strings.Cut(rest, "/"); ok && inside != "" {
			return inside
		}
	}

	return object
}

// auditObject returns the path of the object that the request concerns. For a creation it ends with the new name.
func auditObject(c *call, response reply) string {
	path := strings.Join(c.segments, "/")
	if group, ok := c.params["group"]; ok {
		return strings.TrimSuffix(path, group) + model.GroupLabel(group)
	}

	if !c.endpoint.creates {
		return path
	}

	for _, doc := range [][]byte{c.body, response.body} {
		if name := documentName(doc); name != "" {
			return path + "/" + name
		}
	}

	return path
}

// documentName returns the name or other identifier in a JSON document, or "" if it has none or is large.
func documentName(doc []byte) string {
	var h struct{ Name, Key, Application, Username, ID, UUID string }
	if len(doc) == 0 || len(doc) > 64<<10 || json.Unmarshal(doc, &h) != nil {
		return ""
	}

	return cmp.Or(h.Key, h.Name, h.Application, h.Username, h.ID, h.UUID)
}

// audit writes the request's audit record in its transaction: to the organization's log if the path has one, and
// otherwise to the cluster's log.
func (c *call) audit(tx *state.Tx, at scope, response reply) error {
	orgID := ""
	if at.org != nil && !c.endpoint.clusterLog {
		orgID = at.org.ID
	}

	// No organization's quota covers such a request, so it is rate-limited by account.
	if at.org == nil {
		if err := chargeAccount(c); err != nil {
			return err
		}
	}

	rec := c.record(at, auditObject(c, response))
	rec.Read = c.showsSecret
	if c.invitingOrgID != "" {
		// The user is responding to an invitation and may have declined it, so the organization does not learn their full
		// name or IP address.
		orgID = c.invitingOrgID
		rec.Fullname = ""
		rec.Address = ""
	}

	return notify.Audit(tx, orgID, rec)
}

// auditSeparately records a request that has no transaction of its own in the cluster's audit log.
func auditSeparately(ctx context.Context, c *call) error {
	return c.srv.cfg.Store.Update(ctx, func(tx *state.Tx) error {
		tx.SetActor(c.caller.name)
		return notify.Audit(tx, "", c.record(scope{}, strings.Join(c.segments, "/")))
	})
}

// auditAfter records a request that has already succeeded. The request cannot be undone, so a failure is only logged.
func auditAfter(c *call) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.req.Context()), c.srv.cfg.Timeout)
	defer cancel()
	if err := auditSeparately(ctx, c); err != nil {
		c.srv.cfg.Log.Error("a completed request could not be recorded in the audit log", "id", c.id,
			"route", c.route.Name, "caller", c.caller.name, "error", err)
	}
}

// readAndAudit runs an authorized read. If the response shows unmasked secrets, that is recorded in the audit log
// before the response is sent. If recording fails, the response is read again with the secrets masked.
func readAndAudit(c *call, view *state.View) (reply, error) {
	response, err := runRead(c, view)
	if err != nil || !c.showsSecret || response.status == http.StatusNotModified {
		return response, err
	}

	notRecorded := c.auditSecretRead(strings.Join(c.segments, "/"))
	if notRecorded == nil {
		return response, nil
	}

	// Masking would hide from the client that it only has to confirm its login.
	if model.CodeOf(notRecorded) == model.Reauthenticate {
		return reply{}, notRecorded
	}

	c.maskSecrets = true
	response, err = readOnce(c, view)
	if err == nil && c.showsSecret { // some responses cannot be masked, such as a rendered file
		return reply{}, notRecorded
	}

	return response, err
}

// The timeouts for recording that secrets were read. Callers that accept stale responses do not want to wait for a
// leader.
const (
	recordWithin = 10 * time.Second
	recordStale  = 2 * time.Second
)

// recordCommits limits the concurrent commits that record a read of the secrets of many organizations.
const recordCommits = 8

// auditSecretRead records that the caller is reading the secrets of object. The record goes to the log of the
// organization in c.at, or to each log in c.secretsOf if the response covers several. It returns Unavailable if the
// record cannot be committed, and then the secrets must not be sent. The same applies to the Reauthenticate error for a
// login that is too old.
func (c *call) auditSecretRead(object string) error {
	// An empty id stands for the cluster's own log.
	orgIDs := c.secretsOf
	if len(orgIDs) == 0 {
		orgIDs = []string{c.at.policyID()}
	}

	if err := c.requireRecentLogin(orgIDs...); err != nil {
		return err
	}

	// A client that polls would flood the log, so this node records an identical read only once a minute.
	key := strings.Join([]string{
		c.caller.name, addressText(c), c.route.Name, object, state.Digest([]byte(strings.Join(c.secretsOf, " "))),
	}, "\x00")
	if c.srv.secrets.has(key) {
		return nil
	}

	timeout := recordWithin
	if c.acceptsStale() {
		timeout = recordStale
	}

	ctx, cancel := context.WithTimeout(c.req.Context(), timeout)
	defer cancel()

	rec := c.recordWithMessage(c.at, object, "read secrets of "+trimOrganization(object))
	rec.Verb = "read"

	// The records for many organizations may not fit in one commit, so they are written in batches.
	var commits errgroup.Group
	commits.SetLimit(recordCommits)
	for batch := range slices.Chunk(orgIDs, notify.ReadsPerCommit(rec)) {
		commits.Go(func() error {
			return c.srv.cfg.Store.Update(ctx, func(tx *state.Tx) error {
				tx.SetActor(c.caller.name)
				for _, orgID := range batch {
					if err := notify.AuditRead(tx, orgID, rec); err != nil {
						return err
					}
				}

				return nil
			})
		})
	}

	err := commits.Wait()
	if err != nil {
		return &model.Error{
			Code: model.Unavailable,
			Err:  err,
			Messages: []string{
				"this holds secrets, and that you read them cannot be recorded now: try again once the cluster has a leader"},
		}
	}

	// Remember the read only after it is recorded, so that a failed attempt is repeated.
	c.srv.secrets.add(key)
	return nil
}
