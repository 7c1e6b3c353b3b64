package api

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"net/url"
	"slices"
	"strconv"

	"github.com/muster-hq/muster/fsm/model"
)

// Limits of a page, in items.
const (
	defaultPage = 100
	maxPage     = 1000
)

// pager is a list that can be divided into pages.
type pager interface {
	Page(after string, limit int) (page any, last string, more bool)
}

// paginate returns one page of a list if the query has limit or cursor. Without them, a list is complete (contract
// section 1.3). A value that is not a list is returned unchanged.
//
// A page starts after the identifier of the previous page's last item, not after a number of items. So no item is
// repeated or skipped when others create and delete items in between.
func paginate(c *call, epoch uint64, value any) (any, error) {
	if !c.query.Has("limit") && !c.query.Has("cursor") {
		return value, nil
	}

	whole, ok := value.(pager)
	if !ok {
		return value, nil
	}

	limit, after, err := parsePageBounds(c, epoch, defaultPage, maxPage)
	if err != nil {
		return nil, err
	}

	part, last, more := whole.Page(after, limit)
	if !more {
		return part, nil
	}

	return part.(interface{ WithCursor(string) any }).WithCursor(encodeListCursor(c, epoch, last)), nil
}

// parsePageBounds returns the page size that the query asks for, between 1 and most with the default usual, and the
// identifier after which the page starts. It returns Invalid for a cursor of another list, and Gone for one from before
// the cluster was restored.
func parsePageBounds(c *call, epoch uint64, usual, most int) (limit int, after string, err error) {
	limit = usual
	if text := c.query.Get("limit"); c.query.Has("limit") {
		if limit, err = strconv.Atoi(text); err != nil || limit < 1 || limit > most {
			return 0, "", model.Errorf(model.Invalid, "limit: specify a number from 1 to %d, not %q", most, text)
		}
	}

	if text := c.query.Get("cursor"); text != "" {
		from, last, ok := parseListCursor(c, text)
		if !ok {
			return 0, "", model.Errorf(model.Invalid,
				"cursor: it belongs to another list or to other parameters, or is damaged: start without a cursor")
		}

		if from != epoch {
			return 0, "", model.Errorf(model.Gone, "cursor: it belongs to epoch %d, but the cluster was restored or "+
				"recovered and is in epoch %d: start without a cursor", from, epoch)
		}

		after = last
	}

	return limit, after, nil
}

// encodeListCursor returns the cursor for the items after an identifier. The cursor includes a digest of the path and
// of the parameters that select items, so that it cannot be mistaken for another list's. The digest does not need to
// prevent forgery, because a cursor reveals no more than the list does.
func encodeListCursor(c *call, epoch uint64, after string) string {
	q := url.Values{}
	for k, v := range c.query {
		switch k {
		case "limit", "cursor", "wait", "index", "consistency":
		default:
			q[k] = v
		}
	}

	place := append(binary.BigEndian.AppendUint64(nil, epoch), after...)
	var of []byte
	for _, text := range append(slices.Clip(c.segments), "?"+q.Encode(), string(place)) {
		of = append(binary.AppendUvarint(of, uint64(len(text))), text...)
	}

	digest := sha256.Sum256(of)
	return base64.RawURLEncoding.EncodeToString(append(digest[:8], place...))
}

// parseListCursor decodes a cursor. It returns false unless the cursor was made for the same path and query.
func parseListCursor(c *call, text string) (epoch uint64, after string, ok bool) {
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(b) < 16 {
		return 0, "", false
	}

	epoch = binary.BigEndian.Uint64(b[8:])
	after = string(b[16:])
	return epoch, after, encodeListCursor(c, epoch, after) == text
}
