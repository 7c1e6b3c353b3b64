package framed_test

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/dispatch/wire/framed"
)

const timeout = 5 * time.Second

// tcpPair returns the two ends of a TCP connection.
func tcpPair(t *testing.T) (a, b net.Conn) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	defer ln.Close()

	if a, err = net.Dial("tcp", ln.Addr().String()); err == nil {
		b, err = ln.Accept()
	}

	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		a.Close()
		b.Close()
	})

	return a, b
}

func pipePair(*testing.T) (a, b net.Conn) { return net.Pipe() }

// eachRoute runs a test with the ends of a direct stream, and with the ends of a relayed stream.
func eachRoute(
	t *testing.T,
	test func(t *testing.T, ends func(*testing.T, func(*testing.T) (a, b net.Conn)) (a, b *framed.Conn)),
) {
	t.Run("direct", func(t *testing.T) {
		test(t, func(t *testing.T, pair func(*testing.T) (a, b net.Conn)) (*framed.Conn, *framed.Conn) {
			a, b := pair(t)
			return framed.New(a, timeout), framed.New(b, timeout)
		})
	})

	t.Run("relayed", func(t *testing.T) {
		test(t, func(t *testing.T, pair func(*testing.T) (a, b net.Conn)) (*framed.Conn, *framed.Conn) {
			a, left := pair(t)
			right, b := pair(t)
			go framed.Join(framed.New(left, timeout), framed.New(right, timeout))
			return framed.New(a, timeout), framed.New(b, timeout)
		})
	})
}

type route = func(*testing.T, func(*testing.T) (a, b net.Conn)) (a, b *framed.Conn)

func TestDataArrivesAfterHalfCloseAndClose(t *testing.T) {
	eachRoute(t, func(t *testing.T, ends route) {
		a, b := ends(t, tcpPair)
		want := make([]byte, 8<<20)
		rand.Read(want)
		go func() {
			a.Write(want)
			a.CloseWrite()
		}()

		go func() {
			got, _ := io.ReadAll(b)
			b.Write(got)
			b.Close()
		}()

		if got, err := io.ReadAll(a); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("%d of %d bytes came back: %v", len(got), len(want), err)
		}

		<-a.Done()
		<-b.Done()
		if _, err := a.Write([]byte("x")); !errors.Is(err, net.ErrClosed) {
			t.Errorf("a write after the peer has closed: %v", err)
		}
	})
}

func TestIdleAndBlockedStreamsStayOpen(t *testing.T) {
	eachRoute(t, func(t *testing.T, ends route) {
		synctest.Test(t, func(t *testing.T) {
			a, b := ends(t, pipePair)
			b.SetReadDeadline(time.Now().Add(time.Minute))
			if _, err := b.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
				t.Fatalf("a read of an idle stream: %v", err)
			}

			a.SetWriteDeadline(time.Now().Add(time.Minute))
			n, err := a.Write(make([]byte, 1<<20))
			if !errors.Is(err, os.ErrDeadlineExceeded) {
				t.Fatalf("a write that nobody reads: %v", err)
			}

			a.Close()
			b.SetReadDeadline(time.Time{})
			if got, err := io.ReadAll(b); err != nil || len(got) != n {
				t.Errorf("%d of %d bytes arrived: %v", len(got), n, err)
			}

			<-a.Done()
		})
	})
}

func TestLossIsNotTheEndOfTheData(t *testing.T) {
	eachRoute(t, func(t *testing.T, ends route) {
		a, b := ends(t, tcpPair)
		a.Abort(errors.New("cut"))
		if _, err := io.ReadAll(b); !errors.Is(err, framed.ErrLost) || errors.Is(err, io.EOF) {
			t.Errorf("the peer reads %v", err)
		}
	})
}

func TestCloseEndsAlthoughThePeerReadsNothing(t *testing.T) {
	eachRoute(t, func(t *testing.T, ends route) {
		synctest.Test(t, func(t *testing.T) { // fails if a goroutine is left
			a, b := ends(t, pipePair)
			a.SetWriteDeadline(time.Now().Add(time.Second))
			a.Write(make([]byte, 1<<20))
			a.Close()
			<-a.Done()
			<-b.Done()
			if _, err := io.ReadAll(b); !errors.Is(err, framed.ErrLost) {
				t.Errorf("the peer reads %v after data was dropped", err)
			}
		})
	})
}

func TestSilentPeerIsNoticedWithinFiveSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		raw, _ := net.Pipe()
		c := framed.New(raw, timeout)
		start := time.Now()
		_, err := c.Write(make([]byte, 1<<20))
		if !errors.Is(err, framed.ErrLost) || time.Since(start) > 5*time.Second {
			t.Errorf("after %s: %v", time.Since(start), err)
		}
	})
}

func TestPatientStreamSurvivesAMinuteOfSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		raw, peer := net.Pipe()
		c := framed.New(raw, wire.StreamHello{Patient: true}.SilenceTimeout())
		time.AfterFunc(100*time.Second, func() { peer.Write([]byte("D\x00\x02hi")) })
		got, err := io.ReadAll(c)
		if string(got) != "hi" || !errors.Is(err, framed.ErrLost) {
			t.Errorf("it has read %q: %v", got, err)
		}
	})
}

func FuzzFrames(f *testing.F) {
	f.Add([]byte("D\x00\x02hiD\x00\x00E\x00\x00D\x00\x01xC\x00\x00"))
	f.Add([]byte("D\xff\xff"))
	f.Fuzz(func(t *testing.T, data []byte) {
		raw, peer := net.Pipe()
		c := framed.New(raw, timeout)
		go func() {
			peer.Write(data)
			peer.Close()
		}()

		got, err := io.ReadAll(c)
		if len(got) > len(data) || (err == nil && !bytes.ContainsAny(data, "EC")) {
			t.Errorf("%d bytes from %d, and the error %v", len(got), len(data), err)
		}

		<-c.Done()
	})
}
