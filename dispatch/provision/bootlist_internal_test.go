package provision

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
)

func noteBoot(l *BootList, n int, from, claim string, at time.Time) {
	l.Merge(BootReport{Unknown: []model.UnknownBoot{unknownBoot(drivers.BootRequest{
		MAC:          fmt.Sprintf("52:54:00:00:%02x:%02x", n>>8, n&255),
		From:         netip.MustParseAddr(from),
		Firmware:     "uefi",
		UUID:         claim,
		Serial:       claim,
		Manufacturer: claim,
		Product:      claim,
	}, at)}}, at)
}

func TestFloodOfUnknownMachinesDisplacesOnlyItself(t *testing.T) {
	t.Parallel()
	var l BootList
	now := time.Now()
	noteBoot(&l, 0, "10.0.0.1", "real", now)
	for n := 1; n <= maxUnknown+20; n++ {
		noteBoot(&l, n, "10.0.0.2", strings.Repeat("<", 4000), now.Add(time.Duration(n)))
	}

	report := l.Report(now)
	if len(report.Unknown) != maxUnknown || report.Unknown[maxUnknown-1].Serial != "real" {
		t.Errorf("%d machines are listed, and the oldest is %+v", len(report.Unknown), report.Unknown[len(report.Unknown)-1])
	}

	if data, err := json.Marshal(report); err != nil || len(data) > 1<<20-4096 {
		t.Errorf("%d bytes do not fit into a message between nodes: %v", len(data), err)
	}
}

func TestLatestBootCountsUntilItExpires(t *testing.T) {
	t.Parallel()
	var l BootList
	now := time.Now()
	service := []netip.AddrPort{netip.MustParseAddrPort("10.0.0.5:8069")}
	noteBoot(&l, 1, "10.0.0.1", " new\x1b[2J\u202e\xff ", now)
	noteBoot(&l, 1, "10.0.0.1", "old", now.Add(-time.Hour))
	l.Merge(BootReport{Services: service}, now)
	if got := l.Report(now); len(got.Unknown) != 1 || got.Unknown[0].Serial != "new?[2J??" ||
		!slices.Equal(got.Services, service) {
		t.Errorf("at once: %+v", got)
	}

	if got := l.Report(now.Add(2 * serviceSilence)); len(got.Unknown) != 1 || len(got.Services) != 0 {
		t.Errorf("after the node's silence: %+v", got)
	}

	if got := l.Report(now.Add(2 * unknownAge)); len(got.Unknown) != 0 {
		t.Errorf("after the expiry: %+v", got)
	}
}
