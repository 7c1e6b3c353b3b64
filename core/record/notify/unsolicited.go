package notify

import (
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The limits of unsolicited email in a UTC day.
const (
	maxUnsolicited             = 2000 // in the whole cluster
	maxUnsolicitedPerSource    = 50
	maxUnsolicitedPerRecipient = 5
)

// CountUnsolicited counts an email that a stranger causes, to an address whose owner has not agreed to receive any. It
// returns false, and counts nothing, if one of the day's limits is reached. The email must then not be sent. source
// identifies the stranger, such as a network or a user.
//
// Anyone can create more accounts and organizations, so their quotas alone would not protect a recipient, or the
// reputation of the operator's mail server.
func CountUnsolicited(tx *state.Tx, source, recipient string) (ok bool, err error) {
	today := tx.Now().UTC().Format(time.DateOnly)
	row, exists := state.Edit[model.UnsolicitedMailRow](tx, model.UnsolicitedMailKey)
	if !exists || row.Day != today {
		row = &model.UnsolicitedMailRow{Day: today, BySource: map[string]int{}, ByRecipient: map[string]int{}}
	}

	from := shortDigest(source)
	to := shortDigest(mailbox(recipient))
	if row.Sent >= maxUnsolicited || row.BySource[from] >= maxUnsolicitedPerSource ||
		row.ByRecipient[to] >= maxUnsolicitedPerRecipient {
		return false, nil
	}

	row.Sent++
	row.BySource[from]++
	row.ByRecipient[to]++
	return true, state.Put(tx, row)
}

func shortDigest(text string) string { return model.HashSecret(text)[:12] }

// mailbox returns one spelling for the addresses that usually reach the same person. Many providers ignore case, dots,
// and anything after a plus sign.
func mailbox(address string) string {
	local, domain, _ := strings.Cut(strings.ToLower(address), "@")
	local, _, _ = strings.Cut(local, "+")
	return strings.ReplaceAll(local, ".", "") + "@" + domain
}
