package api

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/internal/jsonsize"
)

// bodyKind is the kind of body that an endpoint accepts.
type bodyKind int

const (
	noBody      bodyKind = iota // a body is ignored
	objectBody                  // a JSON object
	smallBody                   // a small JSON object, from callers who may have no account
	largeBody                   // a JSON object that may list thousands of files
	siteBody                    // a largeBody that also has the contents of files
	listBody                    // a JSON list
	uploadBody                  // a form with a part named file; the handler gets the file's content
	pictureBody                 // a small upload
	archiveBody                 // a large upload
	textBody                    // any bytes
	streamBody                  // the handler reads the request's Body itself, and bounds it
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
	case archiveBody, siteBody:
		return min(8*cfg.MaxContent, filetree.MaxArchive)
	case pictureBody:
		return min(1<<20, cfg.MaxContent)
	}

	return cfg.MaxBody
}

// unadmittedBody replaces the request's Body, so that a handler cannot read it except through readBody.
type unadmittedBody struct{}

// Read implements io.Reader.
func (unadmittedBody) Read([]byte) (int, error) { return 0, errNotAdmitted }

// Close implements io.Closer.
func (unadmittedBody) Close() error { return nil }

// decoderBytes is the memory that a zstd decoder may use for its window.
const decoderBytes = 8 << 20

// admitBody waits for a slot to hold a large body in memory. A body of unknown length may be compressed, so the
// decoder's memory is counted too.
func admitBody(c *call) error {
	size := c.req.ContentLength
	if size >= 0 && size <= smallContent {
		return nil
	}

	if err := c.reserveTransfer(); err != nil || size >= 0 {
		return err
	}

	return c.reserveMemory(decoderBytes)
}

// admitDecoding waits for a CPU slot before a large body is decoded. A document can take a hundred times the memory of
// its JSON, and its patterns have to be compiled.
func admitDecoding(c *call) error {
	if kind := c.endpoint.body; kind == largeBody || kind == siteBody ||
		(len(c.body) > smallContent && !kind.isUpload()) {
		return c.admitWithin(c.req.Context(), c.party())
	}

	return nil
}

// readBody reads the request's body into c.body and validates it for the endpoint's bodyKind. A large body first waits
// until its organization may use the memory. For streamBody it only hands the unread body to the handler. The request
// must already be authorized.
//
// It returns a TooLarge error for a body above the limit, status 408 for one that arrives too slowly, status 415 for an
// unsupported encoding, and an Invalid error for malformed JSON. It does nothing for a request that was stored to run
// later, whose body is already loaded.
func readBody(c *call) error {
	kind := c.endpoint.body
	if kind == noBody || c.gates.stored != nil {
		return nil
	}

	// compressHandler has already decoded gzip and zstd, so any remaining encoding is unsupported.
	if coding := c.req.Header.Get("Content-Encoding"); coding != "" && coding != "identity" {
		c.header.Set("Accept-Encoding", "gzip, zstd")
		return &statusError{
			http.StatusUnsupportedMediaType,
			model.Errorf(model.Invalid, "Content-Encoding: %q is not supported: send gzip, zstd, or the body as it is", coding),
		}
	}

	if kind == streamBody {
		c.req.Body = c.unread
		return admitBody(c)
	}

	limit := kind.limit(&c.srv.cfg)

	// The extra 64 KiB leave room for the multipart form around an upload. A body whose Content-Length is too large is
	// refused before it is sent, so that a client that waits for "100 Continue" reads the error.
	if c.req.ContentLength > limit+64<<10 {
		return model.Errorf(model.TooLarge, "the body is larger than %d bytes: it has %d", limit, c.req.ContentLength)
	}

	if err := admitBody(c); err != nil {
		return err
	}

	pace := &pacedBody{
		ReadCloser: c.unread,
		rc:         http.NewResponseController(c.writer),
		start:      time.Now(),
		length:     c.req.ContentLength,
		hold:       c.reserveMemory,
	}

	c.req.Body = http.MaxBytesReader(c.writer, pace, limit+64<<10)
	err := readWithin(c, kind, limit)

	// Restore the placeholder that fails all reads, so that handlers can only use c.body.
	c.req.Body = (unadmittedBody{})
	if err != nil {
		return pace.cause(err)
	}

	c.chargeBytes(int(pace.n))
	if time.Since(pace.start) > time.Second {
		c.setTimeout(c.srv.cfg.Timeout) // a slow body does not reduce the time for the request
		c.extendConnection(c.srv.cfg.Timeout + bodyGrace)
	}

	// Decoding a large document is expensive, so wait for a slot. Then check that a JSON body is an array or an object,
	// whichever the endpoint takes.
	if err := admitDecoding(c); err != nil || kind.isUpload() || kind == textBody {
		return err
	}

	if err := kind.checkValues(c.body); err != nil {
		return model.Errorf(model.TooLarge, "%v: split it", err)
	}

	if kind == listBody {
		return checkDocument(c, '[')
	}

	return checkDocument(c, '{')
}

// Limits on the values in a JSON body, which decide how much memory it takes to decode.
const (
	maxBodyValues = 500_000
	maxSiteValues = 1_500_000
)

func (k bodyKind) checkValues(body []byte) error {
	if k == siteBody {
		return jsonsize.Check("the site", body, maxSiteValues)
	}

	return jsonsize.Check("the body", body, maxBodyValues)
}

// readWithin reads a body of at most limit bytes into c.body.
func readWithin(c *call, want bodyKind, limit int64) error {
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
	return nil
}

// readUpload returns the content of the part named "file" in a multipart form (contract section 1.3), and ignores other
// parts. It returns Invalid if there is no such part, and TooLarge if the part has more than limit bytes.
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

		// Read one byte more than the limit, to tell a file that just fits from one that is too large.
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

	return &model.Error{
		Code:     model.Invalid,
		Messages: []string{"the body broke off before its end, or is not what Content-Encoding says"},
		Err:      err,
	}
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
	rc     *http.ResponseController
	start  time.Time
	n      int64 // bytes received
	late   bool
	length int64 // Content-Length, or -1 if unknown

	hold    func(bytes int) error // counts bytes in memory
	held    int64
	refused error // the error from hold, if any
}

// Read reads from the body. It fails if the body is too slow, or if the organization has no memory left for it.
func (b *pacedBody) Read(p []byte) (int, error) {
	if b.n > max(b.held, smallContent) {
		next := 2 * b.n // a buffer grows by doubling
		if b.length > 0 {
			next = min(next, b.length)
		}

		if b.refused = b.hold(int(next - b.held)); b.refused != nil {
			return 0, b.refused
		}

		b.held = next
	}

	// An error means that the connection has no deadlines.
	_ = b.rc.SetReadDeadline(b.start.Add(bodyGrace + time.Duration(b.n)*time.Second/minRate))
	n, err := b.ReadCloser.Read(p)
	b.n += int64(n)
	b.late = b.late || errors.Is(err, os.ErrDeadlineExceeded)
	return n, err
}

// cause returns the real reason why reading failed with err: no memory was left, or the body was too slow. Otherwise it
// returns err.
func (b *pacedBody) cause(err error) error {
	if b.refused != nil {
		return b.refused
	}

	if !b.late {
		return err
	}

	return &statusError{http.StatusRequestTimeout, model.Errorf(model.Invalid,
		"the body comes too slowly: %d bytes in %s, and at least %d a second are waited for",
		b.n, time.Since(b.start).Round(time.Second), minRate)}
}
