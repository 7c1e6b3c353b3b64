package transport

import (
	"bytes"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// slowLink is a network with one listener. Like a kernel, it accepts writes long before it delivers them.
type slowLink struct {
	failingLayer
	bytesPerSecond int
	latency        time.Duration
	breakAfter     int // bytes after which the first connection silently delivers nothing; 0: never

	delivered atomic.Int64
	reports   atomic.Int64 // of progress, which the sender has noticed
	accepted  chan net.Conn
	closed    chan struct{}
}

func (l *slowLink) Accept() (net.Conn, error) {
	select {
	case c := <-l.accepted:
		return &receiverConn{Conn: c}, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *slowLink) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) {
	sender, near := net.Pipe()
	far, receiver := net.Pipe()
	buffer := make(chan []byte, 256) // 4 MiB
	limit := l.breakAfter
	l.breakAfter = 0
	go func() {
		defer close(buffer)
		for {
			packet := make([]byte, 16<<10)
			n, err := near.Read(packet)
			if err != nil {
				return
			}

			buffer <- packet[:n]
		}
	}()

	go func() {
		defer far.Close()

		<-time.After(l.latency)
		for packet := range buffer {
			if limit > 0 && int(l.delivered.Load()) >= limit {
				continue
			}

			<-time.After(time.Second * time.Duration(len(packet)) / time.Duration(l.bytesPerSecond))
			l.delivered.Add(int64(len(packet)))
			_, _ = far.Write(packet)
		}
	}()

	go func() { _, _ = io.Copy(near, far) }()
	l.accepted <- receiver
	return newSenderConn(sender, sender.Close, func() time.Duration { return 0 }, func() { l.reports.Add(1) }), nil
}

// connect returns a transport whose peer is behind the link, and the requests for entries that the peer has received.
func (l *slowLink) connect(t *testing.T) (*RaftTransport, *[]*raft.AppendEntriesRequest) {
	l.accepted = make(chan net.Conn)
	l.closed = make(chan struct{})
	inner := raft.NewNetworkTransport(l, 1, rpcTimeout, io.Discard)
	t.Cleanup(func() {
		inner.CloseStreams()
		_ = inner.Close()
		close(l.closed)
		<-time.After(time.Hour) // until the link is empty
	})

	var received []*raft.AppendEntriesRequest
	go func() {
		for {
			select {
			case request := <-inner.Consumer():
				if entries, ok := request.Command.(*raft.AppendEntriesRequest); ok {
					received = append(received, entries)
					request.Respond(&raft.AppendEntriesResponse{Success: true}, nil)
					continue
				}

				_, err := io.Copy(io.Discard, request.Reader)
				request.Respond(&raft.InstallSnapshotResponse{Success: true}, err)
			case <-l.closed:
				return
			}
		}
	}()

	tr := newRaft(inner, RaftOptions{Stalled: func() bool { return false }})
	return tr, &received
}

// appendRequest returns a request with count entries of a size, which follow the entry 10.
func appendRequest(count, size int) *raft.AppendEntriesRequest {
	request := &raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 10, PrevLogTerm: 1, LeaderCommitIndex: 1000}
	for i := range count {
		request.Entries = append(request.Entries, &raft.Log{Index: uint64(11 + i), Term: 2, Data: make([]byte, size)})
	}

	return request
}

func TestEntriesArriveOnceOverSlowLinks(t *testing.T) {
	for name, c := range map[string]struct {
		link        *slowLink
		count, size int
	}{
		"many entries":    {&slowLink{bytesPerSecond: 1 << 20}, 40, 256 << 10},
		"one large entry": {&slowLink{bytesPerSecond: 8 << 10}, 1, 768 << 10},
		"a high latency":  {&slowLink{bytesPerSecond: 64 << 10, latency: 3 * time.Second}, 8, 256 << 10},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tr, received := c.link.connect(t)
				request := appendRequest(c.count, c.size)
				var response raft.AppendEntriesResponse
				err := tr.appendInParts("b", "b:1", request, &response)
				if err != nil || !response.Success || len(request.Entries) != c.count {
					t.Fatalf("%d entries were stored: %+v, %v", len(request.Entries), response, err)
				}

				previous := &raft.Log{Index: 10, Term: 1}
				for _, part := range *received {
					last := part.Entries[len(part.Entries)-1]
					follows := part.PrevLogEntry == previous.Index && part.PrevLogTerm == previous.Term
					if !follows || part.Entries[0].Index != previous.Index+1 || len(part.Entries)*c.size > maxAppendBytes {
						t.Errorf("entry %d is followed by %d entries after %d", previous.Index, len(part.Entries), part.PrevLogEntry)
					}

					if len(*received) > 1 && part.LeaderCommitIndex != last.Index {
						t.Errorf("a part that ends at %d commits %d", last.Index, part.LeaderCommitIndex)
					}

					previous = last
				}

				if previous.Index != uint64(10+c.count) {
					t.Errorf("the peer has the entries up to %d", previous.Index)
				}
			})
		})
	}
}

// A leader that hears of no progress gives up after a few seconds, so the first report must not be late.
func TestOnlySlowRequestsCountAsBeingReceived(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		link := &slowLink{bytesPerSecond: 160 << 10}
		tr, _ := link.connect(t)
		for _, c := range []struct {
			size    int
			reports int64
		}{{100, 0}, {80 << 10, 0}, {240 << 10, 1}, {560 << 10, 3}} {
			link.reports.Store(0)
			var response raft.AppendEntriesResponse
			err := tr.appendInParts("b", "b:1", appendRequest(1, c.size), &response)
			if got := link.reports.Load(); err != nil || got != c.reports {
				t.Errorf("%d bytes caused %d reports, want %d: %v", c.size, got, c.reports, err)
			}
		}

		<-time.After(time.Minute)
		link.reports.Store(0)
		err := tr.appendInParts("b", "b:1", appendRequest(1, 100), &raft.AppendEntriesResponse{})
		if got := link.reports.Load(); err != nil || got != 0 {
			t.Errorf("a short request on an idle connection caused %d reports: %v", got, err)
		}
	})
}

func TestSnapshotArrivesOverSlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 6 << 20
		tr, _ := (&slowLink{bytesPerSecond: 16 << 10}).connect(t)
		var response raft.InstallSnapshotResponse
		err := tr.InstallSnapshot("b", "b:1", &raft.InstallSnapshotRequest{Size: size}, &response,
			bytes.NewReader(make([]byte, size)))
		if err != nil || !response.Success {
			t.Errorf("%+v, %v", response, err)
		}
	})
}

func TestBrokenLinkTimesOutAndKeepsStoredParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr, _ := (&slowLink{bytesPerSecond: 1 << 20, breakAfter: 5 << 19}).connect(t)
		request := appendRequest(16, 256<<10)
		var response raft.AppendEntriesResponse
		start := time.Now()
		err := tr.appendInParts("b", "b:1", request, &response)
		if err != nil || !response.Success || len(request.Entries) != 8 {
			t.Errorf("%d entries count as stored: %+v, %v", len(request.Entries), response, err)
		}

		if elapsed := time.Since(start); elapsed > 3*time.Second+rpcTimeout {
			t.Errorf("the broken link was noticed after %s", elapsed)
		}
	})
}

func TestReceiverGivesUpOnUnfinishedRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own, peer := net.Pipe()
		defer own.Close()

		go func() { _, _ = io.Copy(io.Discard, peer) }()
		time.AfterFunc(time.Hour, func() { _, _ = peer.Write([]byte("start")) })
		start := time.Now()
		text, err := io.ReadAll(&receiverConn{Conn: own})
		if string(text) != "start" || err == nil || time.Since(start) != time.Hour+requestTimeout {
			t.Errorf("after %s: %q, %v", time.Since(start), text, err)
		}
	})
}

func TestPipelineRefusesLargeBacklog(t *testing.T) {
	p := &pipeline{AppendPipeline: &written{}, opt: RaftOptions{Stalled: func() bool { return false }}}
	if _, err := p.AppendEntries(appendRequest(20, 256<<10), nil); !errors.Is(err, errBacklog) {
		t.Errorf("got %v", err)
	}
}

func FuzzReadFrames(f *testing.F) {
	f.Add([]byte{0, 0, 0, 2, 'o', 'k', 255, 255})
	f.Fuzz(func(t *testing.T, stream []byte) {
		var content bytes.Buffer
		frames := 0
		err := readFrames(bytes.NewReader(stream), &content, func(bool) { frames++ })
		if err == nil || content.Len()+2*frames > len(stream) {
			t.Errorf("%d bytes contain %d frames with %d bytes: %v", len(stream), frames, content.Len(), err)
		}
	})
}
