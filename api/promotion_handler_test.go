package api_test

import (
	"net/url"
	"testing"
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

// TestTrackRoutes promotes a setting, and then returns each track to an earlier time. The scenarios with agents are in
// test/revisions.
func TestTrackRoutes(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	const prod = inAcme + "/environments/Live"
	s.play([]exchange{{"POST", inAcme + "/environments/", `{"name": "Live", "promoteFrom": "Dev"}`, 201, ""}})

	s.revisePort(inAcme, "81", "")
	s.revise("POST", prod+"/_promote", "")
	earlier := "?to=" + url.QueryEscape(s.db.Local().Now().Format(time.RFC3339Nano))

	s.revisePort(inAcme, "82", "")
	s.expectDiff("", s.revise("POST", prod+"/_promote", ""), `-value: "81"`, `+value: "82"`)
	s.expectDiff("", s.revise("POST", prod+"/_revert"+earlier, ""), `-value: "82"`, `+value: "81"`)
	if got := fetch[model.Setting](s, "", inAcme+"/settings/port"); string(got.Value) != `"82"` {
		t.Errorf("returning one track has changed the latest value to %s", got.Value)
	}

	s.expectDiff("", s.revise("POST", inAcme+"/_revert"+earlier, ""), `-value: "82"`, `+value: "81"`)
}
