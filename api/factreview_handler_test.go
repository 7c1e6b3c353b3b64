package api_test

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestFactsThatWouldDeliverASecretWaitForADecision(t *testing.T) {
	t.Parallel()
	const review = waveEnv + "/hosts/h00/factreview"
	for verb, want := range map[string]model.ReviewState{"approve": "", "reject": model.ReviewRejected} {
		w := newWaveSite(t, 1)
		report := func(hostname string) {
			facts := model.ToJSON(map[string]string{"hostname": hostname})
			w.Do(func(tx *state.Tx) error { return enrollment.ReportFacts(facts)(tx, w.HostRow(w.IDs["h00"])) })
			w.Must(delivery.FollowFacts(t.Context(), w.db, w.db.Local(), "", []string{w.IDs["h00"]}))
			w.Must(delivery.PlanFacts(t.Context(), w.db, nil))
		}

		w.write("POST", inAcme+"/settings/", `{"key": "dbpass", "value": "s3cret", `+secretText+`}`)
		w.write("POST", inAcme+"/applications/",
			`{"format": 2, "name": "db", "files": [{"name": "conf", "path": "/etc/db", "content": "${dbpass}"}]}`)
		w.write("POST", inAcme+"/roles/", `{"name": "db", "q": "fact.hostname:db1", "applications": ["db"]}`)
		report("db1")

		var waiting model.FactReview
		w.Must(json.Unmarshal([]byte(w.raw("GET", review, "").body), &waiting))
		w.write("PUT", review+"/_"+verb+"?review="+waiting.ID, "")

		var host model.Host
		w.Must(json.Unmarshal([]byte(w.raw("GET", waveEnv+"/hosts/h00", "").body), &host))
		if host.FactReview != want || slices.Contains(host.Applications, "db") != (verb == "approve") {
			t.Errorf("after %s, the review is %q and the applications are %v", verb, host.FactReview, host.Applications)
		}
	}
}
