package document_test

import (
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestHostIsNotInSyncWhileTwoApplicationsContradictEachOther(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 1)
	h := s.IDs["h00"]
	s.Content(s.App(`{"name": "rival", "files": [{"name": "f", "path": "/etc/nginx/site.conf"}]}`), "f", "listen 80;\n")
	uninstall := func(tx *state.Tx) error {
		return orchestrate.UninstallApplication(tx, s.Org, h, "rival", delivery.Trigger{})
	}
	for _, c := range []struct {
		write coretest.Write
		want  model.Sync
	}{
		{s.Install(h, "rival"), model.InSync},
		{s.SetPort("81"), model.SyncNotApplied},
		{s.SetPort("80"), model.InSync},
		{s.SetTemplate("other"), model.SyncNotApplied},
		{uninstall, model.InSync},
		{s.Install(h, "rival"), model.SyncNotApplied},
		{func(tx *state.Tx) error { return coretest.Err(orchestrate.Reapply(tx, s.Org, h)) }, model.SyncNotApplied},
	} {
		s.Do(c.write)
		s.Settle()
		s.ExpectSync("h00", c.want)
	}

	const conflict = "applications rival and web describe /etc/nginx/site.conf differently"
	s.ExpectJSON(s.HostDoc(h), conflict)
	if got := document.Sync(s.DB.Local(), s.HostRow(h), resolve.SeeAll).Resources; len(got) != 1 || got[0].Command != "" {
		t.Errorf("want one conflict without a command, got %+v", got)
	}
}
