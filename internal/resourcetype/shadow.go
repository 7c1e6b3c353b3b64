package resourcetype

import (
	"strconv"
	"time"
)

// NeverExpires is the value of a user's "expires" that removes the expiry.
const NeverExpires = "never"

const secondsPerDay = 24 * 60 * 60

// ExpiryDay converts the "expires" of a user to the field of shadow(5), which counts the days after January 1, 1970.
// The field is empty for NeverExpires.
func ExpiryDay(expires string) (string, error) {
	if expires == NeverExpires {
		return "", nil
	}

	// Day 0 means "never" to some programs, and day 1 marks a locked account.
	date, err := time.Parse(time.DateOnly, expires)
	if err != nil || date.Unix() < 2*secondsPerDay {
		return "", about("expires").errorf("expires is %.40q: write a date such as 2031-12-31, or %s", expires, NeverExpires)
	}

	return strconv.FormatInt(date.Unix()/secondsPerDay, 10), nil
}

// ExpiryDate is the inverse of ExpiryDay.
func ExpiryDate(day string) string {
	days, err := strconv.ParseInt(day, 10, 32)
	if err != nil || days < 0 {
		return NeverExpires
	}

	return time.Unix(days*secondsPerDay, 0).UTC().Format(time.DateOnly)
}
