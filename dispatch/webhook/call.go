package webhook

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/ohler55/ojg/jp"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/egress"
	"github.com/muster-hq/muster/internal/exactjson"
	"github.com/muster-hq/muster/internal/sleep"
)

// Limits of a run, whose caller waits for it.
const (
	runTimeout      = 25 * time.Second // for all attempts
	maxResponse     = 256 << 10        // bytes of a response with properties, and of all their values together
	maxDescentSteps = 5                // after the .. in a JSONPath
	maxPathLength   = 200              // bytes of a JSONPath
	maxMatches      = 100              // values per JSONPath
)

// runRetryDelays returns the delays between the attempts of a run.
func runRetryDelays() []time.Duration {
	return []time.Duration{500 * time.Millisecond, 2 * time.Second}
}

// Check returns an Invalid error if the webhook has invalid JSONPaths.
func (s *Sender) Check(w *model.Webhook) error {
	_, err := propertyPaths(w)
	return err
}

// Run calls a webhook on demand, with the webhook's own method, body, headers and parameters, and sends id in the
// signed webhook-id header, by which the receiver can recognize repeats. If there is no response, or the status is 429,
// 502, 503 or 504, it retries up to twice with the same id. All attempts share runTimeout, because a user is waiting.
//
// It returns the status of the last response, the values that the webhook's JSONPaths select from its body, and a
// record of each attempt. The error is Conflict if no connection was made, and Unknown if the request may have been
// sent. It is Invalid if the properties exceed a limit. Errors contain no secrets.
func (s *Sender) Run(
	ctx context.Context, w *model.Webhook, id string,
) (res model.WebhookResult, records []model.DeliveryRecord, err error) {
	paths, err := propertyPaths(w)
	if err != nil {
		return res, nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, runTimeout)
	defer cancel()
	pauses := runRetryDelays()
	for attempt := 1; ; attempt++ {
		rec, body, sendErr := s.attempt(ctx, w, id)
		rec.ID = id
		rec.Kind = model.DeliveryRun
		rec.Attempt = attempt
		willRetry := attempt <= len(pauses) && ctx.Err() == nil && isRetryable(rec.Status, sendErr)
		if willRetry {
			// The delivery log shows when the next attempt is due.
			rec.Next = model.FormatTime(time.Now().Add(pauses[attempt-1]))
		}

		records = append(records, rec)
		if !willRetry {
			res, err = result(paths, &rec, body)
			return res, records, cmp.Or(sendErr, err)
		}

		if !sleep.For(ctx, pauses[attempt-1]) {
			// Time ran out before the retry, so the result stays empty.
			return res, records, sendErr
		}
	}
}

// RunOnce is like Run, but makes one attempt. Its record has an error unless the answer was 2xx. Call it on a new
// Sender, since net/http may repeat a request on a connection that it has used before.
func (s *Sender) RunOnce(ctx context.Context, w *model.Webhook, id string) model.DeliveryRecord {
	rec, _, _ := s.attempt(ctx, w, id) // the record has the error
	rec.ID = id
	rec.Kind = model.DeliveryRun
	rec.Attempt = 1
	if rec.Error == "" && rec.Status < http.StatusOK {
		rec.Error = fmt.Sprintf("status %d", rec.Status)
	}

	return rec
}

// isRetryable reports whether another attempt may succeed.
func isRetryable(status int, failed error) bool {
	if failed != nil {
		return !errors.As(failed, new(*egress.ForbiddenError))
	}

	return slices.Contains([]int{http.StatusTooManyRequests, http.StatusBadGateway,
		http.StatusServiceUnavailable, http.StatusGatewayTimeout}, status)
}

// attempt sends one signed request to a webhook, and returns a record for the delivery log and the response body. A
// status above 299 only sets the record's Error. An error is returned if there was no response: Conflict if the request
// was certainly not sent, and Unknown if it may have been. Neither contains the URL's parameters, which may be secret.
func (s *Sender) attempt(
	ctx context.Context, w *model.Webhook, id string,
) (rec model.DeliveryRecord, body []byte, err error) {
	rec.URL = targetURL(w, false)
	start := time.Now()
	rec.Status, body, err = s.sendSigned(ctx, w, id)
	rec.Took = time.Since(start).Milliseconds()
	if err != nil {
		rec.Error = redact(err)

		// A forbidden address or a failed dial means that nothing was sent.
		code := model.Unknown
		if errors.As(err, new(*egress.ForbiddenError)) || isDialError(err) {
			code = model.Conflict
		}

		return rec, nil, &model.Error{
			Code:     code,
			Messages: []string{"no response from the webhook: " + rec.Error},
			Err:      redactedError{err},
		}
	}

	if rec.Status > 299 {
		rec.Error = fmt.Sprintf("status %d", rec.Status)
	}

	return rec, body, nil
}

// isDialError reports whether there was no connection, so that no request was sent.
func isDialError(err error) bool {
	var op *net.OpError
	return (errors.As(err, &op) && op.Op == "dial") || errors.As(err, new(*net.DNSError))
}

// sendSigned sends the webhook's request and returns the response. The body is nil if it cannot be read or exceeds
// maxResponse.
func (s *Sender) sendSigned(ctx context.Context, w *model.Webhook, id string) (status int, answer []byte, err error) {
	var body []byte
	if w.Method != http.MethodGet {
		body = []byte(w.Body)
	}

	req, err := newSignedRequest(ctx, w, id, body, time.Now())
	if err != nil {
		return 0, nil, err
	}

	resp, err := s.client.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close() //nolint:errcheck // read only

	answer, err = io.ReadAll(io.LimitReader(resp.Body, maxResponse+1))
	if err != nil || len(answer) > maxResponse {
		answer = nil // only the status is used
	}

	return resp.StatusCode, answer, nil
}

// path is the parsed JSONPath of a property.
type path struct {
	name string
	expr jp.Expr
}

// propertyPaths parses the JSONPaths of a webhook's properties.
func propertyPaths(w *model.Webhook) ([]path, error) {
	out := make([]path, 0, len(w.Properties))
	for _, p := range w.Properties {
		e, err := parsePath(p.JSONPath)
		if err != nil {
			return nil, model.Errorf(model.Invalid, "properties: %s: %v", p.Name, err)
		}

		out = append(out, path{p.Name, e})
	}

	return out, nil
}

// parsePath parses a JSONPath (RFC 9535) that selects a value from a webhook's response. Tenants write these paths, so
// it refuses any that could be expensive to evaluate: long paths, paths with filters, and paths that could visit a
// value many times.
func parsePath(text string) (e jp.Expr, err error) {
	if len(text) > maxPathLength {
		return nil, fmt.Errorf("the jsonPath is longer than %d bytes", maxPathLength)
	}

	defer func() { // the parser may panic on a tenant's input
		if recover() != nil {
			e = nil
			err = fmt.Errorf("invalid jsonPath %q", text)
		}
	}()

	if e, err = jp.ParseString(text); err != nil || len(e) == 0 {
		return nil, fmt.Errorf("%q is not a JSONPath (RFC 9535) like $.status", text)
	}

	multiplying := 0
	for i, f := range e {
		switch f := f.(type) {
		case jp.Root, jp.Bracket, jp.Child, jp.Nth, jp.Wildcard, jp.Slice:
		case jp.Descent:
			multiplying++
			if len(e[i+1:]) > maxDescentSteps {
				return nil, fmt.Errorf("the jsonPath %q has more than %d steps after its ..: use fewer", text, maxDescentSteps)
			}
		case jp.Union:
			multiplying++
			if hasDuplicates(f) {
				return nil, fmt.Errorf("the jsonPath %q lists a name or number twice: remove one", text)
			}
		default:
			return nil, fmt.Errorf("the jsonPath %q has a filter: use only names, numbers and *", text)
		}
	}

	if multiplying > 1 {
		return nil, fmt.Errorf("the jsonPath %q has more than one .. or list: use one at most", text)
	}

	return e, nil
}

func hasDuplicates(union jp.Union) bool {
	for i, key := range union {
		if slices.Contains(union[:i], key) {
			return true
		}
	}

	return false
}

// result returns the status of a response and the values that paths select from its JSON body. If the body is not JSON,
// all values are null. It returns an Invalid error if the values exceed maxResponse together.
func result(paths []path, rec *model.DeliveryRecord, answer []byte) (model.WebhookResult, error) {
	res := model.WebhookResult{ReturnCode: rec.Status, Properties: []model.PropertyResult{}}
	var doc any
	if exactjson.Decode(answer, &doc) != nil {
		doc = nil
	}

	size := 0
	for _, p := range paths {
		// Matches can contain one another, so even one property can be much larger than the response.
		matches := findMatches(p.expr, doc)
		for _, match := range matches {
			size += encodedSize(match)
			if size > maxResponse {
				return model.WebhookResult{ReturnCode: rec.Status}, model.Errorf(model.Invalid,
					"the webhook was called and returned status %d, but its properties are larger than %d KiB together: "+
						"select less with the jsonPath of %q", rec.Status, maxResponse>>10, p.name)
			}
		}

		property := model.PropertyResult{Name: p.name}
		if len(matches) == 1 {
			property.Value = matches[0]
		} else if len(matches) > 1 {
			property.Value = matches
		}

		res.Properties = append(res.Properties, property)
	}

	return res, nil
}

// encodedSize returns the length of a decoded value as JSON.
func encodedSize(value any) int {
	var encoded bytes.Buffer
	encoder := json.NewEncoder(&encoded)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(value) // it was JSON before
	return encoded.Len() - len("\n")
}

// findMatches returns up to maxMatches values that e selects in doc. A panic in the JSONPath library counts as no
// match.
func findMatches(e jp.Expr, doc any) (matches []any) {
	defer func() {
		if recover() != nil {
			matches = nil
		}
	}()

	// Without the copy, the list of all matches would stay in memory.
	found := e.Get(doc)
	return slices.Clone(found[:min(len(found), maxMatches)])
}

// redactedError hides the URL of the request, which may contain secrets.
type redactedError struct{ err error }

func (q redactedError) Error() string { return redact(q.err) }
func (q redactedError) Unwrap() error { return q.err }

// newSignedRequest builds a request to a webhook with its configured headers and credentials. It signs id, now and body
// as the Standard Webhooks specification requires, so that the receiver can verify the sender. The signature headers
// are set last, so configured headers cannot override them.
func newSignedRequest(
	ctx context.Context, w *model.Webhook, id string, body []byte, now time.Time,
) (*http.Request, error) {
	key, err := w.SigningKey()
	if err != nil {
		return nil, fmt.Errorf("signing secret: %w", err)
	}

	// This is the only use of the URL with its query parameters, which may be secret.
	req, err := http.NewRequestWithContext(ctx, w.Method, targetURL(w, true), bytes.NewReader(body))
	if err != nil {
		return nil, errors.New("invalid address") // err would contain parameters
	}

	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("User-Agent", "muster-webhook/1")
	for _, h := range w.Headers {
		req.Header.Set(h.Name, h.Value)
	}

	if w.AuthenticationMethod == "BASIC_AUTH" {
		req.SetBasicAuth(w.Username, w.Token)
	}

	stamp := strconv.FormatInt(now.Unix(), 10)
	req.Header.Set("webhook-id", id)
	req.Header.Set("webhook-timestamp", stamp)
	req.Header.Set("webhook-signature", Sign(key, id, stamp, body))
	return req, nil
}
