package api_test

import (
	"strings"
	"testing"
)

func TestChangingReasonOfOneCommitIsNotWrittenEachTime(t *testing.T) {
	t.Parallel()
	const problems = inAcme + "/site-problems/"
	report := func(digit, reason string) string {
		return `{"site": "s", "state": "blocked", "commit": "` + strings.Repeat(digit, 40) + `", "reason": "` + reason + `"}`
	}

	newSite(t).seed().play([]exchange{
		{"POST", problems + "_report", report("a", "offline for 1m"), 204, ""},
		{"POST", problems + "_report", report("a", "offline for 2m"), 204, ""},
		{"GET", problems, "", 200, "offline for 1m"},
		{"POST", problems + "_report", report("b", "offline for 3m"), 204, ""},
		{"GET", problems, "", 200, "offline for 3m"},
		{"POST", problems + "_report", report("-", ""), 400, "full hash"},
		{"POST", problems + "_report", `{"state": "refused"}`, 400, "specify its name"},
	})
}
