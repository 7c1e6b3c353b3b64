package wire

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
)

func FuzzStreamHello(f *testing.F) {
	f.Add([]byte("\x00\x22" + `{"id":"i","node":"n","secret":"s"}rest`))
	f.Add([]byte("\xff\xff" + strings.Repeat("x", 1000)))
	f.Fuzz(func(t *testing.T, data []byte) {
		r := bytes.NewReader(data)
		hello, err := ReadStreamHello(r)
		if read := len(data) - r.Len(); read > 2+maxStreamHello {
			t.Fatalf("%d bytes were read", read)
		}

		if err != nil {
			return
		}

		var sent bytes.Buffer
		err = hello.Present(struct {
			io.Reader
			io.Writer
		}{strings.NewReader("A"), &sent})
		if errors.Is(err, ErrMalformed) {
			return // escapes have made it too long
		}

		if again, againErr := ReadStreamHello(&sent); err != nil || againErr != nil || again != hello {
			t.Errorf("%+v became %+v: %v, %v", hello, again, err, againErr)
		}
	})
}
