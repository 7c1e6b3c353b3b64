package wire

import (
	"bytes"
	"compress/flate"
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

// Prediction says what a step would do to the machine.
type Prediction struct {
	// Effect is removed, restored, stopped, stays or absent for VerbRelease. For VerbApply, it is created, changed,
	// removed, unchanged, unknown or "not run". It disregards the content of a file.
	Effect string `json:"effect,omitempty"`
	Detail string `json:"detail,omitempty"` // what is changed or restored, or why the resource stays
	Error  string `json:"error,omitempty"`  // why the step would fail
	// Digest is the SHA-256 of a file that exists, or "other" if it is a link or too large. The server compares it,
	// because a dry run must not give a machine the digest of a secret.
	Digest string `json:"digest,omitempty"`
	// Foreign says that the step would alter something that the agent did not create.
	Foreign bool `json:"foreign,omitempty"`
	// Warning names a path that the step's resource shares with a playbook.
	Warning string `json:"warning,omitempty"`
}

// MaxPreview is the maximum size in bytes of the compressed steps or predictions of SubjectPreview.
const MaxPreview = 700 << 10

// Compress encodes the steps or predictions of SubjectPreview. It fails if they exceed MaxPreview.
func Compress[T Step | Prediction](list []T) ([]byte, error) {
	var b bytes.Buffer
	w, err := flate.NewWriter(&b, flate.DefaultCompression)
	if err != nil {
		return nil, err
	}

	if err := errors.Join(json.NewEncoder(w).Encode(list), w.Close()); err != nil {
		return nil, err
	}

	if b.Len() > MaxPreview {
		return nil, fmt.Errorf("%d steps are too many for one question", len(list))
	}

	return b.Bytes(), nil
}

// Decompress reverses Compress for a list of at most limit elements. Errors wrap ErrMalformed.
func Decompress[T Step | Prediction](data []byte, limit int) (list []T, err error) {
	d := json.NewDecoder(io.LimitReader(flate.NewReader(bytes.NewReader(data)),
		min(MaxSize, int64(limit+1)*2*maxAnswerText)))
	if t, _ := d.Token(); t != json.Delim('[') {
		return nil, fmt.Errorf("%w: a preview is not a list", ErrMalformed)
	}

	for d.More() && len(list) < limit {
		var next T
		if err := d.Decode(&next); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrMalformed, err)
		}

		list = append(list, next)
	}

	if t, _ := d.Token(); t != json.Delim(']') {
		return nil, fmt.Errorf("%w: a preview is too long or incomplete", ErrMalformed)
	}

	return list, nil
}
