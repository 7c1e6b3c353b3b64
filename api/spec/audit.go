package spec

import "encoding/json"

// AuditLog is a record of a change, of a refusal, or of someone reading secrets (contract section 3.6). The contract
// only has the fields up to userFullName.
type AuditLog struct {
	Timestamp    string `json:"timestamp"`
	Message      string `json:"message"`
	Username     string `json:"username"`                    // login, or "key NAME"; "" without credentials
	UserFullName string `json:"userFullName"`                // the person's name
	Cursor       string `json:"cursor"`                      // cursor for the records after this one
	Kind         string `json:"kind" enum:"user,key,nobody"` // user, key, nobody
	Action       string `json:"action"`                      // name of the operation: settings.update
	Object       string `json:"object"`                      // path of the changed or read object
	// Address is the client's address. It is only shown to callers who may change the log's object.
	Address string `json:"address"`
	// Request is the ID of the request, as in X-Request-Id and the server's log.
	Request string        `json:"request"`
	Read    bool          `json:"read"`              // secrets were shown in plaintext
	Refused int           `json:"refused,omitempty"` // number of refused requests or failed logins that it sums up
	Changes []AuditChange `json:"changes"`           // the objects that were written
	More    int           `json:"more,omitempty"`    // number of additional changed objects
	Queued  int           `json:"queued,omitempty"`  // changes of hosts that were queued or altered

	// Verb says what was done to the subject, or to what the title names, such as created or restart. It is missing if
	// only the message describes the record.
	Verb    string `json:"verb,omitempty"`
	Subject string `json:"subject,omitempty"` // path within the organization; missing if there is a title
	Title   string `json:"title,omitempty"`   // of the rollout that was started, or of the request that was stored
	Note    string `json:"note,omitempty"`    // the end of the message, such as "; emergency: outage"
}

// AuditChange is one object before and after a change.
type AuditChange struct {
	Kind   string       `json:"kind"`                                          // type of the object
	Object string       `json:"object"`                                        // path within the organization
	Action string       `json:"action" enum:"created,updated,deleted,refused"` // what happened to it
	Fields []AuditField `json:"fields"`                                        // the fields that differ
	Cut    bool         `json:"cut,omitempty"`                                 // some fields are omitted
}

// AuditField is a field's JSON value before and after a change. Secrets are masked, and long values are truncated.
type AuditField struct {
	Field  string          `json:"field"`            // name of the field
	Before json.RawMessage `json:"before,omitempty"` // absent if the field is new
	After  json.RawMessage `json:"after,omitempty"`  // absent if the field was removed
}

// AuditList is a list of records, and the cursor for the next ones, "" at the end.
type AuditList struct {
	Count  int        `json:"count"`
	Items  []AuditLog `json:"items"`
	Cursor string     `json:"cursor"`
}

// Log is a line of a log other than the audit log (contract section 3.6).
type Log struct {
	Timestamp string `json:"timestamp"`
	Message   string `json:"message"`
	Cursor    string `json:"cursor"` // not in the contract; as in AuditLog
}

// LogList is a list of lines, and the cursor for the next ones, "" at the end.
type LogList struct {
	Count  int    `json:"count"`
	Items  []Log  `json:"items"`
	Cursor string `json:"cursor"`
}

// Delivery is an attempt to send an event to a webhook.
type Delivery struct {
	Timestamp string `json:"timestamp"`
	ID        string `json:"id"`             // webhook-id, the same for all attempts of an event
	Kind      string `json:"kind"`           // of the event
	Object    string `json:"object"`         // the object of the event
	URL       string `json:"url"`            // without parameters
	Attempt   int    `json:"attempt"`        // starts at 1
	Status    int    `json:"status"`         // HTTP status of the response; 0 without a response
	Error     string `json:"error"`          // "" for success
	TookMs    int64  `json:"tookMs"`         // time until the response
	Next      string `json:"next,omitempty"` // time of the next attempt
	Cursor    string `json:"cursor"`
}

// DeliveryList is a list of deliveries, the cursor for the next ones, and whether the webhook works.
type DeliveryList struct {
	Count   int        `json:"count"`
	Items   []Delivery `json:"items"`
	Cursor  string     `json:"cursor"`
	Waiting int        `json:"waiting"`           // events that are not sent yet
	Failing string     `json:"failing,omitempty"` // start of the current failures
	// Disabled is true if deliveries have failed for days. Nothing is sent until the webhook is updated.
	Disabled bool   `json:"disabled,omitempty"`
	Error    string `json:"error,omitempty"` // of the last failure
}
