package transport

import (
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func TestFailedAppendReturnsWhenPeerIsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		done := make(chan struct{})
		defer close(done)

		tr := newRaft(unreachable(t), RaftOptions{Stalled: func() bool { return false }, Done: done})
		defer tr.Close()

		var leading atomic.Bool
		leading.Store(true)
		tr.SetIsLeader(func(term uint64) bool { return leading.Load() && term == 7 })
		append1 := &raft.AppendEntriesRequest{Term: 7, PrevLogEntry: 41, PrevLogTerm: 6}

		result := make(chan error, 1)
		send := func() { result <- tr.AppendEntries("b", "b:1", append1, &raft.AppendEntriesResponse{}) }
		held := func(why string) {
			t.Helper()
			time.Sleep(time.Minute) // of virtual time
			synctest.Wait()
			select {
			case <-result:
				t.Fatalf("the failed append returned %s", why)
			default:
			}
		}

		go send()
		held("while the peer is away")
		if err := tr.AppendEntries("b", "b:1", &raft.AppendEntriesRequest{Term: 7},
			&raft.AppendEntriesResponse{}); err == nil {
			t.Fatal("a heartbeat without a peer succeeded")
		}

		held("after a heartbeat that failed")
		tr.countHeartbeat("c")
		held("after another peer's heartbeat")
		tr.countHeartbeat("b")
		if err := <-result; err == nil {
			t.Fatal("an append without a peer succeeded")
		}

		go send()
		held("in the second round")
		leading.Store(false)
		if err := <-result; err == nil {
			t.Fatal("an append without a peer succeeded")
		}
	})
}

func TestSnapshotTimesOutUnlessPeerAnswersHeartbeats(t *testing.T) {
	for _, c := range []struct{ heartbeats, want time.Duration }{
		{0, rpcTimeout},
		{12 * time.Second, 20 * time.Second},
		{time.Hour, loadFactor * rpcTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			layer := &silentLayer{}
			tr := newRaft(raft.NewNetworkTransport(layer, 1, rpcTimeout, io.Discard), RaftOptions{})
			defer tr.Close()

			layer.allowedSilence = func() time.Duration { return tr.allowedSilence("b") }
			start := time.Now()
			for at := time.Second; at < c.heartbeats; at += time.Second {
				defer time.AfterFunc(at, func() { tr.countHeartbeat("b") }).Stop()
			}

			err := tr.InstallSnapshot("b", "b:1", &raft.InstallSnapshotRequest{Size: 4},
				&raft.InstallSnapshotResponse{}, strings.NewReader("rows"))
			if elapsed := time.Since(start); err == nil || elapsed != c.want {
				t.Errorf("with heartbeats for %s it ended after %s: %v", c.heartbeats, elapsed, err)
			}
		})
	}
}

// silentLayer connects to a peer that reads everything and never answers.
type silentLayer struct {
	failingLayer
	allowedSilence func() time.Duration
}

func (s *silentLayer) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) {
	own, peer := net.Pipe()
	go func() { _, _ = io.Copy(io.Discard, peer) }()
	return newSenderConn(own, own.Close, s.allowedSilence, func() {}), nil
}

// unreachable returns a transport on which every dial fails.
func unreachable(t *testing.T) *raft.NetworkTransport {
	t.Helper()
	return raft.NewNetworkTransport(failingLayer{}, 1, time.Second, io.Discard)
}

// failingLayer is a network without other nodes.
type failingLayer struct{}

func (failingLayer) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) {
	return nil, errors.New("connection refused")
}
func (failingLayer) Accept() (net.Conn, error) { return nil, net.ErrClosed }
func (failingLayer) Close() error              { return nil }
func (failingLayer) Addr() net.Addr            { return &net.TCPAddr{} }
