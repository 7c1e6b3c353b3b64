package resolve

import (
	"errors"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxLinkUnits limits what the links in a chain lead to, in the units of references. A link is short,
// but planning copies and decodes its whole value.
const maxLinkUnits = (16 << 20) / bytesPerUnit

// ErrLinkLimit is the Problem of every link in a chain whose links are too large together.
var ErrLinkLimit = errors.New("the host's links lead to more than 16 MiB together, and each counts as at least " +
	"4 KiB: use fewer links or smaller values")

// linksExceedLimit reports whether the links among some settings lead to more than maxLinkUnits.
func linksExceedLimit(r state.Reader, settings map[string]*model.SettingRow) bool {
	units := 0
	for _, row := range settings {
		if row.Kind() != model.SettingLink {
			continue
		}

		target, _ := followLink(r, row, nil)
		units += 1 + len(target.Value)/bytesPerUnit
		if units > maxLinkUnits {
			return true
		}
	}

	return false
}

// linkProblem returns the recorded problem of a link, or else ErrLinkLimit if row, the setting that applies to key,
// fails with it. All links fail together, so that the result doesn't depend on which keys a caller asks for.
func (c Chain) linkProblem(key string, row *model.SettingRow) error {
	if c.Recorded != nil {
		return c.Recorded.Settings[key].linkProblem()
	}

	if row.Kind() == model.SettingLink && c.exceedsLinkLimit != nil && c.exceedsLinkLimit() {
		return ErrLinkLimit
	}

	return nil
}

// withAllLinks returns the chain without its limit for links. A search for secrets must not miss any.
func (c Chain) withAllLinks() Chain {
	c.exceedsLinkLimit = nil
	return c
}
