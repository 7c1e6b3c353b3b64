package api

import (
	"context"
	"encoding/json"
	"path"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Agents asks the agents of machines, and changes nothing. Error codes: Conflict (the agent is disconnected, or the
// machine had an error), NotFound, Forbidden, Invalid, TooLarge, Unavailable (timeout).
type Agents interface {
	// ReadFile reads a file of a host's machine from offset, up to the size of one response.
	ReadFile(ctx context.Context, hostID, path string, offset int64) (FilePart, error)
	// Sensor returns the current state of a resource of a host's machine, as JSON.
	Sensor(ctx context.Context, hostID, collection, name string) (json.RawMessage, error)
	// Preview returns what each of the tasks would do to a host's machine.
	Preview(ctx context.Context, hostID string, tasks []model.Task) ([]Prediction, error)
}

// FilePart is a part of a file of a machine.
type FilePart struct {
	Data []byte
	Size int64  // of the file; 0 for files that the kernel generates
	End  bool   // the last part
	Tag  string // changes if the file is replaced
}

// agentTimeout is how long a request waits for an agent.
const agentTimeout = 10 * time.Second

func agentEndpoints() map[string]endpoint {
	return map[string]endpoint{
		// A file may contain the value of any secret setting.
		"host.instance.files.show":  {need: model.PermShell, secrets: marksSecrets, run: showMachineFile},
		"host.instance.status.show": {need: model.PermView, secrets: noSecrets, run: showSensor},
	}
}

// checkHasMachine checks that the host has a machine, and that its agent can be asked.
func checkHasMachine(c *call, r state.Reader, at scope) error {
	if _, err := document.Machine(r, at.org.ID, at.host.ID); err != nil {
		return err
	}

	if c.srv.cfg.Agents == nil {
		return notImplemented(c.route)
	}

	return nil
}

// checkStillAllowed checks the caller's credentials and permissions again after the request has waited for a machine.
// It returns Conflict if the path now names a different host.
func checkStillAllowed(c *call, before scope) error {
	view := c.srv.cfg.Store.Local()
	at, err := c.reauthorize(view)
	if err != nil {
		return err
	}

	if at.host.ID != before.host.ID {
		return model.Errorf(model.Conflict, "another host has this name now: ask again")
	}

	return nil
}

// machinePath reads the parameter path.
func machinePath(c *call) (string, error) {
	name := c.query.Get("path")
	switch {
	case name == "":
		return "", model.Errorf(model.Invalid,
			"path: specify the absolute path of a file of the machine, as ?path=/etc/hostname")
	case !strings.HasPrefix(name, "/"):
		return "", model.Errorf(model.Invalid, "path: it must be absolute, and %.200q does not begin with /", name)
	case strings.ContainsRune(name, 0) || !utf8.ValidString(name):
		return "", model.Errorf(model.Invalid, "path: it holds a NUL, or is not UTF-8")
	case len(name) > 4095:
		return "", model.Errorf(model.Invalid, "path: it has %d bytes; the limit is 4095", len(name))
	case path.Clean(name) != name:
		return "", model.Errorf(model.Invalid, "path: write it without . and .. and empty parts, and not %.200q", name)
	}

	return name, nil
}

// showMachineFile returns the file at the query parameter path from a host's machine. Any file may contain secrets, so
// the caller must be allowed to see all of the machine's secrets, and the read is audited before the response is sent.
func showMachineFile(c *call, view *state.View, at scope) (any, error) {
	if err := checkHasMachine(c, view, at); err != nil {
		return nil, err
	}

	filePath, err := machinePath(c)
	if err != nil {
		return nil, err
	}

	// Limit how many large files the organization holds in memory at the same time.
	if err := c.reserveTransfer(); err != nil {
		return nil, err
	}

	content, err := readMachineFile(c, at, filePath)
	if err != nil {
		return nil, err
	}

	// The agent may have taken seconds, during which the caller could have lost access.
	if err := checkStillAllowed(c, at); err != nil {
		return nil, err
	}

	// auditSecretRead writes to the log of the organization in c.at.
	c.at = at
	c.showsSecret = true
	if err := c.auditSecretRead(strings.Join(c.segments, "/") + filePath); err != nil {
		return nil, err
	}

	return raw(content), nil
}

// readMachineFile reads a file from a host's machine through its agent. It reads in parts, so that neither the agent
// nor the message bus holds all of a large file. It returns TooLarge above Config.MaxContent, and Conflict if the file
// is replaced between two parts.
func readMachineFile(c *call, at scope, name string) ([]byte, error) {
	var out []byte
	var tag string
	for {
		ctx, cancel := context.WithTimeout(c.req.Context(), agentTimeout)
		part, err := c.srv.cfg.Agents.ReadFile(ctx, at.host.ID, name, int64(len(out)))
		cancel()
		if err != nil {
			return nil, err
		}

		if most := c.srv.cfg.MaxContent; part.Size > most || int64(len(out)+len(part.Data)) > most {
			return nil, model.Errorf(model.TooLarge, "%s is larger than %d bytes, the limit for files of machines", name, most)
		}

		if len(out) > 0 && part.Tag != tag {
			return nil, model.Errorf(model.Conflict, "%s was replaced while it was read: try again", name)
		}

		tag = part.Tag
		out = append(out, part.Data...)
		if part.End || len(part.Data) == 0 {
			return out, nil
		}
	}
}

// showSensor asks a host's agent for the current state of one resource, which ComodIT calls a sensor. The path has the
// resource's type (coll) and name. Secrets in the state are masked, and a file's digest is removed for callers who may
// not see the machine's secrets.
func showSensor(c *call, view *state.View, at scope) (any, error) {
	if err := checkHasMachine(c, view, at); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(c.req.Context(), agentTimeout)
	defer cancel()

	name := c.params["sensor"]
	id, err := sensorID(view, at, c.params["coll"], name)
	if err != nil {
		return nil, err
	}

	value, err := c.srv.cfg.Agents.Sensor(ctx, at.host.ID, c.params["coll"], id)
	if err != nil {
		return nil, err
	}

	// The agent may have taken seconds, during which the caller could have lost access.
	if err := checkStillAllowed(c, at); err != nil {
		return nil, err
	}

	if !at.permissions.Has(model.PermShell) {
		value = withoutDigest(value)
	}

	// Free text in a resource's state may quote secrets. The type "hosts" is exempt, because it has the machine's general
	// sensors.
	if coll := c.params["coll"]; model.HasFreeText(coll) && coll != "hosts" {
		value = plan.MaskState(view, at.host.ID, value)
	}

	if c.params["coll"] == resourcetype.Playbooks {
		if value, err = guardPlaybookDiffs(c, at, value); err != nil {
			return nil, err
		}
	}

	return spec.SensorStatus{Status: map[string]json.RawMessage{name: value}}, nil
}

// guardPlaybookDiffs removes the diffs from the state of a playbook, unless the request asks for them. They quote the
// machine's files, so asking is audited like reading a file.
func guardPlaybookDiffs(c *call, at scope, value json.RawMessage) (json.RawMessage, error) {
	if c.flag("diff", false) {
		return value, auditFileRead(c, at, " of playbook "+c.params["sensor"])
	}

	fields, _ := resourcetype.ParseObject(value) // anything but an object has nothing to show
	delete(fields, "diffs")
	return model.ToJSON(fields), nil
}

// showsContents reports whether the state of a resource type can include parts of files. The type hosts is exempt,
// because it has the machine's general sensors, which every reader may see.
func showsContents(collection string) bool {
	return model.IsEntryType(collection) && collection != "hosts"
}

// sensorID returns the id by which the agent knows the resource with a name. For resource types whose state can include
// parts of files, it first requires permission to see the machine's secrets. It returns Forbidden or NotFound.
func sensorID(view *state.View, at scope, collection, name string) (string, error) {
	if !showsContents(collection) {
		return name, nil
	}

	if !at.permissions.Has(model.PermShell) {
		return "", model.Errorf(model.Forbidden, "the state of %.80s may contain secrets, which you may not see", collection)
	}

	// A resource that one of the host's applications describes has an id that can differ from its name.
	if id, ok := plan.EntryID(view, at.host.ID, collection, name); ok {
		return id, nil
	}

	// With an arbitrary name, these types would let the caller read any file without a record in the audit log.
	if collection == "lines" || collection == "blocks" || collection == "ini" {
		return "", model.Errorf(model.NotFound, "no application of the host describes %s %.200q: read the whole file instead",
			collection, name)
	}

	return name, nil
}

// withoutDigest removes the digest of a file's content. It would reveal a short secret to a caller who knows the rest
// of the file.
func withoutDigest(value json.RawMessage) json.RawMessage {
	var doc map[string]json.RawMessage
	if json.Unmarshal(value, &doc) != nil || doc["digest"] == nil {
		return value
	}

	delete(doc, "digest")
	out, err := json.Marshal(doc)
	if err != nil {
		return json.RawMessage("null")
	}

	return out
}
