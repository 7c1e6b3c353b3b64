package libvirt

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path"
	"strings"
	"sync/atomic"
	"time"

	virt "github.com/digitalocean/go-libvirt"

	"github.com/muster-hq/muster/drivers"
)

// download is a file that the node fetches for the hypervisor.
type download struct{ setting, url, part string }

// publicURL returns a URL without the parts that may hold a secret.
func publicURL(text string) string {
	u, err := url.Parse(text)
	if err != nil {
		return "URL"
	}

	return (&url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}).String()
}

// open sends a GET request for a download, starting at byte offset. On success the status is 200 (the whole file), 206
// (the rest of it) or 416 (nothing is left), and the caller closes the body.
//
// Errors name the download's setting and omit the parts of the URL that may be secret. They are temporary for network
// failures and for the statuses 5xx, 408 and 429, and final otherwise.
func (s *session) open(ctx context.Context, d download, offset uint64) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, d.url, nil)
	if err != nil || (request.URL.Scheme != "http" && request.URL.Scheme != "https") {
		return nil, drivers.Invalid(d.setting, "specify a URL that begins with http:// or https://")
	}

	if offset > 0 {
		request.Header.Set("Range", fmt.Sprintf("bytes=%d-", offset))
	}

	client := http.Client{Transport: &http.Transport{
		DialContext:            s.call.Reach.DialContext,
		DisableKeepAlives:      true,
		DisableCompression:     true,
		TLSHandshakeTimeout:    connectTimeout,
		ResponseHeaderTimeout:  connectTimeout,
		MaxResponseHeaderBytes: 64 << 10,
	}}

	response, err := client.Do(request)

	// Unavailable makes a temporary error, and Invalid a final one. A connection error is final if the address is not
	// allowed.
	fail := drivers.Unavailable
	if err != nil {
		if drivers.IsFinal(err) {
			fail = drivers.Invalid
		}

		// Unwrap the error, because it quotes the whole URL, including any credentials.
		return nil, fail(d.setting, "%s cannot be downloaded: %v", publicURL(d.url), errors.Unwrap(err))
	}

	switch code := response.StatusCode; {
	case code == http.StatusOK,
		offset > 0 && (code == http.StatusPartialContent || code == http.StatusRequestedRangeNotSatisfiable):
		return response, nil
	case code < 500 && code != http.StatusTooManyRequests && code != http.StatusRequestTimeout:
		fail = drivers.Invalid
	}

	response.Body.Close()
	return nil, fail(d.setting, "%s answers %d %s", publicURL(d.url),
		response.StatusCode, http.StatusText(response.StatusCode))
}

// probe returns the size of a download, or 0 if its server does not say.
func (s *session) probe(ctx context.Context, d download) (uint64, error) {
	response, err := s.open(ctx, d, 0)
	if err != nil {
		return 0, err
	}

	response.Body.Close()
	return uint64(max(response.ContentLength, 0)), nil
}

// progress returns a writer that counts bytes and reports them. total is 0 if it is unknown.
func (s *session) progress(what string, done, total uint64) io.Writer {
	var last time.Time
	return writerFunc(func(p []byte) (int, error) {
		done += uint64(len(p))
		if time.Since(last) >= time.Second {
			last = time.Now()
			amount := fmt.Sprintf("%d MiB", done>>20)
			if total > 0 {
				amount = fmt.Sprintf("%d %%", 100*done/total)
			}

			s.call.Report(drivers.StepImage, what+": "+amount)
		}

		return len(p), nil
	})
}

// untilError is a reader that turns any error into io.EOF. An upload then ends cleanly, and libvirt keeps the data that
// has arrived. The caller checks failed and room afterwards.
type untilError struct {
	r      io.Reader
	failed atomic.Bool
	room   atomic.Int64 // bytes that may follow; below 0 the stream ends too
}

// Read implements io.Reader.
func (u *untilError) Read(p []byte) (int, error) {
	n, err := u.r.Read(p)
	if u.room.Add(-int64(n)) < 0 {
		return 0, io.EOF
	}

	if err != nil {
		u.failed.Store(err != io.EOF)
		return n, io.EOF
	}

	return n, nil
}

func (s *session) fileSize(ref virt.StorageVol) (uint64, error) {
	_, _, size, err := s.rpc.StorageVolGetInfoFlags(ref, uint32(virt.StorageVolGetPhysical))
	return size, wrap("read the size of "+ref.Name, err)
}

// fetch streams a download through this node into the volume name. If the volume already has data, it requests only the
// remaining bytes and returns resumed as true. what describes the download in progress reports.
//
// An interrupted download returns a temporary error and keeps its data for the next call. A download that would fill
// the pool is deleted, and returns a final error.
func (p *plan) fetch(ctx context.Context, d download, name, what string) (resumed bool, err error) {
	p.call.Report(drivers.StepImage, what)

	// Create the volume if it is missing, and refresh the pool to learn its free space.
	if err := p.pool.touch(name); err != nil {
		return false, err
	}

	if err := p.pool.reload(); err != nil {
		return false, err
	}

	offset, err := p.fileSize(p.pool.volumeRef(name))
	if err != nil {
		return false, err
	}

	resumed = offset > 0
	maxFileSize := int64(offset+p.pool.free) - minFreeSpace // a full pool would pause all its machines
	response, err := p.open(ctx, d, offset)
	if err != nil {
		return resumed, err
	}
	defer response.Body.Close()

	switch response.StatusCode {
	case http.StatusRequestedRangeNotSatisfiable: // the volume already has the whole file
		return resumed, nil
	case http.StatusOK: // the server sends the file from its start
		offset = 0
	}

	var total uint64
	if response.ContentLength > 0 {
		total = offset + uint64(response.ContentLength)
	}

	// untilError ends the upload cleanly if the download fails or the room is used up, so that libvirt keeps the data so
	// far. Both cases are checked below.
	body := &untilError{r: io.TeeReader(response.Body, p.progress(what, offset, total))}
	body.room.Store(maxFileSize - int64(offset))
	if err := p.rpc.StorageVolUpload(p.pool.volumeRef(name), body, offset, 0, 0); err != nil {
		return resumed, wrap(what, err)
	}

	if body.room.Load() < 0 {
		if err := p.pool.delete(name); err != nil {
			return resumed, err
		}

		return resumed, drivers.Invalid(d.setting, "%s is too large for the pool %q: free some space",
			publicURL(d.url), p.handle.Pool)
	}

	if body.failed.Load() {
		return resumed, drivers.Unavailable(d.setting, "the download of %s broke off", publicURL(d.url))
	}

	return resumed, nil
}

// fetchInstaller downloads kernel and initrd together, so that they match each other and the mirror.
func (p *plan) fetchInstaller(ctx context.Context) error {
	for _, d := range p.installerDownloads() {
		if err := p.pool.delete(p.part(d.part)); err != nil {
			return err
		}

		if _, err := p.fetch(ctx, d, p.part(d.part), "copying the installer's "+d.part); err != nil {
			return err
		}
	}

	return p.pool.touch(p.fetchedMarker())
}

// fetchImage downloads the machine's base image into the pool, verifies its checksum and format, and then creates the
// marker volume that declares it complete. An image that fails verification is deleted. Machines of one organization
// share images with the same checksum.
func (p *plan) fetchImage(ctx context.Context) error {
	name := p.imageName(p.checksum)
	label := path.Base(publicURL(p.image))
	if v, err := p.pool.verifiedImage(name); v != nil || err != nil {
		return err // another call has just finished
	}

	// A marker can be left over from an image that someone deleted or modified.
	if err := p.pool.deleteAll(name + okInfix); err != nil {
		return err
	}

	resumed, err := p.fetch(ctx, download{setting: keyImage, url: p.image}, name, "copying image "+label)
	if err != nil {
		return err
	}

	if err := p.rpc.StoragePoolRefresh(p.pool.ref, 0); err != nil {
		return wrap("detect the format of the image", err)
	}

	v, err := p.pool.get(name)
	if err != nil {
		return err
	}

	if v == nil {
		return errors.New("the image was deleted while it was copied")
	}

	err = p.verifyImage(v, label)
	if err == nil {
		// The marker is an empty volume. Its name also stores the label under which the image is listed.
		return p.pool.touch(name + okInfix + url.QueryEscape(fmt.Sprintf("%.50s", label)))
	}

	// A temporary error, such as a lost connection, says nothing about the image, so keep it.
	if !drivers.IsFinal(err) {
		return err
	}

	// The bytes from the earlier attempt may be the cause, so make the error temporary and download from the start.
	if resumed {
		err = errors.New("the resumed download of the image is damaged, and starts again")
	}

	return cmp.Or(p.pool.delete(name), err)
}

// verifyImage checks the content and then the format of a downloaded image.
func (p *plan) verifyImage(v *volume, label string) error {
	// head is the first bytes of the image.
	head, err := p.verify(v, label)
	if err != nil {
		return err
	}

	return checkFormat(v, head)
}

// verify reads a volume back from the hypervisor, and returns a final error if its checksum differs from the
// distribution's. It returns the first 512 bytes for checkFormat. label names the image in messages.
func (p *plan) verify(v *volume, label string) (head []byte, err error) {
	size, err := p.fileSize(v.ref)
	if err != nil {
		return nil, err
	}

	sum := p.newHash()
	keepHead := writerFunc(func(data []byte) (int, error) {
		head = append(head, data[:min(len(data), 512-len(head))]...)
		return len(data), nil
	})

	if err := p.rpc.StorageVolDownload(v.ref, io.MultiWriter(sum, keepHead, p.progress("verifying image "+label, 0, size)),
		0, 0, 0); err != nil {
		return nil, wrap("verify the image", err)
	}

	if actual := hex.EncodeToString(sum.Sum(nil)); actual != p.checksum {
		return nil, drivers.Invalid(keyChecksum,
			"the image %s has another checksum, %s:%s: compare both with the publisher's", label, p.algorithm, actual)
	}

	p.call.Report(drivers.StepImage, "verified image "+label)
	return head, nil
}

// checkFormat refuses a downloaded image that cannot boot, or that would show the guest other files of the hypervisor.
func checkFormat(v *volume, head []byte) error {
	for _, magic := range []string{"\x1f\x8b", "\xfd7zXZ", "\x28\xb5\x2f\xfd", "BZh", "PK\x03\x04"} {
		if bytes.HasPrefix(head, []byte(magic)) {
			return drivers.Invalid(keyImage, "the file is an archive: specify an image in the format qcow2 or raw")
		}
	}

	switch {
	case v.format == formatRaw:
		return nil
	case v.format != formatQCOW2 || len(head) < qcow2Header:
		return drivers.Invalid(keyImage, "the file has the format %s: specify an image in the format qcow2 or raw",
			strings.ToUpper(v.format))
	case v.backing != "" || hasDataFile(head):
		return drivers.Invalid(keyImage, "the image refers to another file: make it complete with qemu-img convert")
	}

	return nil
}

// qcow2Header is how many bytes hasDataFile needs.
const qcow2Header = 80

// hasDataFile reports whether the header of a qcow2 file says that its data is in another file.
func hasDataFile(head []byte) bool {
	const version, features, externalData = 7, 79, 1 << 2 // two offsets and a flag
	return head[version] >= 3 && head[features]&externalData != 0
}
