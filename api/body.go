package api

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/filetree"
)

// bodyKind is the kind of body that an endpoint accepts.
type bodyKind int

const (
	noBody      bodyKind = iota // a body is ignored
	objectBody                  // a JSON object
	smallBody                   // a small JSON object, from callers who may have no account
	largeBody                   // a JSON object that may list thousands of files
	listBody                    // a JSON list
	uploadBody                  // a form with a part named file; the handler gets the file's content
	pictureBody                 // a small upload
	archiveBody                 // a large upload
)

func (k bodyKind) isUpload() bool { return k == uploadBody || k == pictureBody || k == archiveBody }

// limit returns the largest size of the body in bytes.
func (k bodyKind) limit(cfg *Config) int64 {
	switch k {
	case smallBody:
		return min(64<<10, cfg.MaxBody)
	case uploadBody:
		return cfg.MaxContent
	case largeBody:
		return 4 * cfg.MaxBody
	case archiveBody:
		return min(8*cfg.MaxContent, filetree.MaxArchive)
	case pictureBody:
		return min(1<<20, cfg.MaxContent)
	}
	return cfg.MaxBody
}

// readBody reads and checks the body.
func (c *call) readBody() error {
	want := c.endpoint.body
	if want == noBody {
		return nil
	}
	if coding := c.req.Header.Get("Content-Encoding"); coding != "" && coding != "identity" { // gzip and zstd are already decoded
		c.header.Set("Accept-Encoding", "gzip, zstd")
		return &statusError{http.StatusUnsupportedMediaType, model.Errorf(model.Invalid, "Content-Encoding: %q is not supported: send gzip, zstd, or the body as it is", coding)}
	}
	if want.isUpload() {
		if err := c.holdContent(); err != nil {
			return err
		}
	}
	limit := want.limit(&c.srv.cfg)
	// An upload's form adds some bytes. A body whose Content-Length is too large is refused before it is sent: a client
	// that waits for "100 Continue", as the published one does, reads the error.
	if c.req.ContentLength > limit+64<<10 {
		return model.Errorf(model.TooLarge, "the body is larger than %d bytes: it has %d", limit, c.req.ContentLength)
	}
	pace := &pacedBody{ReadCloser: c.req.Body, rc: http.NewResponseController(c.writer), start: time.Now()}
	c.req.Body = http.MaxBytesReader(c.writer, pace, limit+64<<10)
	if err := c.readWithin(want, limit); err != nil {
		return pace.timeoutError(err)
	}
	c.chargeBytes(int(pace.n))
	if time.Since(pace.start) > time.Second {
		c.setTimeout(c.srv.cfg.Timeout) // a slow body does not reduce the time for the request
		c.extendConnection(c.srv.cfg.Timeout + bodyGrace)
	}
	return nil
}

// readWithin reads and checks a body of at most limit bytes.
func (c *call) readWithin(want bodyKind, limit int64) error {
	if want.isUpload() {
		content, err := readUpload(c.req, limit)
		c.body = content
		return err
	}
	// Content-Length sets the size of the buffer, up to a limit.
	buf := bytes.NewBuffer(make([]byte, 0, min(max(c.req.ContentLength, 0), 64<<10)+bytes.MinRead))
	if _, err := buf.ReadFrom(c.req.Body); err != nil {
		return bodyError(err, limit)
	}
	b := buf.Bytes()
	if int64(len(b)) > limit {
		return model.Errorf(model.TooLarge, "the body is larger than %d bytes", limit)
	}
	c.body = b
	if want == listBody {
		return checkJSON(b, '[')
	}
	return checkJSON(b, '{')
}

// readUpload returns the content of the form's part named file (contract section 1.3). Other parts are ignored.
func readUpload(r *http.Request, limit int64) ([]byte, error) {
	form, err := r.MultipartReader()
	if err != nil {
		return nil, model.Errorf(model.Invalid, "an upload must be multipart/form-data with one part named file")
	}
	for {
		part, err := form.NextRawPart()
		if errors.Is(err, io.EOF) {
			return nil, model.Errorf(model.Invalid, "the form has no part named file")
		}
		if err != nil {
			return nil, bodyError(err, limit)
		}
		if part.FormName() != "file" {
			continue
		}
		b, err := io.ReadAll(io.LimitReader(part, limit+1))
		if err != nil {
			return nil, bodyError(err, limit)
		}
		if int64(len(b)) > limit {
			return nil, model.Errorf(model.TooLarge, "the file is larger than %d bytes", limit)
		}
		return b, nil
	}
}

func bodyError(err error, limit int64) error {
	if errors.As(err, new(*http.MaxBytesError)) {
		return model.Errorf(model.TooLarge, "the body is larger than %d bytes", limit)
	}
	return &model.Error{Code: model.Invalid, Messages: []string{"the body broke off before its end, or is not what Content-Encoding says"}, Err: err}
}

// The minimum rate of a body: after bodyGrace its average must be minRate bytes a second. So a client that sends a
// byte now and then holds a connection for seconds only, and slow networks still work.
const (
	bodyGrace = 10 * time.Second
	minRate   = 8 << 10
)

// pacedBody reads a body, and fails if it arrives below the minimum rate.
type pacedBody struct {
	io.ReadCloser
	rc    *http.ResponseController
	start time.Time
	n     int64 // bytes received
	late  bool
}

// Read fails when the body is too slow.
func (b *pacedBody) Read(p []byte) (int, error) {
	// An error means that the connection has no deadlines.
	_ = b.rc.SetReadDeadline(b.start.Add(bodyGrace + time.Duration(b.n)*time.Second/minRate))
	n, err := b.ReadCloser.Read(p)
	b.n += int64(n)
	b.late = b.late || errors.Is(err, os.ErrDeadlineExceeded)
	return n, err
}

// timeoutError returns a "too slow" error in place of err if the deadline caused err.
func (b *pacedBody) timeoutError(err error) error {
	if !b.late {
		return err
	}
	return &statusError{http.StatusRequestTimeout, model.Errorf(model.Invalid,
		"the body comes too slowly: %d bytes in %s, and at least %d a second are waited for", b.n, time.Since(b.start).Round(time.Second), minRate)}
}
