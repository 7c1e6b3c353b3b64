package api

import (
	"net/http"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// origins are the web pages on other hosts that may use the API in browsers.
type origins []string

// parseOrigins checks the origins: each has a scheme and a host, as browsers send it. The wildcard is refused.
func parseOrigins(all []string, cross *http.CrossOriginProtection) (origins, error) {
	for _, o := range all {
		if strings.ContainsAny(o, "*, ") || o == "null" {
			return nil, model.Errorf(model.Invalid,
				"origin %q: specify a scheme and a host each, like https://console.example.org; "+
					"allowing any origin is not possible",
				o)
		}

		if err := cross.AddTrustedOrigin(o); err != nil {
			return nil, model.Errorf(model.Invalid,
				"origin %q: specify a scheme and a host, like https://console.example.org: %v",
				o, err)
		}
	}

	return origins(all), nil
}

// allow sets the CORS response headers in w if a request comes from an allowed origin. It does not allow cookies, so
// such pages must authenticate with headers. The result reports whether the request is a preflight, which needs no
// other response.
func (o origins) allow(w http.Header, r *http.Request) (done bool) {
	if len(o) == 0 {
		return false
	}

	// The response depends on the origin even if that is not allowed, and caches must know that.
	w.Add("Vary", "Origin")
	origin := r.Header.Get("Origin")
	if !slices.Contains(o, origin) {
		return false
	}

	w.Set("Access-Control-Allow-Origin", origin)

	// For an actual request, list the response headers that the page's scripts may read.
	if r.Method != http.MethodOptions || r.Header.Get("Access-Control-Request-Method") == "" {
		w.Set("Access-Control-Expose-Headers", strings.Join([]string{
			"ETag", "Retry-After", spec.HeaderRequestID, spec.HeaderIndex, spec.HeaderEpoch, spec.HeaderAge, spec.HeaderReplayed,
			spec.HeaderRollout, spec.HeaderBatch, spec.HeaderWarning, spec.HeaderChanges, spec.HeaderDeleting,
			spec.HeaderRevision, spec.HeaderAwaitedBy,
		}, ", "))

		return false
	}

	w.Set("Access-Control-Allow-Methods", "GET, HEAD, POST, PUT, DELETE")
	w.Set("Access-Control-Allow-Headers", strings.Join([]string{
		"Authorization", "Content-Type", "Content-Encoding", "If-Match", "If-None-Match", "Last-Event-ID", "Prefer",
		spec.HeaderAppKey, spec.HeaderJWT, spec.HeaderTOTP, spec.HeaderPassword,
		spec.HeaderIdempotencyKey, spec.HeaderRequestID,
	}, ", "))

	w.Set("Access-Control-Max-Age", "600")
	return true
}
