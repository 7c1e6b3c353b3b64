package libvirt

import (
	"context"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/poll"
)

func TestUnfinishedPacketsCountAgainstTheMemoryOfTheirOrganization(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "s")
	ln, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}

	var wg sync.WaitGroup
	defer wg.Wait()
	defer ln.Close()

	wg.Go(func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			defer conn.Close()
			readPacket(conn)
			conn.Write(words(maxPacket))
		}
	})

	memory := limits.NewShares(2 * maxPacket)
	call := drivers.Call{Reach: drivers.Reach{Local: true}, Memory: memory, Owner: drivers.Owner{Organization: "eve"}}
	call.Settings = settings{keyURL: model.ToJSON("qemu:///system?socket=" + path)}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	wg.Go(func() { _, _ = connect(ctx, call) })
	poll.Until(t, "the first packet to be counted", func() bool { return memory.Left("eve") == 0 })
	if _, err := connect(ctx, call); err == nil || !strings.Contains(err.Error(), "more at once") ||
		memory.Left("other") != maxPacket {
		t.Errorf("the second connection: %v; %d bytes are left to others", err, memory.Left("other"))
	}

	cancel()
	poll.Until(t, "the memory to be returned", func() bool { return memory.Left("eve") == 2*maxPacket })
}
