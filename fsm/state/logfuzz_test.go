package state

import (
	"errors"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
)

// FuzzLogChunk decodes arbitrary bytes as a log's row. A row that decodes must survive being encoded again.
func FuzzLogChunk(f *testing.F) {
	enc, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
	if err != nil {
		f.Fatal(err)
	}

	dec, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(1<<20))
	if err != nil {
		f.Fatal(err)
	}

	f.Add([]byte{logOpen, 0, 0, 0, 0, 0, 0, 0, 7, 4, 1, 2, 'a', 'b', 3, 2, 2, 'c'})
	c, err := decodeChunk([]byte{logOpen, 0, 0, 0, 0, 0, 0, 0, 7, 4, 1, 2, 'a', 'b', 3, 2, 2, 'c'}, nil)
	if err != nil || c.n != 2 || c.first != 7 || !c.from.Equal(time.Unix(0, 1)) {
		f.Fatalf("%+v, %v", c, err)
	}

	f.Add(c.encode(logPlain, c.body))
	f.Add(c.encode(logZstd, enc.EncodeAll(c.body, nil)))
	f.Fuzz(func(t *testing.T, data []byte) {
		c, err := decodeChunk(data, dec)
		if err != nil {
			if !errors.Is(err, ErrDecode) {
				t.Errorf("error %v", err)
			}

			return
		}

		again, err := decodeChunk(c.encode(logZstd, enc.EncodeAll(c.body, nil)), dec)
		if err != nil || again.n != c.n || again.first != c.first || string(again.body) != string(c.body) {
			t.Errorf("%+v became %+v, %v", c, again, err)
		}
	})
}

// A range of times must find the chunk if the cluster's time was set back between its records.
func TestLogChunkSpansItsEarliestAndLatestRecord(t *testing.T) {
	c, err := decodeChunk([]byte{logOpen, 0, 0, 0, 0, 0, 0, 0, 7, 2, 1, 10, 2, 2, 18, 2, 3, 2}, nil) // at 5, 9 and 1 ns
	if err != nil || c.from.UnixNano() != 1 || c.to.UnixNano() != 9 {
		t.Errorf("%+v, %v", c, err)
	}
}
