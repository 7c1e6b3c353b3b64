package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/cluster/transport"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestErrorsSurviveEncoding(t *testing.T) {
	for _, tc := range []struct {
		err  error
		fate error
		code model.Code
	}{
		{errNotLeading, errNotDone, model.Internal},
		{classifyRaftError(raft.ErrLeadershipLost), errUnknown, model.Internal},
		{classifyRaftError(raft.ErrNotLeader), errNotDone, model.Internal},
		{model.Errorf(model.NotFound, "gone"), errNotDone, model.NotFound},
	} {
		got := decodeError(encodeError(tc.err))
		if !errors.Is(got, tc.fate) || model.CodeOf(got) != tc.code {
			t.Errorf("%v arrives as %v", tc.err, got)
		}
	}

	var me *model.Error
	if got := decodeError(encodeError(fmt.Errorf("%w: %w", errNotDone, errQueueFull()))); !errors.As(got, &me) ||
		me.RetryAfter != retryAfter || me.Code != model.Unavailable {
		t.Errorf("a full queue arrives as %v", got)
	}

	if got := decodeError(encodeError(fmt.Errorf("%w: %w", errNotDone, errExpired))); !errors.Is(got, errExpired) ||
		!errors.Is(got, errNotDone) {
		t.Errorf("an expired commit arrives as %v", got)
	}

	if err := decodeError(nil); !errors.Is(err, errUnknown) {
		t.Errorf("an error that cannot be read: %v", err)
	}
}

func TestDamagedFrameIsRefused(t *testing.T) {
	want := frame{id: 9, timeout: time.Second, op: opCommit, body: []byte("a commit")}
	b := want.encode([]byte("before"))[len("before"):]
	in := bytes.NewReader(append(bytes.Clone(b), frame{id: 10, op: opOK}.encode(nil)...))
	if got, err := readFrame(in); err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("reads as %+v, %v", got, err)
	}

	if got, err := readFrame(in); err != nil || got.op != opOK || got.id != 10 {
		t.Fatalf("the next reads as %+v, %v", got, err)
	}

	for bit := range len(b) * 8 {
		bad := bytes.Clone(b)
		bad[bit/8] ^= 1 << (bit % 8)
		if got, err := readFrame(bytes.NewReader(bad)); !errors.Is(err, errFrame) {
			t.Errorf("with bit %d changed it reads as %+v, %v", bit, got, err)
		}
	}

	if _, err := readFrame(bytes.NewReader(b[:len(b)-1])); !errors.Is(err, errFrame) {
		t.Errorf("cut: %v", err)
	}
}

// An entry that raft refused can be proposed elsewhere. After any other error it may be in the log.
func TestOnlyRefusedEntriesAreNotDone(t *testing.T) {
	for _, err := range []error{raft.ErrNotLeader, raft.ErrEnqueueTimeout} {
		if got := classifyRaftError(err); !errors.Is(got, errNotDone) || errors.Is(got, errUnknown) || !errors.Is(got, err) {
			t.Errorf("%v: %v", err, got)
		}
	}

	for _, err := range []error{
		raft.ErrLeadershipLost, raft.ErrRaftShutdown, raft.ErrAbortedByRestore, errors.New("another"),
	} {
		if got := classifyRaftError(err); errors.Is(got, errNotDone) || !errors.Is(got, errUnknown) || !errors.Is(got, err) {
			t.Errorf("%v: %v", err, got)
		}
	}
}

func TestMemberProblems(t *testing.T) {
	for want, in := range map[string]info{
		"":                                {Leader: "a", ContactMs: 10},
		"its disk is full":                {Leader: "a", ContactMs: 10, NotReadyReason: "its disk is full"},
		"knows no leader, but a leads":    {ContactMs: 10},
		"follows \"b\" instead of a":      {Leader: "b", ContactMs: 10},
		"never had contact with a leader": {Leader: "a", ContactMs: -1},
		"had no contact with the leader for 2000 ms": {Leader: "a", ContactMs: 2000},
	} {
		if got := unhealthyReason(in, "a", 0, time.Second); got != want {
			t.Errorf("%q, not %q", got, want)
		}
	}

	if got := unhealthyReason(info{Leader: "a"}, "a", maxTrailing+1, time.Second); got != "is 1025 entries behind" {
		t.Errorf("%q", got)
	}
}

// startRPCPair starts the nodes alfa and bravo, and returns alfa and the address of bravo.
func startRPCPair(t *testing.T, timing Timing, handle handler) (*rpc, string) {
	t.Helper()
	ca, err := pki.NewAuthority("c")
	if err != nil {
		t.Fatal(err)
	}

	start := func(name string) *rpc {
		id, err := ca.Issue(pki.Subject{Name: name}, pki.Never())
		if err != nil {
			t.Fatal(err)
		}

		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}

		mux := transport.New(ln, pki.NewHolder(id, nil), transport.Options{})
		r := newRPC(mux, handle, timing.withDefaults(), slog.New(slog.DiscardHandler))
		r.start()

		t.Cleanup(func() {
			_ = mux.Close()
			r.close()
		})

		return r
	}

	return start("alfa"), start("bravo").mux.Addr().String()
}

func TestTimeoutEndsOtherCallsOnlyAfterLongSilence(t *testing.T) {
	for name, test := range map[string]struct {
		attempt  time.Duration
		responds bool
		want     error
	}{
		"late response": {attempt: time.Hour, responds: true},
		"no response":   {attempt: 200 * time.Millisecond, want: errUnknown},
	} {
		t.Run(name, func(t *testing.T) {
			arrived := make(chan struct{}, 2)
			delay, respond := context.WithCancel(t.Context())
			defer respond()

			handle := func(context.Context, transport.Peer, byte, []byte) ([]byte, error) {
				arrived <- struct{}{}
				<-delay.Done()
				return nil, nil
			}

			r, addr := startRPCPair(t, Timing{Attempt: test.attempt}, handle)
			patient := make(chan error, 1)
			go func() {
				_, err := r.call(t.Context(), addr, opInfo, nil)
				patient <- err
			}()

			<-arrived

			// Unlike r.call, the link sends the request even if its deadline has passed.
			l, err := r.link(t.Context(), linkKey{addr: addr})
			if err != nil {
				t.Fatal(err)
			}

			expired, cancel := context.WithTimeout(t.Context(), 0)
			defer cancel()
			if _, err := l.call(expired, opInfo, nil); !errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("the call with a timeout returned %v", err)
			}

			if test.responds {
				respond()
			}

			if err := <-patient; !errors.Is(err, test.want) {
				t.Errorf("the call without a timeout returned %v, want %v", err, test.want)
			}
		})
	}
}

func TestRPC(t *testing.T) {
	stuck := make(chan struct{})
	handle := func(ctx context.Context, peer transport.Peer, op byte, body []byte) ([]byte, error) {
		switch op {
		case 's':
			close(stuck)
			<-ctx.Done()
			return nil, ctx.Err()
		case 'f':
			return nil, errNotLeading
		}

		return append([]byte(peer.Name+":"), body...), nil
	}

	a, addr := startRPCPair(t, Timing{}, handle)
	if out, err := a.call(t.Context(), addr, 'e', []byte("hi")); err != nil || string(out) != "alfa:hi" {
		t.Errorf("%q, %v", out, err)
	}

	if _, err := a.call(t.Context(), addr, 'f', nil); !errors.Is(err, errNotDone) {
		t.Errorf("refused: %v", err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-stuck
		cancel()
	}()

	if _, err := a.call(ctx, addr, 's', nil); !errors.Is(err, errUnknown) {
		t.Errorf("no response: %v", err)
	}

	if out, err := a.call(t.Context(), addr, 'e', nil); err != nil || string(out) != "alfa:" {
		t.Errorf("after that: %q, %v", out, err)
	}

	if _, err := a.call(t.Context(), "127.0.0.1:1", 'e', nil); !errors.Is(err, errNotDone) {
		t.Errorf("no node at the address: %v", err)
	}
}

// A reader that arrives while a request is in progress must not use its response, which may be older than a write
// acknowledged before the reader arrived.
func TestReadersShareOnlyLaterRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reply := make(chan uint64)
		asked := 0
		s := &sharedRequest{send: func(context.Context) (readIndex, error) {
			asked++
			return readIndex{index: <-reply}, nil
		}}

		got := make(chan uint64, 3)
		share := func() {
			c, err := s.do(t.Context())
			if err != nil {
				t.Error(err)
			}

			got <- c.index
		}

		go share()
		synctest.Wait() // the first request was sent
		go share()
		go share()
		synctest.Wait()
		for want, askers := range []int{1, 2} {
			reply <- uint64(want + 1)
			synctest.Wait()
			if len(got) != askers {
				t.Fatalf("answer %d came to %d of %d", want+1, len(got), askers)
			}

			for range askers {
				if i := <-got; i != uint64(want+1) {
					t.Errorf("got answer %d in place of %d", i, want+1)
				}
			}
		}

		if asked != 2 {
			t.Errorf("%d questions, not 2", asked)
		}
	})
}

func FuzzFrame(f *testing.F) {
	f.Add(frame{id: 7, op: opCommit, body: []byte("x")}.encode(nil))
	f.Add([]byte{0xff, 0xff, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, b []byte) {
		fr, err := readFrame(bytes.NewReader(b))
		if err != nil {
			return
		}

		if out := fr.encode(nil); !bytes.Equal(out, b[:len(out)]) {
			t.Errorf("%x reads and writes as %x", b, out)
		}
	})
}

func FuzzAnswers(f *testing.F) {
	f.Add(encodeResult(state.Result{Index: 3, Pos: 1, ConflictKey: "k"}))
	f.Add(readIndex{index: 1, nanos: 2}.encode())
	f.Add(encodeTerm(9))
	f.Add(encodeError(errNotLeading))
	f.Add(encodeError(errQueueFull()))
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, err := decodeResult(b); err == nil && !bytes.Equal(encodeResult(r), b) {
			t.Errorf("result %x", b)
		}

		if c, err := decodeReadIndex(b); err == nil && !bytes.Equal(c.encode(), b) {
			t.Errorf("current %x", b)
		}

		if n, err := decodeTerm(b); err == nil && !bytes.Equal(encodeTerm(n), b) {
			t.Errorf("term %x", b)
		}

		if err := decodeError(b); !errors.Is(err, errUnknown) && !errors.Is(err, errNotDone) {
			t.Errorf("error %x says nothing of the outcome", b)
		}
	})
}

func FuzzJoin(f *testing.F) {
	tok := token{ID: "a", Secret: []byte("s"), CA: pki.Fingerprint(nil)}.encode()
	f.Add(tok, []byte(`{"token":"a"}`), []byte(`[{"name":"a","cluster":"h:1"}]`))
	f.Add(tokenPrefix, []byte("{}"), []byte("null"))
	f.Fuzz(func(t *testing.T, text string, msg, hello []byte) {
		if tk, err := decodeToken(text); err == nil {
			again := tk.encode()
			if _, err := decodeToken(again); err != nil {
				t.Errorf("%q: %v", again, err)
			}
		}

		var req joinRequest
		_ = readJoin(bytes.NewReader(msg), &req)
		if req.proven {
			t.Error("a request claims that its proof was verified")
		}

		var ans joinResponse
		if readJoin(bytes.NewReader(msg), &ans) == nil {
			_, _ = ans.identity("alfa")
		}

		if peers, err := decodePeers(hello); err == nil {
			for _, p := range peers {
				if validName(p.Name) != nil {
					t.Errorf("took the name %q", p.Name)
				}
			}
		}
	})
}

// slowConn blocks each write until release, and then records its bytes.
type slowConn struct {
	net.Conn
	begun, release chan struct{}
	wrote          chan []byte
}

func (c *slowConn) SetWriteDeadline(time.Time) error { return nil }

func (c *slowConn) Write(b []byte) (int, error) {
	c.begun <- struct{}{}
	<-c.release
	c.wrote <- bytes.Clone(b)
	return len(b), nil
}

// Frames are sent while others are being written.
func TestSenderKeepsBufferDuringWrite(t *testing.T) {
	c := &slowConn{begun: make(chan struct{}), release: make(chan struct{}), wrote: make(chan []byte, 1)}
	s := &sender{conn: c, failed: func(err error) { t.Errorf("it failed: %v", err) }}
	text := func(n uint64) frame { return frame{id: n, op: opCommit, body: fmt.Appendf(nil, "frame %d", n)} }
	s.send(text(0))
	for n := range uint64(9) { // the next two arrive during each write
		<-c.begun
		want := text(2*n - min(n, 1)).encode(nil)
		if n > 0 {
			want = text(2 * n).encode(want)
		}

		s.send(text(2*n + 1))
		s.send(text(2*n + 2))
		c.release <- struct{}{}
		if got := <-c.wrote; !bytes.Equal(got, want) {
			t.Fatalf("write %d has %q in place of %q", n, got, want)
		}
	}

	<-c.begun
	c.release <- struct{}{}
}
