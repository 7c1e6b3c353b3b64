package wire

import (
	"errors"
	"strconv"
	"testing"
)

func TestPreviewOfLargeApplicationFitsOneQuestion(t *testing.T) {
	steps := make([]Step, 10_000)
	for i := range steps {
		steps[i] = Step{Type: "files", Resource: "/srv/assets/" + Digest([]byte(strconv.Itoa(i))), Verb: VerbRelease}
	}

	data, err := Compress(steps)
	if err != nil {
		t.Fatal(err)
	}

	if got, err := Decompress[Step](data, len(steps)); err != nil || got[9999].Resource != steps[9999].Resource {
		t.Errorf("got %d steps: %v", len(got), err)
	}

	if _, err := Decompress[Step](data, 10); !errors.Is(err, ErrMalformed) {
		t.Errorf("above the limit: %v", err)
	}
}

func FuzzDecompress(f *testing.F) {
	seed, _ := Compress([]Prediction{{Effect: "removed"}, {Error: "no"}})
	f.Add(seed)
	f.Fuzz(func(t *testing.T, data []byte) {
		if list, err := Decompress[Prediction](data, 2); len(list) > 2 || (err != nil && !errors.Is(err, ErrMalformed)) {
			t.Errorf("%v, %v", list, err)
		}
	})
}
