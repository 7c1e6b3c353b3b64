package vuln

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"time"
)

// DefaultURL is where OSV publishes its dumps.
const DefaultURL = "https://osv-vulnerabilities.storage.googleapis.com"

// Limits of a download.
const (
	MaxDumpBytes    = 8 << 30
	downloadTimeout = 2 * time.Hour
)

// ErrNotModified means that a dump still has the ETag that was passed to Download.
var ErrNotModified = errors.New("the advisories have not changed")

// Mirror is a web server with the dumps of OSV, each at URL/ECOSYSTEM/all.zip.
type Mirror struct {
	URL      string
	Dir      string // holds a dump while it is read; "" for the temporary directory
	MaxBytes int64  // of a dump; 0 for MaxDumpBytes
}

// ParseURL parses the URL of a mirror. Its errors don't quote the URL, which may have a password.
func ParseURL(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || (u.Scheme != "https" && u.Scheme != "http") {
		return nil, errors.New("specify a URL like " + DefaultURL)
	}

	return u, nil
}

// Download fetches the dump for some releases, which must be one group of ByDump, and reduces it. etag may be empty.
func (m Mirror) Download(ctx context.Context, releases []Release, etag string) ([]Snapshot, error) {
	base, err := ParseURL(m.URL)
	if err != nil {
		return nil, err
	}

	// A zip file can't be read as a stream, and Ubuntu's is too large for memory.
	f, err := os.CreateTemp(m.Dir, ".advisories-*")
	if err != nil {
		return nil, fmt.Errorf("store the download: %w", err)
	}

	// Where an open file can be removed, doing so now leaves nothing behind even after a crash.
	if os.Remove(f.Name()) != nil {
		defer os.Remove(f.Name())
	}

	defer f.Close()

	ecosystem := releases[0].distribution().ecosystem
	etag, err = m.fetch(ctx, base.JoinPath(ecosystem, "all.zip").String(), etag, f)
	if err != nil {
		return nil, fmt.Errorf("download the advisories for %s from %s: %w", ecosystem, base.Host, err)
	}

	snapshots, err := readFile(ctx, f, releases)
	if err != nil {
		return nil, fmt.Errorf("read the download for %s from %s: %w", ecosystem, base.Host, err)
	}

	for i := range snapshots {
		snapshots[i].ETag = etag
	}

	return snapshots, nil
}

// fetch writes the body at an address to w, and returns its ETag.
func (m Mirror) fetch(ctx context.Context, address, etag string, w io.Writer) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, downloadTimeout)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return "", err
	}

	if etag != "" {
		req.Header.Set("If-None-Match", etag)
	}

	response, err := http.DefaultClient.Do(req)
	if withURL, ok := errors.AsType[*url.Error](err); ok {
		return "", withURL.Err // the URL may have a token
	} else if err != nil {
		return "", err
	}

	defer response.Body.Close()

	switch {
	case response.StatusCode == http.StatusNotModified && etag != "":
		return "", ErrNotModified
	case response.StatusCode != http.StatusOK:
		return "", fmt.Errorf("the server responded with status %d", response.StatusCode)
	}

	limit := cmp.Or(m.MaxBytes, MaxDumpBytes)
	n, err := io.Copy(w, io.LimitReader(response.Body, limit+1))
	if n > limit {
		return "", fmt.Errorf("there is room for only %d MiB of it", limit>>20)
	}

	const maxETag = 200
	etag = response.Header.Get("ETag")
	if len(etag) > maxETag {
		etag = ""
	}

	return etag, err
}
