package wire

import (
	"crypto/ecdh"
	"crypto/hpke"
	"encoding/json"
	"fmt"
	"time"
)

// Query asks an agent something without changing its machine. It is answered before it expires or not at all.
// Neither side stores it; after a time-out the caller sends a new query.
type Query struct {
	ID        string    `json:"id"`    // random; the agent drops a repeat while it works on the query
	Agent     string    `json:"agent"` // id of the receiver; other agents drop the query
	Epoch     uint64    `json:"epoch"`
	Issued    time.Time `json:"issued"` // by the leader's clock
	Expires   time.Time `json:"expires"`
	Question  Question  `json:"question"`
	AnswerKey []byte    `json:"answerKey"` // X25519 public key to encrypt the response for; used for this query only
}

// Subject is what a question is about.
type Subject string

// The subjects.
const (
	SubjectFile    Subject = "file"    // part of a file's content
	SubjectSensor  Subject = "sensor"  // current value of a sensor
	SubjectOutput  Subject = "output"  // part of an execution's full output; see MaxFullOutput
	SubjectStream  Subject = "stream"  // dial a node; see StreamRequest
	SubjectPreview Subject = "preview" // what steps would do; Answer.Part has a Prediction for each, from Compress
)

// Question is the content of a Query.
type Question struct {
	Subject Subject `json:"subject"`
	Type    string  `json:"collection,omitempty"` // of the sensor
	// Name is the absolute path of the file, the id of the execution, or the id of the sensor within its resource type.
	Name   string `json:"name"`
	Offset int64  `json:"offset,omitempty"` // of the part of the file, in bytes
	Limit  int    `json:"limit,omitempty"`  // maximum length of the part in bytes, up to MaxPart
	Steps  []byte `json:"steps,omitempty"`  // of a preview, from Compress

	Stream *StreamRequest `json:"stream,omitempty"`
}

// MaxPart is the maximum part of a file in one response, and MaxValue the maximum JSON value of a sensor, in bytes.
const (
	MaxPart  = 256 << 10
	MaxValue = 64 << 10
)

// Error codes of an Answer.
const (
	RefusedNotFound    = "not-found"   // no such file, resource type or sensor
	RefusedInvalid     = "invalid"     // for example, the path is not absolute
	RefusedForbidden   = "forbidden"   // the agent keeps the value private
	RefusedTooLarge    = "too-large"   // the value exceeds MaxValue
	RefusedBusy        = "busy"        // too many queries at once; try again later
	RefusedFailed      = "failed"      // the machine returned an error
	RefusedUnsupported = "unsupported" // the agent does not know the subject
)

// Answer answers a Query. It travels encrypted in a SealedAnswer.
type Answer struct {
	Code  string          `json:"code,omitempty"`  // one of the Refused codes, or "" on success
	Text  string          `json:"text,omitempty"`  // error message if Code is set
	Value json.RawMessage `json:"value,omitempty"` // of a sensor
	Part  []byte          `json:"part,omitempty"`  // of a file
	Size  int64           `json:"size,omitempty"`  // current size of the file; 0 for files of /proc
	End   bool            `json:"end,omitempty"`   // Part reaches the end of the file
	// Tag changes whenever the file does, like an HTTP ETag. Parts with different tags must not be combined.
	Tag string `json:"tag,omitempty"`
}

// SealedAnswer carries an encrypted Answer.
type SealedAnswer struct {
	Agent string `json:"agent"`
	Query string `json:"query"` // id of the query
	Body  []byte `json:"body"`  // HPKE: encapsulated key and ciphertext of the Answer as JSON
}

// sealInfo binds an encrypted response to its query.
func sealInfo(agent, query string) []byte {
	return []byte("muster-answer-v1\x00" + agent + "\x00" + query)
}

// SealAnswer encrypts a response with the query's key, which is never stored: a recorded response stays
// unreadable if the organization's keys are stolen later. It fails if the key is invalid.
func SealAnswer(q Query, a Answer) (SealedAnswer, error) {
	text, err := json.Marshal(a)
	if err != nil {
		return SealedAnswer{}, fmt.Errorf("seal answer: %w", err)
	}

	return sealText(q, text)
}

func sealText(q Query, text []byte) (SealedAnswer, error) {
	body, err := encrypt(q.AnswerKey, sealInfo(q.Agent, q.ID), text)
	if err != nil {
		return SealedAnswer{}, fmt.Errorf("seal answer: %w", err)
	}

	return SealedAnswer{Agent: q.Agent, Query: q.ID, Body: body}, nil
}

// OpenAnswer decrypts the response to q with the private half of q.AnswerKey and validates it. Errors wrap
// ErrMalformed.
func OpenAnswer(q Query, s SealedAnswer, key *ecdh.PrivateKey) (Answer, error) {
	var a Answer
	text, err := decryptWith(key, sealInfo(q.Agent, q.ID), s.Body)
	if err != nil {
		return a, fmt.Errorf("open answer: %w: %w", ErrMalformed, err)
	}

	if err := json.Unmarshal(text, &a); err != nil {
		return Answer{}, fmt.Errorf("open answer: %w: %w", ErrMalformed, err)
	}

	switch {
	case a.Code != "" && (a.Value != nil || a.Part != nil),
		len(a.Part) > q.Question.Limit, len(a.Value) > MaxValue, len(a.Text) > maxAnswerText, len(a.Tag) > maxAnswerText,
		a.Code == "" && q.Question.Subject == SubjectSensor && a.Value == nil,
		a.Code == "" && q.Question.Subject == SubjectFile && !a.End && len(a.Part) == 0:
		return Answer{}, fmt.Errorf("open answer: %w: it does not fit the question", ErrMalformed)
	}

	return a, nil
}

// encrypt uses HPKE (RFC 9180) in base mode, with X25519, HKDF-SHA256 and ChaCha20-Poly1305.
func encrypt(receiver, info, text []byte) ([]byte, error) {
	to, err := hpke.DHKEM(ecdh.X25519()).NewPublicKey(receiver)
	if err != nil {
		return nil, err
	}

	return hpke.Seal(to, hpke.HKDFSHA256(), hpke.ChaCha20Poly1305(), info, text)
}

func decryptWith(key *ecdh.PrivateKey, info, encrypted []byte) ([]byte, error) {
	k, err := hpke.NewDHKEMPrivateKey(key)
	if err != nil {
		return nil, err
	}

	return hpke.Open(k, hpke.HKDFSHA256(), hpke.ChaCha20Poly1305(), info, encrypted)
}

// maxAnswerText is the maximum length of Answer.Text and Answer.Tag in bytes.
const maxAnswerText = 4 << 10
