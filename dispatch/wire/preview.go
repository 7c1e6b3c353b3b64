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
	Effect string `json:"effect,omitempty"` // of VerbRelease: removed, restored, stopped, stays or absent
	Detail string `json:"detail,omitempty"` // what is restored, or why the resource stays
	Error  string `json:"error,omitempty"`  // why the step would fail
}

// MaxPreview is the maximum size in bytes of the compressed steps or predictions of SubjectPreview.
const MaxPreview = 700 << 10

// Compress encodes the steps or predictions of SubjectPreview. It fails if they exceed MaxPreview.
func Compress[T Step | Prediction](list []T) ([]byte, error) {
	var b bytes.Buffer
	w, err := flate.NewWriter(&b, flate.DefaultCompression)
	if err == nil {
		err = errors.Join(json.NewEncoder(w).Encode(list), w.Close())
	}

	if err == nil && b.Len() > MaxPreview {
		err = fmt.Errorf("%d steps are too many for one question", len(list))
	}

	return b.Bytes(), err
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
