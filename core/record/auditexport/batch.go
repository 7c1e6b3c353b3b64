// Package auditexport sends the audit logs out of the cluster in signed, chained batches, and verifies such batches
// offline. See DESIGN.md.
package auditexport

import (
	"bytes"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

// format identifies the format of a batch. It is signed, so a signature can't be used for anything else.
const format = "muster-audit-1"

// Header is the first line of a batch.
type Header struct {
	Format   string              `json:"format"`
	Cluster  string              `json:"cluster"`
	Chain    string              `json:"chain"`
	Batch    uint64              `json:"batch"` // from 1
	Time     time.Time           `json:"time"`
	First    uint64              `json:"first"` // number of the first record; a chain numbers its records from 1
	Count    uint64              `json:"count"`
	Previous string              `json:"previous,omitempty"` // digest of the chain's previous batch
	Follows  model.AuditBatchRef `json:"follows,omitzero"`   // in a first batch: the end of the previous chain
}

// Line is a record in a batch. It has either an audit record, or the number of records that were lost at its position.
type Line struct {
	Number       uint64          `json:"number"`                 // in the chain
	Log          string          `json:"log"`                    // "audit/site", or "audit/" and an organization's ID
	Organization string          `json:"organization,omitempty"` // its name, unless it was deleted
	Sequence     uint64          `json:"sequence"`               // in the log
	Time         time.Time       `json:"time,omitzero"`
	Record       json.RawMessage `json:"record,omitempty"` // a model.AuditRecord
	Lost         uint64          `json:"lost,omitempty"`
}

// trailer is the last line of a batch.
type trailer struct {
	Signature []byte `json:"signature"` // Ed25519, of all bytes before this line
}

// The parts of a batch's name around its chain and number.
const (
	namePrefix = "audit-"
	nameSuffix = ".jsonl"
)

// BatchName returns the name of a batch's file. The names of a chain sort in the order of its batches.
func BatchName(chain string, batch uint64) string {
	return fmt.Sprintf("%s%s-%012d%s", namePrefix, chain, batch, nameSuffix)
}

// jsonLine returns a value as one line of JSON.
func jsonLine(value any) []byte { return append(model.ToJSON(value), '\n') }

// encodeBatch returns a signed batch. lines are its encoded records.
func encodeBatch(key ed25519.PrivateKey, header Header, lines []byte) []byte {
	header.Format = format
	signed := append(jsonLine(header), lines...)
	return append(signed, jsonLine(trailer{Signature: ed25519.Sign(key, signed)})...)
}

// decodeBatch verifies a batch's signature and returns its header and records. The error says what is wrong with it.
func decodeBatch(key ed25519.PublicKey, data []byte) (header Header, lines []Line, err error) {
	start := bytes.LastIndexByte(bytes.TrimSuffix(data, []byte("\n")), '\n') + 1
	signed := data[:start]

	// The signature doesn't cover its own line, so that line must be exactly as it was written.
	var end trailer
	if json.Unmarshal(data[start:], &end) != nil || !bytes.Equal(jsonLine(end), data[start:]) {
		return header, nil, errors.New("it does not end with a signature, so it was truncated or extended")
	}

	first, rest, _ := bytes.Cut(signed, []byte("\n"))
	if json.Unmarshal(first, &header) != nil || header.Format != format {
		return header, nil, errors.New("it does not start with the header of a batch")
	}

	// A wrong signature would reveal these problems too, but not say what happened.
	for text := range bytes.Lines(rest) {
		var line Line
		expected := header.First + uint64(len(lines))
		if json.Unmarshal(text, &line) != nil || line.Number != expected {
			return header, nil, fmt.Errorf("record %d is missing, damaged or out of order", expected)
		}

		lines = append(lines, line)
	}

	if uint64(len(lines)) != header.Count {
		return header, nil, fmt.Errorf("it has %d records instead of %d", len(lines), header.Count)
	}

	if !ed25519.Verify(key, signed, end.Signature) {
		return header, nil, errors.New("its signature is wrong: it was edited, or signed with another key")
	}

	return header, lines, nil
}

// PublicKey returns the key that verifies a cluster's batches, in PEM format.
func PublicKey(row *model.AuditExportRow) string {
	der, _ := x509.MarshalPKIXPublicKey(ed25519.NewKeyFromSeed(row.Seed).Public()) // it supports Ed25519
	return string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}))
}

// ParsePublicKey parses the result of PublicKey.
func ParsePublicKey(text []byte) (ed25519.PublicKey, error) {
	if block, _ := pem.Decode(text); block != nil {
		parsed, _ := x509.ParsePKIXPublicKey(block.Bytes) // nil after an error
		if key, ok := parsed.(ed25519.PublicKey); ok {
			return key, nil
		}
	}

	return nil, errors.New("it is not an Ed25519 public key in PEM format: use the output of muster audit key")
}
