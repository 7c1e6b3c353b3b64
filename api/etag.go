package api

import (
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// tagOf returns the ETag of a response: the epoch and a digest of the body. A row's version would not work, because a
// document is built from many rows and differs by caller.
func tagOf(epoch uint64, r reply) string {
	sum := sha256.Sum256(r.body)
	return `"` + strconv.FormatUint(epoch, 10) + "-" + hex.EncodeToString(sum[:16]) + `"`
}

// tags returns the entity tags in a header. The ETag of a compressed response ends with its encoding, which is removed
// here. Muster's tags have no comma.
func tags(h http.Header, name string) []string {
	list := strings.FieldsFunc(strings.Join(h.Values(name), ","), func(r rune) bool { return r == ',' || r == ' ' })
	for i, tag := range list {
		list[i] = strings.Replace(strings.Replace(tag, `-gzip"`, `"`, 1), `-zstd"`, `"`, 1)
	}

	return list
}

// withNotModified returns 304 if the caller has the response already.
func withNotModified(c *call, response reply) reply {
	if clientHasResponse(c, response) {
		return reply{status: http.StatusNotModified, tag: response.tag}
	}

	return response
}

// clientHasResponse reports whether the header If-None-Match names the response's ETag.
func clientHasResponse(c *call, response reply) bool {
	return response.tag != "" && matchesWeakly(tags(c.req.Header, "If-None-Match"), response.tag)
}

// checkConditions enforces the headers If-Match and If-None-Match of a change, and returns a Changed error if one of
// them fails. If-Match requires that the object is still as the client read it. If-None-Match, usually *, requires that
// the object does not exist.
//
// ETags are digests of responses, so the current one is computed by running a GET of the same path. That GET reads
// through the transaction, so the condition still holds at the commit.
func checkConditions(c *call, tx *state.Tx) error {
	ifMatch := tags(c.req.Header, "If-Match")
	ifNoneMatch := tags(c.req.Header, "If-None-Match")
	if c.isRead() { // for a GET that changes something, If-None-Match refers to its own response
		ifNoneMatch = nil
	}

	if len(ifMatch)+len(ifNoneMatch) == 0 {
		return nil
	}

	route, params, ok := FindRoute(http.MethodGet, c.segments)
	if !ok || c.srv.endpoints[route.Name].read == nil {
		return model.Errorf(model.Invalid,
			"this path cannot be read, so there is no version to compare with: leave out If-Match and If-None-Match")
	}

	// The ETag depends on the query with which the client read the object, so try each possible one.
	for _, query := range taggedQueries(route) {
		get := *c
		get.route = route
		get.endpoint = c.srv.endpoints[route.Name]
		get.params = params
		get.query = query
		get.body = nil

		current, err := currentTag(&get, tx)
		switch {
		// If-None-Match is satisfied by an object that does not exist.
		case len(ifMatch) == 0 && isMissing(err):
			return nil
		case err != nil:
			return err
		case matchesWeakly(ifNoneMatch, current):
			return model.Errorf(model.Changed, "If-None-Match: it exists already: leave the header out to change or delete it")
		case slices.Contains(ifMatch, "*") || slices.Contains(ifMatch, current):
			return nil
		}
	}

	if len(ifMatch) == 0 {
		return nil
	}

	return errVersionChanged(ifMatch, tx.Epoch())
}

// taggedQueries returns the queries with which a client may have read an object: with or without masked secrets or the
// contents of files. Each has a different ETag.
func taggedQueries(route spec.Route) []url.Values {
	queries := []url.Values{nil, {"obfuscate": {"true"}}}
	if route.HasQuery("contents") {
		queries = append(queries, url.Values{"contents": {"true"}}, url.Values{"contents": {"true"}, "obfuscate": {"true"}})
	}

	return queries
}

// currentTag runs the read endpoint of get in a transaction and returns the ETag of its response. A NotFound error from
// the handler is wrapped in missingError.
func currentTag(get *call, tx *state.Tx) (string, error) {
	at, err := get.scope(tx)
	if err != nil {
		return "", err
	}

	value, err := get.endpoint.read(get, tx, at)
	if model.CodeOf(err) == model.NotFound {
		return "", missingError{err}
	}

	if err != nil {
		return "", err
	}

	response, err := get.encode(value)
	if err != nil {
		return "", err
	}

	return tagOf(tx.Epoch(), response), nil
}

// matchesWeakly reports whether the tags of an If-None-Match header match an ETag.
func matchesWeakly(tags []string, current string) bool {
	return slices.ContainsFunc(tags, func(tag string) bool {
		return tag == "*" || strings.TrimPrefix(tag, "W/") == current
	})
}

// errVersionChanged returns the error for an If-Match header none of whose tags is current.
func errVersionChanged(wanted []string, epoch uint64) error {
	reason := "it has changed since you read it"
	currentPrefix := `"` + strconv.FormatUint(epoch, 10)
	for _, tag := range wanted {
		if prefix, _, ok := strings.Cut(strings.TrimPrefix(tag, "W/"), "-"); ok && prefix != currentPrefix {
			reason = "that version is of another epoch, before the cluster was restored or recovered"
		}
	}

	return model.Errorf(model.Changed, "If-Match: %s: read it again, and decide again", reason)
}
