package notify

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxConsentRequests is how many addresses an organization may ask for their consent in a day.
const maxConsentRequests = 1000

// Mailing lists the recipients of a message to a mail channel.
type Mailing struct {
	Agreed []string  // addresses that get the notices
	Ask    []Consent // addresses that have not agreed, and were not asked today
}

// Consent is the code with which the owner of an address agrees to receive an organization's mail. The code is only
// ever sent to that address, so a channel that has it proves that the owner agreed.
type Consent struct{ Address, Code string }

// Count returns the number of recipients.
func (m Mailing) Count() int { return len(m.Agreed) + len(m.Ask) }

// mailOfToday returns an editable copy of an organization's mail counters, which it resets if the UTC day has changed.
func mailOfToday(tx *state.Tx, orgID string) *model.MailRow {
	row, ok := state.Edit[model.MailRow](tx, orgID)
	if !ok {
		row = &model.MailRow{OrgID: orgID, Secret: rand.Text()}
	}

	if today := tx.Now().UTC().Format(time.DateOnly); row.Day != today {
		row.Day = today
		row.Sent = 0
		row.Asked = nil
	}

	return row
}

func consentCode(secret, address string) string {
	mac := hmac.New(sha256.New, []byte(secret))
	_, _ = mac.Write([]byte(strings.ToLower(address))) // a hash never fails
	return base32.StdEncoding.EncodeToString(mac.Sum(nil)[:10])
}

// BeginMailing determines the recipients of a message to a mail channel, and charges them to the organization's daily
// quota before anything is sent. An address receives the notices only if the channel has its consent code, which is
// mailed to the address and proves that its owner agrees. Any other address is asked for consent instead, at most once
// a day, and for a user organization only within the limits of CountUnsolicited. It returns a Conflict error if the
// quota would be exceeded, and a NotFound error if the organization does not exist.
func BeginMailing(tx *state.Tx, orgID string, to model.ChannelTarget) (m Mailing, err error) {
	// The row counts today's mail, and lists the codes that were already sent today.
	row := mailOfToday(tx, orgID)
	for _, address := range to.Mail {
		code := consentCode(row.Secret, address)
		switch {
		case slices.ContainsFunc(to.Codes, func(given string) bool { return hmac.Equal([]byte(given), []byte(code)) }):
			m.Agreed = append(m.Agreed, address)
		case !slices.Contains(row.Asked, code) && len(row.Asked) < maxConsentRequests:
			mayAsk, err := countConsentRequest(tx, orgID, address)
			if err != nil {
				return Mailing{}, err
			}

			if mayAsk {
				m.Ask = append(m.Ask, Consent{address, code})
				row.Asked = append(row.Asked, code)
			}
		}
	}

	quota := model.DefaultQuota()
	if own, ok := state.Get[model.QuotaRow](tx, orgID); ok {
		quota = own.Quota
	}

	row.Sent += m.Count()
	if row.Sent > quota.MailsPerDay {
		return Mailing{}, model.Errorf(model.Conflict, "the organization's quota for mailsPerDay is %d, "+
			"and is used up until midnight UTC: ask a cluster administrator to raise it", quota.MailsPerDay)
	}

	return m, state.Put(tx, row)
}

// countConsentRequest reports whether an organization may ask an address for its consent now.
func countConsentRequest(tx *state.Tx, orgID, address string) (bool, error) {
	org, ok := state.Get[model.OrganizationRow](tx, orgID)
	if !ok || !org.IsUserOrganization() {
		return true, nil
	}

	return CountUnsolicited(tx, org.CreatorID, address)
}

// CancelMailing undoes BeginMailing for the recipients whose mail did not reach the mail server. They no longer count
// toward the quota, and can be asked for consent again, but they still count toward the limits of CountUnsolicited. It
// returns a NotFound error if the organization does not exist.
func CancelMailing(tx *state.Tx, orgID string, unsent Mailing) error {
	row := mailOfToday(tx, orgID)
	row.Sent = max(row.Sent-unsent.Count(), 0)
	row.Asked = slices.DeleteFunc(row.Asked, func(code string) bool {
		return slices.ContainsFunc(unsent.Ask, func(c Consent) bool { return c.Code == code })
	})
	return state.Put(tx, row)
}
