package state

import (
	"encoding/binary"
	"fmt"

	"github.com/muster-hq/muster/fsm/model"
)

// A schema is a version of the format of commits and snapshots, and of the meaning of rows. An operator raises a
// cluster's schema once all members know a later one. It is never lowered. Use what a later schema adds only if
// SchemaOf returns that schema, and mark new fields with sinceTag.
const firstSchema uint32 = 1

// The cluster's schema is stored in a row. The row's format must never change: the schema as a uvarint, then the length
// and text of the version of Muster that raised it. Later versions may append more, which is ignored.
const (
	tableSchema = "_schema"
	schemaKey   = "schema"
)

// SchemaError reports that a log entry or a snapshot has a schema that this node does not know.
type SchemaError struct {
	What      string // "commit 01ab..."
	Schema    uint32 // the unknown schema
	MaxSchema uint32 // the latest schema that this node knows
	Version   string // version of Muster that raised the schema, or "" if unknown
}

// Error says which version the node needs.
func (e *SchemaError) Error() string {
	version := "the version that the other members run"
	if e.Version != "" {
		version = "version " + e.Version + " or later"
	}

	return fmt.Sprintf("%s has schema %d, but this node knows only schemas up to %d: update it to %s",
		e.What, e.Schema, e.MaxSchema, version)
}

// Unwrap returns ErrDecode.
func (e *SchemaError) Unwrap() error { return ErrDecode }

// SchemaOf returns the cluster's schema.
func SchemaOf(r Reader) uint32 {
	schema, _ := schemaRow(r)
	return schema
}

// SchemaVersion returns the version of Muster that raised the schema, or "" if it was never raised.
func SchemaVersion(r Reader) string {
	_, version := schemaRow(r)
	return version
}

// schemaRow returns the cluster's schema and the version of Muster that raised it.
func schemaRow(r Reader) (schema uint32, version string) {
	rec := r.row(tableSchema, schemaKey)
	if rec == nil {
		return firstSchema, ""
	}

	schema, version, err := decodeSchema(rec.value)
	if err != nil {
		panic(corrupt{fmt.Errorf("the raised schema: %w", err)})
	}

	return schema, version
}

// RaiseSchema raises the cluster's schema within the transaction, unless it is already that high. The caller must have
// read in the same transaction that every member knows the schema. RaiseSchema returns an Invalid error if this node
// does not know it.
func RaiseSchema(tx *Tx, to uint32) error {
	st := tx.base.st
	if to > st.maxSchema {
		return model.Errorf(model.Invalid, "this node knows schemas up to %d and cannot raise the cluster's to %d",
			st.maxSchema, to)
	}

	if SchemaOf(tx) >= to {
		return nil
	}

	return putRaw(tx, tableSchema, schemaKey, encodeSchema(to, st.version))
}

func encodeSchema(schema uint32, version string) []byte {
	return appendText(binary.AppendUvarint(nil, uint64(schema)), version)
}

func decodeSchema(value []byte) (schema uint32, version string, err error) {
	d := decoder{s: string(value)}
	return d.schema()
}

func (d *decoder) schema() (schema uint32, version string, err error) {
	schema = d.uint32()
	if schema < firstSchema {
		d.fail("invalid schema")
	}

	version = d.text()
	return schema, version, d.err
}

// raisedSchema returns the schema that a write sets; ok is false if it writes another row. It returns an error if
// RaiseSchema cannot have made the write.
func (w *Write) raisedSchema(current uint32) (schema uint32, version string, ok bool, err error) {
	if w.Table != tableSchema {
		return 0, "", false, nil
	}

	if w.Key != schemaKey || w.Delete {
		return 0, "", true, fmt.Errorf("%w: a row %q of the schema, or its deletion", ErrDecode, w.Key)
	}

	schema, version, err = decodeSchema(w.Value)
	if err != nil {
		return 0, "", true, err
	}

	if schema < current {
		return 0, "", true, fmt.Errorf("%w: schema %d after %d", ErrDecode, schema, current)
	}

	return schema, version, true, nil
}
