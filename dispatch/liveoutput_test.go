package dispatch

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
)

func TestAgentsReadThePayloadOfCommands(t *testing.T) {
	t.Parallel()
	p := model.CommandPayload{Argv: []string{"a"}, As: "b", Repeat: true}
	ours := string(model.ToJSON(p))
	theirs := string(model.ToJSON(wire.Command(p)))
	if ours != theirs || model.ExecuteCommand != wire.ExecuteCommand {
		t.Errorf("%s is not %s", ours, theirs)
	}
}

func TestLiveOutputIsBoundedForEachOrganization(t *testing.T) {
	t.Parallel()
	d := New(Config{Term: 2})
	d.live.add(&model.ExecutionRow{OrgID: "quiet", Rollout: "quiet/r"}, "kept\n")
	for range 200 {
		d.live.add(&model.ExecutionRow{OrgID: "loud", Rollout: "loud/r"}, strings.Repeat("y\n", 16<<10))
	}

	first := d.Live("quiet", "r", "1-99") // the cursor of another leader
	if len(first.Lines) != 1 || len(d.Live("quiet", "r", first.Cursor).Lines) != 0 ||
		len(d.Live("loud", "../quiet/r", "").Lines) != 0 {
		t.Errorf("got %+v", first)
	}

	if n := len(d.Live("loud", "r", "").Lines); d.live.bytes["loud"] > maxLivePerOrganization || n == 0 || n > 4 {
		t.Errorf("%d bytes are kept, and %d parts returned", d.live.bytes["loud"], n)
	}

	d.live.keep(map[string]bool{"quiet/r": true})
	if len(d.live.parts) != 1 || len(d.live.bytes) != 1 {
		t.Errorf("the output of an ended rollout is kept: %v", d.live.bytes)
	}
}
