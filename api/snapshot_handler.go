package api

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Snapshots saves and restores the state of the cluster.
type Snapshots interface {
	// Save streams a snapshot with all writes acknowledged before the call.
	Save(ctx context.Context, w io.Writer) error
	// Restore replaces the state of the cluster with a snapshot, and starts a new epoch.
	Restore(ctx context.Context, options RestoreOptions, r io.Reader) error
}

// RestoreOptions say where and how a snapshot is restored.
type RestoreOptions struct {
	Cluster string // ID of the cluster whose state is replaced
	Keys    []byte // the content of a file of cluster keys, if the snapshot needs one
	AsCopy  bool   // the cluster keeps its own identity, and pauses everything that acts outside it
}

// Timeouts of snapshot streams.
const (
	snapshotIdle  = 30 * time.Second // without data, until the connection is closed
	restoreWithin = 2 * time.Hour    // for the upload and for replacing the state, which may have many gigabytes
)

func snapshotEndpoints() map[string]endpoint {
	of := func(audit auditing, body bodyKind, f func(c *call, s Snapshots) (any, error)) endpoint {
		return endpoint{
			clusterAdmin: true,
			secrets:      holdsSecrets,
			audit:        audit,
			body:         body,
			run: func(c *call, _ *state.View, _ scope) (any, error) {
				if c.srv.cfg.Snapshots == nil {
					return nil, notImplemented(c.route)
				}

				return f(c, c.srv.cfg.Snapshots)
			},
		}
	}

	return map[string]endpoint{
		"cluster.snapshot.save":    of(auditsItself, noBody, saveSnapshot),
		"cluster.snapshot.restore": of(auditedAfter, streamBody, restoreSnapshot),
	}
}

// saveSnapshot streams a snapshot. An error after the first byte closes the connection, so that the client notices it.
func saveSnapshot(c *call, s Snapshots) (any, error) {
	if c.req.Method == http.MethodHead {
		return reply{status: http.StatusOK}, nil
	}

	if err := auditSeparately(c.req.Context(), c); err != nil { // the snapshot has all secrets
		return nil, err
	}

	w := &streamWriter{c: c, name: "muster.backup"}
	if err := s.Save(context.WithoutCancel(c.req.Context()), w); err != nil {
		if w.started {
			c.srv.cfg.Log.Warn("sending a snapshot failed partway", "id", c.id, "error", err)
			panic(http.ErrAbortHandler)
		}

		return nil, err
	}

	return reply{sent: true}, nil
}

// streamWriter writes a response without a total timeout, as long as the client keeps reading.
type streamWriter struct {
	c       *call
	name    string // file name for the download
	kind    string // Content-Type; "" is kindRaw
	started bool
}

// Write sends p, and extends the timeout.
func (w *streamWriter) Write(p []byte) (int, error) {
	if !w.started {
		w.started = true
		h := w.c.writer.Header()
		h.Set("Content-Type", cmp.Or(w.kind, kindRaw))
		h.Set("Content-Disposition", `attachment; filename="`+w.name+`"`)
		w.c.writer.WriteHeader(http.StatusOK)
	}

	w.c.releaseCPUSlot()
	w.c.extendConnection(snapshotIdle)
	return w.c.writer.Write(p)
}

// streamReader reads a body without a total timeout, as long as the client keeps sending.
type streamReader struct{ c *call }

// Read receives bytes, and extends the timeout.
func (r streamReader) Read(p []byte) (int, error) {
	r.c.extendConnection(snapshotIdle)
	n, err := r.c.req.Body.Read(p)
	if err == io.EOF {
		r.c.extendConnection(restoreWithin + snapshotIdle)
	}

	// An upload can take arbitrarily long, and must not outlast its sender's permission.
	if revoked := r.c.caller.checkStillValid(r.c.srv.cfg.Store.Local()); revoked != nil {
		return 0, revoked
	}

	return n, err
}

func restoreSnapshot(c *call, s Snapshots) (any, error) {
	cluster := c.query.Get("cluster")
	if cluster == "" {
		return nil, model.Errorf(model.Invalid,
			"cluster: name the cluster whose state is to be replaced, by the id in its status")
	}

	// A misspelled value must not restore a second production cluster, so only an explicit no turns this off.
	asCopy := c.flag("as_copy", c.query.Has("as_copy"))
	body := streamReader{c}
	keys, err := readKeys(c.query.Get("keys"), body)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.req.Context()), restoreWithin)
	defer cancel()
	if err := s.Restore(ctx, RestoreOptions{Cluster: cluster, Keys: keys, AsCopy: asCopy}, body); err != nil {
		return nil, err
	}

	return restoreResponse(ctx, c)
}

// maxKeyFile is the largest size of a file of cluster keys in bytes.
const maxKeyFile = 1 << 20

// readKeys reads the file of cluster keys at the beginning of the body.
func readKeys(size string, body io.Reader) ([]byte, error) {
	if size == "" {
		return nil, nil
	}

	n, err := strconv.Atoi(size)
	if err != nil || n < 1 || n > maxKeyFile {
		return nil, model.Errorf(model.Invalid,
			"keys: specify the size in bytes of the file of cluster keys that the body begins with, up to %d", maxKeyFile)
	}

	keys := make([]byte, n)
	if _, err := io.ReadFull(body, keys); err != nil {
		return nil, &model.Error{Code: model.Invalid, Err: err, Messages: []string{"keys: the body is shorter than that"}}
	}

	return keys, nil
}
