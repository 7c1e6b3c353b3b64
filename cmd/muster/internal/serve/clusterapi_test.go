package serve

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

func TestStatusWarnsOfTimeAheadUntilItIsReset(t *testing.T) {
	t.Parallel()
	const month = 30 * day
	nodes := clustertest.New(t, 1, clustertest.WithConfig(func(_ int, c *cluster.Config) {
		c.Tables = orchestrate.Tables()
	}))
	nodes.MoveClock(0, month)
	poll.Until(t, "the cluster key", func() bool { return state.ClusterKeysOf(nodes.Node(0).Local()).Active != "" })
	var owner model.Owner
	err := nodes.Node(0).Update(t.Context(), func(tx *state.Tx) error {
		org, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "acme"}, "", true)
		if err != nil {
			return err
		}

		owner = lookup.OwnerOfOrganizationID(org.ID)
		_, err = orchestrate.CreateSetting(tx, owner,
			model.Setting{Key: "encrypted", Value: []byte("7")}, delivery.Trigger{})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	nodes.Kill(0)
	nodes.MoveClock(0, -month)
	nodes.Restart(0)
	c := clusterAPI{&server{}, nodes.Leader()}
	st, err := c.Status(t.Context())
	if err != nil || st.Healthy || st.TimeAhead < (month-day).Milliseconds() ||
		!strings.Contains(strings.Join(st.Warnings, ""), "muster cluster reset-time") {
		t.Errorf("the status is %+v, %v", st, err)
	}

	if err := c.ResetTime(t.Context()); err != nil {
		t.Fatal(err)
	}

	nodes.Kill(0) // the log must not bring the old time back
	nodes.Restart(0)
	c.n = nodes.Leader()
	if st, err = c.Status(t.Context()); err != nil || st.TimeAhead != 0 || len(st.Warnings) > 0 {
		t.Errorf("after the reset the status is %+v, %v", st, err)
	}

	view, err := c.n.View(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	if s, err := lookup.GetSetting(view, owner, "encrypted", lookup.Show{}); err != nil ||
		string(s.Value) != "7" || time.Until(view.Now()) > time.Minute {
		t.Errorf("at %s the setting is %+v, %v", view.Now(), s, err)
	}
}

func TestStatusWarnsOnlyOfVersionsThatAreKnownToDiffer(t *testing.T) {
	members := []cluster.MemberStatus{{Name: "n1", Version: "0.1.0"}, {Name: "n2"}, {Name: "n3", Version: "0.1.0"}}
	if got := versionWarning(members); got != "" {
		t.Errorf("with an unknown version: %s", got)
	}

	members[2].Version = "0.2.0"
	if got := versionWarning(members); !strings.Contains(got, "(n1 0.1.0, n3 0.2.0)") {
		t.Errorf("got %q", got)
	}
}
