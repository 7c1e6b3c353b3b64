package api

import (
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// tagOf returns the ETag of a response: the epoch and a digest of the body. A row's version would not do, since
// documents are made of many rows and differ by caller.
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
func (c *call) withNotModified(response reply) reply {
	if c.hasCurrent(response) {
		return reply{status: http.StatusNotModified, tag: response.tag}
	}

	return response
}

// hasCurrent reports whether If-None-Match names the response.
func (c *call) hasCurrent(response reply) bool {
	for _, tag := range tags(c.req.Header, "If-None-Match") {
		if response.tag != "" && (tag == "*" || strings.TrimPrefix(tag, "W/") == response.tag) {
			return true
		}
	}

	return false
}

// checkConditions refuses a write if the object has changed since its sender read it (If-Match), or if there is one
// that must not be (If-None-Match, mostly *). It compares with the response to a GET of the same path, with or without
// masked secrets (obfuscate) and contents. The transaction reads it, so it still holds when the write is committed.
func (c *call) checkConditions(tx *state.Tx) error {
	want := tags(c.req.Header, "If-Match")
	unwanted := tags(c.req.Header, "If-None-Match")
	if c.isRead() { // a GET that writes compares with its own response
		unwanted = nil
	}

	if len(want)+len(unwanted) == 0 {
		return nil
	}

	route, params, _, ok := c.srv.matcher.Match(http.MethodGet, c.segs)
	end := c.srv.endpoints[route.Name]
	if !ok || end.read == nil {
		return model.Errorf(model.Invalid,
			"this path cannot be read, so there is no version to compare with: leave out If-Match and If-None-Match")
	}

	text := "it has changed since you read it"
	queries := []url.Values{nil, {"obfuscate": {"true"}}}
	if route.HasQuery("contents") {
		queries = append(queries, url.Values{"contents": {"true"}}, url.Values{"contents": {"true"}, "obfuscate": {"true"}})
	}

	for _, query := range queries {
		result := *c
		result.route = route
		result.endpoint = end
		result.params = params
		result.query = query
		result.body = nil
		at, err := result.scope(tx)
		if err != nil {
			return err
		}

		value, err := end.read(&result, tx, at)
		if len(want) == 0 && model.CodeOf(err) == model.NotFound {
			return nil
		}

		if err != nil {
			return err
		}

		response, err := result.encode(value)
		if err != nil {
			return err
		}

		now := tagOf(tx.Epoch(), response)
		if slices.ContainsFunc(unwanted, func(tag string) bool {
			return tag == "*" || strings.TrimPrefix(tag, "W/") == now
		}) {
			return model.Errorf(model.Changed, "If-None-Match: it exists already: leave the header out to change or delete it")
		}

		epoch, _, _ := strings.Cut(now, "-")
		for _, tag := range want {
			if tag == "*" || tag == now {
				return nil
			}

			if of, _, ok := strings.Cut(strings.TrimPrefix(tag, "W/"), "-"); ok && of != epoch {
				text = "that version is of another epoch, before the cluster was restored or recovered"
			}
		}
	}

	if len(want) == 0 {
		return nil
	}

	return model.Errorf(model.Changed, "If-Match: %s: read it again, and decide again", text)
}
