package api

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// text is a response of type text/plain.
type text string

// raw is a response of type application/octet-stream.
type raw []byte

// list returns the contract's envelope for lists (section 1.4). A nil slice becomes an empty list.
func list[T any](items []T) spec.List[T] {
	if items == nil {
		items = []T{}
	}

	return spec.List[T]{Count: len(items), Items: items}
}

// outcome holds the response, and what the audit log and the quotas need to know about it.
type outcome struct {
	writer   http.ResponseWriter
	header   http.Header
	response reply // the endpoint's result, which responseMiddleware sends

	showsSecret bool     // the response has an unmasked secret, so it is audited and not compressed
	secretsOf   []string // ids of the organizations whose secrets it has, if it covers several
	maskSecrets bool     // mask all secrets, because the audit log cannot be written

	at           scope  // the scope of the most recent read
	chargedOrgID string // id of the organization whose quota the request uses
	committed    bool   // the request has changed something

	// summary is the message of the audit record, for requests whose path does not say what they did.
	summary string
	// summarized is set if summary describes a rollout or a stored request.
	summarized summarizedWork
	// hostAction is the name of the action that the request runs on a selection, for the record of a refusal.
	hostAction string
	// refusedHosts are the hosts that the request's error concerns, for the same record.
	refusedHosts []*model.HostRow
	// invitingOrgID is the id of an organization whose audit log records the request although the path does not name it,
	// and the caller may not be a member.
	invitingOrgID string
}

// reply is an encoded response.
type reply struct {
	status int
	kind   string // Content-Type; "" is a response without a body
	body   []byte
	tag    string // ETag; "" is none
	sent   bool   // the handler has already streamed the response
}

// The content types of responses.
const (
	kindJSON = "application/json"
	kindText = "text/plain; charset=utf-8"
	kindRaw  = "application/octet-stream"
)

// encode converts a handler's result to a response with the route's status. A reply is passed through unchanged.
func (c *call) encode(value any) (reply, error) {
	if r, ok := value.(reply); ok {
		return r, nil
	}

	if c.route.Status == http.StatusNoContent {
		value = nil
	}

	return encode(c.route.Status, value)
}

func encode(status int, value any) (reply, error) {
	switch v := value.(type) {
	case nil:
		return reply{status: status}, nil
	case text:
		return reply{status: status, kind: kindText, body: []byte(v)}, nil
	case raw:
		return reply{status: status, kind: kindRaw, body: v}, nil
	}

	b, err := json.Marshal(value)
	return reply{status: status, kind: kindJSON, body: append(b, '\n')}, err
}

// send writes the response.
func (r reply) send(w http.ResponseWriter) error {
	h := w.Header()
	if r.tag != "" {
		h.Set("ETag", r.tag)
	}

	if r.kind != "" {
		h.Set("Content-Type", r.kind)
		h.Set("Content-Length", strconv.Itoa(len(r.body)))
	}

	if r.kind == kindRaw { // uploaded by tenants: a browser must not show it as a page of this site
		h.Set("Content-Disposition", "attachment")
	}

	w.WriteHeader(r.status)
	_, err := w.Write(r.body)
	return err
}

// setStateHeaders says which state the response shows.
func (c *call) setStateHeaders(epoch, index uint64) {
	c.header.Set(spec.HeaderIndex, strconv.FormatUint(index, 10))
	c.header.Set(spec.HeaderEpoch, strconv.FormatUint(epoch, 10))
}

// statusError is an error whose HTTP status differs from the usual one for its code.
type statusError struct {
	status int
	err    *model.Error
}

func (e *statusError) Error() string { return e.err.Error() }
func (e *statusError) Unwrap() error { return e.err }

// problem returns the response document for an error. The text of an Internal error is not included, and appears only
// in the log.
//
// It has the format of RFC 9457, with the messages that ComodIT's client expects.
func problem(err error, requestID string) spec.Problem {
	code := model.CodeOf(err)
	status := spec.StatusOf(code)
	var withStatus *statusError
	if errors.As(err, &withStatus) {
		status = withStatus.status
	}

	p := spec.Problem{
		Type:      "about:blank",
		Title:     http.StatusText(status),
		Status:    status,
		Code:      code,
		RequestID: requestID,
	}

	var e *model.Error
	if code != model.Internal && errors.As(err, &e) {
		p.Line = e.Line
		p.Kind = e.Kind
		p.Subject = shorten(e.Subject)
		p.Error = make([]string, len(e.Messages))
		for i, text := range e.Messages {
			p.Error[i] = shorten(text)
		}

		if cmp.Or(e.Paths...) != "" {
			for _, path := range e.Paths {
				p.Paths = append(p.Paths, shorten(path))
			}
		}
	}

	if len(p.Error) == 0 {
		p.Error = []string{"the server could not do this; its log says why under request " + requestID}
		if code != model.Internal {
			p.Error = []string{http.StatusText(status)}
		}
	}

	return p
}

// writeError sends an error response with the headers that its code needs.
func writeError(w http.ResponseWriter, r *http.Request, err error, requestID string) {
	p := problem(err, requestID)
	switch p.Code {
	case model.Unauthenticated:
		if !isFromScript(r) { // else the browser opens its password dialog over the page
			w.Header().Set("WWW-Authenticate", `Basic realm="muster", charset="UTF-8"`)
		}
	case model.Reauthenticate:
		// The challenge is from RFC 9470.
		w.Header().Set("WWW-Authenticate",
			fmt.Sprintf(`Bearer error="insufficient_user_authentication", max_age="%.0f"`, model.RecentLogin.Seconds()))
	case model.Unavailable:
		after := time.Second
		if e := new(model.Error); errors.As(err, &e) && e.RetryAfter > 0 {
			after = e.RetryAfter
		}

		w.Header().Set("Retry-After", strconv.Itoa(int((after+time.Second-1)/time.Second)))
	}

	// Encoding cannot fail, because a problem has only strings and numbers.
	b, _ := json.Marshal(p)

	// The client may have disconnected.
	_ = reply{status: p.Status, kind: spec.ContentTypeProblem, body: append(b, '\n')}.send(w)
}

// isFromScript reports whether a page's script sent a request. Browsers send Sec-Fetch-Mode only over TLS and to
// localhost; elsewhere the Referer shows it.
func isFromScript(r *http.Request) bool {
	if mode := r.Header.Get("Sec-Fetch-Mode"); mode != "" {
		return mode != "navigate"
	}

	return r.Referer() != "" && !strings.HasPrefix(r.Header.Get("Accept"), "text/html")
}

// maxError is the largest error text in bytes. Errors quote the request, which may be a megabyte.
const maxError = 2000

// shorten removes the middle of a long text. The beginning says what is wrong, the end what to do.
func shorten(text string) string {
	if len(text) <= maxError {
		return text
	}

	head := strings.ToValidUTF8(text[:maxError/2], "")
	tail := strings.ToValidUTF8(text[len(text)-maxError/4:], "")
	return fmt.Sprintf("%s ... (%d bytes are left out) ... %s", head, len(text)-len(head)-len(tail), tail)
}

// done is spec.Done under a local name, so that it can be written as done{true}.
type done spec.Done

// notNil returns an empty list for nil, because JSON lists must not be null.
func notNil[T any](items []T) []T {
	if items == nil {
		return []T{}
	}

	return items
}
