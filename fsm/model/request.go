package model

import (
	"strconv"
	"time"
)

// RequestRow records a request that had an idempotency key, and is written in the request's own commit. The key itself
// is not stored. Only a client that has the key can find the row, decrypt the response, and check whether a request is
// the same.
type RequestRow struct {
	ID       string   `json:"id"`                 // derived from the sender and the key
	Digest   string   `json:"digest"`             // HMAC of the request with the key
	Status   int      `json:"status"`             // HTTP status of the response
	Answer   []byte   `json:"answer,omitempty"`   // encrypted with the key; absent if it is too large
	Large    bool     `json:"large,omitempty"`    // the response was too large to be stored
	Rollouts []string `json:"rollouts,omitempty"` // IDs of the rollouts that it started or continued
	// OrgID is the request's organization. It is empty for requests about the cluster or the sender's own account.
	OrgID  string    `json:"orgId,omitempty"`
	Rights string    `json:"rights,omitempty"` // digest of the sender's groups there
	Sender string    `json:"sender,omitempty"` // id of the user or key, if the response is long
	Made   time.Time `json:"made"`
}

// Table names the table of requests.
func (*RequestRow) Table() string { return "request" }

// Key returns the row's id.
func (r *RequestRow) Key() string { return r.ID }

// Ranges lists the request under the hour in which it was made, because requests are deleted an hour at a time. A
// request with a long response is also listed under its sender.
func (r *RequestRow) Ranges() []string {
	out := []string{RequestsOf(HourOf(r.Made))}
	if r.Sender != "" {
		out = append(out, LongAnswersTo(r.Sender))
	}

	return out
}

// Parent returns none: the sender may be deleted earlier.
func (*RequestRow) Parent() (table, key string) { return "", "" }

// HourOf returns the number of hours since 1970.
func HourOf(t time.Time) int64 { return t.Unix() / 3600 }

// RequestsOf returns the range of the requests of an hour.
func RequestsOf(hour int64) string { return "hour/" + strconv.FormatInt(hour, 10) }

// LongAnswersTo returns the range of the requests of a sender whose stored responses are long.
func LongAnswersTo(sender string) string { return "sender/" + sender }

// RequestMark records the hour up to which old requests have been deleted. There is one row.
type RequestMark struct {
	Hour int64 `json:"hour"` // first hour that may have requests
}

// Table names the table of the mark.
func (*RequestMark) Table() string { return "requestmark" }

// Key returns the key of the only row.
func (*RequestMark) Key() string { return RequestMarkKey }

// Ranges returns none.
func (*RequestMark) Ranges() []string { return nil }

// Parent returns none.
func (*RequestMark) Parent() (table, key string) { return "", "" }

// RequestMarkKey is the key of the only row.
const RequestMarkKey = "requests"
