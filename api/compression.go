package api

import (
	"fmt"
	"net/http"

	"github.com/klauspost/compress/gzhttp"
)

// minCompressed is the smallest response in bytes that is compressed. Smaller ones fit into one packet.
const minCompressed = 1400

// compressHandler compresses the responses of h and decompresses request bodies, with gzip or zstd.
func compressHandler(h http.Handler) (http.Handler, error) {
	wrap, err := gzhttp.NewWrapper(gzhttp.MinSize(minCompressed),
		gzhttp.SuffixETag("-gzip"), gzhttp.AllowCompressedRequests(true),
		gzhttp.AcceptRequestEncodings(gzhttp.EncodingGzip|gzhttp.EncodingZstd),
		gzhttp.ContentTypeFilter(func(kind string) bool {
			return kind == kindJSON
		}))
	if err != nil {
		return nil, fmt.Errorf("compress responses: %w", err)
	}

	compressed := wrap(h)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if wantsWebSocket(r) { // the wrapper would hold back the status 101
			h.ServeHTTP(w, r)
			return
		}

		compressed.ServeHTTP(w, r)
	}), nil
}

// isCompressible reports whether a response may be compressed. If a response has both a secret and text that an
// attacker chose, its compressed size reveals the secret (the BREACH attack). So only reads without secrets are
// compressed.
func isCompressible(c *call, r reply) bool {
	return c.isRead() && r.status == http.StatusOK && !c.showsSecret &&
		(c.endpoint.secrets == noSecrets || c.endpoint.secrets == marksSecrets)
}
