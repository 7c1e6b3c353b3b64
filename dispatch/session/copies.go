package session

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"sync"
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

// Between nodes, the request for a recording is the line "ORGANIZATION PERSON SESSION" with the ids. The response is
// its size in 8 bytes, and its encrypted content; for a missing one it is empty.
const (
	requestTimeout = 5 * time.Second
	fetchTimeout   = 10 * time.Minute
	maxRequest     = 128
)

var idPattern = regexp.MustCompile(`^[0-9A-Za-z]+$`)

// serve answers the requests of other nodes until ctx ends.
func (r *Relay) serve(ctx context.Context, ln net.Listener) {
	var wg sync.WaitGroup
	defer wg.Wait()
	defer context.AfterFunc(ctx, func() { _ = ln.Close() })()
	for {
		conn, err := ln.Accept()
		if err != nil {
			return
		}

		wg.Go(func() {
			defer conn.Close()
			defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
			if err := r.guard().Try(func() error { return r.send(conn) }); err != nil {
				r.cfg.Log.Debug("a recording was not sent to another node", "error", err)
			}
		})
	}
}

// send serves another node's request for a recording: it reads the three ids, and writes the size and the encrypted
// file. The ids are validated because they become part of a path.
func (r *Relay) send(conn net.Conn) error {
	_ = conn.SetDeadline(time.Now().Add(fetchTimeout)) // reading fails, too
	var id fileID
	if _, err := fmt.Fscanln(io.LimitReader(conn, maxRequest), &id.orgID, &id.person, &id.session); err != nil {
		return err
	}

	if !idPattern.MatchString(id.orgID + id.person + id.session) {
		return errors.New("the request has no ids")
	}

	stored, size, err := r.openLocal(id)
	if err != nil {
		return err
	}

	defer stored.Close()

	if err := binary.Write(conn, binary.BigEndian, size); err != nil {
		return err
	}

	_, err = io.CopyN(conn, stored, size)
	return err
}

func (r *Relay) openLocal(id fileID) (io.ReadCloser, int64, error) {
	f, err := os.Open(r.files.path(id))
	return f, r.files.size(id), err
}

func (r *Relay) openRemote(
	ctx context.Context, node string, row *model.HostSessionRow,
) (_ io.ReadCloser, size int64, err error) {
	conn, err := r.cfg.DialNode(ctx, node)
	if err != nil {
		return nil, 0, err
	}

	_ = conn.SetDeadline(time.Now().Add(requestTimeout)) // writing fails, too
	if _, err := fmt.Fprintln(conn, row.OrgID, row.Person, row.ID); err != nil {
		return nil, 0, errors.Join(err, conn.Close())
	}

	if err := binary.Read(conn, binary.BigEndian, &size); err != nil {
		return nil, 0, errors.Join(err, conn.Close())
	}

	_ = conn.SetDeadline(time.Now().Add(fetchTimeout))
	return conn, size, nil
}

// read reads the recording of an SSH session from node, which may be this node. It writes the decrypted asciicast to
// cast and the encrypted bytes to stored. Callers pass io.Discard for the form that they don't need.
//
// Decrypting also verifies the recording. read fails if a record is damaged, if the transfer ends early, or if a closed
// recording does not have the size that its row says.
func (r *Relay) read(ctx context.Context, node string, row *model.HostSessionRow, cast, stored io.Writer) (err error) {
	var source io.ReadCloser
	var size int64
	if node == r.cfg.Node {
		source, size, err = r.openLocal(fileOf(row))
	} else {
		source, size, err = r.openRemote(ctx, node, row)
	}

	if err != nil {
		return err
	}

	defer source.Close()

	// Closing the source interrupts a blocked read.
	defer context.AfterFunc(ctx, func() { _ = source.Close() })()

	if row.Closed && size != row.Size {
		return errDamaged
	}

	rest := &io.LimitedReader{R: source, N: size}
	if err := writeCast(cast, io.TeeReader(rest, stored), row); err != nil {
		return err
	}

	if rest.N > 0 {
		return io.ErrUnexpectedEOF
	}

	return nil
}

// WriteRecording writes the recording of a session to w in asciicast v2 format. Up to two nodes have the recording. It
// is verified before anything is written, so that a damaged copy can be skipped. If no node has an intact copy,
// WriteRecording writes nothing and returns Conflict.
func (r *Relay) WriteRecording(ctx context.Context, w io.Writer, row *model.HostSessionRow) error {
	holders := []string{row.Node, row.Copy}
	if row.Copy == r.cfg.Node || (row.Copy != "" && !r.cfg.Members()[row.Node]) {
		holders = []string{row.Copy, row.Node}
	}

	for _, node := range holders {
		if node == "" {
			continue
		}

		err := r.read(ctx, node, row, io.Discard, io.Discard)
		if err == nil {
			return r.read(ctx, node, row, w, io.Discard)
		}

		r.cfg.Log.Warn("a recording cannot be read", "session", row.ID, "from", node, "error", err)
	}

	return model.Errorf(model.Conflict,
		"no node that answers has the recording undamaged: see muster cluster status, and the log of node %s", r.cfg.Node)
}

// copy makes this node the second one with a recording.
func (r *Relay) copy(ctx context.Context, row *model.HostSessionRow) error {
	if err := r.files.delete(fileOf(row)); err != nil { // left by an earlier attempt
		return err
	}

	f, err := r.files.create(fileOf(row), allowanceOf(row, copyAllowance))
	if err != nil {
		return err
	}

	if err := errors.Join(r.read(ctx, row.Node, row, io.Discard, f), f.Close()); err != nil {
		return errors.Join(err, r.files.delete(fileOf(row)))
	}

	return nil
}
