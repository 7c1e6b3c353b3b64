package api

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of one request for a log.
const (
	maxLogItems   = 1000   // the largest value of limit
	allLogItems   = 10_000 // if no limit is given; the newest records
	maxLogScanned = 50_000 // records read for one request; the next page continues from there
)

// auditEndpoints returns the endpoints that read logs: the audit logs of the cluster and of organizations, and an
// organization's notification, agent and other logs. Most exist for the organization, an environment and a host.
func auditEndpoints() map[string]endpoint {
	// Each function in logs returns the name of one of an organization's logs. The endpoint merges their lines.
	logEndpoint := func(logs ...func(orgID string) string) endpoint {
		return reading(model.PermView, noSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			return listLines(c, r, at, logs...)
		})
	}

	all := map[string]endpoint{
		"site.audit.list":   {clusterAdmin: true, secrets: marksSecrets, read: listAudit},
		"site.audit.export": {clusterAdmin: true, secrets: marksSecrets, run: exportAudit},
		"audit.export":      {need: model.PermView, secrets: marksSecrets, run: exportAudit},
	}

	all["webhooks.deliveries.list"] = reading(model.PermView, noSecrets, listDeliveries)
	for _, level := range []string{"", "environment.", "host."} {
		all[level+"audit.list"] = reading(model.PermView, marksSecrets, listAudit)
		all[level+"notification.list"] = logEndpoint(model.NotificationLogOf)
		all[level+"agent.list"] = logEndpoint(model.AgentLogOf)
		all[level+"other.list"] = logEndpoint(model.OtherLogOf)
	}

	all["host.audit.list"] = endpoint{need: model.PermView, secrets: marksSecrets, outlivesHost: true, read: listAudit}

	// The published client reads a host's agent log here (contract section 2.1).
	all["host.other.list"] = logEndpoint(model.OtherLogOf, model.AgentLogOf)
	delete(all, "host.agent.list")
	return all
}

// logQuery holds the filters and the page that a request for a log specifies.
type logQuery struct {
	rng     state.LogRange
	newest  bool // newest first
	limited bool // the request has a limit
	limit   int  // items in the response
	text    []byte
	epoch   uint64

	actor, kind, action, object string
	read, refused               *bool // nil selects both
}

// parseLogQuery parses the query parameters that filter and paginate a log. It returns Invalid for a bad value, and
// Gone for a cursor from before the cluster was restored.
func parseLogQuery(c *call, r state.Reader) (logQuery, error) {
	q := logQuery{
		epoch:  r.Epoch(),
		limit:  allLogItems,
		actor:  c.query.Get("actor"),
		kind:   c.query.Get("kind"),
		action: c.query.Get("action"),
		object: strings.Trim(c.query.Get("object"), "/"),
	}

	if text := c.query.Get("text"); text != "" {
		// Records are searched in their stored JSON form, so escape the text the same way and drop the quotes.
		b := model.ToJSON(text)
		q.text = bytes.ToLower(b[1 : len(b)-1])
	}

	var err error
	if q.rng.Since, err = timeParameter(c, r, "since"); err != nil {
		return q, err
	}

	if q.rng.Until, err = timeParameter(c, r, "until"); err != nil {
		return q, err
	}

	if q.read, err = optionalFlag(c, "read"); err != nil {
		return q, err
	}

	if q.refused, err = optionalFlag(c, "refused"); err != nil {
		return q, err
	}

	switch order := c.query.Get("order"); order {
	case "", "oldest":
	case "newest":
		q.newest = true
	default:
		return q, model.Errorf(model.Invalid, "order: specify oldest, which is the default, or newest, not %q", order)
	}

	if text := c.query.Get("limit"); text != "" {
		if q.limit, err = strconv.Atoi(text); err != nil || q.limit < 1 || q.limit > maxLogItems {
			return q, model.Errorf(model.Invalid, "limit: specify a number from 1 to %d, not %q", maxLogItems, text)
		}

		q.limited = true
	}

	return q, parseLogCursor(c, &q, r)
}

// optionalFlag returns the value of a query parameter that is true or false, or nil if the parameter is missing.
func optionalFlag(c *call, name string) (*bool, error) {
	text := c.query.Get(name)
	if text == "" {
		return nil, nil
	}

	value := c.flag(name, true)
	if value != c.flag(name, false) { // flag has used its default, so the value is invalid
		return nil, model.Errorf(model.Invalid, "%s: specify true or false, not %q", name, text)
	}

	return &value, nil
}

// parseLogCursor narrows q to the records that follow the query's cursor in the requested order. A cursor is
// "EPOCH-SEQUENCE". A restore starts a new epoch, in which sequence numbers can name other records, so a cursor from
// another epoch returns Gone.
func parseLogCursor(c *call, q *logQuery, r state.Reader) error {
	text := c.query.Get("cursor")
	if text == "" {
		return nil
	}

	n := parseNumbers(text)
	if len(n) != 2 || n[0] == 0 || n[1] > math.MaxInt64 {
		return model.Errorf(model.Invalid,
			"cursor: specify the cursor of a record or a response, like 1700000000000-42, not %q",
			text)
	}

	if n[0] != r.Epoch() {
		return model.Errorf(model.Gone, "cursor: it belongs to epoch %d, but the cluster was restored or recovered and is "+
			"in epoch %d: read again without a cursor", n[0], r.Epoch())
	}

	if !q.newest {
		q.rng.From = n[1] + 1
		return nil
	}

	q.rng.Before = n[1]
	if n[1] == 0 {
		// Before = 0 would mean "no bound", so select nothing by a time that precedes all records.
		q.rng.Until = time.Unix(0, 1)
	}

	return nil
}

// timeParameter parses a query parameter that is either a time or a duration before now. It returns the zero time if
// the parameter is missing.
func timeParameter(c *call, r state.Reader, name string) (time.Time, error) {
	text := c.query.Get(name)
	if text == "" {
		return time.Time{}, nil
	}

	if ago, err := time.ParseDuration(text); err == nil && ago >= 0 {
		return r.Now().Add(-ago), nil
	}

	for _, form := range []string{time.RFC3339Nano, spec.TimeFormat, time.DateTime, time.DateOnly} {
		if t, err := time.Parse(form, text); err == nil {
			return t, nil
		}
	}

	return time.Time{}, model.Errorf(model.Invalid,
		"%s: specify a time like 2026-01-31T12:00:00Z, a day like 2026-01-31, or how long ago like 24h, not %q", name, text)
}

func (q *logQuery) cursor(seq uint64) string { return fmt.Sprintf("%d-%d", q.epoch, seq) }

// scan calls take for each record of a log that is in the query's range and contains its text, in the requested order.
// It stops when take returns false or after reading maxScanned records, where -1 means no limit. It returns the cursor
// of the next page, or "" at the end of the log.
func (q *logQuery) scan(r state.Reader, log string, maxScanned int, take func(l state.LogRecord) bool) (next string) {
	read := state.ReadLog
	scanned := 0
	reachedEnd := true
	if q.newest {
		read = state.ReadLogBack
	}

	read(r, log, q.rng, func(l state.LogRecord) bool {
		if scanned == maxScanned {
			reachedEnd = false
			return false
		}

		scanned++
		next = q.cursor(l.Seq)

		// A record without the text is skipped. reachedEnd stays true unless something stops the scan early.
		reachedEnd = (len(q.text) > 0 && !bytes.Contains(bytes.ToLower(l.Data), q.text)) || take(l)
		return reachedEnd
	})

	if reachedEnd {
		return ""
	}

	return next
}

// listAudit returns one page of the audit records that match the query and that the caller may see.
func listAudit(c *call, r state.Reader, at scope) (any, error) {
	q, err := parseLogQuery(c, r)
	if err != nil {
		return nil, err
	}

	// Without a limit, the response has the newest records, oldest first.
	reversed := !q.limited && !q.newest && c.query.Get("cursor") == ""
	q.newest = q.newest || reversed
	out := spec.AuditList{Items: []spec.AuditLog{}}
	filter := newAuditFilter(r, at)
	var decodeErr error
	out.Cursor = q.scan(r, auditLog(at), maxLogScanned, func(l state.LogRecord) bool {
		rec, err := model.DecodeAudit(l.Data)
		if err != nil {
			decodeErr = err
			return false
		}

		if q.matches(&rec) && filter.record(&rec) && filter.maskLaterSecrets(&q, &rec) {
			out.Items = append(out.Items, filter.doc(&q, l, rec))
		}

		return len(out.Items) < q.limit
	})

	// The scan's cursor leads to older records, which would not continue a list that is oldest first.
	if reversed {
		slices.Reverse(out.Items)
		out.Cursor = ""
	}

	out.Count = len(out.Items)
	return out, decodeErr
}

func auditLog(at scope) string {
	if at.org == nil {
		return model.AuditSite
	}

	return model.AuditLogOf(at.org.ID)
}

// matches reports whether an audit record passes the query's filters.
func (q *logQuery) matches(rec *model.AuditRecord) bool {
	hasKind := func(change model.AuditChange) bool { return change.Kind == q.kind }
	switch {
	case q.read != nil && rec.Read != *q.read:
		return false
	case q.refused != nil && (rec.Refused > 0) != *q.refused:
		return false
	case q.actor != "" && !strings.EqualFold(rec.Actor, q.actor):
		return false
	case q.action != "" && rec.Action != q.action && !strings.HasPrefix(rec.Action, q.action+"."):
		return false
	case q.kind != "" && !slices.ContainsFunc(rec.Changes, hasKind):
		return false
	case q.object == "" || isBelow(rec.Object, q.object) || isBelow(trimOrganization(rec.Object), q.object):
		return true
	}

	return slices.ContainsFunc(rec.Changes, func(change model.AuditChange) bool {
		return isBelow(change.Object, q.object)
	})
}

// isBelow reports whether a path is top or inside it.
func isBelow(path, top string) bool {
	rest, ok := strings.CutPrefix(path, top)
	return ok && (rest == "" || rest[0] == '/')
}

// logFilter selects the records that a caller may see. Records of a hidden environment or host are hidden, too.
type logFilter struct {
	at      scope
	address bool
	causes  hostCauses // nil unless the records are about a host

	secretKeys func() map[string]bool // the keys that are secret now; only for the audit log of an organization
}

func newLogFilter(at scope) logFilter {
	return logFilter{at: at, address: at.org == nil || at.permissions.Has(model.PermOperate)}
}

// newAuditFilter is newLogFilter for audit records. A host's records include the requests that named something else and
// had an effect on the host, such as a setting of its environment or a command on a selection.
func newAuditFilter(r state.Reader, at scope) logFilter {
	f := newLogFilter(at)
	if at.org != nil {
		f.secretKeys = currentSecretKeys(r, at.org.ID)
	}

	if at.host == nil {
		return f
	}

	state.Admit(r, at.org.ID)
	f.causes = currentCauses(r, at.host)
	notify.ReadHostHistory(r, at.host, state.LogRange{}, func(rec *model.HistoryRecord) bool {
		f.causes.add(rec)
		return true
	})

	return f
}

// currentSecretKeys returns a function that finds the keys of an organization's secret settings on its first call.
func currentSecretKeys(r state.Reader, orgID string) func() map[string]bool {
	return sync.OnceValue(func() map[string]bool {
		_, keys := lookup.SecretSettings(r, orgID)
		return keys
	})
}

// matches reports whether a record about an environment and a host lies within the request's path, and the caller may
// see it.
func (s logFilter) matches(envID, hostID string) bool {
	return (s.at.host == nil || s.at.host.ID == hostID) &&
		(s.at.env == nil || s.at.env.ID == envID) && s.may(envID, hostID)
}

func (s logFilter) may(envID, hostID string) bool {
	return s.at.org == nil || s.at.grants.At(envID, hostID).Has(model.PermView)
}

func (s logFilter) record(rec *model.AuditRecord) bool {
	if s.at.host != nil {
		return s.causes.concerns(rec, s.at.host.ID) && s.may(rec.EnvID, rec.HostID)
	}

	return s.matches(rec.EnvID, rec.HostID)
}

// maskLaterSecrets masks the values in a record that have become secret since it was written. It returns false if the
// query's text no longer matches, because a search would otherwise find those values.
func (s logFilter) maskLaterSecrets(q *logQuery, rec *model.AuditRecord) (stillMatches bool) {
	if s.secretKeys == nil || !notify.MaskLaterSecrets(rec, s.secretKeys) {
		return true
	}

	return bytes.Contains(bytes.ToLower(model.ToJSON(rec)), q.text)
}

// doc converts an audit record for the response. It omits changes to hidden environments and hosts, and the client's IP
// address unless the caller may operate there.
func (s logFilter) doc(q *logQuery, l state.LogRecord, rec model.AuditRecord) spec.AuditLog {
	out := spec.AuditLog{
		Timestamp:    model.FormatTime(l.Time),
		Message:      rec.Message,
		Username:     rec.Actor,
		UserFullName: rec.Fullname,
		Cursor:       q.cursor(l.Seq),
		Kind:         rec.Kind,
		Action:       rec.Action,
		Object:       rec.Object,
		Request:      rec.Request,
		Read:         rec.Read,
		Refused:      rec.Refused,
		Changes:      []spec.AuditChange{},
		More:         rec.More,
		Queued:       rec.Queued,
		Verb:         rec.Verb,
		Subject:      auditSubject(&rec),
		Title:        rec.Title,
		Note:         rec.Note,
	}

	if s.address {
		out.Address = rec.Address
	}

	for _, ch := range rec.Changes {
		if !s.may(ch.EnvID, ch.HostID) {
			continue
		}

		fields := make([]spec.AuditField, len(ch.Fields))
		for i, f := range ch.Fields {
			fields[i] = spec.AuditField(f)
		}

		out.Changes = append(out.Changes, spec.AuditChange{
			Kind:   ch.Kind,
			Object: ch.Object,
			Action: ch.Action,
			Fields: fields,
			Cut:    ch.Cut,
		})
	}

	return out
}

// listLines returns the lines of logs other than the audit log that match the query and that the caller may see.
// Several logs are merged by time. A cursor is a position in one log, so a merged list has none.
func listLines(c *call, r state.Reader, at scope, logs ...func(orgID string) string) (any, error) {
	q, err := parseLogQuery(c, r)
	if err != nil {
		return nil, err
	}

	filter := newLogFilter(at)
	out := spec.LogList{Items: []spec.Log{}}
	type line struct {
		at  time.Time
		doc spec.Log
	}

	var lines []line
	for _, log := range logs {
		n := 0
		next := q.scan(r, log(at.org.ID), maxLogScanned, func(l state.LogRecord) bool {
			var rec model.LogRecord

			// Skip records that are unreadable or hidden from the caller.
			if json.Unmarshal(l.Data, &rec) != nil || !filter.matches(rec.EnvID, rec.HostID) {
				return true
			}

			lines = append(lines, line{
				l.Time,
				spec.Log{Timestamp: model.FormatTime(l.Time), Message: rec.Message, Cursor: q.cursor(l.Seq)},
			})

			n++
			return n < q.limit
		})

		if len(logs) == 1 {
			out.Cursor = next
		}
	}

	slices.SortStableFunc(lines, func(a, b line) int {
		if q.newest {
			return b.at.Compare(a.at)
		}

		return a.at.Compare(b.at)
	})

	// Each log has contributed up to the limit, so cut the merged list.
	for _, l := range lines[:min(q.limit, len(lines))] {
		out.Items = append(out.Items, l.doc)
	}

	out.Count = len(out.Items)
	return out, nil
}

// exportAudit streams all matching audit records as JSON lines, oldest first, from one view of the state. If the stream
// breaks, the client can continue from the cursor of the last complete line. The status has been sent by the time a
// record turns out to be unreadable, so that closes the connection.
func exportAudit(c *call, view *state.View, at scope) (any, error) {
	q, err := parseLogQuery(c, view)
	if err != nil {
		return nil, err
	}

	if q.newest || q.limited {
		return nil, model.Errorf(model.Invalid,
			"order, limit: an export always has all records, oldest first: omit these parameters")
	}

	filter := newAuditFilter(view, at)
	c.setStateHeaders(view.Epoch(), view.Index())
	c.header.Set("Content-Type", "application/x-ndjson")
	c.header.Set("Content-Disposition", `attachment; filename="audit.jsonl"`)
	c.writer.WriteHeader(http.StatusOK)
	if c.req.Method == http.MethodHead {
		return reply{sent: true}, nil
	}

	// send writes the buffer once it has at least the specified size, and reports whether the client is still there.
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	send := func(minBytes int) bool {
		if b.Len() < minBytes {
			return true
		}

		c.extendConnection(snapshotIdle)
		_, err := c.writer.Write(b.Bytes())
		b.Reset()
		return err == nil && c.conn.Err() == nil
	}

	// The -1 means that the number of scanned records is not limited.
	q.scan(view, auditLog(at), -1, func(l state.LogRecord) bool {
		rec, err := model.DecodeAudit(l.Data)
		if err != nil {
			panic(http.ErrAbortHandler) // so that the client notices
		}

		if !q.matches(&rec) || !filter.record(&rec) || !filter.maskLaterSecrets(&q, &rec) {
			return true
		}

		if err := enc.Encode(filter.doc(&q, l, rec)); err != nil {
			panic(http.ErrAbortHandler)
		}

		return send(64 << 10)
	})

	// Send whatever remains in the buffer.
	send(1)
	return reply{sent: true}, nil
}

// listDeliveries lists the attempts to call a webhook, and whether it works.
func listDeliveries(c *call, r state.Reader, at scope) (any, error) {
	health, err := notify.WebhookHealth(r, at.org.ID, c.params["hook"])
	if err != nil {
		return nil, err
	}

	return deliveryList(c, r, at, health)
}

// deliveryList returns the delivery attempts of a webhook or notification channel, together with its health. The
// attempts name objects anywhere in the organization, so the caller must be allowed to read its events.
func deliveryList(c *call, r state.Reader, at scope, health notify.Health) (any, error) {
	if err := at.checkMayReadEvents(); err != nil {
		return nil, err
	}

	q, err := parseLogQuery(c, r)
	if err != nil {
		return nil, err
	}

	out := spec.DeliveryList{Items: []spec.Delivery{}, Waiting: health.Waiting}
	if f := health.Failing; f != nil {
		out.Failing = model.FormatTime(f.Since)
		out.Disabled = f.Disabled
		out.Error = f.Error
	}

	out.Cursor = q.scan(r, model.DeliveryLogOf(at.org.ID, health.HookID), maxLogScanned, func(l state.LogRecord) bool {
		var rec model.DeliveryRecord

		// Skip an unreadable record instead of failing the whole list.
		if json.Unmarshal(l.Data, &rec) != nil {
			return true
		}

		out.Items = append(out.Items, spec.Delivery{
			Timestamp: model.FormatTime(l.Time),
			ID:        rec.ID,
			Kind:      rec.Kind,
			Object:    rec.Object,
			URL:       rec.URL,
			Attempt:   rec.Attempt,
			Status:    rec.Status,
			Error:     rec.Error,
			TookMs:    rec.Took,
			Next:      rec.Next,
			Cursor:    q.cursor(l.Seq),
		})

		return len(out.Items) < q.limit
	})

	out.Count = len(out.Items)
	return out, nil
}
